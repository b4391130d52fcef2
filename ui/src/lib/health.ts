// Reduces a job's problems, allocations and deployment to one state.

import type { JobOverview, Problem, Schemas } from "../api/types";
import type { Resource } from "../state/resource";
import { groupBy, type Tone } from "./format";

export const STATES = {
  failing: "bad",
  degraded: "warn",
  blocked: "warn",
  stuck: "warn",
  "needs promotion": "warn",
  paused: "warn",
  deploying: "info",
  starting: "info",
  unchecked: "info",
  healthy: "good",
  running: "good",
  scheduled: "idle",
  complete: "idle",
  stopped: "idle",
} satisfies Record<string, Tone>;

export type JobState = keyof typeof STATES;

/** A job that is down is failing once the servers have confirmed its problem. */
const BY_VERDICT = { up: "healthy", starting: "starting", degraded: "degraded", down: "degraded" } as const satisfies Record<
  string,
  JobState
>;

export interface JobRow {
  job: JobOverview;
  state: JobState;
  /** Allocations by status. Running ones with a failing check count as `unhealthy`, and replaced ones are left out. */
  counts: Record<"running" | "unhealthy" | "pending" | "unknown" | "failed" | "complete" | "unplaced", number>;
  desired: number;
  /** Most urgent first. The problems of a run belong to its periodic or parameterized job. */
  problems: Problem[];
}

/** The allocations with a critical check. A service instance's ID contains that of its allocation. */
export function criticalAllocs(checks: Schemas["ConsulCheck"][]): string[] {
  return checks.flatMap(
    (check) => (check.Status === "critical" && /[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/.exec(check.ServiceID)?.[0]) || [],
  );
}

function count(job: JobOverview, unhealthy: Set<string>): Pick<JobRow, "counts" | "desired"> {
  const counts = { running: 0, unhealthy: 0, pending: 0, unknown: 0, failed: 0, complete: 0, unplaced: 0 };
  const isBatch = job.Type.endsWith("batch");
  const nodes = new Set<string>();
  for (const { ID, ClientStatus: status, JobVersion, NodeID, Group, DeploymentStatus } of job.Allocs) {
    // A check is critical until it first passes, so an allocation that is still being deployed is not unhealthy yet.
    const isNew = job.LatestDeployment?.IsActive && JobVersion === job.Version && DeploymentStatus.Healthy === null;
    if (status === "running") counts[!unhealthy.has(ID) ? "running" : isNew ? "pending" : "unhealthy"]++;
    else if (status === "pending" || status === "unknown") counts[status]++;
    else if (JobVersion !== job.Version) continue;
    else if (status === "failed" || (status === "lost" && !job.Type.startsWith("sys"))) counts.failed++;
    else if (status === "complete" && isBatch) counts.complete++;
    else continue;
    nodes.add(`${NodeID}/${Group}`);
  }
  const desired = job.Stop || job.ChildStatuses ? 0 : job.Type.startsWith("sys") ? nodes.size : job.GroupCountSum;
  const missing = Math.max(0, desired - counts.running - counts.unhealthy - counts.pending - counts.unknown - counts.complete);
  counts.failed = Math.min(counts.failed, missing);
  counts.unplaced = missing - counts.failed;
  return { counts, desired };
}

/** The state that a job's problems give it. A deployment that only waits is left to the caller. */
function problemState(problems: Problem[]): JobState | undefined {
  const kinds = problems.map((problem) => problem.Kind).filter((kind) => kind !== "deployment-stuck");
  if (problems.some((problem) => problem.Severity === "critical" || problem.Kind === "run-failed")) return "failing";
  if (kinds.includes("placement-blocked")) return "blocked";
  return kinds.length ? "degraded" : undefined;
}

function stateOf({ job, counts, desired, problems }: Omit<JobRow, "state">): JobState {
  const deployment = job.LatestDeployment?.JobVersion === job.Version ? job.LatestDeployment : undefined;
  if (job.Stop) return "stopped";
  const reported = problemState(problems);
  if (reported) return reported;
  if (job.ChildStatuses) return "scheduled";
  if (job.Type.endsWith("batch")) {
    if (job.Status === "dead") return counts.failed ? "failing" : "complete";
    return counts.running ? "running" : "starting";
  }
  if (deployment?.Status === "paused") return "paused";
  if (deployment?.IsActive) {
    const canaries = job.Allocs.filter((a) => a.DeploymentStatus.Canary && a.JobVersion === job.Version && a.ClientStatus !== "complete");
    const isReady = canaries.length > 0 && canaries.every((alloc) => alloc.DeploymentStatus.Healthy);
    if (deployment.RequiresPromotion && !deployment.AllAutoPromote && isReady) return "needs promotion";
  }
  if (problems.length) return "stuck";
  if (deployment?.IsActive) return "deploying";
  // The servers take a few seconds to confirm a problem.
  if (deployment?.Status === "failed") return "degraded";
  if (job.Verdict) return BY_VERDICT[job.Verdict.Health];
  // The servers of another region may be too old for a verdict.
  if (counts.failed || counts.unhealthy || counts.unknown) return "degraded";
  return counts.running >= Math.max(desired, job.Type === "system" ? 1 : 0) ? "healthy" : "starting";
}

/** Sorted by urgency, then by name. While the problems cannot be read, no job counts as healthy. */
export function assessJobs(jobs: JobOverview[], unhealthyAllocs: string[], { data: problems, error }: Resource<Problem[]>): JobRow[] {
  const unhealthy = new Set(unhealthyAllocs);
  const byJob = groupBy(problems ?? [], (problem) => `${problem.Namespace}/${problem.JobID}`);
  const rows = jobs.map((job): JobRow => {
    const row = { job, ...count(job, unhealthy), problems: byJob.get(`${job.Namespace}/${job.ID}`) ?? [] };
    const state = stateOf(row);
    return { ...row, state: state === "healthy" && error ? "unchecked" : state };
  });
  const order = Object.keys(STATES);
  return rows.sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state) || (a.job.ID < b.job.ID ? -1 : 1));
}

export function needsAttention(row: JobRow): boolean {
  return row.problems.length > 0;
}
