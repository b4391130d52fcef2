// Each site's traffic and errors.

import type { VNode } from "preact";
import { get } from "../api/client";
import type { Figures, History, Series } from "../api/types";
import { latency, percent, perSecond } from "../lib/format";
import { errorRate, failedRequests, latencyMs, requestRate } from "../lib/usage";
import { useResource } from "../state/resource";
import { links } from "../state/router";
import { Card, Loaded } from "./basics";
import { type Column, Table } from "./table";
import { HistoryWarnings, SAMPLE_MS } from "./usage";

interface Site {
  key: Series["Key"];
  now: Figures;
  hour: Figures;
}

async function loadSites(namespace: string, jobs?: string[]): Promise<{ history: History; sites: Site[] }> {
  const read = (since?: string) => get("/v1/history", { kind: "site", namespace, since });
  const [current, history] = await Promise.all([read(), read("1h")]);
  const totals = new Map(current.Series.map(({ Key, Total }) => [siteId(Key), Total]));
  const shown = history.Series.filter(({ Key }) => !jobs || jobs.includes(Key.JobID ?? ""));
  const sites = shown.map(({ Key, Total }) => ({ key: Key, now: totals.get(siteId(Key)) ?? { Millis: 0 }, hour: Total }));
  return { history, sites: sites.sort((a, b) => errorRate(b.now) - errorRate(a.now)) };
}

function siteId({ Namespace, Name, Service }: Series["Key"]): string {
  return `${Namespace} ${Name} ${Service}`;
}

function figure(title: string, show: (figures: Figures) => VNode | string, classes = "number"): Column<Site> {
  return {
    title,
    class: classes,
    cell: ({ now, hour }) => (
      <>
        {now.Millis ? show(now) : "–"}
        <div class="detail">{show(hour)}</div>
      </>
    ),
  };
}

function p95(figures: Figures): string {
  const ms = latencyMs(figures, 0.95);
  return ms === null ? "–" : latency(ms);
}

const COLUMNS: Column<Site>[] = [
  {
    title: "Site",
    class: "name",
    cell: ({ key: { Name, JobID, Service, Namespace = "" } }) => (
      <>
        {JobID ? <a href={links.job(JobID, Namespace)}>{Name}</a> : Name}
        <div class="detail">{`${Service} in ${Namespace}`}</div>
      </>
    ),
  },
  figure("Requests", (figures) => perSecond(requestRate(figures))),
  figure("Errors", (figures) => <span class={failedRequests(figures) ? "errors" : undefined}>{percent(errorRate(figures))}</span>),
  figure("p95 latency", p95, "number wide"),
];

export function Sites({ namespace, jobs }: { namespace: string; jobs?: string[] }): VNode | null {
  const resource = useResource(`${namespace} ${jobs}`, () => loadSites(namespace, jobs), { everyMs: SAMPLE_MS });
  const { data, error } = resource;
  const isEmpty = !data?.sites.length && !data?.history.Warnings.length;
  // The page already reports a missing permission or a lost connection.
  if (isEmpty && (!error || [0, 403].includes(error.status))) return null;
  return (
    <Card title="Sites" aside={<span class="muted">Now / last hour</span>}>
      <Loaded resource={resource}>
        {({ history, sites }) => (
          <>
            <HistoryWarnings history={history} />
            <Table rows={sites} id={(site) => siteId(site.key)} empty="No measurements in the last hour." columns={COLUMNS} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
