// Static, dynamic and named volumes, with their backups and operations.

import type { VNode } from "preact";
import { get, ignore } from "../api/client";
import type { Schemas } from "../api/types";
import { Ago, Badge, Card, Filter, Loaded, Page } from "../components/basics";
import { Table } from "../components/table";
import { bytes, command, matches, millis, shortId } from "../lib/format";
import { useResource } from "../state/resource";
import { links, namespace, useParameter } from "../state/router";
import { useStore } from "../state/store";

type Operation = Schemas["VolumeOperationDetails"];

interface Row {
  overview: Schemas["VolumeOverview"];
  dynamic?: Schemas["HostVolumeStub"];
  operation?: Operation;
}

/** Sizes, backups and progress change without events. */
const REFRESH_MS = 2000;

async function load(selected: string): Promise<Row[]> {
  const [overviews, dynamic] = await Promise.all([
    get("/v1/volumes/overview", { namespace: selected, csi: true }),
    get("/v1/volumes", { namespace: selected, type: "host" }),
  ]);
  const byId = new Map(dynamic.map((volume) => [volume.ID, volume]));
  const row = async (overview: Row["overview"]): Promise<Row> => {
    const id = overview.OperationID;
    // An operation on a static volume may belong to another namespace.
    const operation = id
      ? await get("/v1/volumes/operation/{id}", { id, namespace: overview.Namespace }).catch(ignore(403, 404))
      : undefined;
    return { overview, dynamic: byId.get(overview.Volume.VolumeID), operation };
  };
  return Promise.all(overviews.filter((overview) => !overview.Abandoned).map(row));
}

function progress({ Description, Progress }: Operation): string {
  if (!Progress?.Bytes) return Description;
  return `${Description}: ${bytes(Progress.Bytes)}${Progress.TotalBytes ? ` of ${bytes(Progress.TotalBytes)}` : ""}`;
}

function State({ overview, dynamic, operation }: Row): VNode {
  if (operation) {
    return (
      <>
        <Badge text={operation.Type} tone="info" />
        <p class="muted">{progress(operation)}</p>
      </>
    );
  }
  if (!overview.Hold) return dynamic ? <Badge text={dynamic.State} /> : <span class="muted">–</span>;
  return (
    <>
      <Badge text={overview.Moved ? "moved" : "held"} tone="warn" />
      <p class="muted">{overview.Hold}</p>
    </>
  );
}

function LastBackup({ overview }: Row): VNode {
  return (
    <>
      <Ago time={overview.LastBackupTime} /> <span class="muted">{overview.LastConsistency}</span>
      {overview.LastWarning && <p class="muted">{overview.LastWarning}</p>}
      {overview.LastError && (
        <p>
          <Badge text="failed" /> {overview.LastError}
        </p>
      )}
    </>
  );
}

function size({ overview, dynamic }: Row): string {
  const used = millis(overview.SizeTime) ? bytes(overview.SizeBytes) : "–";
  return dynamic?.CapacityBytes ? `${used} / ${bytes(dynamic.CapacityBytes)}` : used;
}

export function VolumesPage(): VNode {
  const selected = useStore(namespace);
  const [filter] = useParameter("q");
  const volumes = useResource(selected, () => load(selected), { topics: ["HostVolume"], everyMs: REFRESH_MS });
  const isShown = ({ overview: { Volume, Namespace } }: Row): boolean =>
    matches(filter, Volume.Name, Volume.VolumeID, Volume.Kind, Volume.NodeName, Namespace);
  return (
    <Page title="Volumes" command={command("volume status", selected)}>
      <div class="toolbar">
        <Filter label="Filter volumes" />
      </div>
      <Card>
        <Loaded resource={volumes}>
          {(all) => (
            <Table
              rows={all.filter(isShown)}
              id={({ overview: { Volume, Namespace } }) => [Volume.NodeID, Volume.Kind, Namespace, Volume.Name].join("/")}
              empty={all.length ? "No volume matches." : "There are no volumes. Create one with floe volume create."}
              columns={[
                { title: "Volume", class: "name", cell: (row) => row.overview.Volume.Name },
                { title: "State", cell: (row) => <State {...row} /> },
                {
                  title: "Node",
                  cell: ({ overview: { Volume } }) =>
                    Volume.NodeID ? <a href={links.node(Volume.NodeID)}>{Volume.NodeName || shortId(Volume.NodeID)}</a> : "–",
                },
                { title: "Last backup", cell: (row) => <LastBackup {...row} /> },
                { title: "Size", class: "wide number", cell: size },
                {
                  title: "Type",
                  class: "wide",
                  cell: ({ overview, dynamic }) => overview.Volume.Kind + (dynamic?.PluginID ? ` (${dynamic.PluginID})` : ""),
                },
                { title: "ID", class: "wide", cell: ({ dynamic }) => (dynamic ? <code>{shortId(dynamic.ID)}</code> : "–") },
                { title: "Namespace", class: "wide", cell: (row) => row.overview.Namespace },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
