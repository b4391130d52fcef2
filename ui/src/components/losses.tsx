// What the loss of each machine would cost one app.

import type { VNode } from "preact";
import { get } from "../api/client";
import type { Schemas } from "../api/types";
import { millis } from "../lib/format";
import { useResource } from "../state/resource";
import { Ago, Card } from "./basics";
import { Table } from "./table";

/** Each request runs the scheduler once for every machine. */
const REFRESH_MS = 60_000;

type Effect = Schemas["Effect"];

function length({ Outage, Seconds }: Effect): string {
  const known: Record<string, string> = {
    failover: `Down for about ${Seconds} s`,
    restart: `Down for up to ${Seconds} s and a start`,
    partial: "Down for some visitors until it returns",
  };
  return known[Outage] ?? "Down until it returns or is replaced";
}

function Outage({ effect }: { effect: Effect }): VNode {
  return (
    <div>
      {length(effect)}, because {effect.Cause}.{effect.Remedy && <div class="detail">To change that: {effect.Remedy}</div>}
    </div>
  );
}

/** Shows nothing to a token that may not read nodes, and in a region with older servers. */
export function Losses({ namespace, jobs, hasSite }: { namespace: string; jobs: string[]; hasSite: boolean }): VNode | null {
  const { data } = useResource("losses", () => get("/v1/operator/losses", {}), { everyMs: REFRESH_MS });
  const rows = (data ?? []).map((loss) => {
    const sites = loss.Sites.filter((site) => site.Namespace === namespace && jobs.includes(site.JobID)).map((site) => site.Effect);
    const volumes = loss.Volumes.filter((volume) => volume.Namespace === namespace && volume.JobIDs.some((id) => jobs.includes(id)));
    return { loss, effects: hasSite && loss.Ingress.Outage !== "none" ? [loss.Ingress, ...sites] : sites, volumes };
  });
  if (rows.every(({ effects, volumes }) => effects.length + volumes.length === 0)) return null;
  return (
    <Card title="If a machine dies">
      <Table
        rows={rows}
        id={({ loss }) => loss.NodeID}
        empty="There are no machines."
        columns={[
          { title: "Machine", class: "name", cell: ({ loss }) => loss.NodeName },
          {
            title: "Cost",
            cell: ({ effects, volumes }) => (
              <div class="prose">
                {effects.length === 0 && <div>The app keeps serving.</div>}
                {effects.map((effect) => (
                  <Outage key={effect.Cause} effect={effect} />
                ))}
                {volumes.map(({ Name, LastBackupTime }) => (
                  <div key={Name}>
                    Volume {Name}:{" "}
                    {!millis(LastBackupTime) ? (
                      "all data is at risk, because it has no backup"
                    ) : (
                      <>
                        the writes since its backup <Ago time={LastBackupTime} /> are at risk
                      </>
                    )}
                    .
                  </div>
                ))}
              </div>
            ),
          },
        ]}
      />
    </Card>
  );
}
