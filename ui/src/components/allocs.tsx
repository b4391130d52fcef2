// A table of allocations.

import type { VNode } from "preact";
import type { AllocStub } from "../api/types";
import { explainAlloc, failingChecks } from "../lib/diagnose";
import { shortId, sum } from "../lib/format";
import { links } from "../state/router";
import { Ago, Badge } from "./basics";
import { Table } from "./table";

export type AllocRow = Omit<AllocStub, "JobType" | "JobVersion" | "AllocatedResources"> & { JobVersion?: number };

/** The client status, refined by failing checks, a pending stop and unfinished batch work. */
export function allocState(alloc: AllocRow): string {
  if (alloc.ClientStatus === "complete" && alloc.ClientDescription.startsWith("Tasks were interrupted")) return "interrupted";
  if (alloc.ClientStatus === "complete" && alloc.ClientDescription === "allocation exceeded max_run_duration") return "timed out";
  if (!isLive(alloc)) return alloc.ClientStatus;
  if (alloc.DesiredStatus !== "run") return "stopping";
  const fails = failingChecks(alloc).length > 0;
  return alloc.ClientStatus === "running" && fails ? "unhealthy" : alloc.ClientStatus;
}

export function isLive({ ClientStatus }: Pick<AllocStub, "ClientStatus">): boolean {
  return ClientStatus === "running" || ClientStatus === "pending" || ClientStatus === "unknown";
}

export function AllocTable({ allocs, empty }: { allocs: AllocRow[]; empty: string }): VNode {
  const rows = [...allocs].sort(
    (a, b) => Number(isLive(b)) - Number(isLive(a)) || b.CreateIndex - a.CreateIndex || (a.Name < b.Name ? -1 : 1),
  );
  return (
    <Table
      rows={rows}
      id={(alloc) => alloc.ID}
      empty={empty}
      columns={[
        {
          title: "Allocation",
          cell: (alloc) => (
            <>
              <a href={links.alloc(alloc.ID)}>{alloc.Name}</a> <code class="muted">{shortId(alloc.ID)}</code>
              <div class="detail">{explainAlloc(alloc)?.cause[0]}</div>
            </>
          ),
        },
        {
          title: "Status",
          cell: (alloc) => (
            <span class="row">
              <Badge text={allocState(alloc)} />
              {alloc.DeploymentStatus?.Canary && isLive(alloc) && <Badge text="canary" />}
            </span>
          ),
        },
        { title: "Node", class: "wide", cell: (alloc) => <a href={links.node(alloc.NodeID)}>{alloc.NodeName}</a> },
        { title: "Version", class: "wide number", cell: (alloc) => alloc.JobVersion },
        { title: "Restarts", class: "wide number", cell: (alloc) => sum(Object.values(alloc.TaskStates ?? {}), (state) => state.Restarts) },
        { title: "Created", class: "wide", cell: (alloc) => <Ago time={alloc.CreateTime} /> },
        { title: "Logs", class: "wide", cell: (alloc) => <a href={`${links.alloc(alloc.ID)}/logs`}>Logs</a> },
      ]}
    />
  );
}
