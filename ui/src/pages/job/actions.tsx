// Scale, dispatch, launch, revert, stop and start.

import type { VNode } from "preact";
import { put, remove } from "../../api/client";
import type { Job, Schemas } from "../../api/types";
import { Action } from "../../components/action";
import { Notice } from "../../components/basics";
import { command, toBase64 } from "../../lib/format";
import { links, navigate } from "../../state/router";
import { scope } from "./details";

export const OWNER_KEY = "floe.declared-by";

/** Warns before a change to a job that `floe job reconcile` manages. */
export function DeclaredNotice({ job }: { job: Job }): VNode | null {
  const owner = job.Meta?.[OWNER_KEY];
  if (!owner) return null;
  return (
    <Notice tone="warn">
      <strong>This job is declared by “{owner}”</strong>, in Nix or in a reconciled directory. The next apply or reconcile overwrites
      changes made here. To keep a change, edit the declaration.
    </Notice>
  );
}

export function Scale({ job, group }: { job: Job; group: Schemas["TaskGroup"] }): VNode {
  const scale = (form: FormData): Promise<unknown> =>
    put("/v1/job/{id}/scale", scope(job), {
      Count: Number(form.get("count")),
      Target: { Group: group.Name },
      Message: "scaled in the web UI",
    });
  return (
    <Action label="Scale" question={`Scale group ${group.Name}`} done="The count was changed." run={scale}>
      <DeclaredNotice job={job} />
      <label class="field">
        Count
        <input
          name="count"
          type="number"
          required
          min={group.Scaling?.Min ?? 0}
          max={group.Scaling?.Max ?? undefined}
          defaultValue={group.Count ?? 0}
        />
      </label>
    </Action>
  );
}

export function Revert({ job, version }: { job: Job; version: number }): VNode {
  return (
    <Action
      label={`Revert to version ${version}`}
      question={`Revert ${job.ID} to version ${version}?`}
      done={`Version ${version} was submitted again.`}
      command={command("job revert", job.Namespace, job.ID, String(version))}
      run={() => put("/v1/job/{id}/revert", scope(job), { JobID: job.ID, JobVersion: version, EnforcePriorVersion: job.Version })}
    >
      <DeclaredNotice job={job} />
      <p>Its specification is submitted as a new version, and deployed.</p>
    </Action>
  );
}

function Dispatch({ job, config }: { job: Job; config: Schemas["ParameterizedJobConfig"] }): VNode {
  const keys = [...(config.MetaRequired ?? []), ...(config.MetaOptional ?? [])];
  const dispatch = async (form: FormData): Promise<void> => {
    const Meta = Object.fromEntries(keys.map((key) => [key, String(form.get(`meta.${key}`))]).filter(([, value]) => value));
    const Payload = toBase64(new TextEncoder().encode(String(form.get("payload") ?? ""))) || null;
    const { DispatchedJobID } = await put("/v1/job/{id}/dispatch", scope(job), { JobID: job.ID, Meta, Payload });
    navigate(links.job(DispatchedJobID, job.Namespace));
  };
  return (
    <Action label="Dispatch" kind="primary" question={`Dispatch ${job.ID}`} done="The job was dispatched." run={dispatch}>
      {keys.map((key) => (
        <label key={key} class="field">
          {key}
          <input name={`meta.${key}`} required={config.MetaRequired?.includes(key)} placeholder={job.Meta?.[key]} />
        </label>
      ))}
      {config.Payload !== "forbidden" && (
        <label class="field">
          Payload
          <textarea name="payload" rows={4} required={config.Payload === "required"} />
        </label>
      )}
    </Action>
  );
}

function Stop({ job }: { job: Job }): VNode {
  const stop = async (form: FormData): Promise<void> => {
    const purge = job.Stop || form.has("purge");
    await remove("/v1/job/{id}", { ...scope(job), purge });
    if (purge) navigate("/ui/jobs");
  };
  if (job.Stop) {
    return (
      <Action label="Purge" kind="danger" question={`Purge ${job.ID}?`} done="The job was purged." run={stop}>
        <p>The job and its versions are deleted. This cannot be undone.</p>
      </Action>
    );
  }
  return (
    <Action
      label="Stop"
      kind="danger"
      question={`Stop ${job.ID}?`}
      done="The job was stopped."
      command={command("job stop", job.Namespace, job.ID)}
      run={stop}
    >
      <DeclaredNotice job={job} />
      <p>All its allocations are stopped.</p>
      <label>
        <input type="checkbox" name="purge" /> Also delete the job and its versions
      </label>
    </Action>
  );
}

export function JobActions({ job }: { job: Job }): VNode {
  const isParameterized = job.ParameterizedJob && !job.Dispatched;
  const start = (): Promise<unknown> =>
    put("/v1/job/{id}", scope(job), { Job: { ...job, Stop: false }, EnforceIndex: true, JobModifyIndex: job.JobModifyIndex });
  return (
    <>
      {!job.Stop && job.ParameterizedJob && isParameterized && <Dispatch job={job} config={job.ParameterizedJob} />}
      {!job.Stop && job.Periodic && !isParameterized && (
        <Action
          label="Launch now"
          question={`Launch ${job.ID} now?`}
          done="The job was launched."
          command={command("job periodic force", job.Namespace, job.ID)}
          run={() => put("/v1/job/{id}/periodic/force", scope(job))}
        />
      )}
      {job.Stop && !job.ParentID && (
        <Action label="Start" kind="primary" question={`Start ${job.ID}?`} done="The job was started." run={start} />
      )}
      <Stop job={job} />
    </>
  );
}
