// A job's requests and resource usage over time.

import type { VNode } from "preact";
import { get, ignore } from "../../api/client";
import type { Job } from "../../api/types";
import { Usage } from "../../components/usage";
import { type Mark, problemMark, timeOf } from "../../lib/usage";

async function releaseMarks({ ID, ParentID, Namespace: namespace, Release }: Job): Promise<Mark[]> {
  if (Release?.App) {
    const releases = await get("/v1/releases", { app: Release.App, namespace });
    return releases.map((release) => ({
      kind: "release",
      start: timeOf(release.CreateTime),
      text: `Release ${release.Number} (${release.Status})`,
    }));
  }
  const stored = await get("/v1/job/{id}/versions", { id: ParentID || ID, namespace }).catch(ignore(404));
  return (stored?.Versions ?? []).map((job) => ({ kind: "release", start: timeOf(job.SubmitTime), text: `Version ${job.Version}` }));
}

export function JobUsage({ job }: { job: Job }): VNode {
  // Nodes record a run under its parent.
  const query = { job: job.ParentID || job.ID, namespace: job.Namespace };
  const loadMarks = async (since: string): Promise<Mark[]> => {
    const [releases, problems] = await Promise.all([releaseMarks(job), get("/v1/problems/history", { ...query, since })]);
    return [...releases, ...problems.map(problemMark)];
  };
  return <Usage title={job.ParentID ? `Usage of ${job.ParentID}` : undefined} query={query} loadMarks={loadMarks} />;
}
