//! Admits the jobs of a deploy, all before any is registered.

use super::{begin, check_backups, commit, in_job, label, last_deploy, namespace, preview, refuse_unknown, registration, rehearse, shown};
use crate::http::{
    Ctx,
    blocking::linearizable,
    jobs::{submitted_job, unknown_field_warnings},
    page::run_blocking,
    reply::{Failure, Reply},
};
use floe_admission::{Operation, migration};
use floe_api::releases::{MAX_RELEASE_JOBS, ReleaseRequest, ReleaseResponse};
use floe_control::releases::{self, Deploy};
use floe_model::{
    Job, JobId, JobKey, JobType, Namespace,
    declared::owner_of,
    release::{self, Release, ReleaseBackup, ReleaseStatus},
    service::ingress::claimed_hostnames,
    volume_operation::VolumeRef,
};
use floe_state::{Command, State};
use std::collections::BTreeSet;

pub(in crate::http) async fn start(ctx: &Ctx) -> Result<Reply, Failure> {
    let admitted = admit(ctx, Operation::Register).await?;
    let yields = ctx.query.flag("yield").map_err(Failure::bad)?;
    commit(ctx, admitted.warnings.clone(), |state| {
        let new = admitted.release(state)?;
        check_backups(ctx, state, &new)?;
        if let Some(other) = releases::unrelated_running(state, &new).filter(|_| yields) {
            let message = format!("release {} of app {:?} is running, with other jobs", other.number, other.app);
            return Err(Failure::text(axum::http::StatusCode::PRECONDITION_FAILED, message));
        }
        match admitted.not_retried(state, &new) {
            Some(last) => Ok((shown(last), None)),
            None => begin(ctx, state, new, &admitted.request.person),
        }
    })
    .await
}

pub(in crate::http) async fn plan(ctx: &Ctx) -> Result<Reply, Failure> {
    let (admitted, state) = (admit(ctx, Operation::Plan).await?, ctx.server()?.view());
    let release = admitted.release(&state)?;
    let is_existing = admitted.not_retried(&state, &release).is_some_and(|last| !last.is_running());
    Reply::plain(&ReleaseResponse { is_existing, ..preview(ctx, state, &release, admitted.warnings).await? })
}

struct Admitted {
    /// Without its jobs.
    request: ReleaseRequest,
    deploy: Deploy,
    backups: Vec<ReleaseBackup>,
    warnings: Vec<String>,
}

impl Admitted {
    /// The release that `NoRetry` returns instead of `new`.
    fn not_retried<'s>(&self, state: &'s State, new: &Release) -> Option<&'s Release> {
        let last = last_deploy(state, new)?;
        let is_repetition = self.request.no_retry && last.status != ReleaseStatus::Successful && last.has_same_jobs(new);
        (is_repetition && !releases::failed_before_migrating(state, last)).then_some(last)
    }

    fn release(&self, state: &State) -> Result<Release, Failure> {
        let (commit, submission) = (label(&self.request.commit), self.request.submission.clone());
        Ok(Release { commit, submission, backups: self.backups.clone(), ..releases::deploy(state, &self.deploy).map_err(Failure::bad)? })
    }
}

async fn admit(ctx: &Ctx, operation: Operation) -> Result<Admitted, Failure> {
    let (namespace, decoded) = (namespace(ctx)?, ctx.decode::<ReleaseRequest>()?);
    refuse_unknown(decoded.unknown.iter().filter(|path| !path.contains(['.', '['])))?;
    let (mut request, mut warnings) = (decoded.value, Vec::from_iter(unknown_field_warnings(&decoded.unknown)));
    let jobs = authorized_jobs(ctx, &namespace, std::mem::take(&mut request.jobs))?;
    let state = linearizable(ctx.server()?).await?;
    let app = choose_app(&state, &request, &jobs)?;
    ctx.namespace.app.get_or_init(|| app.clone());
    let ctx = &Ctx { app: Some(app.clone()), ..ctx.clone() };
    // The steps of a batch pipeline are ordinary batch jobs, which are retried and replaced.
    let is_pipeline = jobs.iter().all(Job::runs_once);
    let is_migration = |job: &&Job| {
        // With `-job`, the jobs that wait for it may be left out.
        let was_one =
            job.job_type == JobType::Batch && job.runs_once() && !job.stop && state.job(&job.key()).is_some_and(|old| old.is_migration());
        (!is_pipeline && jobs.iter().any(|other| other.awaits_completion_of(job))) || (was_one && !request.keep.is_empty())
    };
    let migrations = jobs.iter().filter(is_migration).map(|job| job.id.clone()).collect();
    let mut deploy = Deploy { namespace, app, jobs, migrations, removed: Vec::new(), forces_migration: request.migrate };
    let removed: Vec<JobKey> = deploy.left_out(&state).filter(|job| !request.keep.contains(&job.id)).map(Job::key).collect();
    // Each job is admitted to the cluster as the earlier ones leave it, so that no refusal comes after the migration.
    let mut ahead = state.clone();
    for key in removed {
        if request.prune {
            deploy.removed.push(key.id.clone());
            rehearse(ctx, &mut ahead, Command::DeregisterJob { key, purge: false, no_shutdown_delay: false })?;
        } else {
            warnings.push(format!("job {:?} is no longer in the file of app {:?}, and keeps running; -prune stops it", key.id, deploy.app));
        }
    }
    for job in &mut deploy.jobs {
        let stored = state.job(&job.key()).map(|stored| &**stored);
        if deploy.migrations.contains(&job.id) {
            migration::apply_defaults(job, stored);
        }
        if request.preserve_counts {
            floe_admission::preserve_counts(job, &state);
        }
        let moved =
            stored.and_then(Job::app).filter(|old| *old != deploy.app).map(|old| format!("it leaves app {old:?} for {:?}", deploy.app));
        let owner = stored.and_then(|old| owner_of(&old.meta)).filter(|_| owner_of(&job.meta).is_none());
        let undeclared = owner.map(|owner| format!("it is declared by {owner:?}, which can no longer update it after this deploy"));
        let admitted = admit_job(ctx, operation, job, &mut ahead).map_err(|failure| in_job(job, &failure))?;
        warnings.extend(moved.into_iter().chain(undeclared).chain(admitted).map(|warning| format!("job {:?}: {warning}", job.id)));
    }
    let backups = if request.backup { backups(&state, &deploy)? } else { Vec::new() };
    Ok(Admitted { request, deploy, backups, warnings })
}

/// The jobs in the order of their dependencies, if the caller may submit them.
fn authorized_jobs(ctx: &Ctx, namespace: &Namespace, jobs: Vec<Job>) -> Result<Vec<Job>, Failure> {
    if !(1..=MAX_RELEASE_JOBS).contains(&jobs.len()) {
        return Err(Failure::bad(format!("a release has 1 to {MAX_RELEASE_JOBS} jobs")));
    }
    let mut ids = BTreeSet::new();
    let check = |job: Job| {
        let problem = match () {
            () if !job.namespace.is_empty() && job.namespace != *namespace => format!("the release is in namespace {namespace:?}"),
            () if job.multiregion.is_some() => "a release is in one region; submit a multiregion job with floe job run".to_owned(),
            () if !ids.insert(job.id.clone()) => "the release has it twice".to_owned(),
            () => return Ok(submitted_job(ctx, Some(job), namespace, None)?.0),
        };
        Err(in_job(&job, &Failure::bad(problem)))
    };
    let checked = jobs.into_iter().map(check).collect::<Result<_, _>>()?;
    Ok(run_blocking(|| release::dependencies_first(checked)))
}

fn choose_app(state: &State, request: &ReleaseRequest, jobs: &[Job]) -> Result<String, Failure> {
    let main = release::main_job(jobs);
    let app_of = |job: &Job| state.job(&job.key())?.app().map(str::to_owned);
    // With a new main job, this is either a renamed app, or another project that also has a job such as `migrate`.
    let is_same_app = |namespace: &Namespace, app: &str| {
        let is_missing = |old: &Job| !old.stop && !request.keep.contains(&old.id) && jobs.iter().all(|job| job.id != old.id);
        let is_served = |host: &str| jobs.iter().flat_map(claimed_hostnames).any(|(own, _)| own.eq_ignore_ascii_case(host));
        jobs.iter().flat_map(Job::named_apps).any(|named| named == app)
            || state.jobs_of_app(namespace, app).any(|old| claimed_hostnames(old).any(|(host, _)| is_served(host)))
            || !state.jobs_of_app(namespace, app).any(|old| is_missing(old))
    };
    let inherited = || jobs.iter().find_map(|job| app_of(job).filter(|app| is_same_app(&job.namespace, app)));
    let current = || main.and_then(app_of).or_else(inherited);
    let given = Some(request.app.clone()).filter(|name| !name.is_empty());
    let name = given.or_else(current).or_else(|| main.map(|job| release::app_name(&job.id))).unwrap_or_default();
    release::check_app(&name).map(|()| name).map_err(Failure::bad)
}

fn admit_job(ctx: &Ctx, operation: Operation, job: &mut Job, ahead: &mut State) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::from_iter(ctx.override_job_region(job));
    warnings.extend(ahead.job(&job.key()).into_iter().flat_map(|stored| crate::http::multiregion::removed_block(job, stored)));
    warnings.extend(ctx.admit(operation, Some(job), &[], ahead)?);
    warnings.extend(super::volume_warnings(ctx, ahead, job)?);
    job.nomad_token_id = ctx.principal.token().map(|token| token.accessor.clone()).unwrap_or_default();
    rehearse(ctx, ahead, registration(job))?;
    warnings.extend(crate::http::jobs::scaled_count_warnings(job, ahead));
    Ok(warnings)
}

/// The volumes with a `backup` block in the app's registered jobs, or in those that they depend on.
fn backups(state: &State, deploy: &Deploy) -> Result<Vec<ReleaseBackup>, Failure> {
    let own = deploy.jobs.iter().chain(deploy.left_out(state));
    let ids: BTreeSet<JobId> = own.flat_map(|job| job.job_dependencies().map(|d| JobId::new(&d.job)).chain([job.id.clone()])).collect();
    let mut policies = state.volume_policies();
    policies.retain(|(_, policy)| policy.job.namespace == deploy.namespace && ids.contains(&policy.job.id));
    let has_data = |id: &JobId| {
        let key = JobKey { namespace: deploy.namespace.clone(), id: id.clone() };
        state.job(&key).is_some() || state.claims_of_job(&key).next().is_some()
    };
    if policies.is_empty() && ids.iter().any(has_data) {
        let advice = "deploy one first, or run floe volume backup and leave out -backup";
        return Err(Failure::bad(format!("no volume of app {:?} is covered by a backup block: {advice}", deploy.app)));
    }
    let backup =
        |(volume, _)| ReleaseBackup { volume: VolumeRef { namespace: deploy.namespace.clone(), ..volume }, ..ReleaseBackup::default() };
    Ok(policies.into_iter().map(backup).collect())
}
