// The roles of an app's replicated services, and the archives of its databases.

import type { VNode } from "preact";
import { bytes, millis, moment } from "../lib/format";
import type { App } from "./apps";
import { Card } from "./basics";
import { Table } from "./table";

function range(from: number | string, until: number | string): string {
  const [start, end] = [millis(from), millis(until)];
  return start && end ? `${moment(start)} to ${moment(end)}` : "Not before the first base backup has ended";
}

export function Members({ app }: { app: App }): VNode {
  const groups = app.Jobs.flatMap((job) => job.Replicated ?? []);
  const members = groups.flatMap((group) =>
    group.Members.map((member) => ({ name: `${group.JobID}.${group.TaskGroup}[${member.Index}]`, member })),
  );
  const archives = groups.flatMap(({ Volume, Archive }) => (Archive ? [{ volume: Volume, archive: Archive }] : []));
  return (
    <>
      {members.length > 0 && (
        <Card title="Members">
          <Table
            rows={members}
            id={({ name }) => name}
            empty="There are no members."
            columns={[
              { title: "Member", class: "name", cell: ({ name }) => name },
              { title: "Node", cell: ({ member }) => member.NodeName },
              {
                title: "Role",
                cell: ({ member }) => (
                  <>
                    {member.Role}
                    {member.Reason && <div class="detail">{member.Reason}</div>}
                  </>
                ),
              },
              { title: "Lag", class: "number", cell: ({ member }) => (typeof member.LagBytes === "number" ? bytes(member.LagBytes) : "–") },
            ]}
          />
        </Card>
      )}
      {archives.length > 0 && (
        <Card title="Archives">
          <Table
            rows={archives}
            id={({ volume }) => volume}
            empty="There are no archives."
            columns={[
              { title: "Volume", class: "name", cell: ({ volume }) => volume },
              {
                title: "Can be restored",
                cell: ({ archive }) => (
                  <>
                    {range(archive.From, archive.Until)}
                    {archive.Error && <div class="detail">{archive.Error}</div>}
                  </>
                ),
              },
            ]}
          />
        </Card>
      )}
    </>
  );
}
