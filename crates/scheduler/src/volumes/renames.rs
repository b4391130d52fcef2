//! A job that may be another one under a new name, although it does not inherit that job's claims.

use crate::feasible::{Requirements, cache::FeasibilityCache, is_in_datacenter_and_pool};
use floe_model::{
    Job, JobType, TaskGroup,
    data_volume::{DataVolume, Mobility, shared_volumes},
    host_volume::{AccessMode, VolumeClaim},
    ids::{alloc_index, alloc_name},
};
use floe_state::{State, host_volumes::PendingAlloc, volume_claims::DataLocation};

/// Where the data of `pending` is. A new single writer is bound to the static volume of a running service, which would otherwise push it
/// onto another node's empty one. Dynamic volumes are exempt: unrelated jobs use single-writer mode to get one each.
pub(crate) fn expected_data<'a>(view: &'a State, pending: PendingAlloc<'_>) -> Vec<DataLocation<'a>> {
    let PendingAlloc { job, group, name } = pending;
    let mut known = view.data_locations(pending);
    let shared = shared_volumes(group);
    for volume in DataVolume::all(job, group, name) {
        if volume.is_named
            && shared.contains(volume.name.as_str())
            && !known.iter().any(|data| data.volume == volume && !data.claim.released)
            && let Some(claim) = shared_copy(view, job, &volume)
        {
            known.retain(|data| data.volume != volume);
            known.push(DataLocation { volume: volume.clone(), claim, node: &claim.node_id, is_required: true });
        }
        if volume.is_named
            && known.iter().all(|data| data.volume != volume)
            && let Some(claim) = existing_copy(view, pending, &volume)
        {
            known.push(DataLocation { volume, claim, node: &claim.node_id, is_required: true });
        }
    }
    let is_settled = known.iter().any(|data| data.is_required || data.claim.job_id == job.id);
    if is_settled || group.volumes.is_empty() || job.job_type != JobType::Service {
        return known;
    }
    let written = DataVolume::written(group, name).into_iter();
    let mut exclusive = written.filter(|(volume, mode)| *mode == AccessMode::SingleWriter && volume.mobility(group) == Mobility::Pinned);
    let awaited = exclusive.find_map(|(volume, _)| {
        let mut claims = claims_of_others(view, pending, &volume).into_iter();
        let claim = claims.find(|claim| claim.volume_id.is_empty() && is_used_by_service(view, claim))?;
        Some(vec![DataLocation { volume, claim, node: &claim.node_id, is_required: true }])
    });
    awaited.unwrap_or(known)
}

/// Where the other writers of a shared volume are.
fn shared_copy<'a>(view: &'a State, job: &Job, volume: &DataVolume) -> Option<&'a VolumeClaim> {
    let claims = view.volume_claims().filter(|claim| claim.namespace == job.namespace && volume.matches(claim) && !claim.released);
    claims.min_by_key(|claim| (claim.job_id != job.id, alloc_index(&claim.alloc_name), claim.create_index)).map(|claim| &**claim)
}

/// Where a named volume that is new to `pending` already is: with another job of its app, or where a restore has put its only copy.
fn existing_copy<'a>(view: &'a State, pending: PendingAlloc<'_>, volume: &DataVolume) -> Option<&'a VolumeClaim> {
    let job = pending.job;
    if volume.mobility(pending.group) != Mobility::Pinned {
        return None;
    }
    // The other members are cloned from the first.
    if pending.group.is_replicated_database() && alloc_index(pending.name) > Some(0) {
        return None;
    }
    let mut claims = view.volume_claims().filter(|claim| claim.namespace == job.namespace && volume.matches(claim)).peekable();
    let first = claims.next()?;
    if first.job_id.is_empty() && view.node(&first.node_id).is_some() && claims.peek().is_none() {
        return Some(first);
    }
    // The release has chosen one node for all of its jobs, and the volume is there by now.
    if let Some(planned) = view.planned_volume(&job.namespace, volume).filter(|_| pending.group.count() == 1)
        && let Some(claim) = std::iter::once(first).chain(claims).find(|claim| claim.node_id == planned.node_id)
    {
        return Some(claim);
    }
    let app = job.app()?;
    claims_of_others(view, pending, volume)
        .into_iter()
        .find(|claim| view.job(&claim.job_key()).is_some_and(|other| other.app() == Some(app)))
}

/// Warns if a purged job returns to its earlier data although a stopped job claims the volume on another node. Either may be the right one.
pub(super) fn unused_data_warning(view: &State, job: &Job, group: &TaskGroup) -> Option<String> {
    let name = alloc_name(&job.id, &group.name, 0);
    let pending = PendingAlloc { job, group, name: &name };
    let locations = view.data_locations(pending);
    locations.iter().filter(|data| data.claim.released && data.claim.job_id == job.id).find_map(|data| {
        let mut claims = claims_of_others(view, pending, &data.volume).into_iter();
        let other = claims.find(|claim| claim.node_id != *data.node && view.job(&claim.job_key()).is_none_or(|owner| owner.stop))?;
        Some(format!(
            "{name} prefers its earlier {} on node {}; to use the data of stopped job {:?} instead, constrain it to node {}",
            data.volume,
            data.claim.node_name,
            other.job_id.as_str(),
            other.node_name
        ))
    })
}

/// The claims of the namespace's other jobs for the same volume name and allocation index, on nodes that meet the job's requirements.
fn claims_of_others<'a>(view: &'a State, pending: PendingAlloc<'_>, volume: &DataVolume) -> Vec<&'a VolumeClaim> {
    let PendingAlloc { job, group, name } = pending;
    let mut cache = FeasibilityCache::default();
    let requirements = Requirements::new(job, group, &mut cache);
    view.volume_claims()
        .map(|claim| &**claim)
        .filter(|claim| !claim.released && claim.namespace == job.namespace && claim.job_id != job.id)
        .filter(|claim| volume.matches(claim) && alloc_index(&claim.alloc_name) == alloc_index(name))
        .filter(|claim| {
            let node = view.node(&claim.node_id);
            node.is_some_and(|node| is_in_datacenter_and_pool(job, node) && requirements.filter_reason(node, None, &mut cache).is_none())
        })
        .collect()
}

fn is_used_by_service(view: &State, claim: &VolumeClaim) -> bool {
    let job = view.job(&claim.job_key()).filter(|job| !job.stop && job.job_type == JobType::Service);
    let group = job.and_then(|job| job.group(&claim.task_group));
    group.is_some_and(|group| DataVolume::of_group(group, &claim.alloc_name).iter().any(|volume| volume.matches(claim)))
}
