// Why a job or a task does not run, and what to do about it.

import type { AllocStub, Deployment, Evaluation, Schemas, TaskState } from "../api/types";
import { links } from "../state/router";
import { groupBy, plural } from "./format";
import type { JobRow } from "./health";
import type { Finding } from "./problems";

/** Why the scheduler found no node for a group. */
export function explainPlacement(group: string, metric: Schemas["AllocationMetric"]): Finding {
  const each = (counts: Record<string, number>, line: (key: string, nodes: string) => string): string[] =>
    Object.entries(counts ?? {}).map(([key, count]) => line(key, plural(count, "node")));
  const filtered = each(metric.ConstraintFiltered, (what, nodes) =>
    /^(missing |not supported yet)/.test(what) ? `${nodes} excluded: ${what}` : `${nodes} excluded by the constraint ${what}`,
  );
  const exhausted = each(metric.DimensionExhausted, (what, nodes) =>
    what.startsWith("ports: ") ? `Port ${what.slice("ports: ".length)} on ${nodes}` : `Not enough ${what} on ${nodes}`,
  );
  const empty = Object.entries(metric.NodesAvailable ?? {}).filter(([, count]) => count === 0);
  const cause = [
    `Group ${group}: no node for ${plural(metric.CoalescedFailures + 1, "allocation")}.`,
    ...(metric.NodesEvaluated ? [] : [`No node is ready and eligible in the job's datacenters and node pool ${metric.NodePool}.`]),
    ...empty.map(([datacenter]) => `No node is available in datacenter ${datacenter}.`),
    ...[...filtered, ...exhausted].map((line) => `${line}.`),
  ];
  const next = exhausted.length
    ? "Request less, stop other jobs, or add a node."
    : filtered.length
      ? "Relax the job's requirements, or add a node that meets them."
      : "Add a node, make one eligible, or change the job's datacenters or node_pool.";
  return { cause, next, link: { href: "/ui/nodes", label: "Node capacity" } };
}

const FAILURES = [
  "Terminated",
  "Driver Failure",
  "Setup Failure",
  "Failed Artifact Download",
  "Task hook failed",
  "Disk Resources Exceeded",
];

export function isFailure(event: Schemas["TaskEvent"]): boolean {
  return event.Type === "Terminated"
    ? event.ExitCode !== 0
    : FAILURES.includes(event.Type) || event.Type === "Alloc Unhealthy" || event.FailsTask;
}

/** Why a task has failed, restarts or has not started; `undefined` if there is nothing to explain. */
export function taskReason(state: TaskState): string | undefined {
  if (!state.Failed && state.State !== "pending") return undefined;
  const events = state.Events ?? [];
  const lastRun = events.slice(events.findLastIndex((event) => event.Type === "Started") + 1);
  const waiting = lastRun.findLast((event) => ["Template", "Downloading Artifacts", "Driver"].includes(event.Type));
  const restart = lastRun.find((event) => event.Type === "Restart Signaled");
  return (restart ?? lastRun.find((event) => FAILURES.includes(event.Type) || event.FailsTask) ?? waiting)?.DisplayMessage;
}

type Alloc = Pick<AllocStub, "ID" | "ClientStatus" | "ClientDescription" | "DesiredStatus" | "NodeName" | "TaskStates" | "Checks">;

/** What is wrong with an allocation. */
export function explainAlloc(alloc: Alloc): Finding | undefined {
  const href = links.alloc(alloc.ID);
  if (alloc.ClientStatus === "complete") return undefined;
  if (alloc.ClientStatus === "lost" || alloc.ClientStatus === "unknown") {
    return { cause: [`Node ${alloc.NodeName} stopped responding.`], next: "Check the node.", link: { href: "/ui/nodes", label: "Nodes" } };
  }
  for (const [task, state] of Object.entries(alloc.TaskStates ?? {})) {
    const reason = taskReason(state);
    if (!reason) continue;
    const cause = [`Task ${task}: ${reason}`];
    if (!state.Events.some((event) => event.Type === "Started")) {
      return { cause, next: "The task has not started. Its events show each step.", link: { href, label: "Task events" } };
    }
    const next = /OOM|out of memory/i.test(reason)
      ? "Raise the task's memory, or find out why it grew."
      : "Look for the error in its logs.";
    return {
      cause,
      output: { alloc: alloc.ID, task },
      next,
      link: { href: `${href}/logs?task=${encodeURIComponent(task)}&type=stderr`, label: "Logs" },
    };
  }
  const checks = Object.values(alloc.Checks ?? {}).filter((check) => check.Status === "critical" && check.Output);
  if (alloc.ClientStatus === "running" && alloc.DesiredStatus === "run" && checks.length) {
    const cause = checks.map((check) => `Check ${check.Name} of service ${check.Service} fails: ${check.Output}`);
    return { cause, next: "Verify that the task listens on the check's port and path.", link: { href, label: "Checks" } };
  }
  if (alloc.ClientStatus !== "failed") return undefined;
  return {
    cause: [alloc.ClientDescription || "The allocation failed."],
    next: "Its events show each step.",
    link: { href, label: "Task events" },
  };
}

export interface JobDetails {
  row?: JobRow;
  allocs: AllocStub[];
  /** Newest first. */
  evaluations: Evaluation[];
  deployment: Deployment | null;
  dependencies: Schemas["DependencyStatus"][];
}

function placementFindings({ evaluations, dependencies }: JobDetails): Finding[] {
  const waiting = dependencies.filter((dependency) => dependency.Blocking);
  const isBlocked = evaluations.some((evaluation) => evaluation.Status === "blocked");
  // System jobs have no blocked evaluations.
  const candidates = isBlocked ? evaluations : evaluations.slice(0, 1).filter((evaluation) => evaluation.Type.startsWith("sys"));
  const failed = candidates.map((evaluation) => Object.entries(evaluation.FailedTGAllocs ?? {})).find((groups) => groups.length) ?? [];
  return [
    ...waiting.map((dependency) => ({
      cause: [`Group ${dependency.TaskGroup} waits for a dependency: ${dependency.Description}`],
      next: "Start or repair the dependency. The group is placed when it is met.",
    })),
    ...failed.filter(([group]) => !waiting.some((d) => d.TaskGroup === group)).map(([group, metric]) => explainPlacement(group, metric)),
  ];
}

function deploymentFindings(deployment: Deployment | null, version: number): Finding[] {
  if (deployment?.JobVersion !== version) return [];
  const link = { href: `${links.job(deployment.JobID, deployment.Namespace)}/versions`, label: "Compare versions" };
  const groups = Object.values(deployment.TaskGroups).filter((group) => group.DesiredCanaries && !group.Promoted);
  if (deployment.Status === "failed") {
    const cause = [`The deployment of version ${version} failed: ${deployment.StatusDescription}`];
    return [{ cause, next: "Run a corrected version, or revert to an earlier one.", link }];
  }
  if (deployment.Status === "paused")
    return [{ cause: [`The deployment of version ${version} is paused.`], next: "Resume it, or fail it." }];
  if (deployment.Status === "running" && groups.length && groups.every((g) => !g.AutoPromote && g.HealthyAllocs >= g.DesiredCanaries)) {
    return [{ cause: [`The canaries of version ${version} are healthy.`], next: "Promote them, or fail the deployment.", link }];
  }
  return [];
}

export function explainJob(details: JobDetails, version: number): Finding[] {
  const isCurrent = (alloc: AllocStub): boolean =>
    !alloc.NextAllocation && (alloc.ClientStatus === "failed" ? alloc.JobVersion === version : alloc.DesiredStatus === "run");
  const found = details.allocs.filter(isCurrent).flatMap((alloc) => explainAlloc(alloc) ?? []);
  // Allocations that fail alike, apart from their addresses, are reported once.
  const kinds = [...groupBy(found, ({ cause }) => cause.join().replace(/[\d.]+:\d+/g, "")).values()];
  const allocs = kinds.slice(0, 3).flatMap(([first, ...others]) => {
    if (!first) return [];
    return others.length ? { ...first, cause: [...first.cause, `${plural(others.length + 1, "allocation")} are affected.`] } : first;
  });
  return [...placementFindings(details), ...allocs, ...deploymentFindings(details.deployment, version)];
}
