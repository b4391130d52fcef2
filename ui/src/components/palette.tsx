// Ctrl-K: jumps to a page or an object.

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { put } from "../api/client";
import { matches, shortId } from "../lib/format";
import { useResource } from "../state/resource";
import { links, navigate } from "../state/router";
import { Modal } from "./action";
import { Empty, Failure } from "./basics";
import { SECTIONS } from "./sections";

interface Result {
  kind: string;
  label: string;
  detail: string;
  href: string;
}

const MAX_PER_KIND = 6;
const TYPING_MS = 80;

async function search(text: string): Promise<Result[]> {
  if (text.length < 2) return [];
  const isId = /^[0-9a-f][0-9a-f-]{3,}$/.test(text);
  const [byName, byId] = await Promise.all([
    put("/v1/search/fuzzy", { namespace: "*" }, { Text: text, Context: "all" }),
    isId ? put("/v1/search", { namespace: "*" }, { Prefix: text, Context: "all" }) : undefined,
  ]);
  const named = (context: string, kind: string, describe: (name: string, first: string, second: string) => [string, string]): Result[] =>
    (byName.Matches[context] ?? []).slice(0, MAX_PER_KIND).map(({ ID, Scope = [] }) => {
      const [href, detail] = describe(ID, Scope[0] ?? "", Scope[1] ?? "");
      return { kind, label: ID, href, detail };
    });
  const prefixed = (context: string, kind: string, link: (id: string) => string): Result[] =>
    (byId?.Matches[context] ?? []).slice(0, MAX_PER_KIND).map((id) => ({ kind, label: id, detail: "", href: link(id) }));
  return [
    ...named("jobs", "job", (_, space, id) => [links.job(id, space), space]),
    ...named("nodes", "node", (_, id) => [links.node(id), shortId(id)]),
    ...prefixed("allocs", "allocation", links.alloc),
    ...prefixed("nodes", "node", links.node),
    ...named("services", "service", (name, space) => [links.service(name, space), space]),
    ...named("vars", "variable", (path, space) => [links.variable(path, space), space]),
    ...named("allocs", "allocation", (_, _space, id) => [links.alloc(id), shortId(id)]),
    ...named("tasks", "task", (_, space, job) => [links.job(job, space), job]),
    ...named("images", "image", (_, space, job) => [links.job(job, space), job]),
  ];
}

export function Palette({ onClose }: { onClose: () => void }): VNode {
  const [text, setText] = useState("");
  const [query, setQuery] = useState("");
  const [position, setPosition] = useState(0);
  useEffect(() => {
    const timer = setTimeout(() => setQuery(text.trim()), TYPING_MS);
    return () => clearTimeout(timer);
  }, [text]);
  const found = useResource(query, () => search(query));
  const objects = query === text.trim() ? found.data : undefined;
  const pages = SECTIONS.filter(({ label }) => matches(text, label)).map(({ label, href }) => ({ kind: "page", label, href, detail: "" }));
  const results = [...pages, ...(objects ?? [])];

  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const selected = results[position];
    if (step && results.length) {
      event.preventDefault();
      const next = (position + step + results.length) % results.length;
      setPosition(next);
      document.getElementById(`result-${next}`)?.scrollIntoView({ block: "nearest" });
    } else if (event.key === "Enter" && selected) {
      event.preventDefault();
      onClose();
      navigate(selected.href);
    }
  };
  return (
    <Modal label="Search" kind="palette" onClose={onClose}>
      <div class="row">
        <input
          role="combobox"
          aria-label="Search"
          aria-expanded="true"
          aria-controls="results"
          aria-activedescendant={`result-${position}`}
          placeholder="Job, node, service, variable or ID"
          value={text}
          onKeyDown={onKeyDown}
          onInput={(event) => {
            setText(event.currentTarget.value);
            setPosition(0);
          }}
        />
        <button type="button" aria-label="Close" onClick={onClose}>
          Esc
        </button>
      </div>
      <div id="results" role="listbox" aria-label="Results">
        {results.map(({ kind, label, detail, href }, index) => (
          <a
            key={kind + label + href}
            id={`result-${index}`}
            role="option"
            aria-selected={index === position}
            href={href}
            onClick={onClose}
          >
            <span class="kind">{kind}</span>
            <span>{label}</span>
            <span class="muted">{detail}</span>
          </a>
        ))}
      </div>
      {found.error ? <Failure error={found.error} /> : !results.length && <Empty>{objects ? "Nothing matches." : "Searching…"}</Empty>}
    </Modal>
  );
}
