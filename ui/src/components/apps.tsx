// The list of apps.

import type { VNode } from "preact";
import { get } from "../api/client";
import type { Schemas } from "../api/types";
import type { Tone } from "../lib/format";
import { useResource } from "../state/resource";
import { links } from "../state/router";
import { Ago, Badge, Card, Loaded } from "./basics";
import { type Column, Table } from "./table";

export type App = Schemas["AppStatus"];

export const APP_REFRESH_MS = 3000;

const TONES: Record<string, Tone> = {
  healthy: "good",
  deploying: "info",
  running: "info",
  degraded: "warn",
  due: "warn",
  down: "bad",
  failed: "bad",
};

export function Health({ text }: { text: string }): VNode {
  return <Badge text={text} tone={TONES[text] ?? "idle"} />;
}

export function appTitle({ Name, Stage }: App): string {
  return Stage ? `${Name} (${Stage})` : Name;
}

export function SiteLink({ url }: { url: string }): VNode {
  return (
    <a href={url} target="_blank" rel="noreferrer">
      {url.replace("https://", "")}
    </a>
  );
}

const COLUMNS: Column<App>[] = [
  {
    title: "App",
    class: "name",
    cell: (app) => (
      <>
        <a href={links.app(app.Name, app.Namespace)}>{appTitle(app)}</a>
        <div class="detail">{app.URLs[0] ? <SiteLink url={app.URLs[0]} /> : `in ${app.Namespace}`}</div>
      </>
    ),
  },
  { title: "Health", cell: (app) => <Health text={app.Health} /> },
  {
    title: "Release",
    cell: ({ Release, ReleaseStatus }) =>
      ReleaseStatus && ReleaseStatus !== "successful" ? `${Release} (${ReleaseStatus})` : Release || "–",
  },
  { title: "Last backup", class: "wide", cell: (app) => <Ago time={app.LastBackupTime} /> },
];

/** Unless it `isAlone` on its page, it is left out when there is no app. */
export function Apps({ namespace, isAlone = false }: { namespace: string; isAlone?: boolean }): VNode | null {
  const resource = useResource(namespace, () => get("/v1/apps", { namespace }), { everyMs: APP_REFRESH_MS });
  const { data, error } = resource;
  // The page already reports a missing permission, a lost connection or a lost leader. An older region has no such route.
  if (!isAlone && !data?.length && (!error || [0, 403, 404, 500].includes(error.status))) return null;
  return (
    <Card title={isAlone ? undefined : "Apps"}>
      <Loaded resource={resource}>
        {(rows) => <Table rows={rows} id={(app) => `${app.Namespace}/${app.Name}`} empty="There are no apps." columns={COLUMNS} />}
      </Loaded>
    </Card>
  );
}
