// A deployment's progress and controls.

import type { VNode } from "preact";
import { get, put } from "../../api/client";
import type { Deployment, Job } from "../../api/types";
import { Action } from "../../components/action";
import { Ago, Badge, Card } from "../../components/basics";
import { Table } from "../../components/table";
import { command, shortId } from "../../lib/format";
import { useResource } from "../../state/resource";
import { Revert } from "./actions";
import { scope } from "./details";

export function isActive({ Status }: Deployment): boolean {
  return !["successful", "failed", "cancelled"].includes(Status);
}

function Controls({ deployment }: { deployment: Deployment }): VNode {
  const { ID, Namespace, JobVersion, Status } = deployment;
  const [target, groups, isPaused] = [{ id: ID, namespace: Namespace }, Object.values(deployment.TaskGroups), Status === "paused"];
  const cli = (verb: string): string => command(`deployment ${verb}`, Namespace, shortId(ID));
  return (
    <>
      {groups.some((group) => group.DesiredCanaries && !group.Promoted) && (
        <Action
          label="Promote"
          kind="primary"
          question={`Promote the canaries of version ${JobVersion}?`}
          done="The canaries were promoted."
          command={cli("promote")}
          run={() => put("/v1/deployment/promote/{id}", target, { DeploymentID: ID, All: true })}
        >
          <p>The remaining allocations are then updated.</p>
        </Action>
      )}
      <Action
        label={isPaused ? "Resume" : "Pause"}
        question={`${isPaused ? "Resume" : "Pause"} the deployment?`}
        done={`The deployment was ${isPaused ? "resumed" : "paused"}.`}
        command={cli(isPaused ? "resume" : "pause")}
        run={() => put("/v1/deployment/pause/{id}", target, { DeploymentID: ID, Pause: !isPaused })}
      />
      <Action
        label="Fail"
        kind="danger"
        question={`Fail the deployment of version ${JobVersion}?`}
        done="The deployment was marked as failed."
        command={cli("fail")}
        run={() => put("/v1/deployment/fail/{id}", target)}
      >
        <p>
          {groups.some((group) => group.AutoRevert) ? "The job reverts to its latest stable version." : "No more allocations are updated."}
        </p>
      </Action>
    </>
  );
}

function RevertToStable({ job }: { job: Job }): VNode | null {
  const { data } = useResource(String(job.Version), () => get("/v1/job/{id}/versions", scope(job)));
  const stable = data?.Versions.find((version) => version.Stable && version.Version < job.Version);
  return stable ? <Revert job={job} version={stable.Version} /> : null;
}

export function DeploymentCard({ job, deployment }: { job: Job; deployment: Deployment }): VNode {
  const controls = (
    <>
      {isActive(deployment) && <Controls deployment={deployment} />}
      <RevertToStable job={job} />
    </>
  );
  return (
    <Card title={`Deployment of version ${deployment.JobVersion}`} aside={controls}>
      <p class="row padded">
        <Badge text={deployment.Status} tone={deployment.Status === "running" ? "info" : undefined} /> {deployment.StatusDescription}
      </p>
      <Table
        rows={Object.entries(deployment.TaskGroups)}
        id={([name]) => name}
        empty=""
        columns={[
          { title: "Group", cell: ([name]) => name },
          {
            title: "Healthy",
            cell: ([name, group]) => (
              <span class="allocs">
                <progress aria-label={`Healthy in ${name}`} max={group.DesiredTotal} value={group.HealthyAllocs} />
                {group.HealthyAllocs} / {group.DesiredTotal}
              </span>
            ),
          },
          { title: "Placed", class: "wide number", cell: ([, group]) => group.PlacedAllocs },
          { title: "Unhealthy", class: "wide number", cell: ([, group]) => group.UnhealthyAllocs },
          {
            title: "Canaries",
            cell: ([, group]) =>
              group.Promoted ? "promoted" : group.DesiredCanaries ? `${group.PlacedCanaries?.length ?? 0} / ${group.DesiredCanaries}` : "–",
          },
          isActive(deployment) && { title: "Progress due", class: "wide", cell: ([, group]) => <Ago time={group.RequireProgressBy} /> },
        ]}
      />
    </Card>
  );
}
