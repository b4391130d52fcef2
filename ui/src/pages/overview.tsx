// Is anything wrong, why, and what to do next.

import type { ComponentChildren, VNode } from "preact";
import { useState } from "preact/hooks";
import { hasLeader } from "../api/client";
import { Ago, Card, Notice, Page } from "../components/basics";
import { FindingText } from "../components/finding";
import { Icon } from "../components/icon";
import { plural, type Tone } from "../lib/format";
import { needsAttention } from "../lib/health";
import type { Problem } from "../lib/problems";
import { useCluster } from "../state/cluster";
import { offlineSince } from "../state/live";
import type { Resource } from "../state/resource";
import { namespace } from "../state/router";
import { useStore } from "../state/store";
import { Timeline, useTimeline } from "./events";
import { Diagnosis, useJobDetails } from "./job/details";

/** Each job's problem takes five requests. */
const PROBLEMS_PER_PAGE = 8;

type Reading = [tone: Tone, value: ComponentChildren, detail: string];

function Tile<T>({
  title,
  href,
  resource,
  read,
}: {
  title: string;
  href: string;
  resource: Resource<T>;
  read: (data: T) => Reading;
}): VNode {
  const { data, error } = resource;
  const unknown: Reading = ["idle", error ? "Unknown" : "…", error ? (error.status === 403 ? "No permission" : error.message) : "Loading"];
  const [tone, value, detail] = data === undefined || error ? unknown : read(data);
  return (
    <a class={`tile ${tone}`} href={href}>
      <span class="label">{title}</span>
      <b>{value}</b>
      <span class="muted">{detail}</span>
    </a>
  );
}

function Tiles(): VNode {
  const { servers, nodes, jobs, snapshots } = useCluster();
  const isLed = useStore(hasLeader);
  return (
    <div class="tiles">
      <Tile
        title="Quorum"
        href="/ui/servers"
        resource={isLed ? servers : { data: null }}
        read={(health) => {
          if (!health) return ["bad", "Lost", "No leader"];
          const healthy = health.Servers.filter((server) => server.Healthy).length;
          const tolerance = health.FailureTolerance ? `Tolerates ${plural(health.FailureTolerance, "failure")}` : "Tolerates no failure";
          return [health.Healthy ? "good" : "warn", `${healthy} of ${health.Servers.length}`, tolerance];
        }}
      />
      <Tile
        title="Nodes ready"
        href="/ui/nodes"
        resource={nodes}
        read={(all) => {
          const ready = all.filter((node) => node.Status === "ready");
          const closed = ready.filter((node) => node.SchedulingEligibility === "ineligible").length;
          const value = `${ready.length} of ${all.length}`;
          if (!all.length) return ["warn", value, "No client has joined"];
          if (ready.length < all.length) return ["bad", value, `${all.length - ready.length} not ready`];
          return closed ? ["warn", value, `${closed} draining or ineligible`] : ["good", value, "All accept work"];
        }}
      />
      <Tile
        title="Failing jobs"
        href="/ui/jobs?show=attention"
        resource={jobs}
        read={(rows) => {
          const failing = rows.filter((row) => needsAttention(row) && ["failing", "degraded"].includes(row.state));
          return [failing.length ? "bad" : "good", failing.length, `of ${plural(rows.filter((row) => !row.job.ParentID).length, "job")}`];
        }}
      />
      <Tile
        title="Blocked jobs"
        href="/ui/jobs?q=blocked"
        resource={jobs}
        read={(rows) => {
          const blocked = rows.filter((row) => row.state === "blocked").length;
          return blocked ? ["warn", blocked, "Waiting for placement"] : ["good", 0, "Everything is placed"];
        }}
      />
      <Tile
        title="Last snapshot"
        href="/ui/servers"
        resource={snapshots}
        read={(targets) => {
          const newest = targets.flatMap((target) => target.LastSnapshotTime ?? []).sort();
          const value = newest.length ? <Ago time={newest.at(-1)} /> : "None";
          if (targets.some((target) => target.Error)) return ["warn", value, "The last attempt failed"];
          return targets.length
            ? ["good", value, targets.map((target) => target.Target).join(", ")]
            : ["idle", value, "None are scheduled"];
        }}
      />
    </div>
  );
}

function JobFindings({ row }: Extract<Problem, { row: unknown }>): VNode {
  return <Diagnosis row={row} details={useJobDetails(row.job)} />;
}

export function OverviewPage(): VNode {
  const { problems, jobs, nodes, servers, snapshots } = useCluster();
  const [limit, setLimit] = useState(PROBLEMS_PER_PAGE);
  const space = useStore(namespace);
  const isOffline = useStore(offlineSince) !== undefined;
  const entries = useTimeline().filter((entry) => entry.topic !== "Evaluation" && entry.topic !== "Service");
  const sources = Object.entries({ jobs, nodes, servers, snapshots });
  const unread = sources.filter(([, resource]) => resource.error).map(([name]) => name);
  const isLoading = sources.some(([, resource]) => !resource.error && !resource.loadedAt);
  return (
    <Page title="Overview">
      <Tiles />
      <div class="columns">
        <Card title={problems.length ? plural(problems.length, "problem") : "Problems"}>
          {unread.length > 0 && !isOffline && <Notice tone="idle">Not checked, because they cannot be read: {unread.join(", ")}.</Notice>}
          {problems.slice(0, limit).map((problem) => (
            <article key={problem.key} class={`problem ${problem.tone}`} aria-label={problem.title}>
              <Icon name="alert" />
              <div>
                <h3>
                  <a href={problem.href}>{problem.title}</a>
                  {"row" in problem && problem.row.job.Namespace !== "default" && (
                    <span class="muted"> in {problem.row.job.Namespace}</span>
                  )}
                </h3>
                {"row" in problem ? <JobFindings {...problem} /> : <FindingText finding={problem.finding} />}
              </div>
            </article>
          ))}
          {problems.length > limit && (
            <p class="empty">
              <button type="button" onClick={() => setLimit(limit + PROBLEMS_PER_PAGE)}>
                Show more ({problems.length - limit} left)
              </button>
            </p>
          )}
          {!problems.length && !isLoading && !unread.length && !isOffline && (
            <div class="all-clear good">
              <Icon name="check" />
              <b>Nothing needs attention{space === "*" ? "" : ` in namespace ${space}`}.</b>
              {jobs.data?.length === 0 && <a href="/ui/run">Run a first job</a>}
            </div>
          )}
        </Card>
        <Card title="Recent activity" aside={<a href="/ui/events">All events</a>}>
          <Timeline entries={entries.slice(0, 14)} />
        </Card>
      </div>
    </Page>
  );
}
