//! Deletes an app or a stage with its data. These steps have no undo, so they come last.

use super::{run, run::Turn};
use crate::{
    apps,
    releases::{
        self,
        start::{next_release, stop},
    },
};
use floe_model::{
    Job, JobId, Namespace, Nanos, VariableKey,
    child_job::{DISPATCH_INFIX, PERIODIC_INFIX},
    console::CONSOLE_INFIX,
    data_step::{DataAction, DataStatus, DataStep},
    release::{APP_VARIABLE_PREFIX, Release},
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_state::{
    Command, State,
    apps::{App, AppChange},
    host_volumes::HostVolumeChange,
    known_volumes::KnownVolume,
    releases::ReleaseStep,
    tenancy::TenancyChange,
    variables::VariableChange,
};
use std::collections::BTreeSet;

/// How long the tasks may take to end.
const STOP_TIMEOUT: Nanos = Nanos::from_mins(10);

/// What an app or a stage has.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Whether all of the namespace is its own.
    pub is_whole_namespace: bool,
    /// Its jobs, without their runs.
    pub jobs: BTreeSet<JobId>,
    /// The volumes that go with it.
    pub volumes: Vec<KnownVolume>,
    /// The volumes that belong to a node, or that others use too.
    pub shared: Vec<KnownVolume>,
    /// The paths of its variables.
    pub variables: Vec<String>,
}

impl Contents {
    /// Everything in a namespace.
    pub fn of_namespace(state: &State, namespace: &Namespace) -> Self {
        let mut volumes = state.known_volumes();
        volumes.retain(|known| known.owners.contains(namespace) || known.users.iter().any(|user| user.job.namespace == *namespace));
        let of_nodes = volumes.extract_if(.., |known| known.volume.kind == VolumeKind::Static);
        let shared = of_nodes.filter(|known| known.users.iter().any(|user| user.job.namespace == *namespace)).collect();
        volumes.retain(|known| known.volume.namespace == *namespace);
        let jobs = state.jobs_in(namespace).filter(|job| job.parent_id.is_empty()).map(|job| job.id.clone()).collect();
        let variables = state.variables().filter(|row| row.key.namespace == *namespace).map(|row| row.key.path.clone()).collect();
        Self { is_whole_namespace: true, jobs, volumes, shared, variables }
    }

    /// What an app has. An unnamed one shares its namespace.
    pub fn of_app(state: &State, app: &App) -> Self {
        let mut all = Self::of_namespace(state, &app.namespace);
        if app.is_named {
            return all;
        }
        let jobs = own_jobs(state, app, &all.jobs);
        let others: Vec<_> = state.apps().into_iter().filter(|other| other.namespace == app.namespace && other.name != app.name).collect();
        all.volumes.retain(|known| has_volume(state, app, known));
        all.shared.retain(|known| has_volume(state, app, known));
        let is_shared = |known: &mut KnownVolume| {
            known.users.iter().any(|user| !jobs.contains(&submitted_id(state, &user.job)))
                || others.iter().any(|other| has_volume(state, other, known))
        };
        all.shared.extend(all.volumes.extract_if(.., is_shared));
        all.variables.retain(|path| {
            let job = path.strip_prefix("nomad/jobs/").and_then(|rest| rest.split('/').next());
            path.strip_prefix(APP_VARIABLE_PREFIX) == Some(&app.name) || job.is_some_and(|id| jobs.contains(&JobId::new(id)))
        });
        Self { is_whole_namespace: false, jobs, ..all }
    }
}

/// The job that a user wrote: a run or a console counts as its parent.
fn submitted_id(state: &State, key: &floe_model::JobKey) -> JobId {
    state.job(key).filter(|job| !job.parent_id.is_empty()).map_or_else(|| key.id.clone(), |job| job.parent_id.as_str().into())
}

/// The app's jobs. Its earlier ones count too, unless they are `registered` outside it, or another app has had them.
fn own_jobs(state: &State, app: &App, registered: &BTreeSet<JobId>) -> BTreeSet<JobId> {
    let foreign: Vec<_> = state.releases().filter(|release| release.namespace == app.namespace && release.app != app.name).collect();
    let is_free = |id: &JobId| !registered.contains(id) && foreign.iter().all(|release| release.job(id.as_str()).is_none());
    let earlier = state.releases_of(&app.namespace, &app.name).flat_map(|release| &release.jobs).map(|job| job.id.clone());
    earlier.filter(is_free).chain(state.members(app).into_iter().map(|job| job.id.clone())).collect()
}

/// Whether the app has written the volume, has a job that uses it, or has filled it for one.
fn has_volume(state: &State, app: &App, known: &KnownVolume) -> bool {
    let volume = &known.volume;
    let mut written =
        apps::current(state, app).data.into_iter().map(|used| used.mount).filter(|mount| apps::is_written(state, &app.namespace, mount));
    let mut steps = state.releases_of(&app.namespace, &app.name).flat_map(|release| &release.steps);
    written.any(|mount| (&mount.volume, mount.is_named) == (&volume.name, volume.is_named()))
        || state.members(app).iter().any(|job| known.users.iter().any(|user| user.job == job.key()))
        || steps.any(|step| is_left_by(step, known))
}

/// Whether a step has made the volume, or has failed to delete it, and no job has used it since.
fn is_left_by(step: &DataStep, known: &KnownVolume) -> bool {
    let is_open = match step.action {
        DataAction::Delete => !step.is_done(),
        DataAction::Fill | DataAction::Create => step.start_index > 0 && step.status != DataStatus::Undone,
        _ => false,
    };
    is_open && step.volume.key() == known.volume.key() && known.users.is_empty()
}

/// The release that deletes `contents`, and then the app; with `deletes_namespace`, also its namespace.
pub fn plan(state: &State, app: &App, contents: &Contents, deletes_namespace: bool) -> Release {
    let mut purge = DataStep::new(DataAction::Purge, VolumeRef::default());
    purge.is_whole_namespace = contents.is_whole_namespace;
    purge.job_ids.extend(contents.jobs.iter().filter(|_| !contents.is_whole_namespace).cloned());
    let mut forget = DataStep::new(DataAction::Forget, VolumeRef::default());
    (forget.variables, forget.is_whole_namespace) = (contents.variables.clone(), deletes_namespace);
    let deletions = contents.volumes.iter().map(|known| DataStep::new(DataAction::Delete, known.volume.clone()));
    let live = state.jobs_in(&app.namespace).filter(|job| is_purged(&purge, job) && !job.stop && !job.runs_once());
    let release = next_release(state, &app.namespace, &app.name, live.map(|job| stop(&job.id)).collect());
    Release { steps: [purge].into_iter().chain(deletions).chain([forget]).collect(), ..release }
}

fn has_job(step: &DataStep, id: &str) -> bool {
    // The ID of a run or a console starts with its parent's.
    let is_own = |own: &JobId| {
        id.strip_prefix(own.as_str()).is_some_and(|rest| {
            rest.is_empty() || [PERIODIC_INFIX, DISPATCH_INFIX, CONSOLE_INFIX].iter().any(|infix| rest.starts_with(infix))
        })
    };
    step.is_whole_namespace || step.job_ids.iter().any(is_own)
}

fn is_purged(step: &DataStep, job: &Job) -> bool {
    has_job(step, job.id.as_str())
}

/// Purges the jobs, waits for their tasks, and releases their claims, which outlive them.
pub(super) fn purge(turn: &Turn<'_>) -> Vec<ReleaseStep> {
    let Turn { state, release, position, step, now } = *turn;
    let namespace = &release.namespace;
    // The unnamed apps of a stage share its namespace, and their releases would register jobs again.
    let others = state
        .releases()
        .filter(|other| step.is_whole_namespace && other.is_running() && other.namespace == *namespace && other.app != release.app);
    let mut commands: Vec<Command> = others.map(|other| releases::cancel(state, other).into()).collect();
    if commands.is_empty() {
        let jobs = state.jobs_in(namespace).filter(|job| is_purged(step, job));
        commands.extend(jobs.map(|job| Command::DeregisterJob { key: job.key(), purge: true, no_shutdown_delay: false }));
    }
    if commands.is_empty() {
        let mut live = state.allocs().filter(|alloc| alloc.namespace == *namespace && !alloc.client_status.is_terminal());
        match live.find(|alloc| has_job(step, alloc.job_id.as_str())) {
            Some(alloc) if now.since(step.modify_time) >= STOP_TIMEOUT => {
                return turn.becomes(DataStatus::Failed, format!("{} is still running after {STOP_TIMEOUT}", alloc.name));
            }
            Some(_) => return Vec::new(),
            None => {}
        }
        let claims =
            state.volume_claims().filter(|claim| claim.namespace == *namespace && !claim.released && has_job(step, claim.job_id.as_str()));
        commands.extend(claims.map(|claim| Command::HostVolume(Box::new(HostVolumeChange::DeleteClaim { id: claim.id.clone() }))));
    }
    if commands.is_empty() {
        turn.becomes(DataStatus::Complete, "")
    } else {
        commands.into_iter().map(|command| run(position, command)).collect()
    }
}

/// Deletes the variables and the app in one entry.
pub(super) fn forget(turn: &Turn<'_>) -> Vec<ReleaseStep> {
    let Turn { state, release, position, step, .. } = *turn;
    let (namespace, name) = (release.namespace.clone(), release.app.clone());
    let key = |path: &String| VariableKey { namespace: namespace.clone(), path: path.clone() };
    let variables =
        step.variables.iter().map(|path| Command::Variable(Box::new(VariableChange::Delete { key: key(path), check_index: None })));
    let mut steps: Vec<_> = variables.map(|command| run(position, command)).collect();
    let last = if step.is_whole_namespace && !state.app_or_new(&namespace, &name).is_named {
        Command::Tenancy(Box::new(TenancyChange::DeleteNamespace(namespace)))
    } else {
        AppChange::Delete { namespace, name, with_namespace: step.is_whole_namespace }.into()
    };
    steps.push(ReleaseStep::Forget(position, Box::new(last)));
    steps
}
