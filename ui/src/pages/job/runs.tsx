// The next launch and the runs of a periodic or parameterized job.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { get } from "../../api/client";
import type { Job, Schemas } from "../../api/types";
import { Ago, Badge, Card, Facts, Loaded } from "../../components/basics";
import { Table } from "../../components/table";
import { elapsed, millis } from "../../lib/format";
import { useResource } from "../../state/resource";
import { links } from "../../state/router";
import { clock, useStore } from "../../state/store";
import { scope } from "./details";

/** How many runs the API lists unless it is asked for all. */
const NEWEST_RUNS = 25;

function NextLaunch({ job }: { job: Job }): VNode {
  // A launch that is skipped causes no event.
  const next = useResource("", () => get("/v1/job/{id}/periodic/next", scope(job)), { topics: ["Job"], everyMs: 30_000 });
  return (
    <Loaded resource={next}>
      {({ NextLaunch: time }) => {
        const ms = millis(time);
        const value = ms && (
          <span>
            {new Date(ms).toLocaleString()} (<Ago time={time} />)
          </span>
        );
        return <Facts rows={[["Next launch", value || "None is scheduled"]]} />;
      }}
    </Loaded>
  );
}

function Duration({ run }: { run: Schemas["Run"] }): VNode {
  useStore(clock);
  const [start, end] = [millis(run.StartTime), run.Status === "running" ? Date.now() : millis(run.EndTime)];
  return <span>{start && end ? elapsed(end - start) : "–"}</span>;
}

export function Runs({ job }: { job: Job }): VNode {
  const [all, setAll] = useState(false);
  const runs = useResource(String(all), () => get("/v1/job/{id}/periodic/runs", { ...scope(job), all }), { topics: ["Job", "Allocation"] });
  const showAll = !all && runs.data?.length === NEWEST_RUNS && (
    <button type="button" onClick={() => setAll(true)}>
      Show all
    </button>
  );
  return (
    <Card title="Runs" aside={showAll}>
      {job.Periodic && <NextLaunch job={job} />}
      <Loaded resource={runs}>
        {(rows) => (
          <Table
            rows={rows}
            id={(run) => run.JobID}
            empty="The job has not run yet."
            columns={[
              { title: "Run", class: "name", cell: (run) => <a href={links.job(run.JobID, job.Namespace)}>{run.JobID}</a> },
              { title: "Outcome", cell: (run) => <Badge text={run.Status} /> },
              { title: "Launched", cell: (run) => <Ago time={run.StartTime} /> },
              { title: "Duration", class: "number", cell: (run) => <Duration run={run} /> },
              { title: "Logs", class: "wide", cell: (run) => <a href={`${links.job(run.JobID, job.Namespace)}/logs`}>Logs</a> },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
