//! Maintains volume claims, which tie an allocation name to the node that has its data. See [`crate::volume_claims`].

use super::writer::Writer;
use crate::versions;
use crate::{host_volumes::ClaimKey, volume_claims::MAX_RETAINED_CLAIMS};
use floe_model::{
    AllocClientStatus, Allocation, JobKey, Nanos, Node, NodeId, Timestamp, VolumeId,
    data_volume::{DataVolume, is_local},
    disconnect::group_of,
    host_volume::VolumeClaim,
    ids::alloc_index,
    volume_operation::VolumeRef,
};
use std::sync::Arc;

/// How long after placement a report that an allocation never started is trusted. A client that lost its state sends the same report for
/// old allocations that did run.
const FIRST_START_WINDOW: Nanos = Nanos::from_mins(30);

impl Writer<'_> {
    pub(super) fn supports_data_claims(&self) -> bool {
        self.state.cluster_version() >= versions::DATA_CLAIMS
    }

    /// Claims an allocation's volumes on its node, replacing any earlier claims for the same allocation name.
    pub(super) fn claim_data(&mut self, alloc: &Allocation) {
        let Some(node) = self.state.node(&alloc.node_id).cloned() else { return };
        let volumes = volumes_of(alloc);
        // Look once for the whole allocation, so that the time does not grow with the square of its volumes.
        let may_inherit =
            !volumes.is_empty() && self.state.claims_of_job(&alloc.job_key()).any(|c| self.is_removed_group(alloc, &c.task_group));
        for volume in volumes {
            match claimable_volume_id(&node, &volume) {
                Some(id) => self.write_claim(alloc, &node, &volume, id, may_inherit),
                // The directory has vanished since the plan was made, and the claim still says where the data belongs.
                None if self.supports_marks() && !node.host_volumes.contains_key(&volume.name) => {}
                None => drop(self.remove::<VolumeClaim>(&key_of(alloc, &volume))),
            }
        }
    }

    /// Gives a restored named volume a released claim without a job. Any other node would create an empty volume for its first user.
    pub(super) fn locate_copy(&mut self, volume: &VolumeRef) {
        if volume.is_named() && self.state.claims_on(&volume.key()).is_empty() {
            let claim = VolumeClaim {
                id: self.ids.next_uuid(),
                namespace: volume.namespace.clone(),
                volume_name: volume.name.clone(),
                named_volume: true,
                node_id: volume.node_id.clone(),
                node_name: volume.node_name.clone(),
                released: true,
                ..VolumeClaim::default()
            };
            self.put_claim(claim);
        }
    }

    fn write_claim(&mut self, alloc: &Allocation, node: &Node, volume: &DataVolume, volume_id: VolumeId, may_inherit: bool) {
        let old = self.state.volume_claims.get(&key_of(alloc, volume)).cloned();
        let old = if old.is_none() && may_inherit { self.take_renamed_claim(alloc, volume) } else { old };
        let (id, create_index) = old.map_or_else(|| (self.ids.next_uuid(), 0), |old| (old.id.clone(), old.create_index));
        self.put_claim(VolumeClaim {
            id,
            namespace: alloc.namespace.clone(),
            job_id: alloc.job_id.clone(),
            task_group: alloc.task_group.clone(),
            alloc_id: alloc.id.clone(),
            alloc_name: alloc.name.clone(),
            volume_id,
            volume_name: volume.name.clone(),
            named_volume: volume.is_named,
            node_id: node.id.clone(),
            node_name: node.name.clone(),
            released: false,
            create_index,
            modify_index: 0,
        });
    }

    /// Removes the claim that an allocation inherits from its group's former name. A revert would otherwise find it, even after the data has
    /// been given up.
    fn take_renamed_claim(&mut self, alloc: &Allocation, volume: &DataVolume) -> Option<Arc<VolumeClaim>> {
        let is_former = |claim: &&Arc<VolumeClaim>| {
            self.is_removed_group(alloc, &claim.task_group) && volume.matches(claim) && alloc_index(&claim.alloc_name) == alloc.index()
        };
        let former = self.state.claims_of_job(&alloc.job_key()).filter(is_former).max_by_key(|claim| claim.modify_index)?.clone();
        self.remove::<VolumeClaim>(&ClaimKey::of(&former))
    }

    fn is_removed_group(&self, alloc: &Allocation, group: &str) -> bool {
        self.supports_marks() && self.state.job(&alloc.job_key()).is_some_and(|job| job.group(group).is_none())
    }

    /// Transfers or removes the claims of an allocation that has just become terminal.
    pub(super) fn update_terminal_claims(&mut self, old: Option<&Allocation>, alloc: &Allocation) {
        let has_changed = |old: &Allocation| old.client_status != alloc.client_status || old.next_allocation != alloc.next_allocation;
        if !self.supports_data_claims() || !alloc.is_terminal() || !old.is_some_and(has_changed) {
            return;
        }
        let is_recent = self.now < Timestamp(alloc.create_time).plus(FIRST_START_WINDOW);
        for volume in volumes_of(alloc) {
            let key = key_of(alloc, &volume);
            let Some(claim) = self.state.volume_claims.get(&key).filter(|claim| claim.alloc_id == alloc.id) else { continue };
            // A replacement can be stopped in favour of the original allocation, which then takes the claims back.
            if let Some(kept) = self.state.alloc(&alloc.next_allocation).filter(|kept| !kept.is_terminal() && kept.name == alloc.name) {
                self.claim_data(&kept.clone());
            } else if claim.create_index == alloc.create_index
                && is_recent
                && never_ran(alloc)
                && !volume.is_sticky
                && !alloc.is_stopped_by_hold()
            {
                // Remove the claim: no data was written, and the node may be the cause of the failure.
                self.remove::<VolumeClaim>(&key);
            }
        }
    }

    /// Updates the claims on a node after it was upgraded or reset, or its storage changed.
    pub(super) fn refresh_claims(&mut self, id: &NodeId) {
        let Some(node) = self.state.node(id).cloned().filter(|_| self.supports_data_claims()) else { return };
        self.inherit_marks(&node);
        self.inherit_volume_records(&node);
        let is_inherited = |claim: &&Arc<VolumeClaim>| {
            claim.node_name == node.name && claim.node_id != node.id && self.state.is_agent_revoked(claim.node_id.as_str())
        };
        let inherited: Vec<_> = self.state.volume_claims().filter(is_inherited).cloned().collect();
        for claim in inherited {
            let claim = VolumeClaim { node_id: node.id.clone(), ..(*claim).clone() };
            self.await_inherited_data(&claim);
            self.put_claim(claim);
        }

        let is_shared = |claim: &&Arc<VolumeClaim>| {
            claim.node_id == node.id && !claim.named_volume && is_local(&node, &claim.volume_name) == Some(false) && !self.is_sticky(claim)
        };
        let shared: Vec<_> = self.state.volume_claims().filter(is_shared).map(|claim| ClaimKey::of(claim)).collect();
        shared.iter().for_each(|key| drop(self.remove::<VolumeClaim>(key)));

        for alloc in self.state.allocs_of_node(id).cloned().collect::<Vec<_>>() {
            for volume in volumes_of(&alloc) {
                let is_missing = self.state.volume_claims.get(&key_of(&alloc, &volume)).is_none_or(|c| c.node_id.is_empty() && !c.released);
                if let Some(id) = claimable_volume_id(&node, &volume)
                    .filter(|_| is_missing && self.has_latest_data(&alloc) && !self.was_deleted(&alloc, &volume))
                {
                    self.write_claim(&alloc, &node, &volume, id, true);
                }
            }
        }
    }

    /// Whether a missing claim is missing because the user has deleted the volume. The next deploy would otherwise make an empty one there.
    fn was_deleted(&self, alloc: &Allocation, volume: &DataVolume) -> bool {
        self.state.cluster_version() >= versions::DATA_STEPS_SINCE && volume.is_named && alloc.is_terminal()
    }

    fn is_sticky(&self, claim: &VolumeClaim) -> bool {
        let Some(job) = self.state.job(&claim.job_key()) else { return false };
        let volumes = job.group(&claim.task_group).map(|group| DataVolume::all(job, group, &claim.alloc_name));
        volumes.into_iter().flatten().any(|volume| volume.is_sticky && volume.matches(claim))
    }

    /// Whether `alloc` is the running allocation with its name, or else the last one that ran.
    fn has_latest_data(&self, alloc: &Allocation) -> bool {
        let job = alloc.job_key();
        let same_name = self.state.allocs_of_job(&job).filter(|other| other.name == alloc.name && !never_ran(other));
        let latest = same_name.max_by_key(|other| (!other.is_canary(), !other.is_terminal(), other.create_index));
        self.state.job(&job).is_some()
            && !self.is_removed_group(alloc, &alloc.task_group)
            && latest.is_some_and(|latest| latest.id == alloc.id)
    }

    /// Releases the matching claims, so that replacements may be placed on another node if the claimed one cannot take them.
    pub(super) fn release_claims(&mut self, matches: impl Fn(&VolumeClaim) -> bool) {
        if !self.supports_data_claims() {
            return self.remove_claims(matches);
        }
        let claims: Vec<_> = self.state.volume_claims().filter(|claim| !claim.released && matches(claim)).cloned().collect();
        claims.iter().for_each(|claim| self.put_claim(VolumeClaim { released: true, ..(**claim).clone() }));
    }

    /// Keeps the claims of a removed job in case it is registered again. The claims of a periodic or dispatched child are removed, because
    /// a child is never registered again.
    pub(super) fn retain_claims(&mut self, job: &JobKey, is_child: bool) {
        if self.state.claims_of_job(job).next().is_none() {
            return;
        }
        if is_child || !self.supports_data_claims() {
            return self.remove_claims(|claim| claim.job_key() == *job);
        }
        if self.state.volume_claims.len() > MAX_RETAINED_CLAIMS {
            let mut retained: Vec<_> = self.state.volume_claims().filter(|c| self.state.job(&c.job_key()).is_none()).cloned().collect();
            retained.sort_by_key(|claim| std::cmp::Reverse((!claim.released, claim.modify_index)));
            retained.iter().skip(MAX_RETAINED_CLAIMS).for_each(|claim| drop(self.remove::<VolumeClaim>(&ClaimKey::of(claim))));
        }
    }
}

fn volumes_of(alloc: &Allocation) -> Vec<DataVolume> {
    alloc.job.as_deref().zip(group_of(alloc)).map(|(job, group)| DataVolume::all(job, group, &alloc.name)).unwrap_or_default()
}

fn key_of(alloc: &Allocation, volume: &DataVolume) -> ClaimKey {
    ClaimKey::for_volume(&alloc.job_key(), &alloc.name, volume)
}

/// The volume ID to store in a claim, which is empty unless the volume is dynamic. `None` if the data is not tied to the node.
fn claimable_volume_id(node: &Node, volume: &DataVolume) -> Option<VolumeId> {
    if volume.is_named {
        return Some(VolumeId::default());
    }
    let id = VolumeId::from(node.host_volumes.get(&volume.name)?.id.as_str());
    // An older client does not report whether a volume is local. Its static volumes are then not claimed: they may be shared storage, and
    // upgrading the client may require a drain.
    (volume.is_sticky || is_local(node, &volume.name).unwrap_or(!id.is_empty())).then_some(id)
}

/// Whether the client reported that the allocation ended before any task started.
fn never_ran(alloc: &Allocation) -> bool {
    matches!(alloc.client_status, AllocClientStatus::Failed | AllocClientStatus::Complete) && {
        let states = alloc.task_states.unpack();
        !states.is_empty() && states.values().all(|task| task.started_at.is_never())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::State;
    use floe_model::{Job, TaskGroup, node::HostVolumeInfo, volume::VolumeRequest};

    #[test]
    fn a_placement_keeps_the_claim_on_a_volume_that_has_just_vanished() {
        let request = VolumeRequest { volume_type: "host".into(), source: "data".into(), sticky: true, ..VolumeRequest::default() };
        let group = TaskGroup { volumes: [("data".into(), request)].into(), ..TaskGroup::default() };
        let alloc = Allocation { job: Some(Arc::new(Job { task_groups: vec![group], ..Job::default() })), ..Allocation::default() };
        for (cluster_version, kept) in [(versions::MARKS_SINCE - 1, 0), (versions::MARKS_SINCE, 1)] {
            let mut state = State::default().with(|state| state.cluster_version = cluster_version);
            let offering = Node { host_volumes: [("data".into(), HostVolumeInfo::default())].into(), ..Node::default() };
            for (node, claims) in [(offering, 1), (Node::default(), kept)] {
                state.set_node(Arc::new(node));
                Writer::outside_log(&mut state, Timestamp::NEVER).claim_data(&alloc);
                assert_eq!(state.volume_claims().count(), claims);
            }
        }
    }
}
