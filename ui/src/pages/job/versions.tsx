// A job's history, with the changes of each version.

import type { VNode } from "preact";
import { get } from "../../api/client";
import type { Job } from "../../api/types";
import { Ago, Badge, Card, Empty, Loaded } from "../../components/basics";
import { Diff } from "../../components/diff";
import { useResource } from "../../state/resource";
import { Revert } from "./actions";
import { scope } from "./details";

export function Versions({ job }: { job: Job }): VNode {
  const load = () =>
    Promise.all([get("/v1/job/{id}/versions", { ...scope(job), diffs: true }), get("/v1/job/{id}/deployments", scope(job))]);
  const history = useResource("", load, { topics: ["Job", "Deployment"], about: job.ID });
  return (
    <Loaded resource={history}>
      {([{ Versions: versions, Diffs: diffs }, deployments]) =>
        versions.map((version, index) => {
          const diff = diffs?.[index];
          const deployment = deployments.find(({ JobVersion }) => JobVersion === version.Version);
          const aside = (
            <>
              {version.Version === job.Version && <Badge text="current" tone="info" />}
              {version.Stable && <Badge text="stable" tone="good" />}
              {deployment?.Status === "failed" && <Badge text="deployment failed" tone="bad" />}
              {version.VersionTag && <Badge text={version.VersionTag.Name} tone="idle" />}
              <Ago time={version.SubmitTime} />
              {version.Version !== job.Version && <Revert job={job} version={version.Version} />}
            </>
          );
          return (
            <Card key={version.Version} title={`Version ${version.Version}`} aside={aside}>
              {diff ? <Diff diff={diff} /> : <Empty>There is no earlier version to compare with.</Empty>}
            </Card>
          );
        })
      }
    </Loaded>
  );
}
