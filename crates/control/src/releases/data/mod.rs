//! Decides the [data steps](floe_model::data_step) of releases.
//!
//! ```text
//! -upgrade:  fetch --> stop-writers --> dump --> backup, fill --> save-files --> JOBS --> first-dump
//! -from:     backup (for a renamed app) --> fill, create --> JOBS
//! deletion:  JOBS (stopped) --> purge --> delete --> forget
//! ```
//!
//! | module | job |
//! |---|---|
//! | [`upgrade`], [`provide`], [`removal`] | plan the steps of a request |
//! | `run` | starts each step in its turn, and finds its result |
//! | `writers` | stops an app around its database, and starts it again |
//! | [`errand`] | what the leader has to ask of a node: to create or delete a volume |

pub mod errand;
pub mod provide;
pub mod removal;
mod run;
pub mod upgrade;
mod writers;

pub(super) use run::progress;
pub(super) use writers::{is_server, returned_data, was_stopped_by};
pub use writers::{left_stopped, stopped_by};

use floe_model::{
    data_step::{DataAction, DataStatus, DataStep},
    release::{Release, ReleaseStatus},
    volume_operation::DataOperation,
};
use floe_state::{Command, State, releases::ReleaseStep, volume_operations::DataChange};

fn set(position: usize, step: DataStep) -> ReleaseStep {
    ReleaseStep::Data(position, Box::new(step))
}

fn run(position: usize, command: Command) -> ReleaseStep {
    ReleaseStep::Run(position, Box::new(command))
}

fn data_command(change: DataChange) -> Command {
    Command::VolumeData(Box::new(change))
}

/// Whether the app's data is between two releases, so that no other release may begin.
pub fn is_busy(state: &State, release: &Release) -> bool {
    let is_deleting = release.steps.iter().any(DataStep::is_deletion);
    release.is_undoing() || (release.is_running() && (!release.is_prepared() || is_deleting || !left_stopped(state, release).is_empty()))
}

/// Whether a release keeps its app's writers stopped until `operation` ends.
pub fn waits_stopped_for(state: &State, operation: &DataOperation) -> bool {
    let mut running = state.releases().filter(|release| release.is_running() && !release.is_prepared());
    running.any(|release| {
        release.step(DataAction::StopWriters).is_some() && release.steps.iter().any(|step| step.operation_id == operation.id)
    })
}

/// Whether the release's jobs have gone on with the data that its steps made, so that an undo would lose writes.
pub fn has_taken_effect(release: &Release) -> bool {
    match release.step(DataAction::StopWriters) {
        Some(stop) => !writers::database_returns(release, stop),
        None => release.jobs.iter().any(|job| job.submit_index > 0),
    }
}

/// What ending a release with `status` does to its steps: it starts the jobs that it has stopped, and undoes what no job has used.
pub(super) fn unwind(state: &State, release: &Release, status: ReleaseStatus) -> Vec<ReleaseStep> {
    let mut steps = writers::start_again(state, release);
    let is_undone = status != ReleaseStatus::Successful && !has_taken_effect(release);
    for (position, step) in release.steps.iter().enumerate().filter(|(_, step)| step.is_preparation()) {
        steps.extend(cancel_operation(state, position, step));
        let has_made_volume = match step.action {
            DataAction::Fill => !step.operation_id.is_empty(),
            action => action == DataAction::Create && step.start_index > 0,
        };
        if is_undone && has_made_volume {
            steps.push(set(position, step.with_status(DataStatus::Undoing, &step.description)));
        } else if is_undone && step.action == DataAction::StopWriters && step.start_index > 0 {
            // This comes first, so that a job that is refused marks the step as failed.
            steps.insert(0, set(position, step.with_status(DataStatus::Undone, &step.description)));
        } else if step.status == DataStatus::Running {
            steps.push(set(position, step.with_status(DataStatus::Skipped, "the release has ended")));
        }
    }
    steps
}

/// Ends the steps without an undo. A removal needs none, and after a snapshot restore nothing tells which volume has the live data.
pub(super) fn abandon(state: &State, release: &Release, reason: &str) -> Vec<ReleaseStep> {
    let open = release.steps.iter().enumerate().filter(|(_, step)| matches!(step.status, DataStatus::Running | DataStatus::Undoing));
    let end = |(position, step): (usize, &DataStep)| {
        cancel_operation(state, position, step).into_iter().chain([set(position, step.with_status(DataStatus::Failed, reason))])
    };
    open.flat_map(end).collect()
}

fn cancel_operation(state: &State, position: usize, step: &DataStep) -> Option<ReleaseStep> {
    let operation = state.data_operation(&step.operation_id).filter(|operation| operation.is_running() && !operation.is_committed)?;
    Some(run(position, data_command(DataChange::Cancel { id: operation.id.clone() })))
}
