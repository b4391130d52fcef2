// The cluster's problems, which every page counts, and the lists that several pages share.

import { createContext } from "preact";
import { useContext, useMemo } from "preact/hooks";
import { asApiError, get, NO_REGION, region } from "../api/client";
import type { NodeStub, Problem, Schemas } from "../api/types";
import { assessJobs, criticalAllocs, type JobRow } from "../lib/health";
import { type Resource, useResource } from "./resource";

export interface Cluster {
  jobs: Resource<JobRow[]>;
  nodes: Resource<NodeStub[]>;
  servers: Resource<Schemas["OperatorHealthReply"]>;
  snapshots: Resource<Schemas["SnapshotTargetStatus"][]>;
  /** Of all namespaces, most urgent first. */
  problems: Resource<Problem[]>;
  /** The problems of the selected namespace, and those outside namespaces. */
  selectedProblems: Problem[];
  name?: string;
  /** The region of the agent that serves the UI. */
  agentRegion?: string;
}

export const ClusterContext = createContext<Cluster>({
  jobs: {},
  nodes: {},
  servers: {},
  snapshots: {},
  problems: {},
  selectedProblems: [],
});

export function useCluster(): Cluster {
  return useContext(ClusterContext);
}

/** Whether a resource has loaded or failed. */
export function isSettled({ loadedAt, error }: Resource<unknown>): boolean {
  return loadedAt !== undefined || error !== undefined;
}

async function openProblems(): Promise<Problem[]> {
  const rank = (problem: Problem): number => 2 * Number(problem.Silenced) + Number(problem.Severity !== "critical");
  const problems = await get("/v1/problems", { namespace: "*" });
  return problems.sort((a, b) => rank(a) - rank(b) || (a.ID < b.ID ? -1 : 1));
}

function useJobRows(namespace: string, problems: Resource<Problem[]>): Resource<JobRow[]> {
  // The lists are read together, because a mix of old and new ones would show states that never existed.
  const load = () =>
    Promise.all([get("/v1/jobs/statuses", { namespace, include_children: true }), get("/v1/health/state/any", { namespace })]);
  const { data, ...status } = useResource(namespace, load, { topics: ["Job", "Allocation", "Deployment", "Service"], everyMs: 60_000 });
  const rows = useMemo(() => data && assessJobs(data[0], criticalAllocs(data[1]), problems), [data, problems]);
  return isSettled(problems) ? { ...status, data: rows } : {};
}

/** The route reports unhealthy servers with status 429 and the usual body. */
async function serverHealth(): Promise<Schemas["OperatorHealthReply"]> {
  return get("/v1/operator/autopilot/health", {}).catch((thrown) => {
    const { status, message } = asApiError(thrown);
    if (status === 429 && message.startsWith("{")) return JSON.parse(message);
    throw thrown;
  });
}

export function useClusterSource(namespace: string): Cluster {
  // No event announces a lost leader, or a problem of a cluster whose servers are not all upgraded.
  const problems = useResource("", openProblems, { topics: ["Problem"], everyMs: 10_000 });
  const jobs = useJobRows(namespace, problems);
  const nodes = useResource("", () => get("/v1/nodes", { resources: true, os: true }), { topics: ["Node"] });
  const servers = useResource("", serverHealth, { everyMs: 5000 });
  const snapshots = useResource("", () => get("/v1/operator/snapshot/status", {}), { everyMs: 15_000 });
  // The name is optional, so a token that may not read the members does without it.
  const members = useResource("", () => get("/v1/agent/members", NO_REGION));
  const agentRegion = members.data?.ServerRegion;
  const shown = members.data?.Members.filter((member) => member.Tags.region === (region || agentRegion));
  const name = shown?.map((member) => member.Tags.cluster_name).find(Boolean);
  const selectedProblems = problems.data?.filter((problem) => namespace === "*" || ["", namespace].includes(problem.Namespace)) ?? [];
  return { jobs, nodes, servers, snapshots, problems, selectedProblems, name, agentRegion };
}
