// Shows a job's source, and edits, plans and runs it.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { get, ignore, put, region } from "../../api/client";
import type { Job, Schemas } from "../../api/types";
import { announce, useTask } from "../../components/action";
import { Badge, Card, Copy, Failure, Loaded, Notice, Page } from "../../components/basics";
import { Diff } from "../../components/diff";
import { FindingText } from "../../components/finding";
import { explainPlacement } from "../../lib/diagnose";
import type { Tone } from "../../lib/format";
import { type Draft, draftOf, EXAMPLE, parseDraft } from "../../lib/source";
import { useResource } from "../../state/resource";
import { inRegion, links, namespace, navigate } from "../../state/router";
import { DeclaredNotice, OWNER_KEY } from "./actions";
import { scope } from "./details";

const UPDATES: [keyof Schemas["DesiredUpdates"], string, Tone][] = [
  ["Place", "to create", "good"],
  ["Canary", "as canary", "info"],
  ["DestructiveUpdate", "to replace", "warn"],
  ["InPlaceUpdate", "to update in place", "info"],
  ["Migrate", "to migrate", "warn"],
  ["Stop", "to stop", "bad"],
  ["Preemptions", "of other jobs to evict", "bad"],
  ["Ignore", "unchanged", "idle"],
];

interface Planned {
  job: Job;
  /** The registered job that this one would replace. */
  existing?: Job;
  submission: Partial<Schemas["JobSubmission"]>;
  plan: Schemas["JobPlanResponse"];
}

/** A job's own region overrides the selected one, as in the CLI. */
function regionOf(job: Job): { region?: string } {
  return job.Region && job.Region !== "global" && !job.Multiregion ? { region: job.Region } : {};
}

async function planDraft(draft: Draft, original: Job | undefined): Promise<Planned> {
  const { job, format } = await parseDraft(draft);
  job.Namespace ||= original?.Namespace ?? (namespace.value === "*" ? "default" : namespace.value);
  const target = { ...scope(job), ...regionOf(job) };
  const existing = await get("/v1/job/{id}", target).catch(ignore(403, 404));
  // Without the owner's mark, the next reconcile would refuse to update the job.
  const owner = existing?.Meta?.[OWNER_KEY];
  if (owner) job.Meta = { ...job.Meta, [OWNER_KEY]: owner };
  const plan = await put("/v1/job/{id}/plan", target, { Job: job, Diff: true });
  return { job, existing, plan, submission: { Source: draft.source, Variables: draft.variables, Format: format } };
}

/** The scheduler counts only the first step of a rolling update, and the later ones as ignored. */
function GroupUpdates({ group, annotations }: { group: string; annotations: Schemas["PlanAnnotations"] }): VNode | null {
  const [first, rollout] = [annotations.DesiredTGUpdates[group], annotations.Rollouts?.[group]];
  if (!first) return null;
  const updates = rollout ? { ...first, DestructiveUpdate: rollout.Replace, Ignore: first.Ignore - rollout.Deferred } : first;
  const pace = rollout ? [rollout.MaxParallel > 0 && `${rollout.MaxParallel} at a time`, first.Canary > 0 && "after promotion"] : [];
  const label = (key: keyof typeof updates, text: string): string =>
    [`${updates[key]} ${text}`, ...(key === "DestructiveUpdate" ? pace : [])].filter(Boolean).join(", ");
  return (
    <>
      <p class="row padded">
        <b>Group {group}</b>
        {UPDATES.map(([key, text, tone]) => updates[key] > 0 && <Badge key={key} text={label(key, text)} tone={tone} />)}
      </p>
      {first.Canary > 0 && (
        <Notice tone="info">Old and new allocations will overlap: canaries run beside the old allocations until promotion.</Notice>
      )}
      {annotations.StartFirst?.includes(group) && (
        <Notice tone="info">
          Old and new allocations will overlap: a replacement that fits starts before the old allocation stops. If only one instance may
          run, set <code>order = "stop_first"</code> in the update block.
        </Notice>
      )}
    </>
  );
}

function PlanResult({ planned: { job, existing, plan }, original }: { planned: Planned; original?: Job }): VNode {
  const annotations = plan.Annotations;
  const isMoved = regionOf(job).region !== undefined && job.Region !== original?.Region;
  const isSame = original?.ID === job.ID && original.Namespace === job.Namespace && !isMoved;
  return (
    <>
      {!isSame && existing && <DeclaredNotice job={existing} />}
      {!isSame && (
        <Notice tone={existing ? "warn" : "info"}>
          This {existing ? "replaces the existing" : "creates the"} job {job.ID} in namespace {job.Namespace}
          {regionOf(job).region && ` of region ${job.Region}`}.
        </Notice>
      )}
      {isSame && existing && existing.JobModifyIndex !== original.JobModifyIndex && (
        <Notice tone="warn">The job has changed since you started editing. The plan compares with version {existing.Version}.</Notice>
      )}
      {plan.Warnings && <Notice tone="warn">{plan.Warnings}</Notice>}
      {Object.entries(plan.FailedTGAllocs ?? {}).map(([group, metric]) => (
        <Notice key={group} tone="warn">
          <FindingText finding={explainPlacement(group, metric)} />
        </Notice>
      ))}
      {annotations &&
        Object.keys(annotations.DesiredTGUpdates ?? {}).map((group) => (
          <GroupUpdates key={group} group={group} annotations={annotations} />
        ))}
      {plan.Diff && existing && <Diff diff={plan.Diff} />}
    </>
  );
}

function Editor({ initial, original, onCancel }: { initial: Draft; original?: Job; onCancel?: () => void }): VNode {
  const [draft, setDraft] = useState(initial);
  const [result, setResult] = useState<{ draft: Draft; planned: Planned }>();
  const task = useTask();
  // A plan is valid only for the text that it was made from.
  const planned = result?.draft === draft ? result.planned : undefined;
  const plan = (): Promise<void> => task.run(async () => setResult({ draft, planned: await planDraft(draft, original) }));
  const run = ({ job, submission, plan: { JobModifyIndex } }: Planned): Promise<void> =>
    task.run(async () => {
      await put(
        "/v1/jobs",
        { namespace: job.Namespace, ...regionOf(job) },
        { Job: job, Submission: submission, EnforceIndex: true, JobModifyIndex },
      );
      announce("The job was submitted.");
      const [page, own] = [links.job(job.ID, job.Namespace), regionOf(job).region];
      if (own && own !== (region || original?.Region)) location.assign(inRegion(page, own));
      else navigate(page);
    });
  return (
    <div class="columns even">
      <div class="stack">
        <textarea
          class="editor"
          aria-label="Job specification"
          spellcheck={false}
          wrap="off"
          value={draft.source}
          onInput={(event) => setDraft({ ...draft, source: event.currentTarget.value })}
        />
        <details open={initial.variables !== ""}>
          <summary>HCL variables</summary>
          <textarea
            aria-label="HCL variables"
            rows={3}
            spellcheck={false}
            placeholder='name = "value"'
            value={draft.variables}
            onInput={(event) => setDraft({ ...draft, variables: event.currentTarget.value })}
          />
        </details>
      </div>
      <Card
        title="Plan"
        aside={
          <>
            {onCancel && (
              <button type="button" onClick={onCancel}>
                Cancel
              </button>
            )}
            <button type="button" class={planned ? undefined : "primary"} disabled={task.isBusy} onClick={plan}>
              Plan
            </button>
            <button type="button" class={planned && "primary"} disabled={!planned || task.isBusy} onClick={() => planned && run(planned)}>
              Run
            </button>
          </>
        }
      >
        {task.error && <Failure error={task.error} />}
        {planned ? <PlanResult planned={planned} original={original} /> : <p class="empty">Plan first, to see what would change.</p>}
      </Card>
    </div>
  );
}

export function Definition({ job }: { job: Job }): VNode {
  const [editing, setEditing] = useState<{ draft: Draft; original: Job }>();
  const load = () => get("/v1/job/{id}/submission", { ...scope(job), version: job.Version }).catch(ignore(404));
  const submission = useResource(String(job.Version), load);
  const isNix = submission.data?.Format === "nix";
  return (
    <>
      <DeclaredNotice job={job} />
      {isNix && !job.Meta?.[OWNER_KEY] && (
        <Notice tone="warn">
          <strong>This job is written in Nix.</strong> Here you can edit only the JSON that it evaluated to, and the Nix file stays as it
          is.
        </Notice>
      )}
      {editing ? (
        <Editor initial={editing.draft} original={editing.original} onCancel={() => setEditing(undefined)} />
      ) : (
        <Loaded resource={submission}>
          {(submitted) => {
            const draft = draftOf(job, submitted);
            const source = isNix && submitted ? submitted.Source : draft.source;
            const aside = (
              <>
                <Copy text={source} label="Copy the source" />
                <button type="button" onClick={() => setEditing({ draft, original: job })}>
                  {isNix ? "Edit as JSON" : "Edit"}
                </button>
              </>
            );
            return (
              <Card title={`Source of version ${job.Version}`} aside={aside}>
                <pre>{source}</pre>
              </Card>
            );
          }}
        </Loaded>
      )}
    </>
  );
}

export function RunPage(): VNode {
  return (
    <Page title="Run a job" parents={[["Jobs", "/ui/jobs"]]} command="floe job run FILE">
      <Editor initial={{ source: EXAMPLE, variables: "" }} />
    </Page>
  );
}
