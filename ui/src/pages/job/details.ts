// Loads a job's allocations, evaluations, deployment and state.

import { get, hasLeader, put } from "../../api/client";
import type { AllocStub, Deployment, Evaluation, JobKey } from "../../api/types";
import { allocState } from "../../components/allocs";
import { assessJobs, type JobRow } from "../../lib/health";
import { isSettled, useCluster } from "../../state/cluster";
import { type Resource, useResource } from "../../state/resource";

export interface JobDetails {
  allocs: AllocStub[];
  /** Newest first. */
  evaluations: Evaluation[];
  deployment: Deployment | null;
}

export function scope(job: JobKey): { id: string; namespace: string } {
  return { id: job.ID, namespace: job.Namespace };
}

export function useJobDetails(job: JobKey): [Resource<JobDetails>, JobRow | undefined] {
  const { problems } = useCluster();
  const load = async () => {
    const [allocs, evaluations, deployment, statuses] = await Promise.all([
      get("/v1/job/{id}/allocations", scope(job)),
      get("/v1/job/{id}/evaluations", scope(job)),
      get("/v1/job/{id}/deployment", scope(job)),
      put("/v1/jobs/statuses", { stale: !hasLeader.value }, { Jobs: [{ ID: job.ID, Namespace: job.Namespace }], IncludeChildren: true }),
    ]);
    return { allocs, evaluations, deployment, statuses };
  };
  const topics = ["Job", "Allocation", "Evaluation", "Deployment"];
  const details = useResource(`${job.Namespace}/${job.ID}`, load, { topics, about: job.ID });
  const { allocs = [], statuses = [] } = details.data ?? {};
  const unhealthy = allocs.filter((alloc) => allocState(alloc) === "unhealthy").map((alloc) => alloc.ID);
  return [details, isSettled(problems) ? assessJobs(statuses, unhealthy, problems)[0] : undefined];
}
