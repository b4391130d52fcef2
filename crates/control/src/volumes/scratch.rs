//! The state of an operation's scratch task.

use super::scratch_job;
use floe_model::{
    AllocClientStatus, AllocId, EvalStatus, Job, JobKey, Nanos, Timestamp,
    alloc::TaskPhase,
    volume_operation::{DataOperation, OperationKind, OperationPhase, OperationStatus},
};
use floe_state::State;

/// How long the job of a failed operation stays, for its logs.
const LOG_TIME: Nanos = Nanos::from_hours(1);

/// How far a scratch task is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ScratchState {
    /// It has no job.
    #[default]
    Absent,
    /// It has no allocation.
    Unplaced,
    /// It does not run yet.
    Starting,
    /// It can take commands.
    Running(AllocId),
    /// It has ended unasked, for this reason.
    Ended(String),
    /// It was told to stop.
    Stopping,
    /// Its node was lost, so it may still write.
    Lost,
    /// It was told to stop, and has.
    Stopped,
}

/// The key of an operation's scratch job.
pub fn key(operation: &DataOperation) -> Option<JobKey> {
    let parent = &operation.scratch.as_ref()?.job;
    Some(JobKey::new(parent.namespace.clone(), floe_model::JobId::from(format!("{}{}", parent.id, scratch_job::suffix(operation)))))
}

impl ScratchState {
    pub(super) fn of(state: &State, operation: &DataOperation) -> Self {
        let Some((key, scratch)) = key(operation).zip(operation.scratch.as_ref()) else { return Self::Absent };
        let job = state.job(&key);
        let is_stopped = job.is_none_or(|job| job.stop);
        let Some(alloc) = state.allocs_of_job(&key).min_by_key(|alloc| alloc.create_index) else {
            return job.map_or(Self::Absent, |_| if is_stopped { Self::Stopped } else { Self::Unplaced });
        };
        if is_stopped {
            return match alloc.client_status {
                _ if state.allocs_of_job(&key).any(|alloc| !alloc.client_status.is_terminal()) => Self::Stopping,
                AllocClientStatus::Lost => Self::Lost,
                _ => Self::Stopped,
            };
        }
        if alloc.is_terminal() {
            return Self::Ended(format!("allocation {} is {}", alloc.id.short(), alloc.client_status));
        }
        let is_running = alloc.task_states.get(&scratch.setup.task).is_some_and(|task| task.state == TaskPhase::Running);
        if is_running { Self::Running(alloc.id.clone()) } else { Self::Starting }
    }
}

/// Whether an allocation has found no room since a drill's task was placed.
pub(super) fn is_in_the_way(state: &State, operation: &DataOperation) -> bool {
    let key = key(operation).filter(|_| operation.kind == OperationKind::Drill && operation.phase == OperationPhase::Load);
    key.iter().flat_map(|key| state.allocs_of_job(key)).any(|alloc| {
        let mut later = state.evals().filter(|eval| eval.create_index > alloc.create_index && eval.status == EvalStatus::Complete);
        later.any(|eval| eval.failed_tg_allocs.values().any(|metric| metric.nodes_exhausted > 0))
    })
}

/// Whether a console can be removed. A scratch job or a fetch job has no lease, and ends with its operation.
pub fn has_expired(state: &State, console: &Job, now: Timestamp) -> bool {
    if let Some(owner) = super::fetch::owner_of(console) {
        return !super::fetch::is_needed(state, console, owner);
    }
    let Some(id) = console.scratch_operation() else { return console.lease_end() < now };
    let has_logs =
        |operation: &DataOperation| console.stop && operation.status == OperationStatus::Failed && now < operation.end_time.plus(LOG_TIME);
    !state.data_operations().any(|operation| operation.id.starts_with(id) && (operation.is_running() || has_logs(operation)))
}
