//! Reverting to a job version, tagging it and marking it stable.

use super::{
    Ctx,
    jobs::{find, job_outcome},
    reply::{Failure, Reply},
    rollouts::check_id,
};
use floe_admission::Operation;
use floe_api::types::{JobRegisterResponse, JobRevertRequest, JobStabilityRequest, JobVersionUpdateResponse, TagVersionRequest};
use floe_model::{Job, JobKey};
use floe_state::{
    Command, State,
    command::RegisterJob,
    rollout::{RolloutChange, RolloutRefusal, VersionAction},
};
use std::sync::Arc;

const MAX_TAG_NAME_BYTES: usize = 128;
const MAX_TAG_DESCRIPTION_BYTES: usize = 4_096;

pub(super) async fn revert(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<JobRevertRequest>()?.value;
    check_id("JobID", request.job_id.as_str(), &id)?;
    let version = request.job_version.ok_or_else(|| Failure::bad("JobVersion must be specified"))?;
    let (key, state) = (ctx.job_key(&id), ctx.current_state().await?);
    let current = find(&state, &key)?;
    let is_retry = ctx.is_retry(&state);
    if let Some(expected) = request.enforce_prior_version.filter(|expected| *expected != current.version && !is_retry) {
        return Err(Failure::bad(format!("enforcing version {expected}: the current job version is {}", current.version)));
    }
    if version == current.version {
        return Err(Failure::bad(format!("version {version} is already the current version")));
    }
    // A retried request only fetches its earlier outcome. Its first attempt may have pushed the target version out of the history, so fall
    // back to the current one.
    let target = state.job_version(&key, version).or(is_retry.then_some(current));
    let mut job = Job { version_tag: None, ..(**target.ok_or_else(|| Failure::bad(RolloutRefusal::NoVersion(version)))?).clone() };
    // The caller's permissions and the current namespace rules must allow what the old version uses.
    ctx.check_mounts(&job)?;
    let mut warnings = ctx.admit(Operation::Revert, Some(&mut job), &[], &state)?;
    warnings.extend(super::volumes::second_writers(ctx, &job).await?);
    refuse_to_start_dependents(&state, &job)?;
    // A stable version has had its migrations, so it does not wait for those of later versions.
    let awaited: Vec<_> = state.migrations_of(&job).map(|migration| migration.id.clone()).collect();
    if job.stable && !awaited.is_empty() {
        job.release.get_or_insert_default().awaited = awaited;
    }
    // Version numbers and stable versions may differ between regions, so each region is reverted on its own.
    job.leave_rollout();
    if job.regions().nth(1).is_some() {
        warnings.push(format!("the multiregion job changes only in region {:?}; its other regions keep their versions", job.region));
    }
    let warnings = warnings.join("\n");
    let submission = state.submission(&key, version).map(|source| (**source).clone());
    let register = RegisterJob { job: Box::new(job), submission, enforce_index: Some(current.job_modify_index), eval_priority: None };
    let (index, outcome) = ctx.write(Command::RegisterJob(register)).await?;
    let (eval_id, job_modify_index) = job_outcome(outcome)?;
    let eval_create_index = if eval_id.is_empty() { 0 } else { index };
    Reply::written(&JobRegisterResponse { eval_id, eval_create_index, job_modify_index, warnings, index, regions: Vec::new() }, index)
}

pub(super) async fn set_stable(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<JobStabilityRequest>()?.value;
    check_id("JobID", request.job_id.as_str(), &id)?;
    write(ctx, RolloutChange::Version(ctx.job_key(&id), Some(request.job_version), VersionAction::SetStable(request.stable))).await
}

pub(super) async fn tag(ctx: &Ctx, id: String, name: String) -> Result<Reply, Failure> {
    let TagVersionRequest { version, latest, description } =
        if ctx.body.is_empty() { TagVersionRequest::default() } else { ctx.decode::<TagVersionRequest>()?.value };
    if name.is_empty() || name.len() > MAX_TAG_NAME_BYTES || name.contains(char::is_control) {
        return Err(Failure::bad(format!("a tag name must have 1 to {MAX_TAG_NAME_BYTES} bytes and no control characters")));
    }
    if description.len() > MAX_TAG_DESCRIPTION_BYTES || description.contains(|c: char| c.is_control() && !c.is_whitespace()) {
        return Err(Failure::bad(format!(
            "a tag description must have at most {MAX_TAG_DESCRIPTION_BYTES} bytes and no control characters"
        )));
    }
    let version = version.filter(|version| *version != 0 || !latest);
    write(ctx, RolloutChange::Version(ctx.job_key(&id), version, VersionAction::Tag { name, description })).await
}

pub(super) async fn untag(ctx: &Ctx, id: String, name: String) -> Result<Reply, Failure> {
    write(ctx, RolloutChange::Untag(ctx.job_key(&id), name)).await
}

async fn write(ctx: &Ctx, change: RolloutChange) -> Result<Reply, Failure> {
    let (index, outcome) = ctx.write(Command::Rollout(Box::new(change))).await?;
    Reply::written(&JobVersionUpdateResponse { job_modify_index: job_outcome(outcome)?.1, index }, index)
}

/// The version that `diff_version` or `diff_tag` names.
pub(super) async fn diff_base(ctx: &Ctx, key: &JobKey) -> Result<Option<Arc<Job>>, Failure> {
    let (version, tag) = (ctx.query.number("diff_version").map_err(Failure::bad)?, ctx.query.get("diff_tag").filter(|tag| !tag.is_empty()));
    let missing = match (version, tag) {
        (None, None) => return Ok(None),
        (Some(version), None) => RolloutRefusal::NoVersion(version),
        (None, Some(tag)) => RolloutRefusal::NoTag(tag.to_owned()),
        (Some(_), Some(_)) => return Err(Failure::bad("diff_version and diff_tag are mutually exclusive")),
    };
    let is_base =
        |job: &Arc<Job>| Some(job.version) == version || job.version_tag.as_ref().is_some_and(|own| Some(own.name.as_str()) == tag);
    ctx.current_state().await?.job_versions(key).into_iter().find(is_base).map(Some).ok_or_else(|| Failure::bad(missing))
}

/// An old migration would succeed, and so start the version that waits for the new one.
fn refuse_to_start_dependents(state: &State, migration: &Job) -> Result<(), Failure> {
    let dependents = state.jobs().filter(|job| job.namespace == migration.namespace && job.awaits_completion_of(migration));
    let mut updates = dependents.filter(|job| state.job_versions(&job.key()).iter().any(|version| version.stable));
    let waiting = updates.find(|job| job.task_groups.iter().any(|group| state.blocking_dependency(job, group).is_some()));
    waiting.map_or(Ok(()), |job| {
        let (id, version) = (&job.id, job.version);
        Err(Failure::bad(format!("version {version} of job {id:?} would start without its own migration: revert or stop {id:?} first")))
    })
}
