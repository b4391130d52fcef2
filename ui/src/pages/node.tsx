// One node: usage, allocations, drain, drivers and attributes.

import type { VNode } from "preact";
import { get, put } from "../api/client";
import type { Node, Problem } from "../api/types";
import { Action } from "../components/action";
import { AllocTable, isLive } from "../components/allocs";
import { Ago, Badge, Card, Facts, Filter, Loaded, Notice, Page } from "../components/basics";
import { Problems } from "../components/problems";
import { Table } from "../components/table";
import { Usage } from "../components/usage";
import { matches, millis, shortId } from "../lib/format";
import { nodeState } from "../lib/timeline";
import { type Mark, problemMark } from "../lib/usage";
import { useResource } from "../state/resource";
import { useParameter } from "../state/router";
import { Capacity, Devices, Legend, nixosOf, RebootBadge } from "./nodes";

const MINUTE_NS = 60e9;

function Actions({ node }: { node: Node }): VNode {
  const [id, short, isEligible] = [node.ID, shortId(node.ID), node.SchedulingEligibility === "eligible"];
  if (node.Drain) {
    return (
      <Action
        label="Cancel drain"
        question={`Cancel the drain of ${node.Name}?`}
        done="The drain was cancelled."
        command={`floe node drain -disable ${short}`}
        run={() => put("/v1/node/{id}/drain", { id }, { NodeID: id, DrainSpec: null, MarkEligible: true })}
      >
        <p>The node accepts allocations again.</p>
      </Action>
    );
  }
  const drain = (form: FormData): Promise<unknown> => {
    const DrainSpec = { Deadline: Number(form.get("deadline")) * MINUTE_NS, IgnoreSystemJobs: form.has("keep-system") };
    return put("/v1/node/{id}/drain", { id }, { NodeID: id, DrainSpec });
  };
  return (
    <>
      <Action
        label={isEligible ? "Make ineligible" : "Make eligible"}
        question={isEligible ? `Place no new allocations on ${node.Name}?` : `Place allocations on ${node.Name} again?`}
        done="The node's eligibility was changed."
        command={`floe node eligibility ${isEligible ? "-disable" : "-enable"} ${short}`}
        run={() => put("/v1/node/{id}/eligibility", { id }, { NodeID: id, Eligibility: isEligible ? "ineligible" : "eligible" })}
      />
      <Action
        label="Drain"
        kind="danger"
        question={`Drain ${node.Name}?`}
        done="The drain has started."
        command={`floe node drain -enable ${short}`}
        run={drain}
      >
        <p>Its allocations move to other nodes. Those that remain at the deadline are stopped.</p>
        <label class="field">
          Deadline in minutes
          <input name="deadline" type="number" required min={1} max={100_000} defaultValue={60} />
        </label>
        <label>
          <input type="checkbox" name="keep-system" /> Keep system jobs running
        </label>
      </Action>
    </>
  );
}

function concerns(problem: Problem, node: Node): boolean {
  return problem.ObjectID === node.ID || problem.NodeName === node.Name;
}

async function problemMarks(node: Node, since: string): Promise<Mark[]> {
  const problems = await get("/v1/problems/history", { namespace: "*", since });
  return problems.filter((problem) => concerns(problem, node)).map(problemMark);
}

function Ingress({ node: { Attributes: attributes, Status } }: { node: Node }): VNode | null {
  const [port, error] = [attributes["floe.ingress_http_port"], attributes["unique.ingress.problem"]];
  if (!port) return null;
  const state = Status !== "ready" ? "unknown" : error ? "down" : "running";
  return (
    <Card title="Ingress" aside={<Badge text={state} />}>
      <Facts
        rows={[
          ["HTTP port", port],
          ["Error", error],
          ["Warning", attributes["unique.ingress.warning"]],
          ["No certificate yet", attributes["unique.ingress.without_certificate"]],
          ["Certificate not renewed", attributes["unique.ingress.expiring"]],
        ]}
      />
    </Card>
  );
}

function Details({ node }: { node: Node }): VNode {
  const [filter] = useParameter("q");
  const attributes = [
    ...Object.entries(node.Meta ?? {}).map(([key, value]) => [`meta.${key}`, value] as const),
    ...Object.entries(node.Attributes),
  ];
  return (
    <div class="columns even">
      <div class="stack">
        <Card title="Drivers">
          <Table
            rows={Object.entries(node.Drivers)}
            id={([name]) => name}
            empty="No drivers."
            columns={[
              {
                title: "Driver",
                cell: ([name, driver]) => (
                  <>
                    {name}
                    {!driver.Healthy && <div class="detail">{driver.HealthDescription}</div>}
                  </>
                ),
              },
              {
                title: "Status",
                cell: ([, driver]) => <Badge text={driver.Healthy ? "healthy" : driver.Detected ? "unhealthy" : "not detected"} />,
              },
            ]}
          />
        </Card>
        <Card title="Events">
          <Table
            rows={(node.Events ?? []).map((event, number) => ({ ...event, number })).reverse()}
            id={(event) => event.number}
            empty="No events."
            columns={[
              { title: "Event", cell: (event) => event.Message },
              { title: "Time", cell: (event) => <Ago time={event.Timestamp} /> },
            ]}
          />
        </Card>
      </div>
      <Card title="Attributes" aside={<Filter label="Filter attributes" />}>
        <Table
          rows={attributes.filter(([key, value]) => matches(filter, key, value))}
          id={([key]) => key}
          empty="No attribute matches."
          columns={[
            { title: "Name", class: "half", cell: ([key]) => <code>{key}</code> },
            { title: "Value", cell: ([, value]) => <code>{value}</code> },
          ]}
        />
      </Card>
    </div>
  );
}

export function NodePage({ id }: { id: string }): VNode {
  const resource = useResource("", () => get("/v1/node/{id}", { id }), { topics: ["Node"], about: id });
  const allocs = useResource("", () => get("/v1/node/{id}/allocations", { id }), { topics: ["Allocation"] });
  const live = allocs.error ? undefined : allocs.data?.filter(isLive);
  const status = resource.data && (
    <>
      <Badge text={nodeState(resource.data)} />
      <RebootBadge attributes={resource.data.Attributes} />
    </>
  );
  return (
    <Page
      title={resource.data?.Name ?? shortId(id)}
      parents={[["Nodes", "/ui/nodes"]]}
      status={status}
      actions={resource.data && <Actions node={resource.data} />}
      command={resource.data && `floe node status ${shortId(resource.data.ID)}`}
    >
      <Loaded resource={resource}>
        {(node) => (
          <>
            <Problems select={(problem) => concerns(problem, node)} />
            {node.DrainStrategy && (
              <Notice tone="warn">
                The node is draining. A service moves when another node has capacity for it.{" "}
                {millis(node.DrainStrategy.ForceDeadline) && (
                  <>
                    Remaining allocations are stopped <Ago time={node.DrainStrategy.ForceDeadline} />.
                  </>
                )}
              </Notice>
            )}
            <Card>
              <Facts
                rows={[
                  ["Address", node.Attributes["unique.network.ip-address"]],
                  ["Datacenter", node.Datacenter],
                  ["Node pool", node.NodePool],
                  ["Class", node.NodeClass],
                  ["Version", node.Attributes["nomad.version"]],
                  ["Revision", node.Attributes["nomad.revision"]],
                  ["NixOS", nixosOf(node.Attributes)],
                  ["Kernel", node.Attributes["kernel.version"]],
                  ["Cores", node.NodeResources.Cpu.TotalCpuCores],
                  ["Host volumes", Object.keys(node.HostVolumes ?? {}).join(", ")],
                  ["Status", node.StatusDescription],
                ]}
              />
            </Card>
            <Ingress node={node} />
            <Usage query={{ node_id: node.ID, kind: "node,disk" }} loadMarks={(since) => problemMarks(node, since)} />
            <Card title="Reserved">
              <div class="node total">
                <Capacity nodes={[node]} allocs={live} />
                <Devices node={node} allocs={live} />
                <Legend allocs={live} />
              </div>
            </Card>
            <Card title="Allocations">
              <Loaded resource={allocs}>
                {(all) => (
                  <AllocTable allocs={all.map((alloc) => ({ ...alloc, JobVersion: alloc.Job?.Version }))} empty="No allocations." />
                )}
              </Loaded>
            </Card>
            <Details node={node} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
