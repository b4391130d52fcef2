//! Starts each data step in its turn, and finds its result.

use super::{data_command, removal, run, set, writers};
use crate::volumes::{
    backup::{backup_of, with_rest_of_set},
    fetch::{self, FETCH_TIMEOUT, Fetch},
    operation::RELEASE_STALL_TIMEOUT,
    quotes_command,
    select::capable_node,
};
use floe_model::{
    Timestamp,
    backup_policy::Consistency,
    data_step::{DataAction, DataStatus, DataStep},
    ids::short,
    release::Release,
    volume_operation::{DataOperation, OperationPhase, OperationStatus, VolumeRef},
};
use floe_state::{State, releases::ReleaseStep, volume_operations::DataChange};

/// The next changes to a running release's data steps. None follows a failed one.
pub(in crate::releases) fn progress(state: &State, release: &Release, now: Timestamp) -> Vec<ReleaseStep> {
    if release.steps.iter().any(|step| step.status == DataStatus::Failed) {
        return Vec::new();
    }
    let turn = |(position, step)| Turn { state, release, position, step, now };
    let next = |turn: Turn<'_>| match turn.step.status {
        DataStatus::Waiting if turn.is_due() => turn.start(),
        DataStatus::Running => turn.observe(),
        DataStatus::Complete if turn.step.action == DataAction::StopWriters => writers::guard(&turn),
        _ => Vec::new(),
    };
    release.steps.iter().enumerate().map(turn).flat_map(next).collect()
}

/// One step of a release, at one moment.
pub(super) struct Turn<'a> {
    pub(super) state: &'a State,
    pub(super) release: &'a Release,
    pub(super) position: usize,
    pub(super) step: &'a DataStep,
    pub(super) now: Timestamp,
}

impl Turn<'_> {
    pub(super) fn becomes(&self, status: DataStatus, description: impl Into<String>) -> Vec<ReleaseStep> {
        vec![set(self.position, self.step.with_status(status, description))]
    }

    fn earlier(&self) -> impl Iterator<Item = &DataStep> {
        self.release.steps.iter().take(self.position)
    }

    /// When the last of the earlier steps ended.
    pub(super) fn due_time(&self) -> Timestamp {
        self.earlier().map(|step| step.modify_time).fold(self.release.create_time, Timestamp::max)
    }

    /// The first earlier step that has saved a volume.
    fn saved(&self, volume: &VolumeRef) -> Option<&DataStep> {
        self.earlier().find(|step| step.status == DataStatus::Complete && !step.snapshot_id.is_empty() && step.volume.key() == volume.key())
    }

    fn is_due(&self) -> bool {
        match self.step.action {
            // The load of the new tools' dump runs beside the last backup by the old ones, and beside other loads.
            DataAction::Fill if self.step.source.as_ref().is_some_and(|source| self.saved(source).is_some()) || self.has_backup() => {
                self.earlier().all(|step| step.is_done() || matches!(step.action, DataAction::BackUp | DataAction::Fill))
            }
            _ if self.step.is_preparation() => self.earlier().all(DataStep::is_done),
            _ => self.earlier().all(DataStep::is_done) && self.release.jobs.iter().all(|job| job.status.is_done()),
        }
    }

    /// Whether the request has chosen the backup that the step restores.
    fn has_backup(&self) -> bool {
        self.step.operation.as_ref().is_some_and(|operation| !operation.snapshot_id.is_empty() || operation.archive.is_some())
    }

    /// Ends the step without success. The old tools can make the dump, one dump is enough, and a schedule makes the first one later.
    fn fails(&self, reason: impl Into<String>) -> Vec<ReleaseStep> {
        let is_optional = match self.step.action {
            DataAction::BackUp => self.saved(&self.step.volume).is_some(),
            action => matches!(action, DataAction::Dump | DataAction::FirstDump),
        };
        self.becomes(if is_optional { DataStatus::Skipped } else { DataStatus::Failed }, reason)
    }

    /// Whether the app is stopped, and no step has changed for too long.
    fn is_stalled(&self) -> bool {
        let last = self.release.steps.iter().map(|step| step.modify_time).max().unwrap_or(self.now);
        self.step.is_preparation()
            && self.earlier().any(|step| step.action == DataAction::StopWriters)
            && self.now.since(last) >= RELEASE_STALL_TIMEOUT
    }

    fn start(&self) -> Vec<ReleaseStep> {
        match self.step.action {
            DataAction::Fetch | DataAction::Create | DataAction::Purge | DataAction::Delete => self.becomes(DataStatus::Running, ""),
            DataAction::Forget => removal::forget(self),
            DataAction::StopWriters => writers::start(self),
            _ => match self.operations() {
                Err(reason) => self.fails(reason),
                Ok(all) if all.iter().flat_map(DataOperation::volumes).all(|own| self.state.operation_on(&own.key()).is_none()) => {
                    let start = data_command(DataChange::start(all, self.step.is_privileged));
                    [self.becomes(DataStatus::Running, ""), vec![run(self.position, start)]].concat()
                }
                Ok(_) if self.is_stalled() => self.fails(format!("another operation has kept it busy for {RELEASE_STALL_TIMEOUT}")),
                Ok(_) => Vec::new(),
            },
        }
    }

    /// The volume operations that the step starts.
    fn operations(&self) -> Result<Vec<DataOperation>, String> {
        let (state, volume) = (self.state, &self.step.volume);
        capable_node(state, volume, true)?;
        if let Some(planned) = &self.step.operation {
            return Ok(vec![if self.step.action == DataAction::Fill { self.fill(planned)? } else { planned.clone() }]);
        }
        let known = state.known_volume(&volume.key()).ok_or("it no longer exists")?;
        let mut backup = backup_of(&known.volume, known.policy.as_ref().filter(|block| block.job.namespace == volume.namespace));
        backup.volume.namespace.clone_from(&volume.namespace);
        if self.step.action == DataAction::SaveFiles {
            backup.consistency = Consistency::Stop;
        }
        let all = with_rest_of_set(state, backup);
        floe_scheduler::volumes::check_restart(state, &all, self.now).map(|()| all)
    }

    fn fill(&self, planned: &DataOperation) -> Result<DataOperation, String> {
        let target = &self.step.volume;
        let exists = self.state.known_volume(&target.key()).is_some();
        if exists && (planned.creates_target || (target.is_named() && self.state.volume_status(&target.key()).is_some())) {
            return Err("it was created outside the release, and a release overwrites nothing".to_owned());
        }
        if self.has_backup() {
            return Ok(planned.clone());
        }
        let saved = self.step.source.as_ref().and_then(|source| self.saved(source)).ok_or("no step has made its backup")?;
        let backup = self.state.data_operation(&saved.operation_id).ok_or("the operation that made its backup is no longer listed")?;
        if backup.dump.is_empty() != planned.scratch.is_none() {
            return Err(format!("the job of {} was started or stopped outside the release", backup.volume));
        }
        Ok(DataOperation { snapshot_id: saved.snapshot_id.clone(), bytes: backup.bytes, ..planned.clone() })
    }

    fn observe(&self) -> Vec<ReleaseStep> {
        match self.step.action {
            DataAction::Fetch => match fetch::progress(self.state, &self.step.jobs) {
                Fetch::Failed(reason) => self.fails(reason),
                Fetch::Due(commands) => commands.into_iter().map(|command| run(self.position, command)).collect(),
                Fetch::Running if self.now.since(self.step.modify_time) < FETCH_TIMEOUT => Vec::new(),
                Fetch::Running => self.fails(format!("that took more than {FETCH_TIMEOUT}")),
                Fetch::Done => self.becomes(DataStatus::Complete, ""),
            },
            DataAction::StopWriters => writers::observe(self),
            DataAction::Purge => removal::purge(self),
            // These are errands.
            DataAction::Create | DataAction::Delete => Vec::new(),
            _ => self.observe_operation(),
        }
    }

    fn observe_operation(&self) -> Vec<ReleaseStep> {
        let Some(operation) = self.state.data_operation(&self.step.operation_id) else {
            return self.fails("its operation is no longer listed");
        };
        match operation.status {
            // In the later phases, the operation has its own limits.
            OperationStatus::Running if operation.phase == OperationPhase::Prepare && self.is_stalled() => self
                .becomes(DataStatus::Failed, format!("it has waited for other operations for {RELEASE_STALL_TIMEOUT}"))
                .into_iter()
                .chain(super::cancel_operation(self.state, self.position, self.step))
                .collect(),
            OperationStatus::Running => Vec::new(),
            OperationStatus::Complete => {
                let mut done = self.step.with_status(DataStatus::Complete, "");
                done.snapshot_id.clone_from(&operation.snapshot_id);
                vec![set(self.position, done)]
            }
            OperationStatus::Canceled if self.step.is_preparation() => self.becomes(DataStatus::Failed, "its operation was cancelled"),
            OperationStatus::Canceled => self.fails("its operation was cancelled"),
            // The undo deletes a volume that was being filled, so only the operation keeps the command's output.
            OperationStatus::Failed => match operation.failed_phase.filter(|phase| quotes_command(*phase)) {
                Some(phase) => self.fails(format!(
                    "the {phase} command failed; floe volume operation status -namespace {} {} shows why",
                    self.step.volume.namespace,
                    short(&operation.id)
                )),
                None => self.fails(&operation.error),
            },
        }
    }
}
