//! Stores what nodes report about their volumes' data, and gives them orders when a move, a restore or an operator changes which data counts.

use super::writer::Writer;
use crate::versions;
use crate::volume_operations::DataRefusal;
use floe_model::{
    Node, NodeId,
    host_volume::{HostVolumeState, VolumeClaim},
    volume_mark::{
        DataMark, DataRecord, MAX_HISTORY, MAX_NODE_RECORDS, MarkAction, MarkOrder, Predecessor, REPORTED_ATTRIBUTE, VolumeMark,
    },
    volume_operation::{DataOperation, HoldReason, OperationKind, VolumeHold, VolumeKey, VolumeKind, VolumeRef},
};
use std::{collections::BTreeSet, sync::Arc};

/// The records in a node's registration.
pub(super) struct Report {
    records: Vec<DataRecord>,
    /// Whether it is the node's first since a snapshot was restored.
    follows_restore: bool,
}

impl Writer<'_> {
    pub(super) fn supports_marks(&self) -> bool {
        self.state.cluster_version() >= versions::MARKS_SINCE
    }

    /// Takes the records out of a registration. They name jobs and volumes of all namespaces, so they stay out of the node's row.
    pub(super) fn take_report(&self, node: &mut Node) -> Option<Report> {
        let (mut records, restored) = (std::mem::take(&mut node.volume_records), self.state.restored().index);
        let reported = node.attributes.get_mut(REPORTED_ATTRIBUTE).filter(|_| self.supports_marks())?;
        *reported = restored.to_string();
        let is_first = self.state.node(&node.id).and_then(|old| old.attributes.get(REPORTED_ATTRIBUTE)) != Some(&*reported);
        records.truncate(MAX_NODE_RECORDS);
        for record in &mut records {
            (record.volume.node_id, record.volume.node_name) = (node.id.clone(), node.name.clone());
            record.writers.truncate(MAX_HISTORY);
            record.predecessors.truncate(MAX_HISTORY);
        }
        Some(Report { records, follows_restore: restored > 0 && is_first })
    }

    pub(super) fn store_report(&mut self, node: &NodeId, Report { records, follows_restore }: Report) {
        let reported: BTreeSet<VolumeKey> = records.iter().map(|record| record.volume.key()).collect();
        for record in records {
            if follows_restore {
                self.relearn(&record);
            }
            self.store_record(record);
        }
        let absent = self.marks_on(node).into_iter().filter(|row| !reported.contains(&row.record.volume.key()));
        for row in absent {
            let volume = &row.record.volume;
            let is_deleted = volume.kind == VolumeKind::Dynamic
                && self.state.host_volume(&volume.id).is_none_or(|volume| volume.state != HostVolumeState::Ready);
            let is_pending = row.awaited.is_some() || row.order.as_ref().is_some_and(|order| order.action != MarkAction::Retire);
            if is_deleted || !is_pending {
                self.remove::<VolumeMark>(&volume.key());
            }
            if !is_deleted && !is_pending && row.order.is_none() && row.record.successor.is_none() && self.is_needed(&row) {
                self.await_mark(volume, &row);
            }
        }
    }

    fn store_record(&mut self, record: DataRecord) {
        let (volume, key) = (record.volume.clone(), record.volume.key());
        let is_news = self.state.volume_mark(&key).is_none_or(|old| old.order.is_none() && old.record.successor.is_none());
        if let Some(successor) = record.successor.as_ref().filter(|_| is_news && self.state.volume_hold(&key).is_none()) {
            self.hold_as_stale(&volume, successor);
        }
        self.edit_mark(&volume, |row| {
            row.order.take_if(|order| order.id == record.last_order);
            let old = std::mem::replace(&mut row.record, record);
            if row.awaited.is_some() && row.record.predecessors.is_empty() {
                row.record.predecessors = old.predecessors;
            }
        });
    }

    fn marks_on(&self, node: &NodeId) -> Vec<Arc<VolumeMark>> {
        let first = VolumeKey { node: node.clone(), ..VolumeKey::default() };
        self.state.volume_marks.range(first..).take_while(|(key, _)| key.node == *node).map(|(_, row)| row.clone()).collect()
    }

    /// Changes a volume's row, which is created if necessary. The row of an earlier dynamic volume of that name is replaced.
    pub(super) fn edit_mark(&mut self, volume: &VolumeRef, edit: impl FnOnce(&mut VolumeMark)) {
        let old = self.state.volume_mark(&volume.key()).filter(|old| old.record.volume.id == volume.id).cloned();
        let new = || VolumeMark { record: DataRecord { volume: volume.clone(), ..DataRecord::default() }, ..VolumeMark::default() };
        let mut row = old.as_deref().cloned().unwrap_or_else(new);
        edit(&mut row);
        if old.as_deref() != Some(&row) {
            self.put(row);
        }
    }

    pub(super) fn is_claimed(&self, key: &VolumeKey) -> bool {
        self.state.claims_on(key).iter().any(|claim| !claim.released)
    }

    /// Whether a job relies on the data.
    fn is_needed(&self, row: &VolumeMark) -> bool {
        let key = row.record.volume.key();
        let has_system_job =
            || row.record.writers.iter().any(|writer| writer.is_system && self.state.job(&writer.job_key()).is_some_and(|job| !job.stop));
        row.expected().is_some()
            && !row.record.is_disposable
            && !self.state.is_superseded(&key)
            && (self.is_claimed(&key) || has_system_job())
    }

    /// The same, or a purged job would find the data when it runs again.
    fn may_be_needed(&self, row: &VolumeMark) -> bool {
        let has_purged_job = || self.state.claims_on(&row.record.volume.key()).iter().any(|claim| self.is_of_purged_job(claim));
        self.is_needed(row) || (!row.record.is_disposable && has_purged_job())
    }

    /// Whether the claim's job is gone, or has been registered again and not yet placed.
    fn is_of_purged_job(&self, claim: &VolumeClaim) -> bool {
        let placed = self.state.alloc(&claim.alloc_id).map_or(claim.create_index, |alloc| alloc.create_index);
        self.state.job(&claim.job_key()).is_none_or(|job| job.create_index > placed)
    }

    /// Whether an operator has restored or accepted `volume` after the last change of `former`. Recovered servers learn that only here.
    fn has_replaced(&self, volume: &VolumeRef, former: &VolumeMark) -> bool {
        let generation = |row: &VolumeMark| row.expected().map(|mark| mark.generation);
        self.state.volume_mark(&volume.key()).is_some_and(|row| {
            !row.record.last_order.is_empty() && row.record.last_order != former.record.last_order && generation(row) > generation(former)
        })
    }

    /// Holds `volume` unless it has the data of `former`.
    fn await_mark(&mut self, volume: &VolumeRef, former: &VolumeMark) {
        let found = self.state.volume_mark(&volume.key()).and_then(|row| row.record.found.as_ref());
        let Some(mark) = former.expected().filter(|mark| !mark.is_met_by(found)) else { return };
        self.edit_mark(volume, |row| {
            row.awaited = Some(mark.clone());
            row.record.path.clone_from(&former.record.path);
            row.record.writers.clone_from(&former.record.writers);
            row.record.predecessors.clone_from(&former.record.predecessors);
        });
        if self.state.volume_hold(&volume.key()).is_none_or(|hold| hold.reason == HoldReason::Operation) {
            self.put_hold(volume, HoldReason::AwaitsData, None);
        }
    }

    /// Expects the data of a former node on the one that has its name. This must precede the holds and claims, which pass with the
    /// revocation. A system job or a purged one has neither, and would start at once.
    pub(super) fn inherit_marks(&mut self, node: &Node) {
        let is_inherited = |row: &&Arc<VolumeMark>| {
            let volume = &row.record.volume;
            let is_away = || self.state.node(&volume.node_id).is_none_or(|old| old.status.is_unreachable());
            let is_unclaimed = || volume.kind != VolumeKind::Dynamic && self.may_be_needed(row) && !self.is_claimed(&volume.key());
            // A lost dynamic volume keeps its mark, from which a restore takes its history.
            let is_lost = || self.state.host_volume(&volume.id).is_some_and(|row| row.node_id == volume.node_id);
            volume.node_name == node.name
                && volume.node_id != node.id
                && (self.state.is_agent_revoked(volume.node_id.as_str()) || (is_away() && is_unclaimed()))
                && !is_lost()
        };
        if !node.attributes.contains_key(REPORTED_ATTRIBUTE) || node.status.is_unreachable() {
            return;
        }
        for former in self.state.volume_marks().filter(is_inherited).cloned().collect::<Vec<_>>() {
            let volume = VolumeRef { node_id: node.id.clone(), ..former.record.volume.clone() };
            self.remove::<VolumeMark>(&former.record.volume.key());
            let is_restored = self.state.volume_status(&volume.key()).is_some_and(|status| status.took_over);
            let found = self.state.volume_mark(&volume.key()).and_then(|row| row.record.found.as_ref());
            if former.is_diverged && found.is_some() && found == former.expected() {
                self.edit_mark(&volume, |row| row.is_diverged = true);
            }
            if self.has_replaced(&volume, &former) {
                if self.awaits_data(&former.record.volume) {
                    self.remove_hold(&former.record.volume.key());
                }
            } else if volume.kind != VolumeKind::Dynamic && !is_restored && self.may_be_needed(&former) {
                self.await_mark(&volume, &former);
            }
        }
    }

    /// Drops the rows of removed nodes, unless a job or a hold still depends on them.
    pub(super) fn drop_unused_marks(&mut self) {
        let gone =
            self.state.volume_marks().filter(|row| self.state.node(&row.record.volume.node_id).is_none() && !self.may_be_needed(row));
        let unused: Vec<_> = gone.map(|row| row.record.volume.key()).filter(|key| self.state.volume_hold(key).is_none()).collect();
        unused.iter().for_each(|key| drop(self.remove::<VolumeMark>(key)));
    }

    /// Orders the marks for a move or restore that takes effect.
    pub(super) fn record_succession(&mut self, operation: &DataOperation, target: &VolumeRef) {
        if !self.supports_marks() {
            return;
        }
        let source = &operation.volume;
        let is_copy = !operation.takes_over
            && !operation.is_in_place()
            && (source.name != target.name || self.state.data_id(&source.key()).is_some());
        let id = match operation.kind {
            OperationKind::Move => self.state.data_id(&source.key()).unwrap_or_default().to_owned(),
            // The backup may be another member's, which keeps its identity.
            _ if is_copy || !self.state.database_copies(source).is_empty() => self.ids.next_uuid(),
            _ => String::new(),
        };
        // Unlike a counter, the time also grows across the restore of a snapshot.
        let known = [source, target].into_iter().filter_map(|volume| self.state.volume_mark(&volume.key())?.expected());
        let generation = known.map(|mark| mark.generation.saturating_add(1)).fold(self.now.0.unsigned_abs() / 1_000_000, u64::max);
        // A reinstalled node has lost the history with the data.
        let awaited = self.state.volume_mark(&target.key()).filter(|row| row.awaited.is_some()).map(|row| row.record.predecessors.clone());
        let predecessors = if operation.takes_over { self.lineage(source) } else { awaited.unwrap_or_default() };
        self.order(target, MarkOrder { mark: DataMark { id, generation }, predecessors, ..MarkOrder::default() });
        if operation.takes_over {
            self.retire(source, target);
            if self.state.node(&source.node_id).is_none_or(|node| node.status.is_unreachable()) {
                self.edit_mark(source, |row| row.is_diverged = true);
            }
        }
    }

    /// The predecessors of the copy that replaces `source`, newest first.
    fn lineage(&self, source: &VolumeRef) -> Vec<Predecessor> {
        let row = self.state.volume_mark(&source.key());
        let own = Predecessor { volume: source.clone(), mark: row.and_then(|row| row.expected()).cloned().unwrap_or_default() };
        std::iter::once(own).chain(row.into_iter().flat_map(|row| row.record.predecessors.clone())).take(MAX_HISTORY).collect()
    }

    fn order(&mut self, volume: &VolumeRef, order: MarkOrder) {
        if self.state.node(&volume.node_id).is_none_or(|node| node.attributes.contains_key(REPORTED_ATTRIBUTE)) {
            let order = MarkOrder { id: self.ids.next_uuid(), ..order };
            self.edit_mark(volume, |row| (row.order, row.awaited, row.is_diverged) = (Some(order), None, false));
        }
    }

    pub(super) fn retire(&mut self, stale: &VolumeRef, live: &VolumeRef) {
        self.order(stale, MarkOrder { action: MarkAction::Retire, successor: Some(live.clone()), ..MarkOrder::default() });
    }

    pub(super) fn hold_as_stale(&mut self, stale: &VolumeRef, live: &VolumeRef) {
        let (volume, moved_to, operation_kind) = (stale.clone(), Some(live.clone()), OperationKind::Move);
        self.enforce_hold(VolumeHold {
            volume,
            reason: HoldReason::Moved,
            operation_kind,
            moved_to,
            create_time: self.now,
            ..VolumeHold::default()
        });
    }

    /// Holds a copy that may have writes which `live` lacks.
    pub(super) fn set_aside(&mut self, stale: &VolumeRef, live: &VolumeRef) {
        self.hold_as_stale(stale, live);
        self.retire(stale, live);
        self.edit_mark(stale, |row| row.is_diverged = true);
    }

    /// Points the claims on `stale` at `live`.
    pub(super) fn pass_claims(&mut self, stale: &VolumeRef, live: &VolumeRef) {
        self.state.claims_on(&stale.key()).iter().for_each(|claim| self.retarget_claim(claim, live));
        self.edit_status(live, |status| status.took_over = true);
    }

    /// Makes a volume's present content the data that its jobs use. A stale copy changes places with the live one.
    pub(super) fn accept_volume(&mut self, volume: &VolumeRef) -> Result<(), DataRefusal> {
        self.state.check_idle(volume)?;
        let key = volume.key();
        let is_refused = self.state.volume_mark(&key).is_some_and(|row| row.is_missing() || row.record.successor.is_some());
        if !is_refused && self.state.volume_hold(&key).is_none() {
            return Err(DataRefusal::Invalid(format!("{volume} is not waiting for its data, so there is nothing to accept")));
        }
        let all = self.state.accepted_together(volume)?;
        for copy in all.iter().cloned().chain(all.iter().filter_map(|copy| self.state.live_successor(&copy.key()))) {
            self.state.check_idle(&copy)?;
        }
        for copy in &all {
            self.accept_copy(copy);
        }
        Ok(())
    }

    fn accept_copy(&mut self, volume: &VolumeRef) {
        let (key, mut predecessors) = (volume.key(), Vec::new());
        if let Some(live) = self.state.live_successor(&key) {
            predecessors = self.lineage(&live);
            self.set_aside(&live, volume);
            self.pass_claims(&live, volume);
        }
        self.remove_hold(&key);
        let mark = DataMark { id: self.ids.next_uuid(), generation: (self.now.0.unsigned_abs() / 1_000_000).max(1) };
        self.order(volume, MarkOrder { action: MarkAction::Accept, mark, predecessors, ..MarkOrder::default() });
    }
}
