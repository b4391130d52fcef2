//! Predicts the state after volume operations, so that the scheduler can tell beforehand whether their jobs could run again.

use super::{Effects, writer::Writer};
use crate::{State, ids::IdSource, volume_operations::DataRefusal};
use floe_model::{
    AllocClientStatus, Allocation, HostVolume, Node, Timestamp,
    host_volume::HostVolumeState,
    volume_operation::{DataOperation, VolumeRef},
};
use std::{collections::BTreeSet, sync::Arc};

impl State {
    /// The allocations that an operation would end, and that the scheduler would have to replace.
    pub fn displaced_by(&self, operation: &DataOperation) -> Vec<&Arc<Allocation>> {
        let users = self.allocs_mounting(&operation.volume.key()).filter(|alloc| operation.stops_users() && !alloc.is_terminal());
        users.filter(|alloc| operation.takes_over || !self.can_pause(alloc)).collect()
    }

    /// A copy of the state in which the operations have succeeded, and the allocations that they displace have ended.
    ///
    /// # Errors
    /// If one of them could not take effect.
    pub fn after_operations(&self, operations: &[DataOperation], now: Timestamp) -> Result<State, DataRefusal> {
        let mut copy = self.clone();
        let mut writer = Writer::outside_log(&mut copy, now);
        operations.iter().try_for_each(|operation| writer.assume_success(DataOperation { hold_time: now, ..operation.clone() }))?;
        Ok(copy)
    }
}

impl<'a> Writer<'a> {
    /// Edits a copy of the state as if by one more entry.
    pub(super) fn outside_log(state: &'a mut State, now: Timestamp) -> Self {
        state.skip(state.log_index().saturating_add(1));
        let (index, ids) = (state.index(), IdSource::new((0, 0)));
        Self { state, index, now, ids, effects: Effects::default(), evaluated: BTreeSet::new() }
    }

    fn assume_success(&mut self, operation: DataOperation) -> Result<(), DataRefusal> {
        let key = operation.volume.key();
        self.hold_for(&operation, &operation.volume);
        if operation.takes_over {
            self.stop_users(&key, "its volume moves");
        }
        let stopping: Vec<_> =
            self.state.allocs_mounting(&key).filter(|a| a.is_server_terminal() && a.holds_resources()).cloned().collect();
        for alloc in stopping {
            self.put_alloc(Allocation { client_status: AllocClientStatus::Complete, ..Allocation::clone(&alloc) });
        }
        let Some(mut target) = operation.target.clone().filter(|_| operation.takes_over) else {
            self.remove_hold(&key);
            return Ok(());
        };
        if operation.creates_target {
            self.assume_created(&operation.volume, &mut target);
        }
        self.hold_for(&operation, &target);
        self.commit_operation(&mut DataOperation { target: Some(target), ..operation })
    }

    /// Adds the dynamic volume `target`, with the capabilities of `source`.
    fn assume_created(&mut self, source: &VolumeRef, target: &mut VolumeRef) {
        if target.id.is_empty() {
            target.id = self.ids.next_uuid().into();
        }
        let VolumeRef { id, name, namespace, node_id, .. } = target.clone();
        if let Some(mut node) = self.state.node(&node_id).map(|node| Node::clone(node)) {
            node.host_volumes.entry(name.clone()).or_default().id = id.to_string();
            self.put_node(node);
        }
        let template = self.state.host_volume(&source.id).map(|row| HostVolume::clone(row)).unwrap_or_default();
        let mut row = HostVolume { capabilities: template.capabilities, ..HostVolume::default() };
        row.canonicalize(floe_model::host_volume::VolumeOperation::Create);
        self.put_host_volume(HostVolume { id, name, namespace, node_id, state: HostVolumeState::Ready, ..row });
    }
}
