// What the overview reports, most urgent first.

import type { NodeStub, Schemas } from "../api/types";
import { links } from "../state/router";
import { plural, shortId, type Tone } from "./format";
import { type JobRow, needsAttention, STATES } from "./health";

export interface Finding {
  cause: string[];
  /** The task whose last output belongs to the cause. */
  output?: { alloc: string; task: string };
  next: string;
  command?: string;
  link?: { href: string; label: string };
}

/** A job's findings take further requests, so the overview loads them only for the problems that it shows. */
export type Problem = { key: string; tone: Tone; title: string; href: string } & ({ finding: Finding } | { row: JobRow });

interface Inputs {
  hasLeader: boolean;
  jobs?: JobRow[];
  nodes?: NodeStub[];
  servers?: Schemas["OperatorHealthReply"];
  snapshots?: Schemas["SnapshotTargetStatus"][];
}

function ofServers({ hasLeader, servers }: Inputs): Problem[] {
  const href = "/ui/servers";
  if (!hasLeader) {
    const cause = ["This server cannot reach a majority of the voters. Tasks keep running, but nothing is scheduled or changed."];
    const next = "Start the missing servers, or repair the network between them. If they are lost for good, use floe operator recover.";
    const finding = { cause, next, command: "floe operator raft list-peers -stale" };
    return [{ key: "quorum", tone: "bad", title: "The cluster has no leader", href, finding }];
  }
  const tolerance = servers?.FailureTolerance ?? 0;
  return (servers?.Servers ?? [])
    .filter((server) => !server.Healthy)
    .map((server) => ({
      key: server.ID,
      tone: tolerance ? "warn" : "bad",
      title: `Server ${server.Name} is unhealthy`,
      href,
      finding: {
        cause: [
          `It does not respond to the leader at ${server.Address}, or lags behind the Raft log.`,
          tolerance ? `The cluster tolerates ${plural(tolerance, "more failure")}.` : "One more failure loses quorum.",
        ],
        next: "Check the agent on that machine. If the machine is gone, remove it with floe operator raft remove-peer.",
        command: "journalctl -u floe",
      },
    }));
}

function ofNode(node: NodeStub): Problem[] {
  const problem = (tone: Tone, state: string, finding: Finding): Problem[] => [
    { key: node.ID, tone, title: `Node ${node.Name} ${state}`, href: links.node(node.ID), finding },
  ];
  if (node.Status === "down" || node.Status === "disconnected") {
    const cause = [`The servers receive no heartbeats from ${node.Address || "it"}.`, node.StatusDescription].filter(Boolean);
    const next = "Check that the machine is up, its agent runs, and it can reach the servers' RPC port.";
    return problem(node.Status === "down" ? "bad" : "warn", `is ${node.Status}`, { cause, next, command: "journalctl -u floe" });
  }
  if (node.StatusDescription) {
    const next = "Free or repair its data disk. It gets no new allocations until then, and recovers by itself.";
    return problem("bad", "is unhealthy", { cause: [node.StatusDescription], next });
  }
  const broken = Object.entries(node.Drivers).filter(([, driver]) => driver.Detected && !driver.Healthy);
  const devices = (node.NodeResources?.Devices ?? []).flatMap((group) => group.Instances).filter((device) => !device.Healthy);
  if (broken.length || devices.length) {
    const cause = [
      ...broken.map(([name, driver]) => `Driver ${name}: ${driver.HealthDescription}`),
      ...devices.map((device) => `Device ${device.ID}: ${device.HealthDescription}`),
    ];
    const next = "Repair it on the node. Until then, tasks that need it are placed elsewhere.";
    return problem("warn", `has an unhealthy ${broken.length ? "driver" : "device"}`, { cause, next });
  }
  if (node.Attributes?.["os.nixos.reboot_required"] === "true") {
    const cause = ["Its NixOS generation has a different kernel or initrd than the one it booted."];
    const command = `floe node drain -enable ${shortId(node.ID)}`;
    return problem("warn", "needs a reboot", { cause, next: "Drain the node, then reboot it.", command });
  }
  return [];
}

const JOB_TITLES: Partial<Record<JobRow["state"], string>> = {
  failing: "is failing",
  degraded: "is degraded",
  blocked: "cannot be placed",
  "needs promotion": "is waiting for promotion",
  paused: "has a paused deployment",
};

export function findProblems(inputs: Inputs): Problem[] {
  const jobs = (inputs.jobs ?? []).filter(needsAttention).map((row): Problem => {
    const href = links.job(row.job.ID, row.job.Namespace);
    return { key: href, tone: STATES[row.state], title: `Job ${row.job.ID} ${JOB_TITLES[row.state]}`, href, row };
  });
  const snapshots = (inputs.snapshots ?? [])
    .filter((target) => target.Error)
    .map((target): Problem => {
      const next = "Fix the storage or the snapshot block on the servers. Meanwhile, save a snapshot by hand.";
      const finding = { cause: [target.Error], next, command: "floe operator snapshot save floe.snap" };
      return { key: target.Target, tone: "warn", title: `Scheduled snapshots fail (${target.Target})`, href: "/ui/servers", finding };
    });
  const all = [...ofServers(inputs), ...(inputs.nodes ?? []).flatMap(ofNode), ...jobs, ...snapshots];
  return all.sort((a, b) => Number(b.tone === "bad") - Number(a.tone === "bad"));
}
