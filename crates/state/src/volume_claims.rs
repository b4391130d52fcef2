//! Volume claims: where the data for an allocation name is, and whether a replacement must be placed there.
//!
//! A claim outlives allocations, nodes and the garbage collection of its job. A released claim remains as a preference, so that data is
//! left behind only when its node cannot take the allocation, and the user can be warned.

use crate::versions;
use crate::{
    State,
    host_volumes::{ClaimKey, PendingAlloc},
};
use floe_model::{
    Allocation, JobKey, NodeId,
    data_volume::{DataVolume, Mobility},
    host_volume::VolumeClaim,
    ids::alloc_index,
    volume_operation::HoldReason,
};
use std::sync::Arc;

/// The maximum number of claims kept for removed jobs. Beyond it, released claims are evicted first, then the oldest.
pub const MAX_RETAINED_CLAIMS: usize = 16_384;

/// Where an allocation's data is.
#[derive(Clone, Debug)]
pub struct DataLocation<'a> {
    /// The volume that the job requests.
    pub volume: DataVolume,
    /// The claim on the volume.
    pub claim: &'a VolumeClaim,
    /// The node that has the data. The node may no longer exist.
    pub node: &'a NodeId,
    /// Whether the allocation must run on that node. Otherwise the node is only preferred.
    pub is_required: bool,
}

impl State {
    /// A job's claims, including released ones.
    pub fn claims_of_job<'a>(&'a self, job: &JobKey) -> impl Iterator<Item = &'a Arc<VolumeClaim>> + use<'a> {
        let (first, job) = (ClaimKey::new(job, "", ""), job.clone());
        self.volume_claims.range(first..).map(|(_, claim)| claim).take_while(move |c| c.job_id == job.id && c.namespace == job.namespace)
    }

    /// The data locations of the volumes that `pending` writes. Volumes without a claim are omitted.
    pub fn data_locations(&self, pending: PendingAlloc<'_>) -> Vec<DataLocation<'_>> {
        if self.cluster_version() < versions::DATA_CLAIMS {
            return Vec::new();
        }
        DataVolume::all(pending.job, pending.group, pending.name).into_iter().filter_map(|volume| self.locate(pending, volume)).collect()
    }

    fn locate(&self, pending: PendingAlloc<'_>, volume: DataVolume) -> Option<DataLocation<'_>> {
        let job = pending.job.key();
        let own = self.volume_claims.get(&ClaimKey::for_volume(&job, pending.name, &volume));
        // Renaming a group changes its allocation names, so fall back to a claim of a removed group with the same volume and allocation
        // index.
        let is_inherited = |claim: &&Arc<VolumeClaim>| {
            pending.job.group(&claim.task_group).is_none()
                && volume.matches(claim)
                && alloc_index(&claim.alloc_name) == alloc_index(pending.name)
        };
        let in_job = own.or_else(|| self.claims_of_job(&job).filter(is_inherited).max_by_key(|claim| claim.modify_index));
        let binds = own.is_some() || self.cluster_version() >= versions::MARKS_SINCE;
        let (claim, is_binding) = in_job.map(|claim| (claim, binds)).or_else(|| self.abandoned_claim(pending, &volume))?;
        let node = self.host_volume(&claim.volume_id).map_or(&claim.node_id, |row| &row.node_id);
        let must_stay = match volume.mobility(pending.group) {
            Mobility::Pinned => true,
            Mobility::OnNodeLoss => self.node(node).is_some_and(|node| !node.status.is_unreachable()),
            Mobility::Free => false,
        };
        // An allocation that could start elsewhere still waits out an operation, or each backup that stops it would cost it its data.
        let waits_for_operation = self.node(node).is_some_and(|node| !node.status.is_unreachable())
            && self.volume_hold(&self.claimed_volume(claim).key()).is_some_and(|hold| hold.reason == HoldReason::Operation);
        Some(DataLocation { volume, claim, node, is_required: waits_for_operation || (must_stay && is_binding && !claim.released) })
    }

    /// The latest claim that a stopped or removed job has on a volume which no job has taken since: `pending` may be that job under a new
    /// name. It is binding unless such claims are on several nodes.
    fn abandoned_claim(&self, pending: PendingAlloc<'_>, volume: &DataVolume) -> Option<(&Arc<VolumeClaim>, bool)> {
        let job = pending.job.key();
        let has_own_data = || self.claims_of_job(&job).any(|claim| claim.alloc_name == pending.name);
        if self.cluster_version() < versions::MARKS_SINCE || !pending.job.parent_id.is_empty() || has_own_data() {
            return None;
        }
        let is_alike = |claim: &&Arc<VolumeClaim>| {
            volume.matches(claim) && claim.namespace == job.namespace && alloc_index(&claim.alloc_name) == alloc_index(pending.name)
        };
        let is_stopped = |claim: &&Arc<VolumeClaim>| claim.job_id != job.id && self.job(&claim.job_key()).is_none_or(|other| other.stop);
        let (mut abandoned, used): (Vec<_>, Vec<_>) = self.volume_claims().filter(is_alike).partition(is_stopped);
        let is_taken = |old: &VolumeClaim| {
            let is_service = |new: &VolumeClaim| self.job(&new.job_key()).is_some_and(|job| !job.job_type.is_batch());
            used.iter().any(|new| new.node_id == old.node_id && new.create_index > old.modify_index && is_service(new))
        };
        abandoned.retain(|claim| !is_taken(claim));
        let latest = *abandoned.iter().max_by_key(|claim| (!claim.released, claim.modify_index))?;
        Some((latest, abandoned.iter().all(|claim| claim.released || claim.node_id == latest.node_id)))
    }

    /// Whether a claim keeps the replacement of `alloc` on its node.
    pub(crate) fn is_pinned(&self, alloc: &Allocation) -> bool {
        let Some(job) = self.job(&alloc.job_key()) else { return false };
        let locations = job.group(&alloc.task_group).map(|group| self.data_locations(PendingAlloc { job, group, name: &alloc.name }));
        locations.into_iter().flatten().any(|location| location.is_required && *location.node == alloc.node_id)
    }
}
