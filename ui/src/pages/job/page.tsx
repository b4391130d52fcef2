// One job: its header, tabs and evaluations.

import type { VNode } from "preact";
import { get } from "../../api/client";
import type { Evaluation, JobKey } from "../../api/types";
import { Ago, Badge, Card, Loaded, Page, Tabs } from "../../components/basics";
import { Table } from "../../components/table";
import { explainPlacement } from "../../lib/diagnose";
import { command, shortId } from "../../lib/format";
import { STATES } from "../../lib/health";
import { useResource } from "../../state/resource";
import { links } from "../../state/router";
import { DeclaredNotice, JobActions } from "./actions";
import { scope, useJobDetails } from "./details";
import { Definition } from "./editor";
import { JobLogs } from "./logs";
import { Releases } from "./releases";
import { JobSummary } from "./summary";
import { Versions } from "./versions";

const TABS = ["overview", "logs", "releases", "versions", "definition", "evaluations"];

function Evaluations({ evaluations }: { evaluations: Evaluation[] }): VNode {
  const outcome = ({ FailedTGAllocs, StatusDescription }: Evaluation): string =>
    Object.entries(FailedTGAllocs ?? {})
      .flatMap(([group, metric]) => explainPlacement(group, metric).cause)
      .join(" ") || StatusDescription;
  return (
    <Table
      rows={evaluations}
      id={(evaluation) => evaluation.ID}
      empty="The job has no evaluations."
      columns={[
        { title: "ID", class: "wide", cell: (evaluation) => <code>{shortId(evaluation.ID)}</code> },
        {
          title: "Trigger",
          cell: (evaluation) => (
            <>
              {evaluation.TriggeredBy}
              <div class="detail">{outcome(evaluation)}</div>
            </>
          ),
        },
        { title: "Status", cell: (evaluation) => <Badge text={evaluation.Status} /> },
        { title: "Created", cell: (evaluation) => <Ago time={evaluation.CreateTime} /> },
      ]}
    />
  );
}

export function JobPage({ job: key, tab = "overview" }: { job: JobKey; tab?: string }): VNode {
  const job = useResource("", () => get("/v1/job/{id}", scope(key)), { topics: ["Job"], about: key.ID });
  const [details, row] = useJobDetails(key);
  const app = job.data?.Release?.App;
  const tabs = TABS.filter((name) => app || name !== "releases");
  const parents: [string, string][] = [["Jobs", "/ui/jobs"]];
  if (job.data?.ParentID) parents.push([job.data.ParentID, links.job(job.data.ParentID, key.Namespace)]);
  return (
    <Page
      title={key.ID}
      parents={parents}
      status={row && <Badge text={row.state} tone={STATES[row.state]} />}
      actions={job.data && <JobActions job={job.data} />}
      command={command(tab === "logs" ? "logs -f" : "job status", key.Namespace, key.ID)}
    >
      <Tabs base={links.job(key.ID, key.Namespace)} tabs={tabs} current={tabs.includes(tab) ? tab : "overview"} />
      <Loaded resource={job}>
        {(loaded) => {
          if (tab === "logs") return <JobLogs job={loaded} />;
          if (tab === "releases" && app)
            return <Releases app={app} namespace={loaded.Namespace} notice={<DeclaredNotice job={loaded} />} />;
          if (tab === "versions") return <Versions job={loaded} />;
          if (tab === "definition") return <Definition job={loaded} />;
          if (tab !== "evaluations") return <JobSummary job={loaded} row={row} details={details} />;
          return (
            <Card>
              <Loaded resource={details}>{({ evaluations }) => <Evaluations evaluations={evaluations} />}</Loaded>
            </Card>
          );
        }}
      </Loaded>
    </Page>
  );
}
