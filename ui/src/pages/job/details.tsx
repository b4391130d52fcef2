// Loads what explains a job's state, and shows the explanation.

import type { VNode } from "preact";
import { get, hasLeader, put } from "../../api/client";
import type { JobKey } from "../../api/types";
import { allocState } from "../../components/allocs";
import { Loaded } from "../../components/basics";
import { FindingText } from "../../components/finding";
import { explainJob, type JobDetails } from "../../lib/diagnose";
import { command } from "../../lib/format";
import { assessJobs, type JobRow } from "../../lib/health";
import { type Resource, useResource } from "../../state/resource";

export function scope(job: JobKey): { id: string; namespace: string } {
  return { id: job.ID, namespace: job.Namespace };
}

export function useJobDetails(job: JobKey): Resource<JobDetails> {
  const load = async (): Promise<JobDetails> => {
    const [allocs, evaluations, deployment, dependencies, statuses] = await Promise.all([
      get("/v1/job/{id}/allocations", scope(job)),
      get("/v1/job/{id}/evaluations", scope(job)),
      get("/v1/job/{id}/deployment", scope(job)),
      get("/v1/job/{id}/depends-on", scope(job)),
      put("/v1/jobs/statuses", { stale: !hasLeader.value }, { Jobs: [{ ID: job.ID, Namespace: job.Namespace }], IncludeChildren: true }),
    ]);
    const blocked = evaluations.filter((evaluation) => evaluation.Status === "blocked");
    const unhealthy = allocs.filter((alloc) => allocState(alloc) === "unhealthy").map((alloc) => alloc.ID);
    return { allocs, evaluations, deployment, dependencies, row: assessJobs(statuses, blocked, unhealthy)[0] };
  };
  return useResource(`${job.Namespace}/${job.ID}`, load, { topics: ["Job", "Allocation", "Evaluation", "Deployment"], about: job.ID });
}

export function Diagnosis({ row: { job, counts, desired }, details }: { row: JobRow; details: Resource<JobDetails> }): VNode {
  const fallback = {
    cause: [desired ? `${counts.running} of ${desired} allocations are running.` : "No node meets the job's requirements."],
    next: "Check the job's allocations and evaluations.",
    command: command("job status", job.Namespace, job.ID),
  };
  return (
    <Loaded resource={details}>
      {(loaded) => {
        const findings = explainJob(loaded, job.Version);
        return (findings.length ? findings : [fallback]).map((finding) => <FindingText key={finding.cause[0]} finding={finding} />);
      }}
    </Loaded>
  );
}
