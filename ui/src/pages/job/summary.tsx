// A job's present state: problems, deployment, groups and allocations.

import type { VNode } from "preact";
import type { AllocStub, Job, Problem } from "../../api/types";
import { AllocTable, allocState, isLive } from "../../components/allocs";
import { Ago, Card, Choice, Facts, Loaded } from "../../components/basics";
import { Hostnames } from "../../components/hostnames";
import { Problems } from "../../components/problems";
import { Table } from "../../components/table";
import { groupBy, mebibytes, megahertz, plural, shortId, sum } from "../../lib/format";
import type { JobRow } from "../../lib/health";
import type { Resource } from "../../state/resource";
import { links, useParameter } from "../../state/router";
import { OWNER_KEY, Scale } from "./actions";
import { DeploymentCard, isActive } from "./deployment";
import type { JobDetails } from "./details";
import { Runs } from "./runs";
import { JobUsage } from "./usage";

const MAX_SQUARES = 120;

function Groups({ job, allocs }: { job: Job; allocs: AllocStub[] }): VNode {
  const live = groupBy(allocs.filter(isLive), (alloc) => alloc.TaskGroup);
  return (
    <Table
      rows={job.TaskGroups}
      id={(group) => group.Name}
      empty=""
      columns={[
        { title: "Group", class: "name", cell: (group) => group.Name },
        {
          title: "Running",
          cell: (group) => {
            const own = live.get(group.Name) ?? [];
            const running = own.filter((alloc) => alloc.ClientStatus === "running").length;
            return (
              <span class="allocs">
                <span class="squares large">
                  {own.slice(0, MAX_SQUARES).map((alloc) => {
                    const label = `${shortId(alloc.ID)} on ${alloc.NodeName}: ${allocState(alloc)}, version ${alloc.JobVersion}`;
                    const kind = `square ${allocState(alloc)}${alloc.JobVersion === job.Version ? "" : " outdated"}`;
                    return (
                      <a key={alloc.ID} class={kind} href={links.alloc(alloc.ID)} title={label} tabIndex={-1}>
                        <span class="hidden">{label}</span>
                      </a>
                    );
                  })}
                </span>
                {job.Type.startsWith("sys") ? running : `${running} / ${group.Count}`}
              </span>
            );
          },
        },
        { title: "Tasks", class: "wide", cell: (group) => group.Tasks.map((task) => `${task.Name} (${task.Driver})`).join(", ") },
        {
          title: "Each reserves",
          class: "wide",
          cell: ({ Tasks }) => {
            const cores = sum(Tasks, (task) => task.Resources?.Cores ?? 0);
            const cpu = cores ? plural(cores, "core") : megahertz(sum(Tasks, (task) => task.Resources?.CPU ?? 0));
            return `${cpu}, ${mebibytes(sum(Tasks, (task) => task.Resources?.MemoryMB ?? 0))}`;
          },
        },
        !job.Stop && !job.Type.startsWith("sys") && { title: "Count", class: "number", cell: (group) => <Scale job={job} group={group} /> },
      ]}
    />
  );
}

function Allocations({ allocs }: { allocs: AllocStub[] }): VNode {
  const [selected] = useParameter("status");
  const states = groupBy(allocs, allocState);
  const options = [...states].map(([state, own]): [string, string] => [state, `${state} ${own.length}`]).sort();
  return (
    <Card title="Allocations" aside={<Choice parameter="status" options={[["", `All ${allocs.length}`], ...options]} />}>
      <AllocTable allocs={selected ? (states.get(selected) ?? []) : allocs} empty="No allocations." />
    </Card>
  );
}

function About({ job }: { job: Job }): VNode {
  const services = job.TaskGroups.flatMap((group) => [group, ...group.Tasks]).flatMap((owner) => owner.Services ?? []);
  const names = [...new Set(services.map((service) => service.Name))].filter((name) => !name.includes("${"));
  const serviceLinks = names.map((name) => (
    <a key={name} href={links.service(name, job.Namespace)}>
      {name}
    </a>
  ));
  // Other schemes, such as javascript:, stay text.
  const jobLinks = (job.UI?.Links ?? []).map(({ Label, URL: href }) =>
    /^https?:\/\//i.test(href) ? (
      <a key={href} href={href} target="_blank" rel="noopener noreferrer">
        {Label || href}
      </a>
    ) : (
      <span key={href}>{`${Label} (${href})`}</span>
    ),
  );
  const meta = Object.entries(job.Meta ?? {}).filter(([key]) => key !== OWNER_KEY);
  return (
    <Card>
      {job.UI?.Description && <p class="padded">{job.UI.Description}</p>}
      <Facts
        rows={[
          ["Type", job.Type],
          ["Namespace", job.Namespace],
          ["Version", job.Version],
          ["Submitted", <Ago key="time" time={job.SubmitTime} />],
          ["Priority", job.Priority],
          ["Datacenters", job.Datacenters.join(", ")],
          ["Node pool", job.NodePool],
          ["Schedule", job.Periodic && `${job.Periodic.Spec || job.Periodic.Specs.join("; ")} (${job.Periodic.TimeZone || "UTC"})`],
          ["Declared by", job.Meta?.[OWNER_KEY]],
          ["Services", names.length > 0 && serviceLinks],
          ["Links", jobLinks.length > 0 && jobLinks],
          ...meta.map(([key, value]): [string, string] => [`meta.${key}`, value]),
        ]}
      />
    </Card>
  );
}

export function JobSummary({ job, row, details }: { job: Job; row?: JobRow; details: Resource<JobDetails> }): VNode {
  // The problems of a run are reported for its parent.
  const owner = job.ParentID && row && !["complete", "stopped"].includes(row.state) ? job.ParentID : job.ID;
  const isOwn = (problem: Problem): boolean => problem.Namespace === job.Namespace && problem.JobID === owner;
  if (job.Periodic || (job.ParameterizedJob && !job.Dispatched)) {
    return (
      <>
        <Problems select={isOwn} />
        <About job={job} />
        <JobUsage job={job} />
        <Runs job={job} />
      </>
    );
  }
  return (
    <>
      <Problems select={isOwn} />
      <About job={job} />
      <Hostnames namespace={job.Namespace} job={job.ID} />
      <Loaded resource={details}>
        {({ deployment, allocs }) => (
          <>
            {deployment?.JobVersion === job.Version && (isActive(deployment) || deployment.Status === "failed") && (
              <DeploymentCard job={job} deployment={deployment} />
            )}
            <Card title="Groups">
              <Groups job={job} allocs={allocs} />
            </Card>
            <JobUsage job={job} />
            <Allocations allocs={allocs} />
          </>
        )}
      </Loaded>
    </>
  );
}
