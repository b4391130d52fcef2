//! Brings a restored snapshot up to date with the disks: from the running cluster if there is one, and from each node's next report.

use super::writer::Writer;
use crate::{State, host_volumes::ClaimKey, volume_marks::is_namesake};
use floe_model::{
    HostVolume,
    host_volume::{Capability, HostVolumeState, VolumeClaim},
    volume_mark::{DataRecord, DataWriter, Predecessor, VolumeMark},
    volume_operation::{VolumeKind, VolumeRef},
};
use std::collections::BTreeMap;

impl Writer<'_> {
    /// Keeps the marks of `before`, the state before a restore, with the rows and claims of their volumes.
    pub(super) fn keep_marked_volumes(&mut self, before: &State) {
        for row in before.volume_marks() {
            self.put(VolumeMark::clone(row));
            let volume = &row.record.volume;
            before.host_volume(&volume.id).into_iter().for_each(|row| self.keep_dynamic_volume(row));
            if before.volume_hold(&volume.key()).is_none() {
                self.remove_hold(&volume.key());
            }
        }
        // A claim keeps its ID when its group is renamed.
        let by_id: BTreeMap<_, _> = self.state.volume_claims().map(|claim| (claim.id.clone(), claim.clone())).collect();
        for claim in before.volume_claims() {
            let live = before.claimed_volume(claim);
            let old = self.state.volume_claims.get(&ClaimKey::of(claim)).or_else(|| by_id.get(&claim.id)).cloned();
            let old_volume = old.as_ref().map(|old| self.state.claimed_volume(old));
            if before.volume_mark(&live.key()).is_some() && old_volume.as_ref() != Some(&live) {
                let old = old.as_ref().unwrap_or(claim);
                let (task_group, alloc_name) = (old.task_group.clone(), old.alloc_name.clone());
                self.put_claim(VolumeClaim {
                    task_group,
                    alloc_name,
                    released: claim.released && old.released,
                    ..VolumeClaim::clone(claim)
                });
                old_volume.iter().for_each(|old| self.leave(old, &live));
            }
        }
    }

    /// Stops the allocations that the snapshot has on a volume which their job has left since.
    fn leave(&mut self, old: &VolumeRef, live: &VolumeRef) {
        self.stop_users(&old.key(), &format!("{old} was replaced after the snapshot by {live}"));
    }

    /// Applies the part of a record that the snapshot lacks. The rest may have been undone on purpose, as by deleting a claim.
    pub(super) fn relearn(&mut self, record: &DataRecord) {
        let (volume, key) = (&record.volume, record.volume.key());
        // A node that was reset has its records under a new ID.
        let row = self.state.volume_mark(&key).or_else(|| self.state.volume_marks().find(|row| is_namesake(&row.record.volume, volume)));
        let known = row.map(|row| row.record.clone()).unwrap_or_default();
        if volume.kind == VolumeKind::Dynamic && known.volume.id != volume.id {
            self.relearn_dynamic_volume(record);
        }
        if record.last_order != known.last_order {
            self.edit_mark(volume, |row| (row.order, row.awaited) = (None, None));
        }
        let live = self.state.volume_marks().map(|row| &row.record).find(|other| supersedes(other, record));
        if let Some(live) = live.map(|live| live.volume.clone()) {
            if record.successor.is_none() && !self.state.is_superseded(&key) {
                self.set_aside(volume, &live);
            }
            return;
        }
        if record.successor.is_none() {
            if record.last_order != known.last_order && self.state.operation_on(&key).is_none() {
                self.remove_hold(&key);
            }
            let new = record.predecessors.iter().filter(|old| !known.predecessors.contains(old));
            new.filter(|old| old.volume.name == volume.name && old.volume.key() != key).for_each(|old| self.relearn_move(old, volume));
            // A dynamic volume that has returned to its node has a new ID.
            let is_former = |id| id != volume.id && record.predecessors.iter().any(|old| old.volume.id == id);
            for claim in self.state.claims_on(&key).iter().filter(|claim| is_former(claim.volume_id.clone())) {
                self.retarget_claim(claim, volume);
            }
        }
        let writers = record.writers.iter().filter(|writer| !writer.is_system && !known.writers.contains(writer));
        let rivals: Vec<_> = writers.filter_map(|writer| self.relearn_claim(writer, record)).collect();
        if let Some(rival) = rivals.first().filter(|_| !self.is_claimed(&key)) {
            self.set_aside(volume, rival);
        }
    }

    fn relearn_dynamic_volume(&mut self, DataRecord { volume, path, specification, .. }: &DataRecord) {
        let registered =
            || HostVolume { namespace: volume.namespace.clone(), capabilities: vec![Capability::default()], ..HostVolume::default() };
        self.keep_dynamic_volume(&HostVolume {
            id: volume.id.clone(),
            name: volume.name.clone(),
            node_id: volume.node_id.clone(),
            host_path: path.clone(),
            state: HostVolumeState::Ready,
            create_index: 0,
            ..specification.clone().unwrap_or_else(registered)
        });
    }

    fn relearn_move(&mut self, Predecessor { volume: stale, mark }: &Predecessor, live: &VolumeRef) {
        let has_reported = self.state.node(&stale.node_id).is_some_and(|node| !self.state.lacks_report_of(node));
        let record = self.state.volume_mark(&stale.key()).map(|row| row.record.clone());
        match record.filter(|record| record.expected.is_some()) {
            Some(record) if record.successor.is_some() => {}
            // The copy has been replaced or accepted since.
            Some(record) if has_reported && record.expected.as_ref() != Some(mark) => return,
            Some(_) if has_reported => self.set_aside(stale, live),
            // The copy has been deleted.
            None if has_reported => {
                self.remove::<VolumeMark>(&stale.key());
                self.remove_hold(&stale.key());
            }
            // Its own report tells whether it still exists.
            _ => {}
        }
        self.leave(stale, live);
        self.pass_claims(stale, live);
    }

    /// Returns the other volume, if the writer has claimed one since the restore.
    fn relearn_claim(&mut self, writer: &DataWriter, record: &DataRecord) -> Option<VolumeRef> {
        let volume = &record.volume;
        let claim = VolumeClaim {
            id: self.ids.next_uuid(),
            namespace: writer.namespace.clone(),
            job_id: writer.job_id.clone(),
            task_group: writer.task_group.clone(),
            alloc_name: writer.alloc_name.clone(),
            volume_name: volume.name.clone(),
            named_volume: volume.is_named(),
            ..VolumeClaim::default()
        };
        if let Some(old) = self.state.volume_claims.get(&ClaimKey::of(&claim)).cloned() {
            let other = self.state.claimed_volume(&old);
            if record.successor.is_some() || (&other.node_name, &other.id) == (&volume.node_name, &volume.id) {
                return None;
            }
            // If two nodes report the writer and it has not been placed since, it left the older data for the newer.
            let other_mark = self.state.volume_mark(&other.key()).and_then(|row| row.expected());
            let is_newer = old.alloc_id.is_empty()
                && record.expected.as_ref().zip(other_mark).is_some_and(|(own, other)| own.generation > other.generation);
            if !is_newer && old.modify_index > self.state.restored().index && !self.state.is_superseded(&other.key()) {
                return Some(other);
            }
            self.leave(&other, volume);
        }
        self.retarget_claim(&claim, volume);
        None
    }
}

/// Whether `live` has replaced exactly this copy. The same data in another place is an operator's own copy.
fn supersedes(live: &DataRecord, copy: &DataRecord) -> bool {
    let is_copy = |old: &Predecessor| old.volume.key() == copy.volume.key() && Some(&old.mark) == copy.expected.as_ref();
    live.successor.is_none() && live.volume.key() != copy.volume.key() && live.predecessors.iter().any(is_copy)
}
