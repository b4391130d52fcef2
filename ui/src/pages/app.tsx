// One app: its problems, sites, jobs, data and releases.

import type { VNode } from "preact";
import { get } from "../api/client";
import type { JobKey } from "../api/types";
import { APP_REFRESH_MS, type App, appTitle, Health, SiteLink } from "../components/apps";
import { Ago, Card, Facts, Loaded, Notice, Page } from "../components/basics";
import { Losses } from "../components/losses";
import { Members } from "../components/members";
import { ProblemList, ProblemsFailure } from "../components/problems";
import { Sites } from "../components/sites";
import { Table } from "../components/table";
import { command, plural } from "../lib/format";
import { useCluster } from "../state/cluster";
import { useResource } from "../state/resource";
import { links } from "../state/router";
import { Releases } from "./job/releases";

function Jobs({ app }: { app: App }): VNode {
  return (
    <Card title="Jobs">
      <Table
        rows={app.Jobs}
        id={(job) => job.ID}
        empty="The app has no jobs."
        columns={[
          { title: "Job", class: "name", cell: (job) => <a href={links.job(job.ID, app.Namespace)}>{job.ID}</a> },
          { title: "Health", cell: (job) => <Health text={job.Health} /> },
          { title: "Instances", class: "number", cell: (job) => (job.Wanted ? `${job.Up} / ${job.Wanted}` : "–") },
        ]}
      />
    </Card>
  );
}

function Data({ app }: { app: App }): VNode {
  return (
    <Card title="Data" aside={<a href="/ui/volumes">All volumes</a>}>
      <Table
        rows={app.Volumes}
        id={(volume) => `${volume.Name} ${volume.JobID} ${volume.Path}`}
        empty="The app has written no volume."
        columns={[
          {
            title: "Volume",
            class: "name",
            cell: (volume) => (
              <>
                {volume.Name}
                <div class="detail">{`${volume.Path} in ${volume.JobID}`}</div>
              </>
            ),
          },
          { title: "Node", class: "wide", cell: (volume) => volume.Nodes.join(", ") },
          { title: "Releases", cell: (volume) => `${volume.FirstRelease} to ${volume.InUse ? "now" : volume.LastRelease}` },
          { title: "Last backup", cell: (volume) => <Ago time={volume.LastBackupTime} /> },
          {
            title: "Last drill",
            cell: ({ Drill }) =>
              Drill && (
                <>
                  <Ago time={Drill.LastSuccess} />
                  {Drill.Duration > 0 && <div class="detail">{`took ${Math.ceil(Drill.Duration / 1e9)} s`}</div>}
                  {Drill.Error && <div class="detail">the latest failed</div>}
                </>
              ),
          },
        ]}
      />
    </Card>
  );
}

function Details({ app }: { app: App }): VNode {
  const jobs = app.Jobs.map((job) => job.ID);
  const all = useCluster().problems.data ?? [];
  const problems = all.filter((problem) => problem.Namespace === app.Namespace && (app.Named || jobs.includes(problem.JobID)));
  const urls = app.URLs.map((url) => (
    <div key={url}>
      <SiteLink url={url} />
    </div>
  ));
  const notice = app.Source && <Notice tone="idle">Revert the {app.Source} too, or its next deploy undoes this.</Notice>;
  return (
    <div class="stack">
      <ProblemsFailure />
      {problems.length > 0 && (
        <Card title={plural(problems.length, "problem")}>
          <ProblemList problems={problems} />
        </Card>
      )}
      <Card>
        <Facts
          rows={[
            ["URL", urls.length > 0 && urls],
            ["Namespace", app.Namespace],
            ["Source", app.Source],
          ]}
        />
      </Card>
      <Sites namespace={app.Namespace} jobs={jobs} />
      <Jobs app={app} />
      <Members app={app} />
      <Data app={app} />
      <Losses namespace={app.Namespace} jobs={jobs} hasSite={urls.length > 0} />
      <Releases app={app.Name} namespace={app.Namespace} notice={notice} />
    </div>
  );
}

export function AppPage({ app: { ID: name, Namespace: namespace } }: { app: JobKey }): VNode {
  const resource = useResource(`${name}@${namespace}`, () => get("/v1/app/{name}", { name, namespace }), { everyMs: APP_REFRESH_MS });
  const { data } = resource;
  return (
    <Page
      title={data ? appTitle(data) : name}
      parents={[["Apps", "/ui/apps"]]}
      status={data && <Health text={data.Health} />}
      command={command("app status", namespace, name)}
    >
      <Loaded resource={resource}>{(app) => <Details app={app} />}</Loaded>
    </Page>
  );
}
