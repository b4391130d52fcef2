// Variables. Their values are not in the page until the user asks for them.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { ApiError, asApiError, get, put, remove } from "../api/client";
import type { JobKey, Schemas } from "../api/types";
import { Action, announce, useTask } from "../components/action";
import { Ago, Card, Copy, Failure, Filter, Loaded, Page } from "../components/basics";
import { Table } from "../components/table";
import { command, matches } from "../lib/format";
import { useResource } from "../state/resource";
import { links, namespace, navigate, useParameter } from "../state/router";
import { useStore } from "../state/store";

type Variable = Schemas["Variable"];

export function VariablesPage(): VNode {
  const selected = useStore(namespace);
  const [filter] = useParameter("q");
  const variables = useResource(selected, () => get("/v1/vars", { namespace: selected }), { topics: ["Variable"] });
  const create = (
    <a class="button primary" href="/ui/variables/new">
      New variable
    </a>
  );
  return (
    <Page title="Variables" actions={create} command={command("var list", selected)}>
      <div class="toolbar">
        <Filter label="Filter variables" />
      </div>
      <Card>
        <Loaded resource={variables}>
          {(all) => (
            <Table
              rows={all.filter((variable) => matches(filter, variable.Path, variable.Namespace))}
              id={(variable) => `${variable.Namespace}/${variable.Path}`}
              empty={all.length ? "No variable matches." : "There are no variables that you may list."}
              columns={[
                { title: "Path", class: "name", cell: ({ Path, Namespace }) => <a href={links.variable(Path, Namespace)}>{Path}</a> },
                { title: "Namespace", class: "wide", cell: (variable) => variable.Namespace },
                { title: "Changed", cell: (variable) => <Ago time={variable.ModifyTime} /> },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}

/** Replaces the body of a 409, which is the current variable with its values. */
function explainConflict(error: unknown): never {
  if (asApiError(error).status !== 409) throw error;
  throw new ApiError(409, "The variable was created or changed in the meantime, so nothing was written. Cancel to see its current items.");
}

function Item({ name, value }: { name: string; value: string }): VNode {
  const [isShown, setShown] = useState(false);
  return (
    <span class="row spread">
      <code class="value">{isShown ? value : "••••••••"}</code>
      <span class="row">
        <Copy text={value} label={`Copy ${name}`} />
        <button type="button" aria-label={`${isShown ? "Hide" : "Show"} ${name}`} onClick={() => setShown(!isShown)}>
          {isShown ? "Hide" : "Show"}
        </button>
      </span>
    </span>
  );
}

function Form({ original, onDone }: { original?: Variable; onDone: (path?: string, space?: string) => void }): VNode {
  const initial: [string, string][] = original ? Object.entries(original.Items) : [["", ""]];
  const [items, setItems] = useState(initial.map(([key, value], id) => ({ id, key, value })));
  const task = useTask();
  const change = (id: number, fields: { key?: string; value?: string }): void =>
    setItems(items.map((item) => (item.id === id ? { ...item, ...fields } : item)));
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    const [path, space] = [original?.Path ?? String(form.get("path")), original?.Namespace ?? String(form.get("namespace"))];
    void task.run(async () => {
      const Items = Object.fromEntries(items.map(({ key, value }) => [key, value]));
      if (Object.keys(Items).length < items.length) throw new ApiError(400, "Two items have the same key.");
      await put("/v1/var/{path}", { path, namespace: space, cas: original?.ModifyIndex ?? 0 }, { Items }).catch(explainConflict);
      announce("The variable was saved.");
      onDone(path, space);
    });
  };
  return (
    <form class="card" onSubmit={submit} autocomplete="off">
      {!original && (
        <div class="item">
          <label class="field">
            Namespace
            <input name="namespace" required defaultValue={namespace.value === "*" ? "default" : namespace.value} />
          </label>
          <label class="field">
            Path
            <input name="path" required placeholder="nomad/jobs/example" />
          </label>
        </div>
      )}
      {items.map(({ id, key, value }) => (
        <div key={id} class="item">
          <input
            aria-label="Key"
            placeholder="Key"
            required
            value={key}
            onInput={(event) => change(id, { key: event.currentTarget.value })}
          />
          <textarea
            aria-label="Value"
            placeholder="Value"
            rows={1}
            spellcheck={false}
            value={value}
            onInput={(event) => change(id, { value: event.currentTarget.value })}
          />
          <button type="button" onClick={() => setItems(items.filter((item) => item.id !== id))}>
            Remove
          </button>
        </div>
      ))}
      {task.error && <Failure error={task.error} />}
      <div class="row spread">
        <button type="button" onClick={() => setItems([...items, { id: (items.at(-1)?.id ?? 0) + 1, key: "", value: "" }])}>
          Add item
        </button>
        <span class="row">
          <button type="button" onClick={() => onDone()}>
            Cancel
          </button>
          <button type="submit" class="primary" disabled={task.isBusy}>
            Save
          </button>
        </span>
      </div>
    </form>
  );
}

function Existing({ path, space }: { path: string; space: string }): VNode {
  const resource = useResource("", () => get("/v1/var/{path}", { path, namespace: space }), { topics: ["Variable"], about: path });
  const [editing, setEditing] = useState<Variable>();
  const variable = resource.data;
  const erase = async (): Promise<void> => {
    await remove("/v1/var/{path}", { path, namespace: space, cas: variable?.ModifyIndex }).catch(explainConflict);
    navigate("/ui/variables");
  };
  const actions = variable && !editing && (
    <>
      <button type="button" onClick={() => setEditing(variable)}>
        Show and edit
      </button>
      <Action label="Delete" kind="danger" question={`Delete ${path}?`} done="The variable was deleted." run={erase}>
        <p>This cannot be undone.</p>
      </Action>
    </>
  );
  return (
    <Page title={path} parents={[["Variables", "/ui/variables"]]} actions={actions} command={command("var get", space, path)}>
      {editing ? (
        <Form original={editing} onDone={() => setEditing(undefined)} />
      ) : (
        <Card>
          <Loaded resource={resource}>
            {({ Items }) => (
              <Table
                rows={Object.entries(Items)}
                id={([name]) => name}
                empty="The variable has no items."
                columns={[
                  { title: "Key", class: "name", cell: ([name]) => name },
                  { title: "Value", cell: ([name, value]) => <Item name={name} value={value} /> },
                ]}
              />
            )}
          </Loaded>
        </Card>
      )}
    </Page>
  );
}

/** Without `variable`, creates one. */
export function VariablePage({ variable }: { variable?: JobKey }): VNode {
  if (variable) return <Existing path={variable.ID} space={variable.Namespace} />;
  return (
    <Page title="New variable" parents={[["Variables", "/ui/variables"]]}>
      <Form onDone={(path, space) => navigate(path && space ? links.variable(path, space) : "/ui/variables")} />
    </Page>
  );
}
