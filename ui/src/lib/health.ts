// Reduces a job's allocations, deployment and checks to one state.

import type { Evaluation, JobOverview, Schemas } from "../api/types";
import { groupBy, millis, type Tone } from "./format";

export const STATES = {
  failing: "bad",
  degraded: "warn",
  blocked: "warn",
  "needs promotion": "warn",
  paused: "warn",
  deploying: "info",
  starting: "info",
  healthy: "good",
  running: "good",
  scheduled: "idle",
  complete: "idle",
  stopped: "idle",
} satisfies Record<string, Tone>;

export type JobState = keyof typeof STATES;

export interface JobRow {
  job: JobOverview;
  state: JobState;
  /** Allocations by status. Running ones with a failing check count as `unhealthy`, and replaced ones are left out. */
  counts: Record<"running" | "unhealthy" | "pending" | "unknown" | "failed" | "complete" | "unplaced", number>;
  desired: number;
  /** Whether a newer launch of the same periodic or parameterized job exists. */
  isSuperseded: boolean;
}

/** After this long, a job that is not deploying should have all its allocations. */
const START_GRACE_MS = 60_000;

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

function stateOf(job: JobOverview, { counts, desired }: Pick<JobRow, "counts" | "desired">, isBlocked: boolean): JobState {
  const deployment = job.LatestDeployment?.JobVersion === job.Version ? job.LatestDeployment : undefined;
  const shortfall = counts.running ? "degraded" : "failing";
  if (job.Stop) return "stopped";
  if (job.ChildStatuses) return "scheduled";
  if (isBlocked) return "blocked";
  if (counts.failed || counts.unhealthy || counts.unknown || deployment?.Status === "failed") return shortfall;
  if (job.Type.endsWith("batch")) return job.Status === "dead" ? "complete" : counts.running ? "running" : "starting";
  if (deployment?.Status === "paused") return "paused";
  if (deployment?.IsActive) {
    const canaries = job.Allocs.filter((a) => a.DeploymentStatus.Canary && a.JobVersion === job.Version && a.ClientStatus !== "complete");
    const isReady = canaries.length > 0 && canaries.every((alloc) => alloc.DeploymentStatus.Healthy);
    return deployment.RequiresPromotion && !deployment.AllAutoPromote && isReady ? "needs promotion" : "deploying";
  }
  const isRecent = Date.now() - (millis(job.SubmitTime) ?? 0) < START_GRACE_MS;
  if (job.Type === "system" && !desired) return "blocked";
  if (counts.running >= desired) return "healthy";
  return isRecent ? "starting" : shortfall;
}

/** Sorted by urgency, then by name. */
export function assessJobs(jobs: JobOverview[], blocked: Evaluation[], unhealthyAllocs: string[]): JobRow[] {
  const unhealthy = new Set(unhealthyAllocs);
  const blockedJobs = new Set(blocked.map((evaluation) => `${evaluation.Namespace}/${evaluation.JobID}`));
  const family = (job: JobOverview): string => `${job.Namespace}/${job.ParentID}`;
  const families = groupBy(jobs, family);
  const newest = new Set([...families.values()].map((children) => children.reduce((a, b) => (b.SubmitTime > a.SubmitTime ? b : a))));
  const rows = jobs.map((job): JobRow => {
    const allocs = count(job, unhealthy);
    const state = stateOf(job, allocs, blockedJobs.has(`${job.Namespace}/${job.ID}`));
    return { job, ...allocs, state, isSuperseded: job.ParentID !== "" && !newest.has(job) };
  });
  const order = Object.keys(STATES);
  return rows.sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state) || (a.job.ID < b.job.ID ? -1 : 1));
}

export function needsAttention({ state, isSuperseded }: JobRow): boolean {
  return !isSuperseded && (STATES[state] === "bad" || STATES[state] === "warn");
}
