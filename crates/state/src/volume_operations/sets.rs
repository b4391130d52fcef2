//! Which volumes are saved together, and which operations must not stop tasks at the same time.

use super::DataChange;
use crate::versions;
use crate::{State, known_volumes::KnownVolume};
use floe_model::{
    Allocation,
    volume_operation::{DataOperation, HoldReason, OperationKind, OperationPhase, VolumeRef},
};
use std::{collections::BTreeSet, sync::Arc};

impl DataChange {
    /// Starts one operation, or several as a set.
    pub fn start(operations: Vec<DataOperation>, is_privileged: bool) -> Self {
        match <[DataOperation; 1]>::try_from(operations) {
            Ok([operation]) => Self::Start { operation: Box::new(operation), is_privileged },
            Err(operations) => Self::StartSet { operations, is_privileged },
        }
    }

    /// Whether this makes a live backup a dump or a `stop` backup, which needs [`floe_model::DATA_SAFETY_SINCE`].
    pub(crate) fn changes_method(&self) -> bool {
        matches!(self, Self::Advance(advance) if advance.policy.is_some() || advance.stops_for_database)
    }

    /// Whether it records the time that the recovery of an archive has reached.
    pub(crate) fn compares_archive(&self) -> bool {
        matches!(self, Self::Advance(advance) if advance.reached.is_some())
    }
}

impl State {
    /// The other volumes of the node that are saved with `volume`: those that the same block covers for the same allocation or, without a
    /// block, those that have the same writers, or had them until a purge.
    pub fn saved_with(&self, volume: &VolumeRef) -> Vec<VolumeRef> {
        let mut others = self.volumes_on(Some(&volume.node_id));
        // Only a policy puts a CSI volume into a set.
        let covered = self.csi_data_volumes().into_iter().filter(|known| known.policy.is_some() && known.volume.node_id == volume.node_id);
        others.extend(covered.map(|known| (known.volume.key(), known)));
        let writers = |known: &KnownVolume| -> BTreeSet<_> {
            match known.policy.as_ref().filter(|policy| !policy.is_default) {
                Some(policy) => [(policy.job.key(), policy.alloc_name.clone())].into(),
                None if known.users.is_empty() => {
                    self.claims_on(&known.volume.key()).iter().map(|claim| (claim.job_key(), claim.alloc_name.clone())).collect()
                }
                None => known.users.iter().filter(|user| user.writes).map(|user| (user.job.clone(), user.alloc_name.clone())).collect(),
            }
        };
        let is_own = |known: &KnownVolume| writers(known).iter().any(|(job, _)| job.namespace == volume.namespace);
        let own = others.remove(&volume.key()).filter(|own| self.cluster_version() >= versions::VOLUME_SETS_SINCE && is_own(own));
        let Some(own) = own else { return Vec::new() };
        let is_member = |other: &KnownVolume| {
            let is_moved = other.hold.as_ref().is_some_and(|hold| hold.reason == HoldReason::Moved);
            !is_moved
                && !other.volume.name.contains("${")
                && other.policy.as_ref().map(|policy| policy.is_default) == own.policy.as_ref().map(|policy| policy.is_default)
                && writers(other) == writers(&own)
        };
        others.into_values().filter(is_member).map(|other| VolumeRef { namespace: volume.namespace.clone(), ..other.volume }).collect()
    }

    /// The other operations of an operation's set, including those that have ended.
    pub fn rest_of_set<'a>(&'a self, operation: &'a DataOperation) -> impl Iterator<Item = &'a Arc<DataOperation>> {
        let all = operation.set.iter().flat_map(|_| self.data_operations());
        all.filter(|other| other.set == operation.set && other.id != operation.id)
    }

    /// Whether a backup must not stop its users yet, because another operation has stopped an allocation of the same group.
    pub fn awaits_turn(&self, operation: &DataOperation) -> bool {
        if operation.kind != OperationKind::Backup || self.rest_of_set(operation).any(|other| !other.hold_time.is_never()) {
            return false;
        }
        let group = |alloc: &Arc<Allocation>| (alloc.job_key(), alloc.task_group.clone());
        let own: BTreeSet<_> = self.allocs_mounting(&operation.volume.key()).filter(|alloc| !alloc.is_terminal()).map(group).collect();
        let keeps_down = |other: &&Arc<DataOperation>| other.release_time.is_never() || other.phase == OperationPhase::Resume;
        let others = self.running_data_operations().filter(|other| other.id != operation.id).filter(keeps_down);
        others.flat_map(|other| &other.stopped).filter_map(|id| self.alloc(id)).any(|alloc| own.contains(&group(alloc)))
    }
}
