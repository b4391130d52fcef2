//! Release endpoints.

mod data;
pub(super) mod deploy;

use super::{
    Ctx,
    blocking::linearizable,
    image_files,
    page::{Key, Order, Row, run_blocking},
    plan::plan_admitted,
    reply::{Failure, Reply},
    volume_backups::start::authorized_set,
};
use crate::core::{
    ServerError,
    volume_operations::{backup_of, repository},
};
use axum::http::StatusCode;
use floe_admission::Operation;
use floe_api::releases::{ReleaseResponse, RepeatRequest};
use floe_control::{
    apps::{
        self, Consent, Intent, Review,
        image_files::{placed, recorded},
    },
    releases,
};
use floe_model::{
    Job, Namespace,
    acl::Capability,
    data_volume::DataVolume,
    release::{JobRelease, Release, ReleaseAction, ReleaseStatus, StepStatus::Skipped},
};
use floe_scheduler::volumes::{data_left_by_upgrade, second_writers};
use floe_state::{
    Change, Command, Entry, Outcome, Stamp, State, Table,
    apps::{App, AppSource},
    command::{Refusal, RegisterJob},
    releases::ReleaseChange,
};
use std::sync::Arc;

/// How often a request is decided again because the app's running release took a step meanwhile.
const MAX_ATTEMPTS: usize = 8;
/// Longer commits and names of persons are cut.
const MAX_LABEL_CHARS: usize = 200;

impl Row for Arc<Release> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: self.namespace.as_str(), id: &self.app }
    }
}

pub(super) fn shown(release: &Release) -> Release {
    let mut shown = release.clone();
    shown.drop_specs();
    shown
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_selected = |release: &&Arc<Release>| {
        ctx.selects_namespace(&release.namespace)
            && ctx.matches_prefix(&release.app)
            && ctx.query.get("app").is_none_or(|app| app == release.app)
    };
    let rows = |state: &State| Ok(state.releases().filter(is_selected).cloned().collect());
    ctx.list(&[Table::Releases], Order::Newest, rows, |_, release: &Arc<Release>| shown(release)).await
}

pub(super) async fn read(ctx: &Ctx, app: String) -> Result<Reply, Failure> {
    let (namespace, number) = (ctx.query.namespace(), ctx.query.number("number").map_err(Failure::bad)?);
    ctx.read(Change::Release(app.clone()), "release", |state| {
        let found = state.releases_of(&namespace, &app).find(|release| number.is_none_or(|number| number == release.number))?;
        Some((found.modify_index, shown(found)))
    })
    .await
}

pub(super) async fn rollback(ctx: &Ctx, app: String) -> Result<Reply, Failure> {
    if !ctx.query.flag_or("keep_secrets", true).map_err(Failure::bad)? {
        return repeat(ctx, app, restoration).await;
    }
    repeat(ctx, app, |state, latest, number| {
        let mut new = restoration(state, latest, number)?;
        releases::keep_secrets(state, &mut new);
        Ok(new)
    })
    .await
}

/// The rollback to release `number` of the app of `latest`; with 0, to its last good one.
fn restoration(state: &State, latest: &Release, number: u64) -> Result<Release, String> {
    let Release { namespace, app, .. } = latest;
    let target = match number {
        0 => releases::rollback_target(state, namespace, app)
            .ok_or_else(|| format!("app {app:?} has no earlier good release: deploy a corrected version, or see floe job history"))?,
        _ => state.release(namespace, app, number).ok_or_else(|| format!("app {app:?} has no release {number}: see floe releases"))?,
    };
    match target.status {
        _ if target.is_removal() => Err(format!("release {number} removed the app: run floe app remove")),
        ReleaseStatus::Successful if !target.is_expired => Ok(releases::rollback(state, target)),
        ReleaseStatus::Successful => Err(format!("the jobs of release {number} are no longer kept: deploy its commit")),
        status => Err(format!("the status of release {number} is {status}: only a successful one can be restored")),
    }
}

pub(super) async fn retry(ctx: &Ctx, app: String) -> Result<Reply, Failure> {
    repeat(ctx, app, |state, latest, number| {
        let has_failed = |last: &&Release| !matches!(last.status, ReleaseStatus::Running | ReleaseStatus::Successful) && !last.is_expired;
        let last = last_deploy(state, latest).filter(|last| [0, last.number].contains(&number)).filter(has_failed);
        let last = last.ok_or("only the app's last deploy can be repeated, after it has failed or was cancelled")?;
        // Its jobs would start on empty volumes.
        if !last.steps.is_empty() && !releases::data::has_taken_effect(last) {
            return Err(format!("release {} did not complete its work on the data: repeat the command that made it", last.number));
        }
        Ok(releases::retry(state, last))
    })
    .await
}

pub(super) async fn cancel(ctx: &Ctx, app: String) -> Result<Reply, Failure> {
    let namespace = namespace(ctx)?;
    commit(ctx, Vec::new(), |state| {
        let latest = state.latest_release(&namespace, &app).ok_or_else(|| Failure::not_found("release"))?;
        if !latest.is_running() {
            return Err(Failure::bad(format!("no release of app {app:?} is running")));
        }
        Ok((shown(latest), Some(releases::cancel(state, latest))))
    })
    .await
}

pub(super) async fn remove(ctx: &Ctx, name: String) -> Result<Reply, Failure> {
    let (namespace, state) = (namespace(ctx)?, linearizable(ctx.server()?).await?);
    let jobs: Vec<_> = state.members(&state.app_or_new(&namespace, &name)).into_iter().map(Job::key).collect();
    let allocs = jobs.iter().flat_map(|job| state.allocs_of_job(job)).map(|alloc| &**alloc).collect();
    image_files::check_replacement(ctx, &state, allocs, &[], "the removal would lose files (-delete-data deletes them with the app)")
        .await?;
    commit(ctx, Vec::new(), |state| {
        let app = apps::current(state, &state.app(&namespace, &name).ok_or_else(|| Failure::not_found("app"))?);
        if !app.source.inventory.is_empty() {
            return Err(Failure::bad(format!("app {name:?} is declared in the {}: remove it there first", app.source)));
        }
        let new = releases::removal(state, &app);
        match state.latest_release(&namespace, &name) {
            Some(latest) if latest.is_removal() && latest.steps.is_empty() && new.jobs.is_empty() => Ok((shown(latest), None)),
            _ => begin(ctx, state, new, app, ctx.query.get("person").unwrap_or_default()),
        }
    })
    .await
}

/// Refuses what the request's `take_over` and `leave` do not allow.
fn review(ctx: &Ctx, state: &State, app: &App, intent: &Intent<'_>, source: Option<AppSource>) -> Result<Review, Failure> {
    let names = |key| ctx.query.all(key).map(str::to_owned).collect();
    let consent = Consent { source, take_over: names("take_over"), leave: names("leave") };
    apps::review(state, app, intent, &consent).map_err(|reason| Failure::text(StatusCode::UNPROCESSABLE_ENTITY, reason))
}

/// Makes a release from the app's latest release and the requested number.
type Build = fn(&State, &Release, u64) -> Result<Release, String>;

/// Starts a release whose jobs were admitted before.
async fn repeat(ctx: &Ctx, app: String, build: Build) -> Result<Reply, Failure> {
    // As for a deploy, an interrupted caller must not leave copied files without their release.
    let ctx = ctx.clone();
    super::volumes::run_detached(async move { decide_and_commit(&ctx, app, build).await }).await
}

async fn decide_and_commit(ctx: &Ctx, app: String, build: Build) -> Result<Reply, Failure> {
    let (namespace, decoded) = (namespace(ctx)?, ctx.decode::<RepeatRequest>()?);
    refuse_unknown(decoded.unknown.iter())?;
    let (request, state, ctx) = (decoded.value, linearizable(ctx.server()?).await?, &Ctx { app: Some(app.clone()), ..ctx.clone() });
    let decide = |state: &State| {
        let latest = state.latest_release(&namespace, &app).ok_or_else(|| Failure::not_found("release"))?;
        let (new, mut warnings) = (build(state, latest, request.number).map_err(Failure::bad)?, Vec::new());
        if new.specs().next().is_none() {
            return Err(Failure::bad(format!("the jobs of app {app:?} now belong to another app: see floe releases")));
        }
        if new.restores != 0 && new.jobs.iter().all(|job| job.status.is_done()) {
            return Err(Failure::bad(format!("app {app:?} has only batch jobs, and a rollback runs none: deploy the earlier commit")));
        }
        let owner = new.specs().find_map(|job| floe_model::declared::owner_of(&job.meta)).filter(|_| new.restores != 0);
        warnings.extend(owner.map(|owner| format!("the app is declared by {owner:?}: revert that too, or it may be released again")));
        if new.restores != 0 {
            warnings.extend(releases::changed_secrets(state, &new));
        }
        // The caller's permissions, the namespace's rules and the secrets must still allow the jobs.
        for mut job in new.jobs.iter().filter(|job| !job.status.is_done()).filter_map(|job| job.spec.clone()) {
            ctx.check_mounts(&job)?;
            let mut digests = floe_model::upload::references(&job).filter_map(|reference| reference.digest);
            if digests.any(|digest| state.upload(&namespace, digest).is_none()) {
                return Err(in_job(&job, &Failure::bad("its upload has been garbage-collected: deploy its commit")));
            }
            drop(digests);
            let admitted = ctx.admit(Operation::Revert, Some(&mut job), &[], state).map_err(|failure| in_job(&job, &failure))?;
            warnings.extend(admitted.into_iter().map(|warning| format!("job {:?}: {warning}", job.id)));
        }
        check_backups(ctx, state, &new)?;
        let mut reviewed = review(ctx, state, &state.app_or_new(&namespace, &app), &Intent::of(&new), None)?;
        reviewed.warnings.extend(warnings);
        Ok::<_, Failure>((new, reviewed))
    };
    let (new, Review { mut warnings, .. }) = decide(&state)?;
    let transfers = image_files::check(ctx, &state, &new).await?;
    warnings.extend(image_files::warnings(&transfers));
    let mut ahead = state.clone();
    for job in new.jobs.iter().filter(|job| !job.status.is_done()) {
        match (&job.spec, new.job_key(&job.id)) {
            (Some(spec), _) => warnings.extend(volume_warnings(ctx, &ahead, spec)?),
            (None, key) if ahead.job(&key).is_some() => {
                rehearse(ctx, &mut ahead, Command::DeregisterJob { key, purge: false, no_shutdown_delay: false })?
            }
            (None, _) => {}
        }
    }
    if request.dry_run {
        return Reply::plain(&preview(ctx, state, &new, warnings).await?);
    }
    image_files::copy(ctx, &state, &transfers).await?;
    commit(ctx, warnings, |state| {
        let (new, reviewed) = decide(state)?;
        let app = recorded(reviewed.app, &new, &transfers);
        begin(ctx, state, placed(new, &transfers), app, &request.person)
    })
    .await
}

fn last_deploy<'s>(state: &'s State, of: &Release) -> Option<&'s Release> {
    state.releases_of(&of.namespace, &of.app).map(|release| &**release).find(|release| release.restores == 0)
}

/// The request's namespace.
fn namespace(ctx: &Ctx) -> Result<Namespace, Failure> {
    let namespace = ctx.query.namespace();
    ctx.check_namespace(&namespace)?;
    if namespace == "*" { Err(Failure::bad("name one namespace instead of \"*\"")) } else { Ok(namespace) }
}

fn refuse_unknown<'a>(mut fields: impl Iterator<Item = &'a String>) -> Result<(), Failure> {
    fields.next().map_or(Ok(()), |field| Err(Failure::bad(format!("unknown field {field}"))))
}

fn in_job(job: &Job, failure: &Failure) -> Failure {
    Failure::text(failure.status(), format!("job {:?}: {failure}", job.id)).with_reason(failure.reason())
}

fn label(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_LABEL_CHARS).collect()
}

/// Checks that the caller could make the release's backups.
fn check_backups(ctx: &Ctx, state: &State, release: &Release) -> Result<(), Failure> {
    release.backups.iter().try_for_each(|backup| {
        ctx.check_capability(&release.namespace, Capability::HostVolumeCreate)?;
        repository::configured(ctx.server()?).map_err(Failure::bad)?;
        let policy = state.known_volume(&backup.volume.key()).and_then(|known| known.policy);
        authorized_set(ctx, state, &release.namespace, backup_of(&backup.volume, policy.as_ref())).map(drop)
    })
}

/// The release to respond with, and the change that makes or ends it.
pub(super) type Decision = (Release, Option<ReleaseChange>);

/// Starts `new`, unless the running release does the same.
pub(super) fn begin(ctx: &Ctx, state: &State, mut new: Release, app: App, person: &str) -> Result<Decision, Failure> {
    let migrations = |release: &Release| release.jobs.iter().filter(|job| job.is_migration() && job.status != Skipped).count();
    let is_same = |running: &&Arc<Release>| {
        let does_as_much =
            running.backups.len() >= new.backups.len() && running.steps.len() >= new.steps.len() && migrations(running) >= migrations(&new);
        running.is_running() && running.restores == new.restores && does_as_much && running.has_same_jobs(&new)
    };
    if let Some(running) = state.latest_release(&new.namespace, &new.app).filter(is_same) {
        return Ok((shown(running), None));
    }
    new.person = label(person);
    new.token =
        ctx.principal.token().map(|token| label(if token.name.is_empty() { &token.accessor } else { &token.name })).unwrap_or_default();
    Ok((shown(&new), Some(releases::begin_reviewed(state, new, app).map_err(|reason| Failure::text(StatusCode::CONFLICT, reason))?)))
}

pub(super) async fn commit(
    ctx: &Ctx,
    warnings: Vec<String>,
    decide: impl Fn(&State) -> Result<Decision, Failure>,
) -> Result<Reply, Failure> {
    let (server, mut attempts) = (ctx.server()?, 1);
    loop {
        let (release, change) = decide(&linearizable(server).await?)?;
        let is_existing = change.is_none();
        if let Some(change) = change {
            match server.propose(change.into()).await {
                Err(ServerError::Refused(Refusal::ReleaseChanged(_))) if attempts < MAX_ATTEMPTS => {
                    attempts += 1;
                    continue;
                }
                written => drop(written?),
            }
        }
        let release = server.view().release(&release.namespace, &release.app, release.number).map_or(release, |stored| shown(stored));
        let index = release.modify_index;
        return Reply::written(&ReleaseResponse { release, is_existing, warnings, ..ReleaseResponse::default() }, index);
    }
}

/// Applies a command to a copy of the state.
fn rehearse(ctx: &Ctx, state: &mut State, command: Command) -> Result<(), Failure> {
    let consensus = ctx.server()?.consensus();
    let entry = Entry { stamp: Stamp { now: consensus.now(), seed: consensus.random() }, command };
    match state.apply(state.log_index() + 1, &entry).outcome {
        Outcome::Refused(refusal) => Err(ServerError::Refused(refusal).into()),
        _ => Ok(()),
    }
}

/// Warnings about data that is left behind or gets a second writer, in the cluster as the release's earlier steps leave it.
fn volume_warnings(ctx: &Ctx, ahead: &State, job: &Job) -> Result<Vec<String>, Failure> {
    if job.stop || job.job_type.is_system() || job.task_groups.iter().all(|group| DataVolume::with_csi(group, "").is_empty()) {
        return Ok(Vec::new());
    }
    let consensus = ctx.server()?.consensus();
    run_blocking(|| {
        let writers = second_writers(ahead, job).map_err(Failure::bad)?;
        Ok([data_left_by_upgrade(ahead, job, ctx.query.get("upgrade"), consensus.now(), consensus.random()), writers].concat())
    })
}

fn registration(job: &Job) -> Command {
    Command::RegisterJob(RegisterJob { job: Box::new(job.clone()), submission: None, enforce_index: None, eval_priority: None })
}

/// The plans of a release that is not started.
async fn preview(ctx: &Ctx, mut state: State, release: &Release, warnings: Vec<String>) -> Result<ReleaseResponse, Failure> {
    let mut response = ReleaseResponse { release: shown(release), warnings, ..ReleaseResponse::default() };
    // A plan shows the values of jobs.
    let may_plan =
        [Capability::PlanJob, Capability::ReadJob].iter().any(|wanted| ctx.check_capability(&release.namespace, *wanted).is_ok());
    for job in release.jobs.iter().filter(|job| may_plan && !job.status.is_done()) {
        if job.action == ReleaseAction::Stop && state.job(&release.job_key(&job.id)).is_some() {
            rehearse(ctx, &mut state, Command::DeregisterJob { key: release.job_key(&job.id), purge: false, no_shutdown_delay: false })?;
        } else if let Some(spec) = &job.spec {
            let mark = JobRelease { awaited: release.jobs.iter().map(|other| other.id.clone()).collect(), ..JobRelease::default() };
            let plan = plan_admitted(ctx, state.clone(), Job { release: Some(mark), ..spec.clone() }, true).await;
            let plan = plan.map_err(|failure| in_job(spec, &failure))?;
            for (group, updates) in plan.annotations.iter().flat_map(|all| &all.desired_tg_updates) {
                response.warnings.extend(releases::interruption(&state, spec, group, updates.destructive_update));
            }
            response.plans.insert(job.id.to_string(), plan);
            rehearse(ctx, &mut state, registration(spec))?;
        }
    }
    Ok(response)
}
