//! Job endpoints.

use super::{
    Ctx,
    access::Principal,
    multiregion,
    page::{Order, Rows, select},
    reply::{Failure, Reply},
    write_namespace,
};
use floe_admission::{Operation, Rejection};
use floe_api::types::{
    JobDeregisterResponse, JobListStub, JobRegisterRequest, JobRegisterResponse, JobValidateRequest, JobValidateResponse,
    JobVersionsResponse, JobsParseRequest,
};
use floe_model::{EvalId, Job, JobKey, Namespace, TaskGroup, acl::Capability, declared::owner_of, wire};
use floe_state::{Change, Command, Outcome, State, Table, command::RegisterJob, rollout::RolloutChange};
use serde::de::DeserializeOwned;
use std::sync::Arc;

impl Ctx {
    /// Decodes the request body, and collects its unknown keys.
    pub(crate) fn decode<T: DeserializeOwned>(&self) -> Result<wire::Decoded<T>, Failure> {
        wire::from_slice(&self.body).map_err(Failure::bad)
    }
    /// Returns the key of a job in the requested namespace.
    pub(crate) fn job_key(&self, id: &str) -> JobKey {
        JobKey { namespace: self.query.namespace(), id: id.into() }
    }
}

const MAX_EVAL_PRIORITY: u64 = 100;

/// The tables that a job summary is derived from.
const SUMMARY_TABLES: &[Table] = &[Table::Jobs, Table::Allocs, Table::Evals];

/// Looks up a job, or fails with the "not found" error that clients match on.
pub(crate) fn find<'s>(state: &'s State, key: &JobKey) -> Result<&'s Arc<Job>, Failure> {
    state.job(key).ok_or_else(|| Failure::not_found("job"))
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let with_meta = ctx.query.flag("meta").map_err(Failure::bad)?;
    ctx.scan(SUMMARY_TABLES, Order::Id, requested, move |state, job| {
        let mut stub = JobListStub::new(job, Some(state.summary_of(job)));
        stub.meta = with_meta.then(|| job.meta.clone());
        stub
    })
    .await
}

fn requested<'s>(ctx: &'s Ctx, state: &'s State) -> Result<Rows<'s, Arc<Job>>, Failure> {
    select(state.jobs(), |job| ctx.matches_prefix(job.id.as_str()) && ctx.selects_namespace(&job.namespace))
}

/// Takes the job from a request, resolves its namespace and checks the caller's permissions. `path_id` is the job ID in the path, if any.
/// Also returns warnings.
pub(super) fn submitted_job(
    ctx: &Ctx,
    job: Option<Job>,
    namespace: &Namespace,
    path_id: Option<String>,
) -> Result<(Job, Vec<String>), Failure> {
    let mut job = job.ok_or_else(|| Failure::bad("Job must be specified"))?;
    if job.id.is_empty() {
        return Err(Failure::bad("Job ID hasn't been provided"));
    }
    if path_id.is_some_and(|id| job.id != *id) {
        return Err(Failure::bad("Job ID does not match name"));
    }
    floe_admission::clear_unstated(&mut job);
    let (namespace, warning) = write_namespace::for_job(ctx, job.namespace.as_str(), namespace.as_str());
    job.namespace = namespace;
    ctx.check_namespace(&job.namespace)?;
    ctx.check_mounts(&job)?;
    Ok((job, warning.into_iter().collect()))
}

/// Warnings about unknown fields that admission will not see.
pub(super) fn unknown_field_warnings(unknown: &[String]) -> impl Iterator<Item = String> {
    unknown.iter().map(|path| format!("unknown field {path} was ignored"))
}

pub(super) async fn register(ctx: &Ctx, path_id: Option<String>) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<JobRegisterRequest>()?;
    let mut request = decoded.value;
    let (job, mut warnings) = submitted_job(ctx, request.job.take(), &request.namespace, path_id)?;
    let is_multiregion = job.regions().next().is_some();
    request.job = Some(job);
    if is_multiregion {
        warnings.extend(unknown_field_warnings(&decoded.unknown));
        return Box::pin(multiregion::register(ctx, request, warnings)).await;
    }
    let (command, admitted) = admit_registration(ctx, request, &decoded.unknown).await?;
    let requested = (*command.job).clone();
    warnings.extend(admitted);
    if let Some(stored) = ctx.server()?.view().job(&requested.key()) {
        warnings.extend(multiregion::removed_block(&requested, stored));
        warnings.extend(lost_owner(&requested, stored));
    }
    let written = ctx.write(Command::RegisterJob(command)).await?;
    let response = register_response(ctx, &requested, written, warnings)?;
    Reply::written(&response, response.index)
}

/// Admits a job for this region. Returns the command that stores it, and warnings.
pub(super) async fn admit_registration(
    ctx: &Ctx,
    request: JobRegisterRequest,
    unknown: &[String],
) -> Result<(RegisterJob, Vec<String>), Failure> {
    let mut job = request.job.ok_or_else(|| Failure::bad("Job must be specified"))?;
    if request.preserve_counts {
        floe_admission::preserve_counts(&mut job, &ctx.server()?.view());
    }
    if request.preserve_resources {
        floe_admission::preserve_resources(&mut job, &ctx.current_state().await?);
    }
    let warnings = ctx.admit_submitted(Operation::Register, &mut job, unknown).await?;
    if let Principal::User(_, Some(token)) | Principal::Operator(Some(token)) = &ctx.principal {
        job.nomad_token_id.clone_from(&token.accessor);
    }
    let command = RegisterJob {
        job: Box::new(job),
        submission: request.submission,
        enforce_index: request.enforce_index.then_some(request.job_modify_index),
        eval_priority: (request.eval_priority > 0).then_some(request.eval_priority),
    };
    Ok((command, warnings))
}

pub(super) fn register_response(
    ctx: &Ctx,
    requested: &Job,
    (index, outcome): (u64, Outcome),
    mut warnings: Vec<String>,
) -> Result<JobRegisterResponse, Failure> {
    let (eval_id, job_modify_index) = job_outcome(outcome)?;
    warnings.extend(scaled_count_warnings(requested, &ctx.server()?.view()));
    Ok(JobRegisterResponse {
        eval_create_index: if eval_id.is_empty() { 0 } else { index },
        eval_id,
        job_modify_index,
        warnings: warnings.join("\n"),
        index,
        regions: Vec::new(),
    })
}

/// Warns that a job from an inventory or `floe job reconcile` is replaced by one without an owner, as in a fix by hand.
pub(super) fn lost_owner(requested: &Job, stored: &Job) -> Option<String> {
    let owner = owner_of(&stored.meta).filter(|_| owner_of(&requested.meta).is_none())?;
    Some(format!("the job is declared by {owner:?}, which can no longer update it after this change"))
}

/// Warns about scaled groups whose current count differs from the count in the submitted job.
pub(super) fn scaled_count_warnings(requested: &Job, state: &State) -> Vec<String> {
    let Some(stored) = state.job(&requested.key()) else { return Vec::new() };
    let groups = requested.task_groups.iter().filter(|group| group.is_scaled());
    let kept =
        groups.filter_map(|group| Some((group, stored.group(&group.name)?.count()))).filter(|(group, count)| group.count() != *count);
    let warning = |(group, count): (&TaskGroup, u32)| {
        format!("group {:?} keeps its scaled count {count} (the job specifies {}): floe job scale changes it", group.name, group.count())
    };
    kept.map(warning).collect()
}

pub(crate) fn job_outcome(outcome: Outcome) -> Result<(EvalId, u64), Failure> {
    match outcome {
        Outcome::Job { eval_id, job_modify_index } => Ok((eval_id, job_modify_index)),
        other => Err(Failure::internal(format!("unexpected outcome of a job update: {other:?}"))),
    }
}

pub(super) fn parse(ctx: &Ctx) -> Result<Reply, Failure> {
    let request = ctx.decode::<JobsParseRequest>()?.value;
    if request.job_hcl.trim().is_empty() {
        return Err(Failure::bad("Job spec is empty: JobHCL has no text"));
    }
    let random = floe_jobspec::RandomOnly(|| uuid::Uuid::new_v4().into_bytes());
    let mut job = floe_jobspec::parse_hcl_text_with(&request.job_hcl, &request.variables, &random).map_err(Failure::bad)?.job;
    if request.canonicalize {
        floe_admission::prefill(&mut job);
    }
    // Send empty fields as `null`, by which clients tell unset fields from defaults.
    let mut json = serde_json::json!(job);
    for field in ["Namespace", "Region", "NodePool"] {
        json.get_mut(field).filter(|value| **value == "").map(serde_json::Value::take);
    }
    Reply::plain(&json)
}

pub(super) fn validate(ctx: &Ctx) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<JobValidateRequest>()?;
    let mut job = decoded.value.job.ok_or_else(|| Failure::bad("Job must be specified"))?;
    let mut response = JobValidateResponse { driver_config_validated: true, ..JobValidateResponse::default() };
    floe_admission::clear_unstated(&mut job);
    let ctx = Ctx { app: ctx.query.get("app").map(str::to_owned), ..ctx.clone() };
    match ctx.validate_job(&mut job, &decoded.unknown)? {
        Ok(warnings) => response.warnings = warnings.join("\n"),
        Err(rejection) => {
            response.error = rejection.to_string();
            response.validation_errors = match rejection {
                Rejection::Invalid(problems) => problems,
                other => vec![other.to_string()],
            };
        }
    }
    Reply::plain(&response)
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    let prefers_waiting = ctx.query.flag("waiting").map_err(Failure::bad)?;
    ctx.read(Change::Job(key.clone()), "job", |state| {
        let waiting = if prefers_waiting { floe_control::releases::waiting_version(state, &key).map(Arc::new) } else { None };
        waiting.as_ref().or(state.job(&key)).map(|j| (j.modify_index, super::scaling::with_policies(j)))
    })
    .await
}

/// The parameters of a request to stop a job.
#[derive(Clone, Copy)]
pub(super) struct StopOptions {
    pub(super) purge: bool,
    pub(super) no_shutdown_delay: bool,
    /// Zero for the job's priority.
    pub(super) eval_priority: u64,
}

pub(super) async fn stop(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let purge = ctx.query.flag("purge").map_err(Failure::bad)?;
    let no_shutdown_delay = ctx.query.flag("no_shutdown_delay").map_err(Failure::bad)?;
    let is_global = ctx.query.flag("global").map_err(Failure::bad)?;
    let key = ctx.job_key(&id);
    if purge {
        ctx.check_capability(&key.namespace, Capability::PurgeJob)?;
    }
    let eval_priority = ctx.query.number("eval_priority").map_err(Failure::bad)?.unwrap_or(0);
    if eval_priority > MAX_EVAL_PRIORITY {
        return Err(Failure::bad(format!("eval_priority must be between 1 and {MAX_EVAL_PRIORITY}")));
    }
    let options = StopOptions { purge, no_shutdown_delay, eval_priority };
    let stored = if is_global { ctx.current_state().await?.job(&key).cloned() } else { None };
    // A child job inherits the block, but exists only in the region that launched it.
    if let Some(job) = stored.filter(|job| job.multiregion.is_some() && job.parent_id.is_empty()) {
        return Box::pin(multiregion::stop(ctx, &job, options)).await;
    }
    let response = stop_here(ctx, key, options).await?;
    Reply::written(&response, response.index)
}

/// Stops a job in this region. A missing job is not an error.
pub(super) async fn stop_here(ctx: &Ctx, key: JobKey, options: StopOptions) -> Result<JobDeregisterResponse, Failure> {
    let StopOptions { purge, no_shutdown_delay, eval_priority } = options;
    let command = match eval_priority.cast_signed() {
        0 => Command::DeregisterJob { key, purge, no_shutdown_delay },
        eval_priority => Command::Rollout(Box::new(RolloutChange::DeregisterJob { key, purge, no_shutdown_delay, eval_priority })),
    };
    match ctx.delete(command).await? {
        (index, Some(outcome)) => deregister_response(outcome, index),
        (index, None) => Ok(JobDeregisterResponse { index, ..JobDeregisterResponse::default() }),
    }
}

pub(super) async fn evaluate(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    let command = if !ctx.body.is_empty() && ctx.decode::<floe_api::types::JobEvaluateRequest>()?.value.eval_options.force_reschedule {
        Command::Rollout(Box::new(RolloutChange::ForceReschedule(key)))
    } else {
        Command::EvaluateJob { key }
    };
    let (index, outcome) = ctx.write(command).await?;
    Reply::written(&deregister_response(outcome, index)?, index)
}

/// Builds the response to both stop and evaluate, which have the same shape.
fn deregister_response(outcome: Outcome, index: u64) -> Result<JobDeregisterResponse, Failure> {
    let (eval_id, job_modify_index) = job_outcome(outcome)?;
    Ok(JobDeregisterResponse { eval_id, eval_create_index: index, job_modify_index, index })
}

pub(super) async fn summary(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    ctx.read_across(SUMMARY_TABLES, "job", |state| {
        let index = SUMMARY_TABLES.iter().map(|t| state.table_index(*t)).max().unwrap_or(0);
        state.job_summary(&key).map(|summary| (index, summary))
    })
    .await
}

pub(super) async fn versions(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let base = super::job_versions::diff_base(ctx, &ctx.job_key(&id)).await?;
    let with_diffs = ctx.query.flag("diffs").map_err(Failure::bad)?;
    let key = ctx.job_key(&id);
    ctx.read(Change::Job(key.clone()), "job versions", |state| {
        let versions = state.job_versions(&key);
        let index = versions.first()?.modify_index;
        let earlier = base.iter().cycle().chain(versions.iter().skip(1));
        let successive = versions.iter().zip(earlier).filter(|_| with_diffs);
        let diffs = successive.map(|(new, old)| floe_scheduler::diff::diff(Some(old), Some(new))).collect();
        Some((index, JobVersionsResponse { versions: versions.iter().map(|j| (**j).clone()).collect(), diffs }))
    })
    .await
}

pub(super) async fn submission(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    let version = ctx.query.number("version").map_err(Failure::bad)?;
    ctx.read(Change::Job(key.clone()), "job source", |state| {
        let job = state.job(&key)?;
        Some((job.modify_index, state.submission(&key, version.unwrap_or(job.version))?.clone()))
    })
    .await
}
