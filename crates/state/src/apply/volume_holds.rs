//! Takes and lifts holds, stops the users of held volumes, and carries holds over to a node that replaces another.

use super::writer::Writer;
use crate::versions;
use crate::{known_volumes::covering_policy, volume_holds::mounted_by, volume_operations::DataRefusal};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, Allocation, EvalTrigger, HostVolume, Node, NodeId,
    host_volume::VolumeClaim,
    ids::short,
    volume_operation::{DataOperation, HoldReason, STOPPED_BY_HOLD, VolumeBackupStatus, VolumeHold, VolumeKey, VolumeKind, VolumeRef},
};
use std::{collections::BTreeSet, sync::Arc};

impl Writer<'_> {
    /// Holds a volume for an operation. An existing hold stays, so that it outlasts an operation that fails.
    pub(super) fn hold_for(&mut self, operation: &DataOperation, volume: &VolumeRef) {
        if self.state.volume_hold(&volume.key()).is_none() {
            self.put_hold(volume, HoldReason::Operation, Some(operation));
        }
    }

    pub(super) fn put_hold(&mut self, volume: &VolumeRef, reason: HoldReason, cause: Option<&DataOperation>) {
        self.enforce_hold(VolumeHold {
            volume: volume.lasting(),
            reason,
            operation_id: cause.map(|operation| operation.id.clone()).unwrap_or_default(),
            operation_kind: cause.map(|operation| operation.kind).unwrap_or_default(),
            moved_to: cause.filter(|_| reason == HoldReason::Moved).and_then(|operation| operation.target.clone()),
            create_time: self.now,
            modify_index: 0,
        });
    }

    /// Writes a hold and stops the volume's users. An operation only pauses those that allow it, so that they need no new placement.
    pub(super) fn enforce_hold(&mut self, hold: VolumeHold) {
        let pause = (hold.reason == HoldReason::Operation).then(|| format!("{} {}", hold.operation_kind, short(&hold.operation_id)));
        self.pause_or_stop_users(&hold.volume.key(), &hold.to_string(), pause.as_deref());
        self.put(hold);
    }

    /// Stops the allocations that mount a volume. They are stopped here rather than by the scheduler, so that no deployment, update order or
    /// paused broker can delay it. Their evaluations then wait for the volume.
    pub(super) fn stop_users(&mut self, key: &VolumeKey, reason: &str) {
        self.pause_or_stop_users(key, reason, None);
    }

    fn pause_or_stop_users(&mut self, key: &VolumeKey, reason: &str, pause: Option<&str>) {
        let may_run = |alloc: &&Arc<Allocation>| !alloc.is_terminal() || alloc.desired_transition.adopt;
        let users: Vec<Allocation> = self.state.allocs_mounting(key).filter(may_run).map(|alloc| Allocation::clone(alloc)).collect();
        let (paused, users): (Vec<_>, Vec<_>) = users.into_iter().partition(|alloc| pause.is_some() && self.state.can_pause(alloc));
        for alloc in paused.into_iter().filter(|alloc| alloc.desired_transition.pause.is_empty()) {
            self.set_pause(alloc, pause.unwrap_or_default());
        }
        let jobs: BTreeSet<_> = users.iter().map(Allocation::job_key).collect();
        for mut alloc in users {
            alloc.desired_status = AllocDesiredStatus::Stop;
            alloc.desired_description = format!("{STOPPED_BY_HOLD}{reason}");
            alloc.desired_transition.adopt = false;
            alloc.alloc_modify_index = self.index;
            let is_unreachable = self.state.node(&alloc.node_id).is_none_or(|node| node.status.is_unreachable());
            if is_unreachable && !alloc.client_status.is_terminal() {
                alloc.client_status = AllocClientStatus::Lost;
            }
            self.put_alloc(alloc);
        }
        for key in jobs {
            if let Some(job) = self.state.job(&key).cloned() {
                self.new_eval(&job, EvalTrigger::AllocStop, |_| {});
                self.refresh_job_status(&key);
            }
        }
    }

    fn set_pause(&mut self, mut alloc: Allocation, pause: &str) {
        (alloc.desired_transition.pause, alloc.alloc_modify_index) = (pause.to_owned(), self.index);
        self.put_alloc(alloc);
    }

    /// Ends the pause of the allocations that mount no held volume, on one node or on all.
    pub(super) fn resume_unheld(&mut self, node: Option<&NodeId>) {
        let is_due = |alloc: &&Arc<Allocation>| {
            !alloc.desired_transition.pause.is_empty() && mounted_by(alloc).iter().all(|key| self.state.volume_hold(key).is_none())
        };
        let due: Vec<_> = match node {
            Some(node) => self.state.allocs_of_node(node).filter(is_due).cloned().collect(),
            None => self.state.allocs().filter(is_due).cloned().collect(),
        };
        due.iter().for_each(|alloc| self.set_pause(Allocation::clone(alloc), ""));
    }

    /// Lifts the hold that `operation` took on a volume, if any.
    pub(super) fn lift_hold_of(&mut self, operation: &DataOperation, volume: &VolumeRef) {
        let is_own = |hold: &Arc<VolumeHold>| hold.reason == HoldReason::Operation && hold.operation_id == operation.id;
        if self.state.volume_hold(&volume.key()).is_some_and(is_own) {
            self.remove_hold(&volume.key());
        }
    }

    /// Removes a hold, which wakes the blocked evaluations. System jobs have none for a moved source, so they get new ones.
    pub(super) fn remove_hold(&mut self, key: &VolumeKey) {
        if self.remove::<VolumeHold>(key).is_some_and(|hold| hold.reason == HoldReason::Moved) && self.state.node(&key.node).is_some() {
            self.eval_node(&key.node);
        }
        self.resume_unheld(key.csi().is_none().then_some(&key.node));
    }

    pub(super) fn release_volume(&mut self, volume: &VolumeRef) -> Result<(), DataRefusal> {
        self.state.check_idle(volume)?;
        if !self.awaits_data(volume) {
            return Err(DataRefusal::Stale(format!("{volume} is not waiting for its data")));
        }
        if self.state.volume_mark(&volume.key()).is_some() {
            self.edit_mark(volume, |row| row.awaited = None);
        }
        self.remove_hold(&volume.key());
        Ok(())
    }

    pub(super) fn awaits_data(&self, volume: &VolumeRef) -> bool {
        self.state.volume_hold(&volume.key()).is_some_and(|hold| hold.reason == HoldReason::AwaitsData)
    }

    /// Stops waiting for the data of a claim that the user is deleting.
    pub(super) fn give_up_data(&mut self, claim: &VolumeClaim) -> Result<(), DataRefusal> {
        let volume = self.state.claimed_volume(claim);
        let is_reachable = self.state.node(&volume.node_id).is_some_and(|node| !node.status.is_unreachable());
        let is_missing = self.state.volume_mark(&volume.key()).is_some_and(|row| row.is_missing());
        let has_other_claims = || self.state.claims_on(&volume.key()).iter().any(|other| !other.released && other.id != claim.id);
        if is_missing && is_reachable && !self.state.is_superseded(&volume.key()) && !has_other_claims() {
            return self.accept_volume(&volume);
        }
        if self.awaits_data(&volume) { self.release_volume(&volume) } else { Ok(()) }
    }

    pub(super) fn drop_deleted_copy(&mut self, volume: &VolumeRef) -> Result<(), DataRefusal> {
        self.state.check_idle(volume)?;
        let key = volume.key();
        if let Some(hold) = self.state.volume_hold(&key).filter(|hold| hold.reason == HoldReason::AwaitsData) {
            return Err(DataRefusal::Invalid(hold.to_string()));
        }
        self.remove_hold(&key);
        self.remove::<VolumeBackupStatus>(&key);
        if volume.is_named() && self.state.cluster_version() >= versions::UNUSED_VOLUMES_KEEP_MACHINES {
            let claims = self.state.claims_on(&key);
            self.remove_claims(|claim| claim.released && claims.iter().any(|own| own.id == claim.id));
        }
        Ok(())
    }

    /// Refuses to delete a dynamic volume that an operation is reading or overwriting, unless its node is unreachable.
    pub(super) fn check_deletable(&self, row: &HostVolume) -> Result<(), DataRefusal> {
        let volume = self.state.dynamic_volume(row);
        let is_needed = |operation: &Arc<DataOperation>| operation.volume.id == row.id && !operation.is_committed;
        let is_reachable = self.state.node(&row.node_id).is_some_and(|node| !node.status.is_unreachable());
        if is_reachable && self.state.operation_on(&volume.key()).is_some_and(is_needed) { self.state.check_idle(&volume) } else { Ok(()) }
    }

    /// Drops the status of a deleted dynamic volume, and its hold unless an operation will lift that.
    pub(super) fn drop_deleted_volume(&mut self, row: &HostVolume) {
        let key = self.state.dynamic_volume(row).key();
        if self.state.volume_hold(&key).is_some_and(|hold| hold.reason != HoldReason::Operation) {
            self.remove_hold(&key);
        }
        self.remove::<VolumeBackupStatus>(&key);
    }

    /// Drops the status and the hold of a CSI volume that is removed.
    pub(super) fn drop_csi_records(&mut self, key: &VolumeKey) {
        if self.state.volume_hold(key).is_some() {
            self.remove_hold(key);
        }
        if self.state.volume_status(key).is_some() {
            self.remove::<VolumeBackupStatus>(key);
        }
    }

    /// Drops the records of a replaced volume whose node is gone. A static or named volume keeps its hold in case the node returns; a dynamic
    /// one cannot be mounted without its row.
    pub(super) fn drop_lost_source(&mut self, source: &VolumeRef) {
        self.remove::<VolumeBackupStatus>(&source.key());
        if source.kind == VolumeKind::Dynamic {
            self.remove::<HostVolume>(&source.id);
            self.remove_hold(&source.key());
        }
    }

    pub(super) fn retarget_claim(&mut self, claim: &VolumeClaim, target: &VolumeRef) {
        let (volume_id, node_id, node_name) = (target.id.clone(), target.node_id.clone(), target.node_name.clone());
        self.put_claim(VolumeClaim { volume_id, node_id, node_name, ..claim.clone() });
    }

    /// Moves the holds and statuses of a revoked node's volumes to the node that has replaced it. This must precede the claims.
    pub(super) fn inherit_volume_records(&mut self, node: &Node) {
        let state = &*self.state;
        let successor = |volume: &VolumeRef| {
            let is_inherited = volume.node_id != node.id
                && match volume.kind {
                    VolumeKind::Dynamic => state.host_volume(&volume.id).is_some_and(|row| row.node_id == node.id),
                    _ => volume.node_name == node.name && state.is_agent_revoked(volume.node_id.as_str()),
                };
            is_inherited.then(|| VolumeRef { node_id: node.id.clone(), node_name: node.name.clone(), ..volume.clone() })
        };
        let lasting = state.volume_holds().filter(|hold| hold.reason != HoldReason::Operation);
        let holds: Vec<_> = lasting.filter_map(|hold| Some((successor(&hold.volume)?, hold.clone()))).collect();
        let statuses: Vec<_> = state.volume_statuses().filter_map(|status| Some((successor(&status.volume)?, status.clone()))).collect();
        for (volume, hold) in holds {
            self.remove::<VolumeHold>(&hold.volume.key());
            // The new node may have received the live data before the old one was revoked.
            let key = volume.key();
            let is_live = self.state.volume_status(&key).is_some_and(|status| status.took_over)
                || (hold.reason == HoldReason::Moved && self.state.claims_on(&key).iter().any(|claim| !claim.released));
            if !is_live {
                self.enforce_hold(VolumeHold { volume, ..VolumeHold::clone(&hold) });
            }
        }
        for (volume, status) in statuses {
            self.remove::<VolumeBackupStatus>(&status.volume.key());
            if self.state.volume_status(&volume.key()).is_none_or(|own| own.last_backup.is_none() && !own.took_over) {
                self.put(VolumeBackupStatus { volume, ..VolumeBackupStatus::clone(&status) });
            }
        }
    }

    /// Holds the volume of a claim that has passed to a new node, if it may have backups. The node has the old one's name, but perhaps not
    /// its disks, and a job that started on an empty volume would hide the loss. A dynamic volume passes only to a node that has it.
    pub(super) fn await_inherited_data(&mut self, claim: &VolumeClaim) {
        let volume = self.state.claimed_volume(claim);
        let (job, key) = (self.state.job(&claim.job_key()), volume.key());
        let has_backups = job.is_some_and(|job| covering_policy(job, &claim.task_group, &claim.alloc_name, &volume).is_some())
            || self.state.volume_status(&key).is_some_and(|status| status.last_backup.is_some());
        let has_lasting_hold = self.state.volume_hold(&key).is_some_and(|hold| hold.reason != HoldReason::Operation);
        // For a volume with a mark, `inherit_marks` has decided.
        if has_backups && self.state.data_id(&key).is_none() && !has_lasting_hold && !claim.released && volume.kind != VolumeKind::Dynamic {
            self.put_hold(&volume, HoldReason::AwaitsData, None);
        }
    }
}
