// The releases of an app, and rolling back.

import type { ComponentChildren, VNode } from "preact";
import { get, put } from "../../api/client";
import type { Schemas } from "../../api/types";
import { Action } from "../../components/action";
import { Ago, Badge, Card, Loaded, Notice } from "../../components/basics";
import { Table } from "../../components/table";
import { command } from "../../lib/format";
import { useResource } from "../../state/resource";
import { links } from "../../state/router";

type Release = Schemas["Release"];

/** What the servers say against the rollback, such as the secrets of a Compose project that it changes. */
function RollbackWarnings({ release }: { release: Release }): VNode {
  const { App: app, Namespace: namespace, Number: number } = release;
  const plan = useResource(`rollback ${namespace} ${app} ${number}`, () =>
    put("/v1/release/{app}/rollback", { app, namespace }, { Number: number, DryRun: true }),
  );
  return (
    <Loaded resource={plan}>
      {({ Warnings }) =>
        Warnings?.map((warning) => (
          <Notice key={warning} tone="warn">
            {warning}
          </Notice>
        ))
      }
    </Loaded>
  );
}

function RollBack({ notice, release }: { notice: ComponentChildren; release: Release }): VNode {
  const { App: app, Namespace: namespace, Number: number } = release;
  return (
    <Action
      label={`Roll back to ${number}`}
      question={`Roll ${app} back to release ${number}?`}
      done="The rollback has started."
      command={command(`rollback -to ${number}`, namespace, app)}
      run={() => put("/v1/release/{app}/rollback", { app, namespace }, { Number: number, Person: "web UI" })}
    >
      {notice}
      <p>All jobs of the app return to that release, and those added since are stopped.</p>
      <p>
        <strong>Data is not rolled back:</strong> no migration runs, and volumes and the keys of <code>floe var set</code> stay as they are.
      </p>
      <RollbackWarnings release={release} />
    </Action>
  );
}

const isRemoval = ({ Jobs }: Release): boolean => (Jobs ?? []).every((job) => job.Action === "stop");

function note({ Restores, Status, StatusDescription, Jobs }: Release): string {
  const active = (Jobs ?? []).filter((job) => Status === "running" && ["running", "unplaced"].includes(job.Status));
  const steps = active.map((job) => `${job.ID}: ${job.StatusDescription || "not ready yet"}`);
  return [Restores > 0 && `rollback to ${Restores}`, StatusDescription, ...steps].filter(Boolean).join("; ");
}

const detailed = (main: VNode | string, detail: string): VNode => (
  <>
    {main}
    <div class="detail">{detail}</div>
  </>
);

export function Releases({ app, namespace, notice }: { app: string; namespace: string; notice: ComponentChildren }): VNode {
  const releases = useResource(app, () => get("/v1/releases", { app, namespace }), { everyMs: 2000 });
  const page = links.app(app, namespace);
  return (
    <Card title={`Releases of ${app}`} aside={location.pathname !== page && <a href={page}>App</a>}>
      <Loaded resource={releases}>
        {(rows) => (
          <Table
            rows={rows}
            id={(release) => String(release.Number)}
            empty="The app has no releases."
            columns={[
              { title: "Release", cell: (release) => detailed(String(release.Number), release.Commit.replace(/^(\w{8})\w+/, "$1")) },
              {
                title: "Status",
                cell: (release) =>
                  detailed(
                    <Badge text={release.Status} tone={release.Status === "running" ? "info" : undefined} />,
                    isRemoval(release) ? "removal" : note(release),
                  ),
              },
              { title: "Started", class: "wide", cell: (release) => detailed(<Ago time={release.CreateTime} />, release.Person) },
              {
                title: "Action",
                cell: (release) =>
                  release !== rows[0] &&
                  release.Status === "successful" &&
                  !release.Expired &&
                  !isRemoval(release) && <RollBack notice={notice} release={release} />,
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}
