//! Holds, which keep all allocations from mounting a volume. The scheduler and plan apply both enforce them.

use crate::versions;
use crate::{State, host_volumes::PendingAlloc};
use floe_model::{
    AllocClientStatus, Allocation, JobKey, NodeId,
    csi::CsiUse,
    data_volume::mounted_named_volumes,
    disconnect::group_of,
    host_volume::VolumeClaim,
    ids::alloc_index,
    resources::Amounts,
    task::LifecycleHook,
    volume::HOST_VOLUME,
    volume_operation::{HoldReason, PAUSE_ATTRIBUTE, VolumeHold, VolumeKey, VolumeKind, VolumeRef},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The volumes that `pending` would mount on `node`, writable or not.
pub fn mounted_volumes(pending: PendingAlloc<'_>, node: &NodeId) -> Vec<VolumeKey> {
    let key = |named_in, name| VolumeKey { node: node.clone(), named_in, name };
    let requests = pending.group.volumes.values().filter(|request| request.volume_type == HOST_VOLUME);
    let host = requests.map(|request| key(None, request.source_of(alloc_index(pending.name))));
    let named = pending
        .group
        .tasks
        .iter()
        .flat_map(|task| mounted_named_volumes(task, pending.name))
        .map(|name| key(Some(pending.job.namespace.clone()), name));
    host.chain(named).chain(csi_volumes(pending)).collect()
}

fn csi_volumes(pending: PendingAlloc<'_>) -> impl Iterator<Item = VolumeKey> {
    let uses = pending.group.volumes.values().filter_map(move |request| CsiUse::of(request, &pending.job.namespace, pending.name));
    uses.map(|used| VolumeKey::of_csi(used.key))
}

/// The volumes that an allocation mounts.
pub fn mounted_by(alloc: &Allocation) -> Vec<VolumeKey> {
    let pending = alloc.job.as_deref().zip(group_of(alloc)).map(|(job, group)| PendingAlloc { job, group, name: &alloc.name });
    pending.map(|pending| mounted_volumes(pending, &alloc.node_id)).unwrap_or_default()
}

impl State {
    /// All holds, by node.
    pub fn volume_holds(&self) -> impl Iterator<Item = &Arc<VolumeHold>> {
        self.volume_holds.values()
    }

    /// The hold on a volume.
    pub fn volume_hold(&self, key: &VolumeKey) -> Option<&Arc<VolumeHold>> {
        self.volume_holds.get(key)
    }

    /// A hold that keeps `pending` from running on `node`.
    pub fn blocking_hold(&self, pending: PendingAlloc<'_>, node: &NodeId) -> Option<&Arc<VolumeHold>> {
        if let Some(hold) = csi_volumes(pending).find_map(|key| self.volume_hold(&key)) {
            return Some(hold);
        }
        let first = VolumeKey { node: node.clone(), ..VolumeKey::default() };
        // Most nodes have no hold, and listing a group's named volumes takes longer than this lookup.
        self.volume_holds.range(first..).next().filter(|(key, _)| key.node == *node)?;
        mounted_volumes(pending, node).iter().find_map(|key| self.volume_hold(key))
    }

    /// The allocations that mount a volume, including those that have ended.
    pub(crate) fn allocs_mounting<'a>(&'a self, key: &VolumeKey) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        let on_node = || self.allocs_of_node(&key.node).filter(|alloc| mounted_by(alloc).contains(key)).collect();
        key.csi().map_or_else(on_node, |key| self.csi_users(&key)).into_iter()
    }

    /// The allocations that mount a volume, and have neither ended nor paused.
    pub fn running_users<'a>(&'a self, key: &VolumeKey) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.allocs_mounting(key).filter(|alloc| alloc.holds_resources() && !alloc.is_paused())
    }

    /// Whether an operation pauses the allocation, rather than ending it. A poststop task must run before the data is read, and a batch job's
    /// time limit would run out during a pause.
    pub(crate) fn can_pause(&self, alloc: &Allocation) -> bool {
        self.cluster_version() >= versions::VOLUME_SETS_SINCE
            && !alloc.is_terminal()
            && alloc.client_status == AllocClientStatus::Running
            && self.node(&alloc.node_id).is_some_and(|node| !node.status.is_unreachable() && node.attributes.contains_key(PAUSE_ATTRIBUTE))
            && alloc.job.as_ref().is_some_and(|job| !job.job_type.is_batch())
            && group_of(alloc).is_some_and(|group| group.tasks.iter().all(|task| task.hook() != Some(LifecycleHook::Poststop)))
    }

    /// The resources, by node, of the allocations that an operation stopped and that are waiting to start there again. Those of `except` are
    /// left out. Without this, queued work would take the capacity during each backup.
    pub fn reserved_for_held(&self, except: &JobKey) -> BTreeMap<NodeId, Amounts> {
        let stopping = self.data_operations().filter(|operation| !operation.hold_time.is_never());
        let returning = stopping.filter(|operation| !(operation.takes_over && operation.is_committed));
        let nodes: BTreeSet<&NodeId> = returning.map(|operation| &operation.volume.node_id).collect();
        let is_waiting = |alloc: &&Arc<Allocation>| {
            let is_retired = |key: &VolumeKey| self.volume_hold(key).is_some_and(|hold| hold.reason != HoldReason::Operation);
            alloc.is_stopped_by_hold()
                && alloc.next_allocation.is_empty()
                && alloc.job_key() != *except
                && self.open_evals_of_job(&alloc.job_key()).next().is_some()
                && !mounted_by(alloc).iter().any(is_retired)
        };
        let mut reserved = BTreeMap::<NodeId, Amounts>::new();
        for alloc in nodes.into_iter().flat_map(|node| self.allocs_of_node(node)).filter(is_waiting) {
            let sum = reserved.entry(alloc.node_id.clone()).or_default();
            *sum = sum.plus(alloc.allocated_resources.unpack().amounts());
        }
        reserved
    }

    /// The volume that a claim refers to.
    pub fn claimed_volume(&self, claim: &VolumeClaim) -> VolumeRef {
        let node_id = self.host_volume(&claim.volume_id).map_or(&claim.node_id, |row| &row.node_id);
        VolumeRef {
            namespace: claim.namespace.clone(),
            kind: match (claim.named_volume, claim.volume_id.is_empty()) {
                (true, _) => VolumeKind::Named,
                (false, true) => VolumeKind::Static,
                (false, false) => VolumeKind::Dynamic,
            },
            name: claim.volume_name.clone(),
            node_id: node_id.clone(),
            node_name: self.node(node_id).map_or(&claim.node_name, |node| &node.name).clone(),
            id: claim.volume_id.clone(),
        }
    }

    /// The claims on a volume, including released ones.
    pub(crate) fn claims_on(&self, key: &VolumeKey) -> Vec<Arc<VolumeClaim>> {
        let is_match = |claim: &&Arc<VolumeClaim>| claim.volume_name == key.name && self.claimed_volume(claim).key() == *key;
        self.volume_claims().filter(is_match).cloned().collect()
    }
}
