// Raft members and scheduled snapshots.

import type { VNode } from "preact";
import { get, hasLeader } from "../api/client";
import { Ago, Badge, Card, Facts, Loaded, Page } from "../components/basics";
import { Problems } from "../components/problems";
import { Table } from "../components/table";
import { plural } from "../lib/format";
import { useCluster } from "../state/cluster";
import { useResource } from "../state/resource";
import { useStore } from "../state/store";
import { nixosOf, RebootBadge } from "./nodes";

export function ServersPage(): VNode {
  const { servers, snapshots, nodes } = useCluster();
  // Unlike their health, the list of members is known without a leader.
  const raft = useResource("", () => get("/v1/operator/raft/configuration", {}), { everyMs: 5000 });
  const members = useResource("", () => get("/v1/agent/members", {}), { everyMs: 15_000 });
  const isLed = useStore(hasLeader);
  const health = isLed && !servers.error ? servers.data : undefined;
  return (
    <Page title="Servers" command="floe operator autopilot health">
      <Problems select={(problem) => problem.ObjectType === "server" || problem.ObjectType === "cluster"} />
      <Card title="Raft">
        <Loaded resource={raft}>
          {({ Servers: peers, Index }) => {
            const voters = peers.filter((peer) => peer.Voter).length;
            const rows = peers.map((peer) => ({
              ...peer,
              health: health?.Servers.find((server) => server.ID === peer.ID),
              revision: members.data?.Members.find((member) => member.Tags.id === peer.ID)?.Tags.revision,
              // A server that is also a client reports its NixOS generation as a node.
              attributes: nodes.data?.find((node) => node.Name === peer.Node)?.Attributes,
            }));
            return (
              <>
                <Facts
                  rows={[
                    ["Leader", peers.find((peer) => peer.Leader)?.Node ?? "none"],
                    [
                      "Servers healthy",
                      health ? `${health.Servers.filter((server) => server.Healthy).length} of ${health.Servers.length}` : "unknown",
                    ],
                    ["Quorum needs", plural(Math.floor(voters / 2) + 1, "voter")],
                    ["Tolerates", health ? plural(health.FailureTolerance, "failure") : "unknown"],
                    ["Applied index", Index],
                  ]}
                />
                <Table
                  rows={rows}
                  id={(row) => row.ID}
                  empty="No servers."
                  columns={[
                    { title: "Server", class: "name", cell: (row) => row.Node },
                    { title: "Role", cell: (row) => (row.Leader ? "leader" : row.Voter ? "follower" : "learner") },
                    {
                      title: "Health",
                      cell: (row) => <Badge text={!row.health ? "unknown" : row.health.Healthy ? "healthy" : "unhealthy"} />,
                    },
                    { title: "Address", class: "wide", cell: (row) => <code>{row.Address}</code> },
                    { title: "Term", class: "wide number", cell: (row) => row.health?.LastTerm },
                    { title: "Log index", class: "wide number", cell: (row) => row.health?.LastIndex },
                    { title: "Version", class: "wide", cell: (row) => row.health?.Version },
                    { title: "Revision", class: "wide", cell: (row) => row.revision },
                    { title: "Since", class: "wide", cell: (row) => <Ago time={row.health?.StableSince} /> },
                    rows.some((row) => nixosOf(row.attributes)) && {
                      title: "NixOS",
                      class: "wide",
                      cell: (row) => (
                        <>
                          {nixosOf(row.attributes)} <RebootBadge attributes={row.attributes} />
                        </>
                      ),
                    },
                  ]}
                />
              </>
            );
          }}
        </Loaded>
      </Card>
      <Card title="Scheduled snapshots">
        <Loaded resource={snapshots}>
          {(targets) => (
            <Table
              rows={targets}
              id={(target) => target.Target}
              empty="No snapshots are scheduled. Add a snapshot block to the servers' configuration."
              columns={[
                {
                  title: "Storage",
                  cell: (target) => (
                    <>
                      {target.Target}
                      <div class="detail">{target.Error}</div>
                    </>
                  ),
                },
                {
                  title: "Status",
                  cell: (target) => <Badge text={target.Error ? "failed" : target.LastSnapshotTime ? "healthy" : "pending"} />,
                },
                { title: "Newest", cell: (target) => <Ago time={target.LastSnapshotTime} /> },
                { title: "Retained", class: "wide number", cell: (target) => target.Retained },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
