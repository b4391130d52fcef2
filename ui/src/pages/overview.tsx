// Is anything wrong, why, and what to do next.

import type { ComponentChildren, VNode } from "preact";
import { hasLeader } from "../api/client";
import { Apps } from "../components/apps";
import { Ago, Card, Notice, Page } from "../components/basics";
import { Icon } from "../components/icon";
import { ProblemList, ProblemsFailure } from "../components/problems";
import { Sites } from "../components/sites";
import { plural, type Tone } from "../lib/format";
import { needsAttention } from "../lib/health";
import { withoutRepeats } from "../lib/timeline";
import { isSettled, useCluster } from "../state/cluster";
import { offlineSince } from "../state/live";
import type { Resource } from "../state/resource";
import { namespace } from "../state/router";
import { useStore } from "../state/store";
import { Timeline, useTimeline } from "./events";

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
  const { servers, nodes, jobs, snapshots, problems } = useCluster();
  const assessed = { ...jobs, error: jobs.error ?? problems.error };
  const isLed = useStore(hasLeader);
  return (
    <div class="tiles">
      <Tile
        title="Servers healthy"
        href="/ui/servers"
        resource={isLed ? servers : { data: null }}
        read={(health) => {
          if (!health) return ["bad", "No quorum", "No leader"];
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
        resource={assessed}
        read={(rows) => {
          const failing = rows.filter((row) => needsAttention(row) && ["failing", "degraded"].includes(row.state));
          return [failing.length ? "bad" : "good", failing.length, `of ${plural(rows.filter((row) => !row.job.ParentID).length, "job")}`];
        }}
      />
      <Tile
        title="Blocked jobs"
        href="/ui/jobs?q=placement-blocked"
        resource={assessed}
        read={(rows) => {
          const blocked = rows.filter((row) => row.problems.some((problem) => problem.Kind === "placement-blocked")).length;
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

export function OverviewPage(): VNode {
  const { problems: reported, selectedProblems: problems, jobs, nodes, servers, snapshots, name } = useCluster();
  const space = useStore(namespace);
  const isOffline = useStore(offlineSince) !== undefined;
  const isLed = useStore(hasLeader);
  const entries = useTimeline().filter((entry) => entry.topic !== "Evaluation" && entry.topic !== "Service");
  // The servers leave out the problems of objects that the token may not read.
  const sources = Object.entries({ jobs, nodes, servers, snapshots });
  const denied = sources.filter(([, resource]) => resource.error?.status === 403).map(([source]) => source);
  const isComplete = reported.data && !reported.error && isLed && !denied.length && sources.every(([, resource]) => isSettled(resource));
  return (
    <Page title="Overview" status={name && <span class="muted">{name}</span>} command="floe problems">
      <div class={problems.length ? "overview troubled" : "overview"}>
        <Tiles />
        <div class="stack">
          <Card title={problems.length ? plural(problems.length, "problem") : "Problems"}>
            <ProblemsFailure />
            {denied.length > 0 && <Notice tone="idle">This token may not see the problems of: {denied.join(", ")}.</Notice>}
            {!isSettled(reported) && <p class="empty loading">Loading…</p>}
            <ProblemList problems={problems} />
            {!problems.length && isComplete && !isOffline && (
              <div class="all-clear good">
                <Icon name="check" />
                <b>Nothing needs attention{space === "*" ? "" : ` in namespace ${space}`}.</b>
                {jobs.data?.length === 0 && <a href="/ui/run">Run a first job</a>}
              </div>
            )}
          </Card>
          <Apps namespace={space} />
          <Sites namespace={space} />
        </div>
        <Card title="Recent activity" aside={<a href="/ui/events">All events</a>}>
          <Timeline entries={withoutRepeats(entries).slice(0, 14)} />
        </Card>
      </div>
    </Page>
  );
}
