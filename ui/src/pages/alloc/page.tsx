// One allocation: its header, actions and tabs.

import type { VNode } from "preact";
import { get, put } from "../../api/client";
import type { Allocation } from "../../api/types";
import { Action } from "../../components/action";
import { allocState, isLive } from "../../components/allocs";
import { Badge, Loaded, Page, Tabs } from "../../components/basics";
import { command, shortId } from "../../lib/format";
import { useResource } from "../../state/resource";
import { links } from "../../state/router";
import { Exec } from "./exec";
import { Files } from "./files";
import { Logs } from "./logs";
import { AllocSummary } from "./summary";

const TABS = ["overview", "logs", "files", "terminal"];

function Actions({ alloc }: { alloc: Allocation }): VNode {
  const id = alloc.ID;
  return (
    <>
      <Action
        label="Restart"
        question={`Restart the tasks of ${alloc.Name}?`}
        done="The tasks are restarting."
        command={command("alloc restart", alloc.Namespace, shortId(id))}
        run={() => put("/v1/client/allocation/{id}/restart", { id }, {})}
      >
        <p>They restart on the same node, and keep their files.</p>
      </Action>
      <Action
        label="Stop"
        kind="danger"
        question={`Stop ${alloc.Name}?`}
        done="The allocation is stopping."
        command={command("alloc stop", alloc.Namespace, shortId(id))}
        run={() => put("/v1/allocation/{id}/stop", { id })}
      >
        <p>The scheduler places a replacement.</p>
      </Action>
    </>
  );
}

export function AllocPage({ id, tab = "overview" }: { id: string; tab?: string }): VNode {
  const resource = useResource("", () => get("/v1/allocation/{id}", { id }), { topics: ["Allocation"], about: id });
  const alloc = resource.data;
  const parents: [string, string][] = [["Jobs", "/ui/jobs"]];
  if (alloc) parents.push([alloc.JobID, links.job(alloc.JobID, alloc.Namespace)]);
  const verb = { logs: "logs -f", files: "fs", terminal: "exec" }[tab] ?? "status";
  return (
    <Page
      title={alloc ? `${alloc.Name.replace(`${alloc.JobID}.`, "")} ${shortId(id)}` : shortId(id)}
      parents={parents}
      status={alloc && <Badge text={allocState(alloc)} />}
      actions={alloc && isLive(alloc) && <Actions alloc={alloc} />}
      command={alloc && command(`alloc ${verb}`, alloc.Namespace, shortId(id), ...(verb === "exec" ? ["/bin/sh"] : []))}
    >
      <Tabs base={links.alloc(id)} tabs={TABS} current={TABS.includes(tab) ? tab : "overview"} />
      <Loaded resource={resource}>
        {(loaded) => {
          if (tab === "logs") return <Logs alloc={loaded} />;
          if (tab === "files") return <Files alloc={loaded} />;
          return tab === "terminal" ? <Exec alloc={loaded} /> : <AllocSummary alloc={loaded} />;
        }}
      </Loaded>
    </Page>
  );
}
