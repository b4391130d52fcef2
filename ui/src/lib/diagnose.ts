// Describes one plan, evaluation or allocation. The servers decide what is a problem.

import type { AllocStub, Schemas, TaskState } from "../api/types";
import { links } from "../state/router";
import { checkText, plural } from "./format";

export interface Finding {
  cause: string[];
  checkOutput?: string;
  /** The task whose last output belongs to the cause. */
  output?: { alloc: string; task: string };
  next: string;
  command?: string;
  link?: { href: string; label: string };
}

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
  return { cause, next };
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
    const cause = [`Task ${task}: ${checkText(reason)}`];
    if (!state.Events.some((event) => event.Type === "Started")) {
      return { cause, next: "The task has not started. Its events show each step.", link: { href, label: "Task events" } };
    }
    const isForNode = state.Events.some((event) => event.DisplayMessage === reason && event.Details?.oom_cause === "node");
    const next = isForNode
      ? "The node ran out of memory. Limit the tasks beyond their reservation, or reserve what they use."
      : /OOM|out of memory/i.test(reason)
        ? "Raise the task's memory, or find out why it grew."
        : "Look for the error in its logs.";
    return {
      cause,
      output: { alloc: alloc.ID, task },
      next,
      link: { href: links.logs(alloc.ID, task), label: "Logs" },
    };
  }
  const checks = failingChecks(alloc);
  if (alloc.ClientStatus === "running" && alloc.DesiredStatus === "run" && checks.length) {
    const cause = checks.map((check) => `Check ${check.Name} of service ${check.Service} fails: ${checkText(check.Output)}`);
    return { cause, next: "Look for the reason in the check's output and the task's logs.", link: { href: `${href}/logs`, label: "Logs" } };
  }
  if (alloc.ClientStatus !== "failed") return undefined;
  return {
    cause: [alloc.ClientDescription || "The allocation failed."],
    next: "Its events show each step.",
    link: { href, label: "Task events" },
  };
}

/** A check with a role fails in the other role, so it counts only while the instance has neither. */
export function failingChecks({ Checks }: Pick<AllocStub, "Checks">): NonNullable<AllocStub["Checks"]>[string][] {
  const all = Object.values(Checks ?? {});
  const hasRole = all.some((check) => check.Role && check.Status === "passing");
  return all.filter((check) => check.Status === "critical" && check.Output && !(check.Role && hasRole));
}
