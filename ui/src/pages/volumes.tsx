// Dynamic host volumes.

import type { VNode } from "preact";
import { get } from "../api/client";
import { Ago, Badge, Card, Filter, Loaded, Page } from "../components/basics";
import { Table } from "../components/table";
import { bytes, command, matches, shortId } from "../lib/format";
import { useCluster } from "../state/cluster";
import { useResource } from "../state/resource";
import { links, namespace, useParameter } from "../state/router";
import { useStore } from "../state/store";

export function VolumesPage(): VNode {
  const selected = useStore(namespace);
  const [filter] = useParameter("q");
  const { nodes } = useCluster();
  const volumes = useResource(selected, () => get("/v1/volumes", { namespace: selected, type: "host" }), { topics: ["HostVolume"] });
  const nodeName = (id: string): string => nodes.data?.find((node) => node.ID === id)?.Name ?? shortId(id);
  return (
    <Page title="Volumes" command={command("volume status", selected)}>
      <div class="toolbar">
        <Filter label="Filter volumes" />
      </div>
      <Card>
        <Loaded resource={volumes}>
          {(all) => (
            <Table
              rows={all.filter((volume) => matches(filter, volume.Name, volume.ID, volume.Namespace, nodeName(volume.NodeID)))}
              id={(volume) => volume.ID}
              empty={all.length ? "No volume matches." : "There are no dynamic host volumes. Create one with floe volume create."}
              columns={[
                { title: "Volume", class: "name", cell: (volume) => volume.Name },
                { title: "State", cell: (volume) => <Badge text={volume.State} /> },
                { title: "Node", cell: (volume) => <a href={links.node(volume.NodeID)}>{nodeName(volume.NodeID)}</a> },
                { title: "ID", class: "wide", cell: (volume) => <code>{shortId(volume.ID)}</code> },
                { title: "Namespace", class: "wide", cell: (volume) => volume.Namespace },
                { title: "Plugin", class: "wide", cell: (volume) => volume.PluginID },
                { title: "Capacity", class: "wide number", cell: (volume) => (volume.CapacityBytes ? bytes(volume.CapacityBytes) : "–") },
                { title: "Created", class: "wide", cell: (volume) => <Ago time={volume.CreateTime} /> },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
