// The job list.

import type { VNode } from "preact";
import { Ago, Badge, Card, Choice, Filter, Loaded, Page } from "../components/basics";
import { AllocBar } from "../components/charts";
import { ProblemsFailure } from "../components/problems";
import { Table } from "../components/table";
import { command, matches, plural } from "../lib/format";
import { type JobRow, needsAttention, STATES } from "../lib/health";
import { useCluster } from "../state/cluster";
import { links, namespace, useParameter } from "../state/router";
import { useStore } from "../state/store";

function Allocations({ row: { job, counts, desired } }: { row: JobRow }): VNode {
  if (job.ChildStatuses) {
    const active = job.ChildStatuses.filter((status) => status !== "dead").length;
    return <span class="muted">{`${plural(job.ChildStatuses.length, "run")}${active ? `, ${active} active` : ""}`}</span>;
  }
  return (
    <span class="allocs">
      <AllocBar counts={counts} />
      {desired > 0 && <span class="muted wide">{`${counts.running + counts.complete} / ${desired}`}</span>}
    </span>
  );
}

function JobTable({ rows, empty }: { rows: JobRow[]; empty: string }): VNode {
  return (
    <Table
      rows={rows}
      id={({ job }) => `${job.Namespace}/${job.ID}`}
      empty={empty}
      columns={[
        {
          title: "Job",
          class: "name",
          cell: ({ job, problems: [problem] }) => (
            <>
              <a href={links.job(job.ID, job.Namespace)}>{job.ID}</a>
              {problem && <div class="detail wide">{problem.Summary}</div>}
            </>
          ),
        },
        { title: "State", cell: ({ state }) => <Badge text={state} tone={STATES[state]} /> },
        { title: "Allocations", cell: (row) => <Allocations row={row} /> },
        { title: "Namespace", class: "wide", cell: ({ job }) => job.Namespace },
        { title: "Type", class: "wide", cell: ({ job }) => job.Type },
        { title: "Version", class: "wide number", cell: ({ job }) => job.Version },
        { title: "Submitted", class: "wide", cell: ({ job }) => <Ago time={job.SubmitTime} /> },
      ]}
    />
  );
}

const VIEWS: [value: string, label: string, includes: (row: JobRow) => boolean][] = [
  ["", "All", () => true],
  ["attention", "Problems", needsAttention],
  ["active", "Active", (row) => STATES[row.state] !== "idle"],
  ["idle", "Idle", (row) => STATES[row.state] === "idle"],
];

export function JobsPage(): VNode {
  const { jobs } = useCluster();
  const [filter] = useParameter("q");
  const [view] = useParameter("show");
  // Child jobs are listed on their parent's page, and here only if they are searched for.
  const rows = (jobs.data ?? []).filter((row) => {
    const { ID, Name, Namespace, Type, NodePool, ParentID } = row.job;
    const kinds = row.problems.map((problem) => problem.Kind);
    return filter ? matches(filter, ID, Name, Namespace, Type, NodePool, row.state, ...kinds) : !ParentID;
  });
  const shown = rows.filter(VIEWS.find(([value]) => value === view)?.[2] ?? (() => true));
  const run = (
    <a class="button primary" href="/ui/run">
      Run a job
    </a>
  );
  return (
    <Page title="Jobs" actions={run} command={command("job status", useStore(namespace))}>
      <div class="toolbar">
        <Filter label="Filter jobs" />
        <Choice parameter="show" options={VIEWS.map(([value, label, includes]) => [value, `${label} ${rows.filter(includes).length}`])} />
      </div>
      <ProblemsFailure />
      <Card>
        <Loaded resource={jobs}>
          {(all) => <JobTable rows={shown} empty={all.length ? "No job matches." : "There are no jobs yet."} />}
        </Loaded>
      </Card>
    </Page>
  );
}
