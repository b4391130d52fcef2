// The merged output of a job's allocations.

import type { VNode } from "preact";
import { get } from "../../api/client";
import type { AllocStub, Job, JobKey } from "../../api/types";
import { isLive } from "../../components/allocs";
import { Empty, Loaded, Notice } from "../../components/basics";
import { LogView, useStreams } from "../../components/log-view";
import { groupBy, shortId } from "../../lib/format";
import type { LogSource } from "../../state/logs";
import { useResource } from "../../state/resource";
import { links, useParameter } from "../../state/router";
import { scope } from "./details";

/** Each of an allocation's logs is polled. */
const MAX_ALLOCS = 20;

/** The allocations that run, that failed, or that are the last of their instance. Those that run come first, then the newest. */
function relevant(allocs: AllocStub[]): AllocStub[] {
  const sorted = [...allocs].sort((a, b) => Number(isLive(b)) - Number(isLive(a)) || b.CreateIndex - a.CreateIndex);
  const instances = groupBy(sorted, (alloc) => (alloc.JobType.startsWith("sys") ? `${alloc.Name}/${alloc.NodeID}` : alloc.Name));
  const last = new Set([...instances.values()].map(([first]) => first));
  return sorted.filter((alloc) => isLive(alloc) || alloc.ClientStatus === "failed" || last.has(alloc));
}

function MergedLogs({ job }: { job: JobKey }): VNode {
  const allocs = useResource("", () => get("/v1/job/{id}/allocations", scope(job)), { topics: ["Allocation"], about: job.ID });
  const [types, streamChoice] = useStreams();
  const [selected, select] = useParameter("task");
  const tasksOf = (alloc: AllocStub): string[] => Object.keys(alloc.TaskStates ?? {});
  const selectedTasks = (alloc: AllocStub): string[] => tasksOf(alloc).filter((task) => !selected || task === selected);
  const sourcesOf = (alloc: AllocStub): LogSource[] =>
    selectedTasks(alloc).flatMap((task) => {
      const label = `${alloc.Name.slice(alloc.Name.lastIndexOf(`${alloc.TaskGroup}[`))} ${shortId(alloc.ID)} ${task}`;
      return types.map((type) => ({ alloc: alloc.ID, task, type, label, isLive: isLive(alloc), createTime: alloc.CreateTime }));
    });
  return (
    <Loaded resource={allocs}>
      {(all) => {
        const wanted = relevant(all).filter((alloc) => selectedTasks(alloc).length);
        const tasks = new Set(["", ...all.flatMap(tasksOf).sort(), selected]);
        const label = `${types.join(" and ")} of ${selected || "all tasks"}`;
        return (
          <>
            <div class="toolbar">
              <select aria-label="Task" value={selected} onChange={(event) => select(event.currentTarget.value)}>
                {[...tasks].map((task) => (
                  <option key={task} value={task}>
                    {task || "All tasks"}
                  </option>
                ))}
              </select>
              {streamChoice}
            </div>
            {wanted.length > MAX_ALLOCS && (
              <Notice tone="info">
                This shows {MAX_ALLOCS} of {wanted.length} allocations. The command below reads more.
              </Notice>
            )}
            {wanted.length ? (
              <LogView
                key={label}
                sources={wanted.slice(0, MAX_ALLOCS).flatMap(sourcesOf)}
                label={label}
                empty={`The tasks have written nothing to ${types.join(" or ")}.`}
              />
            ) : (
              <Empty>No task has started.</Empty>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

function LatestRun({ job }: { job: Job }): VNode {
  const runs = useResource("", () => get("/v1/job/{id}/periodic/runs", scope(job)), { topics: ["Job"] });
  return (
    <Loaded resource={runs}>
      {([run]) =>
        run ? (
          <>
            <p>
              Latest run: <a href={links.job(run.JobID, job.Namespace)}>{run.JobID}</a>
            </p>
            <MergedLogs key={run.JobID} job={{ ID: run.JobID, Namespace: job.Namespace }} />
          </>
        ) : (
          <Empty>The job has not run yet.</Empty>
        )
      }
    </Loaded>
  );
}

export function JobLogs({ job }: { job: Job }): VNode {
  return job.Periodic || (job.ParameterizedJob && !job.Dispatched) ? <LatestRun job={job} /> : <MergedLogs job={job} />;
}
