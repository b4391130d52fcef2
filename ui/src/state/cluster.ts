// The data behind the problem count, which every page shows and several reuse.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { asApiError, get } from "../api/client";
import type { NodeStub, Schemas } from "../api/types";
import { assessJobs, criticalAllocs, type JobRow } from "../lib/health";
import { findProblems, type Problem } from "../lib/problems";
import { type Resource, useResource } from "./resource";

export interface Cluster {
  jobs: Resource<JobRow[]>;
  nodes: Resource<NodeStub[]>;
  servers: Resource<Schemas["OperatorHealthReply"]>;
  snapshots: Resource<Schemas["SnapshotTargetStatus"][]>;
  problems: Problem[];
}

export const ClusterContext = createContext<Cluster>({
  jobs: {},
  nodes: {},
  servers: {},
  snapshots: {},
  problems: [],
});

export function useCluster(): Cluster {
  return useContext(ClusterContext);
}

/** The three lists are read together, because a mix of old and new ones would show states that never existed. */
export async function jobRows(namespace: string, prefix?: string): Promise<JobRow[]> {
  const [jobs, blocked, checks] = await Promise.all([
    get("/v1/jobs/statuses", { namespace, prefix, include_children: true }),
    get("/v1/evaluations", { namespace, status: "blocked" }),
    get("/v1/health/state/any", { namespace }),
  ]);
  return assessJobs(jobs, blocked, criticalAllocs(checks));
}

/** The route reports unhealthy servers with status 429 and the usual body. */
async function serverHealth(): Promise<Schemas["OperatorHealthReply"]> {
  return get("/v1/operator/autopilot/health", {}).catch((thrown) => {
    const { status, message } = asApiError(thrown);
    if (status === 429 && message.startsWith("{")) return JSON.parse(message);
    throw thrown;
  });
}

export function useClusterSource(namespace: string, hasLeader: boolean): Cluster {
  // A job that is slow to start becomes a problem without an event.
  const jobs = useResource(namespace, () => jobRows(namespace), {
    topics: ["Job", "Allocation", "Deployment", "Evaluation", "Service"],
    everyMs: 60_000,
  });
  const nodes = useResource("", () => get("/v1/nodes", { resources: true, os: true }), { topics: ["Node"] });
  const servers = useResource("", serverHealth, { everyMs: 5000 });
  const snapshots = useResource("", () => get("/v1/operator/snapshot/status", {}), { everyMs: 15_000 });
  const problems = findProblems({ hasLeader, jobs: jobs.data, nodes: nodes.data, servers: servers.data, snapshots: snapshots.data });
  return { jobs, nodes, servers, snapshots, problems };
}
