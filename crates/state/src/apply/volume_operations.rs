//! Applies the start, phases and end of backups, restores and moves, and records their results.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::Outcome,
    volume_operations::{
        Advance, DataChange, DataRefusal, HoldAction, MAX_FINISHED_OPERATIONS, MAX_MESSAGE_BYTES, MAX_VOLUME_STATUSES, RepositoryTask,
    },
};
use floe_model::{
    AllocClientStatus, AllocId, Namespace, Timestamp,
    backup_policy::{BackupPolicy, Consistency},
    ids::short,
    volume_operation::{
        BackupRecord, DataOperation, HoldReason, OperationKind, OperationPhase, OperationStatus, VolumeBackupStatus, VolumeKind, VolumeRef,
        VolumeSet,
    },
};
use std::collections::BTreeMap;

fn truncated(text: &str) -> String {
    text.char_indices().take_while(|(at, c)| at + c.len_utf8() <= MAX_MESSAGE_BYTES).map(|(_, c)| c).collect()
}

impl Writer<'_> {
    pub(super) fn change_volume_data(&mut self, change: &DataChange) -> Result<Outcome, DataRefusal> {
        match change {
            DataChange::Start { operation, is_privileged } => return self.start_operation(operation, *is_privileged).map(Outcome::Id),
            DataChange::StartSet { operations, is_privileged } => return self.start_set(operations, *is_privileged).map(Outcome::Id),
            DataChange::Advance(advance) => self.advance_operation(advance)?,
            DataChange::Cancel { id } => {
                let operation = self.running_operation(id)?;
                if operation.is_committed {
                    return Err(DataRefusal::Stale(format!("{} {} has already taken effect", operation.kind, short(id))));
                }
                self.edit_rest_of_set(&operation, |other| other.is_cancel_requested = true);
                self.put(DataOperation { is_cancel_requested: true, ..operation });
            }
            DataChange::RecordFailure { volume, scheduled_for, error } => {
                self.state.check_schedule(volume, *scheduled_for)?;
                self.record_attempt(volume, *scheduled_for);
                self.record_failure(volume, error, None);
            }
            DataChange::SetSizes(sizes) => self.set_sizes(sizes),
            DataChange::Release(volume) => self.release_volume(volume)?,
            DataChange::Accept(volume) => self.accept_volume(volume)?,
            DataChange::Deleted(volume) => self.drop_deleted_copy(volume)?,
            DataChange::AddWriters(clusters) => self.state.add_repository_writers(clusters),
            DataChange::Repository { task, error } => self.record_repository_task(*task, error),
        }
        Ok(Outcome::Done)
    }

    fn running_operation(&self, id: &str) -> Result<DataOperation, DataRefusal> {
        let operation = self.state.data_operation(id).ok_or_else(|| DataRefusal::NotFound("volume operation".to_owned()))?;
        if !operation.is_running() {
            return Err(DataRefusal::Stale(format!("{} {} has already ended", operation.kind, short(id))));
        }
        Ok(DataOperation::clone(operation))
    }

    fn start_operation(&mut self, request: &DataOperation, is_privileged: bool) -> Result<String, DataRefusal> {
        let operation = self.new_operation(request);
        self.state.check_start(&operation, is_privileged)?;
        let id = self.ids.next_uuid();
        self.add_operation(DataOperation { id: id.clone(), ..operation });
        Ok(id)
    }

    fn start_set(&mut self, requests: &[DataOperation], is_privileged: bool) -> Result<String, DataRefusal> {
        let operations: Vec<_> = requests.iter().map(|request| self.new_operation(request)).collect();
        self.state.check_start_of_set(&operations, is_privileged)?;
        let set = VolumeSet { id: self.ids.next_uuid(), size: u32::try_from(operations.len()).unwrap_or(u32::MAX) };
        for (position, operation) in operations.into_iter().enumerate() {
            let id = if position == 0 { set.id.clone() } else { self.ids.next_uuid() };
            self.add_operation(DataOperation { id, set: Some(set.clone()), ..operation });
        }
        Ok(set.id)
    }

    fn running_rest_of_set(&self, operation: &DataOperation) -> Vec<DataOperation> {
        self.state.rest_of_set(operation).filter(|other| other.is_running()).map(|other| DataOperation::clone(other)).collect()
    }

    fn edit_rest_of_set(&mut self, operation: &DataOperation, edit: impl Fn(&mut DataOperation)) {
        for mut other in self.running_rest_of_set(operation) {
            edit(&mut other);
            self.put(other);
        }
    }

    fn new_operation(&self, request: &DataOperation) -> DataOperation {
        let has_predecessor = request.target.is_some() && !request.is_in_place() && !request.volume.node_id.is_empty();
        DataOperation {
            takes_over: request.kind == OperationKind::Move || (request.takes_over && has_predecessor),
            status: OperationStatus::Running,
            is_committed: false,
            warning: truncated(&request.warning),
            error: if request.kind == OperationKind::Drill { truncated(&request.error) } else { request.error.clone() },
            start_time: self.now,
            phase_time: self.now,
            migrations: if self.state.cluster_version() >= versions::APPS_SINCE { request.migrations.clone() } else { None },
            ..request.clone()
        }
    }

    fn add_operation(&mut self, operation: DataOperation) {
        match &operation.target {
            None if operation.kind == OperationKind::Drill || operation.is_for_upgrade => {}
            None => self.record_attempt(&operation.volume, operation.scheduled_for),
            Some(target) if !operation.is_in_place() || operation.creates_target => self.hold_for(&operation, target),
            Some(_) => {}
        }
        self.put(operation);
    }

    fn advance_operation(&mut self, advance: &Advance) -> Result<(), DataRefusal> {
        let mut operation = self.running_operation(&advance.id)?;
        if operation.phase != advance.from {
            return Err(DataRefusal::Stale(format!("{} {} is in phase {}", operation.kind, short(&advance.id), operation.phase)));
        }
        let had_failed = !operation.error.is_empty();
        merge_results(&mut operation, advance, self.now);
        let affects_source = operation.involves(&operation.volume.key()) && !operation.is_committed;
        match advance.action {
            HoldAction::Hold if affects_source => {
                self.state.check_restartable(&operation)?;
                if self.state.awaits_turn(&operation) {
                    return Err(DataRefusal::Stale("another operation has stopped an allocation of the group".to_owned()));
                }
                operation.stopped = self.users_to_resume(&operation.volume);
                self.hold_for(&operation, &operation.volume);
                (operation.hold_time, operation.release_time) = (self.now, Timestamp::NEVER);
            }
            HoldAction::Lift if affects_source => {
                self.lift_hold_of(&operation, &operation.volume);
                self.record_release(&mut operation);
            }
            HoldAction::Commit if !operation.is_committed => self.commit_set(&mut operation, advance.to)?,
            HoldAction::AbandonTarget if !operation.is_committed => {
                operation.target.iter().for_each(|target| self.put_hold(target, HoldReason::Incomplete, Some(&operation)));
            }
            _ => {}
        }
        if !had_failed && !operation.error.is_empty() {
            let error = truncated(&format!("the {} of {} failed: {}", operation.kind, operation.volume, operation.error));
            self.edit_rest_of_set(&operation, |other| (other.error, other.failed_phase) = (error.clone(), operation.failed_phase));
        }
        if advance.to != operation.phase {
            (operation.phase, operation.phase_time) = (advance.to, self.now);
        }
        if operation.phase == OperationPhase::Done {
            self.finish_operation(operation);
        } else {
            self.put(operation);
        }
        Ok(())
    }

    /// The volume's users that are up, or were until another operation stopped them.
    fn users_to_resume(&self, volume: &VolumeRef) -> Vec<AllocId> {
        let is_awaited = |id| self.state.running_data_operations().any(|other| other.stopped.contains(id));
        let users = self.state.allocs_mounting(&volume.key()).filter(|_| self.state.cluster_version() >= versions::VOLUME_SETS_SINCE);
        users
            .filter(|user| (!user.is_terminal() && user.up_since().is_some()) || is_awaited(&user.id))
            .map(|user| user.id.clone())
            .collect()
    }

    /// Commits an operation and the rest of its set, or none of them. The others go on to the phase `next`, so that none can be undone.
    fn commit_set(&mut self, operation: &mut DataOperation, next: OperationPhase) -> Result<(), DataRefusal> {
        for other in self.state.rest_of_set(operation) {
            let target = other.target.as_ref().filter(|_| other.phase == OperationPhase::Commit);
            let checked = target.ok_or_else(|| "its data is not in place".to_owned()).and_then(|target| self.check_commit(other, target));
            checked.map_err(|reason| DataRefusal::Invalid(format!("{} {} cannot take effect: {reason}", other.kind, short(&other.id))))?;
        }
        self.commit_operation(operation)?;
        for mut other in self.running_rest_of_set(operation) {
            self.commit_operation(&mut other)?;
            self.put(DataOperation { phase: next, phase_time: self.now, ..other });
        }
        Ok(())
    }

    fn record_release(&self, operation: &mut DataOperation) {
        if !operation.hold_time.is_never() && operation.release_time.is_never() {
            operation.release_time = self.now;
        }
    }

    fn check_commit(&self, operation: &DataOperation, target: &VolumeRef) -> Result<(), String> {
        if !operation.error.is_empty() || operation.is_cancel_requested {
            return Err("it has failed or is being cancelled".to_owned());
        }
        if target.kind == VolumeKind::Dynamic && self.state.host_volume(&target.id).is_none_or(|row| row.node_id != target.node_id) {
            return Err(format!("{target} does not exist"));
        }
        for volume in operation.volumes() {
            if self.state.volume_hold(&volume.key()).is_none() {
                return Err(format!("{volume} is not held"));
            }
            if let Some(user) = self.state.running_users(&volume.key()).next() {
                return Err(format!("allocation {} still uses {volume}", user.id.short()));
            }
        }
        // A lost allocation was never seen to stop, so it may have written after the final copy.
        let source = &operation.volume;
        let mut users = self.state.allocs_mounting(&source.key());
        let is_unconfirmed = self.state.node(&source.node_id).is_none_or(|node| node.status.is_unreachable())
            || users.any(|user| user.client_status == AllocClientStatus::Lost && user.modify_time >= operation.hold_time.0);
        if operation.kind == OperationKind::Move && is_unconfirmed {
            return Err(format!("contact with the node of {source} was lost, so its tasks may have written after the final copy"));
        }
        Ok(())
    }

    pub(super) fn commit_operation(&mut self, operation: &mut DataOperation) -> Result<(), DataRefusal> {
        let target = operation.target.clone().ok_or_else(|| DataRefusal::Invalid("a backup has no commit".to_owned()))?;
        self.check_commit(operation, &target)
            .map_err(|reason| DataRefusal::Invalid(format!("{} {} cannot take effect: {reason}", operation.kind, short(&operation.id))))?;
        if !target.is_csi() {
            self.record_succession(operation, &target);
        }
        let (source, now, bytes) = (operation.volume.clone(), self.now, operation.bytes);
        if operation.takes_over {
            self.put_hold(&source, HoldReason::Moved, Some(operation));
            self.state.claims_on(&source.key()).iter().for_each(|claim| self.retarget_claim(claim, &target));
            // The backup history follows the data, and the stale copy keeps its size.
            if let Some(old) = self.state.volume_status(&source.key()).cloned() {
                self.edit_status(&target, |status| *status = VolumeBackupStatus::clone(&old));
                let (size_bytes, size_time) = (old.size_bytes, old.size_time);
                self.put(VolumeBackupStatus { volume: source.clone(), size_bytes, size_time, ..VolumeBackupStatus::default() });
            }
            if self.state.node(&source.node_id).is_none() {
                self.drop_lost_source(&source);
            }
        }
        self.edit_status(&target, |status| {
            status.took_over |= operation.takes_over;
            status.replaced = None;
            if bytes > 0 {
                (status.size_bytes, status.size_time) = (bytes, now);
            }
        });
        if operation.kind == OperationKind::Restore && self.state.cluster_version() >= versions::APPS_SINCE {
            let restored = operation.restored_data(self.index);
            if let Some(replaced) = &mut operation.replaced {
                replaced.operation_id.clone_from(&operation.id);
                replaced.time = now;
            }
            self.edit_shared_status(&target, |status| (status.restored, status.replaced) = (restored.clone(), None));
            self.edit_status(&target, |status| status.replaced.clone_from(&operation.replaced));
            self.locate_copy(&target);
            self.seed_from_restore(&target);
        }
        self.remove_hold(&target.key());
        operation.is_committed = true;
        self.record_release(operation);
        Ok(())
    }

    fn finish_operation(&mut self, mut operation: DataOperation) {
        operation.volumes().for_each(|volume| self.lift_hold_of(&operation, volume));
        self.record_release(&mut operation);
        let is_backup = operation.kind == OperationKind::Backup;
        operation.end_time = self.now;
        let is_saved = !operation.snapshot_id.is_empty() && self.state.rest_of_set(&operation).all(|other| !other.snapshot_id.is_empty());
        let is_drill = operation.kind == OperationKind::Drill;
        let has_passed = is_drill && operation.error.is_empty() && !operation.is_cancel_requested;
        operation.scratch = None;
        operation.status = if operation.is_committed || has_passed || (is_backup && operation.error.is_empty() && is_saved) {
            OperationStatus::Complete
        } else if operation.is_cancel_requested {
            OperationStatus::Canceled
        } else {
            OperationStatus::Failed
        };
        if operation.status == OperationStatus::Failed && operation.error.is_empty() {
            operation.error = format!("the {} ended without a result", operation.kind);
        }
        match operation.status {
            _ if is_drill => self.record_drill(&operation),
            _ if operation.is_for_upgrade => {}
            OperationStatus::Complete if is_backup => self.record_backup(&operation),
            OperationStatus::Failed if is_backup => self.record_failure(&operation.volume, &operation.error, operation.failed_phase),
            _ => {}
        }
        // The backup counts as made, so that no retry stops the job again.
        if operation.status == OperationStatus::Complete && !operation.outage.is_empty() {
            let result =
                operation.target.as_ref().map_or_else(|| "the backup is saved".to_owned(), |to| format!("the data is now in {to}"));
            operation.error = truncated(&format!("{result}, but {}", operation.outage));
            (operation.status, operation.failed_phase) = (OperationStatus::Failed, Some(OperationPhase::Resume));
        }
        self.put(operation);
        let finished = self.state.data_operations().filter(|operation| !operation.is_running());
        let mut finished: Vec<_> = finished.map(|operation| (operation.modify_index, operation.id.clone())).collect();
        finished.sort();
        finished.iter().rev().skip(MAX_FINISHED_OPERATIONS).for_each(|(_, id)| drop(self.remove::<DataOperation>(id)));
    }

    /// Changes a volume's status row, which is created if necessary.
    pub(super) fn edit_status(&mut self, volume: &VolumeRef, edit: impl FnOnce(&mut VolumeBackupStatus)) {
        let old = self.state.volume_status(&volume.key()).map(|status| VolumeBackupStatus::clone(status));
        if old.is_none() && self.state.volume_statuses.len() >= MAX_VOLUME_STATUSES {
            let oldest = self.state.volume_statuses().min_by_key(|status| status.modify_index).map(|status| status.volume.key());
            oldest.iter().for_each(|key| drop(self.remove::<VolumeBackupStatus>(key)));
        }
        let mut status = old.unwrap_or_default();
        edit(&mut status);
        self.put(VolumeBackupStatus { volume: volume.lasting(), ..status });
    }

    /// Changes the status of a volume, and of the other copies of its database, so that its history outlasts a failover.
    fn edit_shared_status(&mut self, volume: &VolumeRef, edit: impl Fn(&mut VolumeBackupStatus)) {
        let others = self.state.database_copies(volume).into_iter().filter(|other| other.key() != volume.key());
        others.chain([volume.clone()]).for_each(|copy| self.edit_status(&copy, &edit));
    }

    fn record_attempt(&mut self, volume: &VolumeRef, scheduled_for: Timestamp) {
        let now = self.now;
        self.edit_shared_status(volume, |status| {
            (status.last_attempt, status.last_scheduled) = (now, status.last_scheduled.max(scheduled_for))
        });
    }

    fn record_failure(&mut self, volume: &VolumeRef, error: &str, phase: Option<OperationPhase>) {
        let now = self.now;
        self.edit_shared_status(volume, |status| {
            (status.last_attempt, status.failures, status.error) = (now, status.failures.saturating_add(1), truncated(error));
            status.failed_phase = phase;
        });
    }

    fn record_drill(&mut self, operation: &DataOperation) {
        // The volume may have been deleted meanwhile.
        if self.state.known_volume(&operation.volume.key()).is_none() {
            return;
        }
        self.edit_shared_status(&operation.volume, |status| {
            let drill = status.drill.get_or_insert_default();
            drill.last_attempt = operation.end_time;
            if operation.archive.is_some() {
                drill.archive_attempt = Some(operation.end_time);
            }
            if operation.status != OperationStatus::Canceled {
                drill.error.clone_from(&operation.error);
            }
            if operation.status == OperationStatus::Complete {
                drill.last_success = operation.end_time;
                drill.duration = operation.end_time.since(operation.start_time);
            }
        });
    }

    fn record_backup(&mut self, operation: &DataOperation) {
        let record = BackupRecord {
            snapshot_id: operation.snapshot_id.clone(),
            start_time: operation.start_time,
            end_time: operation.end_time,
            bytes: operation.bytes,
            consistency: operation.consistency,
            has_commands: operation.policy.as_ref().is_some_and(BackupPolicy::has_commands),
            dump: operation.dump.clone(),
            warning: operation.warning.clone(),
        };
        self.edit_shared_status(&operation.volume, |status| {
            (status.size_bytes, status.size_time, status.last_attempt) = (record.bytes, record.end_time, record.end_time);
            (status.last_backup, status.failures, status.error, status.failed_phase) = (Some(record.clone()), 0, String::new(), None);
        });
    }

    /// Ignores volumes that were deleted while they were being measured.
    fn set_sizes(&mut self, sizes: &[(VolumeRef, u64)]) {
        let (now, mut by_node) = (self.now, BTreeMap::new());
        for (volume, bytes) in sizes {
            let on_node = by_node.entry(&volume.node_id).or_insert_with(|| self.state.volumes_on(Some(&volume.node_id)));
            if let Some(known) = on_node.get(&volume.key()) {
                self.edit_status(&known.volume, |status| (status.size_bytes, status.size_time) = (*bytes, now));
            }
        }
    }

    fn record_repository_task(&mut self, task: RepositoryTask, error: &str) {
        let mut status = self.state.repository_status.as_deref().cloned().unwrap_or_default();
        let result = (self.now, truncated(error));
        match task {
            RepositoryTask::Prune => (status.prune_time, status.prune_error) = result,
            RepositoryTask::Check => {
                (status.check_time, status.check_error) = result;
                status.checks = status.checks.saturating_add(u64::from(error.is_empty()));
            }
        }
        self.put(status);
    }

    /// Removes the operations and statuses of a deleted namespace. Its holds stay, because the stale copies are still on their nodes.
    pub(super) fn remove_volume_history(&mut self, namespace: &Namespace) {
        let operations = self.state.data_operations().filter(|operation| operation.volume.namespace == *namespace);
        let ids: Vec<_> = operations.map(|operation| operation.id.clone()).collect();
        ids.iter().for_each(|id| drop(self.remove::<DataOperation>(id)));
        let statuses = self.state.volume_statuses().filter(|status| status.volume.namespace == *namespace);
        let keys: Vec<_> = statuses.map(|status| status.volume.key()).collect();
        keys.iter().for_each(|key| drop(self.remove::<VolumeBackupStatus>(key)));
    }
}

fn merge_results(operation: &mut DataOperation, advance: &Advance, now: Timestamp) {
    let Advance {
        up_for,
        outage,
        keeps_nothing,
        stops_for_database,
        policy,
        reached,
        id: _,
        from,
        to: _,
        action: _,
        snapshot_id,
        bytes,
        transferred_bytes,
        consistency,
        alloc_id,
        target_id,
        error,
        warning,
    } = advance.clone();
    operation.replaced.take_if(|_| keeps_nothing);
    if stops_for_database {
        (operation.consistency, operation.stops_for_database) = (Consistency::Stop, true);
    }
    if let Some(policy) = policy {
        (operation.dump, operation.policy) = (policy.dump_kind().unwrap_or_default().to_owned(), Some(*policy));
    }
    if let Some(point) = &mut operation.archive {
        point.reached = reached.or(point.reached);
    }
    operation.scratch.take_if(|_| from == OperationPhase::Shutdown);
    operation.resume_time =
        up_for.map(|time| Timestamp(now.0.saturating_sub(time.0)).max(operation.release_time)).or(operation.resume_time);
    if let Some(outage) = outage {
        operation.outage = truncated(&outage);
    }
    operation.bytes = bytes.unwrap_or(operation.bytes);
    operation.transferred_bytes = transferred_bytes.unwrap_or(operation.transferred_bytes);
    operation.consistency = consistency.unwrap_or(operation.consistency);
    if let Some(id) = snapshot_id {
        operation.snapshot_id = truncated(&id);
    }
    if let Some(id) = alloc_id {
        operation.alloc_id = id;
    }
    if let Some((target, id)) = operation.target.as_mut().filter(|_| !operation.is_committed).zip(target_id) {
        target.id = id;
    }
    let (error, late_error) = if operation.is_committed { (None, error) } else { (error, None) };
    if let Some(error) = error.filter(|error| !error.is_empty() && operation.error.is_empty()) {
        (operation.error, operation.failed_phase) = (truncated(&error), Some(from));
    }
    for warning in [warning, late_error].into_iter().flatten() {
        if !operation.warning.contains(&warning) {
            let separator = if operation.warning.is_empty() { "" } else { "; " };
            operation.warning = truncated(&format!("{}{separator}{warning}", operation.warning));
        }
    }
}
