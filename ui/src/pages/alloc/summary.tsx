// An allocation's facts, checks, and the usage and events of each task.

import type { VNode } from "preact";
import { get } from "../../api/client";
import type { Allocation, Schemas, TaskState } from "../../api/types";
import { Ago, Badge, Card, Facts, Failure, Loaded, Notice } from "../../components/basics";
import { CHART_POLL_MS, CHART_WINDOW_MS, Chart } from "../../components/charts";
import { FindingText } from "../../components/finding";
import { Table } from "../../components/table";
import { explainAlloc, isFailure } from "../../lib/diagnose";
import { bytes, checkText, MIB, megahertz, millis, plural, shortId, timeOfDay } from "../../lib/format";
import { type Sample, useHistory, useResource } from "../../state/resource";
import { links } from "../../state/router";

function Checks({ id }: { id: string }): VNode | null {
  const checks = useResource(id, () => get("/v1/client/allocation/{id}/checks", { id }), { everyMs: CHART_POLL_MS });
  if (!checks.error && !Object.keys(checks.data ?? {}).length) return null;
  return (
    <Card title="Checks">
      <Loaded resource={checks}>
        {(results) => (
          <Table
            rows={Object.values(results)}
            id={(check) => check.ID}
            empty=""
            columns={[
              {
                title: "Check",
                cell: (check) => (
                  <>
                    {check.Check}
                    <div class="detail">{checkText(check.Output)}</div>
                  </>
                ),
              },
              { title: "Service", class: "wide", cell: (check) => check.Service },
              { title: "Status", cell: (check) => <Badge text={check.Health ?? check.Status} /> },
              { title: "Checked", class: "wide", cell: (check) => <Ago time={check.Timestamp * 1e9} /> },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

interface TaskProps {
  name: string;
  state: TaskState;
  reserved?: Schemas["AllocatedTaskResources"];
  samples: Sample<Schemas["ResourceUsage"]>[];
}

function Task({ name, state, reserved, samples }: TaskProps): VNode {
  const aside = (
    <>
      {state.Restarts > 0 && <span class="muted">{plural(state.Restarts, "restart")}</span>}
      <Badge text={state.Failed ? "failed" : state.State} />
    </>
  );
  const events = (state.Events ?? []).map((event, number) => ({ event, number })).reverse();
  return (
    <Card title={`Task ${name}`} aside={aside}>
      {state.State === "running" && samples.length > 0 && reserved && (
        <div class="charts">
          <Chart
            title="CPU"
            samples={samples}
            value={(usage) => usage.CpuStats.TotalTicks}
            limit={reserved.Cpu.CpuShares}
            limitLabel="reserved"
            format={megahertz}
          />
          <Chart
            title="Memory"
            samples={samples}
            value={({ MemoryStats }) => MemoryStats.Usage || MemoryStats.RSS}
            limit={Math.max(reserved.Memory.MemoryMB, reserved.Memory.MemoryMaxMB) * MIB}
            limitLabel="limit"
            format={bytes}
          />
        </div>
      )}
      <ol class="timeline">
        {events.map(({ event, number }) => {
          const time = millis(event.Time) ?? 0;
          return (
            <li key={number} class={isFailure(event) ? "bad" : event.Type === "Started" ? "good" : "idle"}>
              <time title={new Date(time).toLocaleString()}>
                {new Date(time).toDateString() === new Date().toDateString() ? timeOfDay(time) : new Date(time).toLocaleDateString()}
              </time>
              <span>
                <b>{event.Type}</b> <span class="muted">{event.DisplayMessage}</span>
              </span>
            </li>
          );
        })}
      </ol>
    </Card>
  );
}

export function AllocSummary({ alloc }: { alloc: Allocation }): VNode {
  const isRunning = alloc.ClientStatus === "running";
  const load = async () => (isRunning ? get("/v1/client/allocation/{id}/stats", { id: alloc.ID }) : undefined);
  const stats = useResource(String(isRunning), load, { everyMs: isRunning ? CHART_POLL_MS : undefined });
  const history = useHistory(stats, CHART_WINDOW_MS);
  const finding = explainAlloc(alloc);
  const { Tasks: reserved, Shared: shared } = alloc.AllocatedResources;
  const devices = Object.values(reserved).flatMap((task) => task.Devices ?? []);
  const other = (id: string): VNode | undefined => (id ? <a href={links.alloc(id)}>{shortId(id)}</a> : undefined);
  const node = <a href={links.node(alloc.NodeID)}>{alloc.NodeName}</a>;
  return (
    <>
      {finding && (
        <Notice tone="bad">
          <FindingText finding={finding.link?.href === links.alloc(alloc.ID) ? { ...finding, link: undefined } : finding} />
        </Notice>
      )}
      <Card>
        <Facts
          rows={[
            ["Node", node],
            ["Job version", alloc.Job?.Version],
            ["Created", <Ago key="time" time={alloc.CreateTime} />],
            ["Address", alloc.NetworkStatus?.Address],
            ...(shared.Ports ?? []).map((port): [string, string] => [
              `Port ${port.Label}`,
              `${port.HostIP}:${port.Value}${port.To > 0 && port.To !== port.Value ? ` → ${port.To}` : ""}`,
            ]),
            ["Devices", devices.map((device) => `${device.Vendor}/${device.Type} ${device.DeviceIDs.join(", ")}`).join("; ")],
            [alloc.DesiredStatus === "run" ? "Note" : "Stopped because", alloc.DesiredDescription],
            ["Replaces", other(alloc.PreviousAllocation)],
            ["Replaced by", other(alloc.NextAllocation)],
          ]}
        />
      </Card>
      {isRunning && <Checks id={alloc.ID} />}
      {stats.error && <Failure error={stats.error} />}
      {Object.entries(alloc.TaskStates ?? {}).map(([name, state]) => {
        const samples = history.flatMap(({ time, value }) => {
          const usage = value?.Tasks[name]?.ResourceUsage;
          return usage && !stats.error ? { time, value: usage } : [];
        });
        return <Task key={name} name={name} state={state} reserved={reserved[name]} samples={samples} />;
      })}
    </>
  );
}
