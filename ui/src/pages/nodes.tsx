// The capacity map: what each node has, and which jobs reserve it.

import type { VNode } from "preact";
import { get } from "../api/client";
import type { AllocStub, NodeStub } from "../api/types";
import { isLive } from "../components/allocs";
import { Badge, Empty, Filter, Loaded, Notice, Page } from "../components/basics";
import { groupBy, matches, mebibytes, megahertz, plural, sum } from "../lib/format";
import { nodeState } from "../lib/timeline";
import { useCluster } from "../state/cluster";
import { useResource } from "../state/resource";
import { links, useParameter } from "../state/router";

type Holder = Pick<AllocStub, "JobID" | "Namespace" | "AllocatedResources">;
type Machine = Pick<NodeStub, "NodeResources" | "ReservedResources">;

const tasksOf = (alloc: Holder) => Object.values(alloc.AllocatedResources?.Tasks ?? {});
const memoryOf = (alloc: Holder): number => sum(tasksOf(alloc), (task) => task.Memory.MemoryMB);

const DIMENSIONS = [
  {
    name: "CPU",
    format: megahertz,
    total: (node: Machine): number => (node.NodeResources?.Cpu.CpuShares ?? 0) - (node.ReservedResources?.Cpu.CpuShares ?? 0),
    used: (alloc: Holder): number => sum(tasksOf(alloc), (task) => task.Cpu.CpuShares),
  },
  {
    name: "Memory",
    format: mebibytes,
    total: (node: Machine): number => (node.NodeResources?.Memory.MemoryMB ?? 0) - (node.ReservedResources?.Memory.MemoryMB ?? 0),
    used: memoryOf,
  },
];

const hues = new Map<string, number>();
const GOLDEN_ANGLE = 137.5;
const MAX_LEGEND_JOBS = 16;

/** A job keeps its color on every node, and the colors of the first jobs are far apart. */
function jobColor(job: string): string {
  if (!hues.has(job)) hues.set(job, (250 + hues.size * GOLDEN_ANGLE) % 360);
  return `oklch(0.7 0.12 ${hues.get(job)})`;
}

/** Names the jobs that reserve the most memory. */
export function Legend({ allocs = [] }: { allocs?: Holder[] }): VNode {
  const jobs = [...groupBy(allocs, (alloc) => alloc.JobID)].sort(([, a], [, b]) => sum(b, memoryOf) - sum(a, memoryOf));
  return (
    <p class="legend">
      {jobs.slice(0, MAX_LEGEND_JOBS).map(([job, [first]]) => (
        <a key={job} href={links.job(job, first?.Namespace ?? "default")}>
          <i style={{ background: jobColor(job) }} /> {job}
        </a>
      ))}
      {jobs.length > MAX_LEGEND_JOBS && `and ${jobs.length - MAX_LEGEND_JOBS} more`}
    </p>
  );
}

/** `allocs` is undefined while the reservations are unknown. */
export function Capacity({ nodes, allocs }: { nodes: Machine[]; allocs?: Holder[] }): VNode {
  const jobs = [...groupBy(allocs ?? [], (alloc) => alloc.JobID)].sort(([a], [b]) => (a < b ? -1 : 1));
  return (
    <>
      {DIMENSIONS.map(({ name, format, total, used }) => {
        const capacity = sum(nodes, total);
        return (
          <div key={name} class="capacity">
            <span>{name}</span>
            <span class="muted">{`${allocs ? format(sum(allocs, used)) : "?"} of ${format(capacity)}`}</span>
            <span class="meter">
              {jobs.map(([job, own]) => (
                <i
                  key={job}
                  title={`${job}: ${format(sum(own, used))}`}
                  style={{ width: `${(100 * sum(own, used)) / capacity}%`, background: jobColor(job) }}
                />
              ))}
            </span>
          </div>
        );
      })}
    </>
  );
}

export function Devices({ node, allocs }: { node: Machine; allocs?: Holder[] }): VNode {
  return (
    <>
      {node.NodeResources?.Devices?.map(({ Vendor, Type, Name, Instances }) => {
        const holders = new Map<string, string>();
        for (const alloc of allocs ?? []) {
          const assigned = tasksOf(alloc).flatMap((task) => task.Devices ?? []);
          const own = assigned.filter((device) => device.Vendor === Vendor && device.Type === Type && device.Name === Name);
          for (const id of own.flatMap((device) => device.DeviceIDs)) holders.set(id, alloc.JobID);
        }
        return (
          <div key={`${Vendor}/${Type}/${Name}`} class="capacity">
            <span>{`${Type.toUpperCase()} ${Name || Vendor}`}</span>
            <span class="muted">{`${allocs ? holders.size : "?"} of ${Instances.length}`}</span>
            <span class="devices">
              {Instances.map(({ ID, Healthy, HealthDescription }) => {
                const job = holders.get(ID);
                return (
                  <i
                    key={ID}
                    class={Healthy ? undefined : "bad"}
                    title={`${ID} ${HealthDescription}`}
                    style={{ borderColor: job ? jobColor(job) : "" }}
                  >
                    {Healthy ? (job ?? (allocs ? "free" : "?")) : "unhealthy"}
                  </i>
                );
              })}
            </span>
          </div>
        );
      })}
    </>
  );
}

export function nixosOf(attributes: Record<string, string> | null | undefined): string {
  const generation = attributes?.["os.nixos.generation"];
  return [attributes?.["os.nixos.version"], generation && `generation ${generation}`].filter(Boolean).join(", ");
}

export function RebootBadge({ attributes }: { attributes: Record<string, string> | null | undefined }): VNode | null {
  return attributes?.["os.nixos.reboot_required"] === "true" ? <Badge text="reboot required" tone="warn" /> : null;
}

function NodeCard({ node, allocs }: { node: NodeStub; allocs?: Holder[] }): VNode {
  const nixos = nixosOf(node.Attributes);
  return (
    <article class="card node" aria-label={node.Name}>
      <div class="row spread">
        <h3>
          <a href={links.node(node.ID)}>{node.Name}</a>
        </h3>
        <span class="row">
          <RebootBadge attributes={node.Attributes} />
          <Badge text={nodeState(node)} />
        </span>
      </div>
      <p class="muted">
        {[
          node.Address,
          node.NodePool !== "default" && `pool ${node.NodePool}`,
          allocs && plural(allocs.length, "allocation"),
          nixos && `NixOS ${nixos}`,
        ]
          .filter(Boolean)
          .join(" · ")}
      </p>
      <Capacity nodes={[node]} allocs={allocs} />
      <Devices node={node} allocs={allocs} />
    </article>
  );
}

export function NodesPage(): VNode {
  const { nodes } = useCluster();
  const [filter] = useParameter("q");
  const load = async () => (await get("/v1/allocations", { namespace: "*", resources: true, task_states: false })).filter(isLive);
  const allocs = useResource("", load, { topics: ["Allocation"] });
  const byNode = allocs.data && !allocs.error ? groupBy(allocs.data, (alloc) => alloc.NodeID) : undefined;
  const on = (shown: NodeStub[]): Holder[] | undefined => byNode && shown.flatMap((node) => byNode.get(node.ID) ?? []);
  return (
    <Page title="Nodes" command="floe node status">
      <div class="toolbar">
        <Filter label="Filter nodes" />
      </div>
      <Loaded resource={nodes}>
        {(all) => {
          const shown = all.filter((node) =>
            matches(filter, node.Name, node.Address, node.Datacenter, node.NodePool, node.NodeClass, nodeState(node)),
          );
          if (!shown.length) return <Empty>{all.length ? "No node matches." : "No client has joined yet."}</Empty>;
          const ready = shown.filter((node) => node.Status === "ready");
          const datacenters = [
            ...groupBy(
              shown.sort((a, b) => a.Name.localeCompare(b.Name, "en", { numeric: true })),
              (node) => node.Datacenter,
            ),
          ];
          return (
            <>
              {allocs.error && <Notice tone="idle">Reservations are unknown: {allocs.error.message}</Notice>}
              <section class="card node total" aria-label="Reserved on ready nodes">
                <h2>Reserved on {plural(ready.length, "ready node")}</h2>
                <Capacity nodes={ready} allocs={on(ready)} />
                <Legend allocs={on(ready)} />
              </section>
              {datacenters
                .sort(([a], [b]) => a.localeCompare(b))
                .map(([datacenter, members]) => (
                  <section key={datacenter} class="stack">
                    <h2>Datacenter {datacenter}</h2>
                    <div class="grid">
                      {members.map((node) => (
                        <NodeCard key={node.ID} node={node} allocs={on([node])} />
                      ))}
                    </div>
                  </section>
                ))}
            </>
          );
        }}
      </Loaded>
    </Page>
  );
}
