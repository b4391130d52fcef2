//! Admits the jobs of a deploy, all before any is registered.

use super::{
    begin, check_backups, commit, data, in_job, label, last_deploy, namespace, preview, refuse_unknown, registration, rehearse, shown,
};
use crate::http::{
    Ctx,
    blocking::linearizable,
    image_files,
    jobs::{submitted_job, unknown_field_warnings},
    page::run_blocking,
    reply::{Failure, Reply},
};
use axum::http::StatusCode;
use floe_admission::{Operation, migration};
use floe_api::releases::{MAX_RELEASE_JOBS, ReleaseRequest, ReleaseResponse};
use floe_control::{
    apps::{
        Intent, Review, identify,
        image_files::{placed, recorded},
    },
    releases::{self, Deploy, placement},
};
use floe_model::{
    Job, JobId, JobKey, JobType, Namespace,
    app::membership,
    canonical::canonicalize,
    release::{self, Release, ReleaseBackup, ReleaseStatus},
    volume_operation::VolumeRef,
    wire::Decoded,
};
use floe_state::{
    Command, State,
    apps::{AppChange, AppSource},
};
use std::collections::{BTreeMap, BTreeSet};

/// Apps that are deployed at once take turns, or each would find the same node to be the emptiest.
static PLACEMENT: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(in crate::http) async fn start(ctx: &Ctx) -> Result<Reply, Failure> {
    // A caller that is interrupted while a node copies an image's files would leave them in a volume that no job claims.
    let ctx = ctx.clone();
    crate::http::volumes::run_detached(async move { admit_and_commit(&ctx).await }).await
}

async fn admit_and_commit(ctx: &Ctx) -> Result<Reply, Failure> {
    let state = linearizable(ctx.server()?).await?;
    let admitted = admit(ctx, &state, Operation::Register, read(ctx, &state, decode(ctx)?)?)?;
    let yields = ctx.query.flag("yield").map_err(Failure::bad)?;
    let mut prepared = data::prepare(ctx, &state, &admitted.deploy).await?;
    let transfers = image_files::check(ctx, &state, &prepared.add_to(admitted.release(&state)?)).await?;
    image_files::copy(ctx, &state, &transfers).await?;
    let mut _turn = None;
    if prepared.only_places() {
        _turn = Some(PLACEMENT.lock().await);
        prepared = data::prepare(ctx, &linearizable(ctx.server()?).await?, &admitted.deploy).await?;
    }
    commit(ctx, [admitted.warnings.clone(), prepared.warnings.clone(), image_files::warnings(&transfers)].concat(), |state| {
        let new = placed(prepared.add_to(admitted.release(state)?), &transfers);
        check_backups(ctx, state, &new)?;
        if let Some(busy) = data::busy(state, &admitted.deploy) {
            if busy.is_running() && busy.restores == 0 && busy.has_same_jobs(&new) {
                return Ok((shown(busy), None));
            }
            let status = if yields { StatusCode::PRECONDITION_FAILED } else { StatusCode::CONFLICT };
            return Err(Failure::text(status, releases::busy_reason(busy)));
        }
        if prepared.is_deferred {
            return Err(Failure::text(
                StatusCode::PRECONDITION_FAILED,
                "the app's last release has only just finished its work on the data",
            ));
        }
        if let Some(other) = releases::unrelated_running(state, &new).filter(|_| yields) {
            let message = format!("release {} of app {:?} is running, with other jobs", other.number, other.app);
            return Err(Failure::text(StatusCode::PRECONDITION_FAILED, message));
        }
        match admitted.not_retried(state, &new) {
            Some(last) => Ok((shown(last), None)),
            None => {
                let app = recorded(admitted.review(ctx, state, None)?.app, &new, &transfers);
                begin(ctx, state, new, app, &admitted.request.person)
            }
        }
    })
    .await
}

pub(in crate::http) async fn plan(ctx: &Ctx) -> Result<Reply, Failure> {
    let decoded = decode(ctx)?;
    let mut state = linearizable(ctx.server()?).await?;
    if ctx.query.flag("named").map_err(Failure::bad)? {
        let app = crate::http::apps::named(ctx, &state, &decoded.value.app)?;
        rehearse(ctx, &mut state, AppChange::Create(app).into())?;
    }
    let submitted = read(ctx, &state, decoded)?;
    if ctx.query.flag("review").map_err(Failure::bad)? {
        let warnings = submitted.review(ctx, &state, ctx.query.get("stage"))?.warnings;
        return Reply::plain(&ReleaseResponse {
            warnings,
            missing_variables: submitted.missing_variables(ctx, &state),
            ..ReleaseResponse::default()
        });
    }
    // An app that still runs in its earlier namespace also has its host names there, and this advice is the better one.
    let obstacle = data::check_originals(ctx, &state, &submitted.deploy).err();
    let admitted = admit(ctx, &state, Operation::Plan, submitted);
    let admitted = admitted.map_err(|failure| obstacle.filter(|_| failure.status() == StatusCode::BAD_REQUEST).unwrap_or(failure))?;
    let prepared = data::preview(ctx, &state, &admitted.deploy)?;
    let release = prepared.add_to(admitted.release(&state)?);
    let transfers = image_files::check(ctx, &state, &release).await?;
    let release = placed(release, &transfers);
    let is_existing = admitted.not_retried(&state, &release).is_some_and(|last| !last.is_running());
    let jobs: Vec<_> = release.specs().collect();
    let mut warnings = [admitted.warnings, prepared.warnings, image_files::warnings(&transfers)].concat();
    warnings.extend(placement::splits(&state, &jobs).iter().map(|split| format!("{split}, so neither sees the other's files")));
    let volumes = placement::present(&state, &jobs);
    let state = data::with_planned_volumes(ctx, state, &release)?;
    Reply::plain(&ReleaseResponse { is_existing, volumes, runs_steps: true, ..preview(ctx, state, &release, warnings).await? })
}

/// A deploy, before or after the admission of its jobs.
struct Submitted {
    /// The jobs that the file no longer has, and that keep running.
    dropped: Vec<JobId>,
    /// Without its jobs.
    request: ReleaseRequest,
    deploy: Deploy,
    backups: Vec<ReleaseBackup>,
    warnings: Vec<String>,
}

impl Submitted {
    /// `stage` is for a namespace that has yet to become one.
    fn review(&self, ctx: &Ctx, state: &State, stage: Option<&str>) -> Result<Review, Failure> {
        let mut jobs = self.deploy.jobs.clone();
        // Which nodes a job can get depends on its pool. A new stage takes the default of its app's namespace.
        let of_app = || state.namespace(&state.named_app(&self.deploy.app.as_str().into())?.namespace);
        if let Some(namespace) = state.namespace(&self.deploy.namespace).or_else(of_app) {
            jobs.iter_mut().filter(|job| job.node_pool.is_empty()).for_each(|job| namespace.default_pool().clone_into(&mut job.node_pool));
        }
        jobs.iter_mut().for_each(canonicalize);
        let intent = Intent {
            jobs: jobs.iter().collect(),
            stopped: self.deploy.removed.clone(),
            dropped: self.dropped.clone(),
            kept: &self.request.keep,
            commit: &self.request.commit,
        };
        let stated = |name| label(ctx.query.get(name).unwrap_or_default());
        let source = AppSource { repository: stated("repository"), root: stated("root"), ..AppSource::default() };
        let mut app = state.app_or_new(&self.deploy.namespace, &self.deploy.app);
        app.stage = stage.map_or(app.stage, str::to_owned);
        super::review(ctx, state, &app, &intent, Some(source))
    }

    /// The variables of the namespace that tasks would wait for, if the caller may know that, with their keys.
    fn missing_variables(&self, ctx: &Ctx, state: &State) -> BTreeMap<String, Vec<String>> {
        let mut missing = BTreeMap::<_, BTreeSet<_>>::new();
        for mut job in self.deploy.jobs.iter().filter(|job| !job.stop).cloned() {
            canonicalize(&mut job);
            for (variable, keys) in floe_admission::used_keys(&job, state) {
                let is_visible = variable.namespace == self.deploy.namespace && ctx.may_list_variable(&variable.namespace, &variable.path);
                if is_visible && state.variable(&variable).is_none() {
                    missing.entry(variable.path).or_default().extend(keys);
                }
            }
        }
        missing.into_iter().map(|(path, keys)| (path, keys.into_iter().collect())).collect()
    }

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

fn decode(ctx: &Ctx) -> Result<Decoded<ReleaseRequest>, Failure> {
    namespace(ctx)?;
    let decoded = ctx.decode::<ReleaseRequest>()?;
    refuse_unknown(decoded.unknown.iter().filter(|path| !path.contains(['.', '['])))?;
    Ok(decoded)
}

/// Finds the request's app, its migrations, and the jobs that it no longer has.
fn read(ctx: &Ctx, state: &State, decoded: Decoded<ReleaseRequest>) -> Result<Submitted, Failure> {
    let namespace = ctx.query.namespace();
    let mut request = decoded.value;
    let jobs = authorized_jobs(ctx, &namespace, std::mem::take(&mut request.jobs))?;
    let app = choose_app(state, &namespace, &request, &jobs)?;
    ctx.namespace.app.get_or_init(|| app.clone());
    let mut migrations = membership::migrations(&jobs.iter().collect::<Vec<_>>());
    // With `-job`, the jobs that wait for a migration may be left out.
    if !request.keep.is_empty() {
        let batch = jobs.iter().filter(|job| job.job_type == JobType::Batch && job.runs_once() && !job.stop);
        migrations.extend(batch.filter(|job| state.job(&job.key()).is_some_and(|old| old.is_migration())).map(|job| job.id.clone()));
    }
    let mut deploy = Deploy { namespace, app, jobs, migrations, removed: Vec::new(), forces_migration: request.migrate };
    let mut dropped: Vec<_> = deploy.left_out(state).map(|job| job.id.clone()).filter(|id| !request.keep.contains(id)).collect();
    if request.prune {
        deploy.removed.append(&mut dropped);
    }
    Ok(Submitted { request, deploy, dropped, backups: Vec::new(), warnings: Vec::from_iter(unknown_field_warnings(&decoded.unknown)) })
}

fn admit(ctx: &Ctx, state: &State, operation: Operation, submitted: Submitted) -> Result<Submitted, Failure> {
    // This comes first, because its advice is better than that for a host name that is taken.
    let reviewed = submitted.review(ctx, state, None)?;
    let Submitted { request, mut deploy, dropped, mut warnings, .. } = submitted;
    let ctx = &Ctx { app: Some(deploy.app.clone()), ..ctx.clone() };
    warnings.extend(reviewed.warnings);
    for id in &dropped {
        warnings.push(format!("job {id:?} is no longer in the file of app {:?}, and keeps running; -prune stops it", deploy.app));
    }
    // Each job is admitted to the cluster as the earlier ones leave it, so that no refusal comes after the migration.
    let mut ahead = state.clone();
    for id in &deploy.removed {
        let key = JobKey::new(deploy.namespace.clone(), id.clone());
        rehearse(ctx, &mut ahead, Command::DeregisterJob { key, purge: false, no_shutdown_delay: false })?;
    }
    for job in &mut deploy.jobs {
        let stored = state.job(&job.key()).map(|stored| &**stored);
        if deploy.migrations.contains(&job.id) {
            migration::apply_defaults(job, stored);
        }
        if request.preserve_counts {
            floe_admission::preserve_counts(job, state);
        }
        let moved =
            stored.and_then(Job::app).filter(|old| *old != deploy.app).map(|old| format!("it leaves app {old:?} for {:?}", deploy.app));
        let undeclared = stored.and_then(|old| crate::http::jobs::lost_owner(job, old));
        let admitted = admit_job(ctx, operation, job, &mut ahead).map_err(|failure| in_job(job, &failure))?;
        warnings.extend(moved.into_iter().chain(undeclared).chain(admitted).map(|warning| format!("job {:?}: {warning}", job.id)));
    }
    let backups = if request.backup { backups(state, &deploy)? } else { Vec::new() };
    Ok(Submitted { request, deploy, dropped, backups, warnings })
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

fn choose_app(state: &State, namespace: &Namespace, request: &ReleaseRequest, jobs: &[Job]) -> Result<String, Failure> {
    let given = Some(request.app.clone()).filter(|name| !name.is_empty());
    if let Some(owner) = state.named_app(namespace).filter(|owner| given.as_ref() != Some(&owner.name)) {
        let name = &owner.name;
        return Err(Failure::bad(format!(
            "the namespace {namespace:?} belongs to app {name:?}: if these are its jobs, deploy them with -app {name}"
        )));
    }
    let name = identify(state, given, jobs, &request.keep).unwrap_or_default();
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

/// The volumes with a backup policy in the app's registered jobs, or in those that they depend on.
fn backups(state: &State, deploy: &Deploy) -> Result<Vec<ReleaseBackup>, Failure> {
    let own = deploy.jobs.iter().chain(deploy.left_out(state));
    let ids: BTreeSet<JobId> = own.flat_map(|job| job.job_dependencies().map(|d| JobId::new(&d.job)).chain([job.id.clone()])).collect();
    let mut policies = state.due_policies();
    policies.retain(|(_, policy)| policy.job.namespace == deploy.namespace && ids.contains(&policy.job.id));
    let has_data = |id: &JobId| {
        let key = JobKey { namespace: deploy.namespace.clone(), id: id.clone() };
        state.job(&key).is_some() || state.claims_of_job(&key).next().is_some()
    };
    if policies.is_empty() && ids.iter().any(has_data) {
        let advice = "run floe volume backup if it has data elsewhere, and leave out -backup";
        return Err(Failure::bad(format!("app {:?} has no volume that is backed up: {advice}", deploy.app)));
    }
    let backup =
        |(volume, _)| ReleaseBackup { volume: VolumeRef { namespace: deploy.namespace.clone(), ..volume }, ..ReleaseBackup::default() };
    Ok(policies.into_iter().map(backup).collect())
}
