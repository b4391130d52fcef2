//! Warnings for a job registration that would start an allocation without the volume data that its predecessor wrote.

use floe_model::{
    Job, NodeId, TaskGroup, Timestamp,
    data_volume::{DataVolume, Mobility, is_local, shared_volumes},
    host_volume::VolumeClaim,
    ids::{alloc_index, alloc_name, short},
};
use floe_state::{State, host_volumes::PendingAlloc};
use std::collections::BTreeSet;

/// How many allocations the warnings list by name.
const MAX_NAMED: usize = 5;

/// One warning for each volume whose data the canonicalized `job` would stop using if registered. May do a dry run of the scheduler.
pub fn data_left_behind(view: &State, job: &Job, now: Timestamp, seed: (u64, u64)) -> Vec<String> {
    data_left_by_upgrade(view, job, None, now, seed)
}

/// The same, in a release that loads the data of the volume `upgraded` into its successor.
pub fn data_left_by_upgrade(view: &State, job: &Job, upgraded: Option<&str>, now: Timestamp, seed: (u64, u64)) -> Vec<String> {
    let mut lines: Vec<String> = job.task_groups.iter().flat_map(|group| changed_source_warning(view, job, group, upgraded)).collect();
    lines.extend(job.task_groups.iter().flat_map(|group| failover_warning(view, job, group)));
    lines.extend(job.task_groups.iter().filter_map(|group| super::renames::unused_data_warning(view, job, group)));
    lines.extend(job.task_groups.iter().filter_map(|group| unreported_node_warning(view, job, group)));
    lines.extend(job.task_groups.iter().flat_map(|group| copy_warnings(view, job, group)).take(MAX_NAMED));
    if !job.task_groups.iter().any(|group| may_move(view, job, group)) {
        return lines;
    }
    // Remove the update strategy, so that a single scheduler run places every replacement.
    let mut without_rollout = Job { update: None, ..job.clone() };
    without_rollout.task_groups.iter_mut().for_each(|group| group.update = None);
    // Ignore a refusal here; the real registration reports it.
    let Ok(crate::Preview { placed, failed, .. }) = crate::preview(view, &without_rollout, now, seed) else { return lines };
    let mut moves = Vec::new();
    for alloc in &placed {
        let Some(group) = job.group(&alloc.task_group) else { continue };
        for data in view.data_locations(PendingAlloc { job, group, name: &alloc.name }).iter().filter(|data| *data.node != alloc.node_id) {
            let from = node_name(view, data.node).unwrap_or(&data.claim.node_name);
            moves.push(format!(
                "{} leaves node {from} without the data in {}, which stays there{}",
                alloc.name,
                data.volume,
                fence_note(view, data.node)
            ));
        }
    }
    for group in job.task_groups.iter().filter(|group| failed.contains_key(&group.name)) {
        let names = (0..group.count()).map(|index| alloc_name(&job.id, &group.name, index));
        for name in names.filter(|name| placed.iter().all(|alloc| alloc.name != *name)) {
            for data in view.data_locations(PendingAlloc { job, group, name: &name }).iter().filter(|data| data.claim.released) {
                let (volume, node, note) = (&data.volume, &data.claim.node_name, fence_note(view, data.node));
                moves.push(format!(
                    "{name} no longer claims {volume} on node {node}, so it may start empty on the first node that fits{note}"
                ));
            }
        }
    }
    let more = moves.len().saturating_sub(MAX_NAMED);
    lines.extend(moves.into_iter().take(MAX_NAMED));
    lines.extend((more > 0).then(|| format!("{more} more volumes are left behind")));
    lines
}

/// Warns of the copies that a lower count leaves, and of a shared volume that has had several since before it was shared.
fn copy_warnings(view: &State, job: &Job, group: &TaskGroup) -> BTreeSet<String> {
    let stored = view.job(&job.key()).and_then(|old| old.group(&group.name)).map_or(0, TaskGroup::count);
    let index = |claim: &VolumeClaim| alloc_index(&claim.alloc_name).unwrap_or(0);
    let claims = view.claims_of_job(&job.key()).filter(|claim| !claim.released && claim.task_group == group.name);
    let (kept, surplus): (Vec<_>, Vec<_>) = claims.partition(|claim| index(claim) < group.count());
    let nodes_of = |claim: &VolumeClaim| {
        kept.iter().filter(|other| other.volume_name == claim.volume_name).map(|other| &other.node_id).collect::<Vec<_>>()
    };
    let shared = shared_volumes(group);
    let mut lines = BTreeSet::new();
    for claim in surplus.iter().filter(|claim| index(claim) < stored && !kept.is_empty() && !nodes_of(claim).contains(&&claim.node_id)) {
        lines.insert(format!(
            "group {:?}: the lower count leaves {} behind, whose files no instance has",
            group.name,
            view.claimed_volume(claim)
        ));
    }
    for claim in kept.iter().filter(|claim| shared.contains(claim.volume_name.as_str()) && nodes_of(claim).first() != Some(&&claim.node_id))
    {
        lines.insert(format!(
            "{} stays on a separate copy, {}: copy its files to the first instance, run floe volume claim delete {}, and stop its allocation",
            claim.alloc_name,
            view.claimed_volume(claim),
            short(&claim.id)
        ));
    }
    lines
}

/// The end of a warning about leaving a node whose tasks cannot be stopped.
fn fence_note(view: &State, id: &NodeId) -> &'static str {
    let is_reachable = view.node(id).is_some_and(|node| !node.status.is_unreachable());
    if is_reachable { "" } else { "; its old node is unreachable, so its tasks may still run there" }
}

fn node_name<'a>(view: &'a State, id: &NodeId) -> Option<&'a str> {
    view.node(id).map(|node| node.name.as_str())
}

fn may_move(view: &State, job: &Job, group: &TaskGroup) -> bool {
    let mut names = (0..group.count()).map(|index| alloc_name(&job.id, &group.name, index));
    names.any(|name| view.data_locations(PendingAlloc { job, group, name: &name }).iter().any(|data| !data.is_required))
}

/// Warns if the group has no claim, and a node may have data that a restored snapshot does not know.
fn unreported_node_warning(view: &State, job: &Job, group: &TaskGroup) -> Option<String> {
    let name = alloc_name(&job.id, &group.name, 0);
    let volume = DataVolume::all(job, group, &name).into_iter().next().filter(|_| view.restored().index > 0)?;
    let node = &view.nodes().find(|node| view.lacks_report_of(node))?.name;
    view.data_locations(PendingAlloc { job, group, name: &name }).is_empty().then(|| {
        format!(
            "group {:?}: node {node} has not reported its volumes since a snapshot was restored, so {volume} may start empty on another \
             node; if its data is on {node}, constrain the job to that node",
            group.name
        )
    })
}

/// Warns if the group's `disconnect` block allows failover to another node although the group's data is node-local.
fn failover_warning(view: &State, job: &Job, group: &TaskGroup) -> Option<String> {
    let is_shared = |volume: &DataVolume| {
        let reports: Vec<bool> = view.nodes().filter_map(|node| is_local(node, &volume.name)).collect();
        !volume.is_named && !reports.is_empty() && !reports.contains(&true)
    };
    let volumes = DataVolume::all(job, group, &alloc_name(&job.id, &group.name, 0));
    let volume = volumes.iter().find(|volume| volume.mobility(group) == Mobility::OnNodeLoss && !is_shared(volume))?;
    Some(format!(
        "group {:?}: if its node is lost, the disconnect block starts it on another node without the data in {volume}; to wait for the node \
         instead, set replace = false in that block",
        group.name
    ))
}

/// Warns if the group switches to a new volume from one that it wrote to before.
fn changed_source_warning(view: &State, job: &Job, group: &TaskGroup, upgraded: Option<&str>) -> Option<String> {
    let (stored, name) = (view.job(&job.key())?, alloc_name(&job.id, &group.name, 0));
    let (mut old, new) = (DataVolume::all(stored, stored.group(&group.name)?, &name), DataVolume::all(job, group, &name));
    old.retain(|volume| Some(volume.name.as_str()) != upgraded);
    let dumped = group.backup.as_ref().and_then(|block| block.dumped(group, &name));
    let mut restored = view.volume_statuses().filter(|status| status.restored.is_some() && status.volume.namespace == job.namespace);
    if dumped.is_some_and(|data| !old.contains(&data) && restored.any(|status| status.volume.is_named_by(&data))) {
        return None;
    }
    let only_in = |one: &[DataVolume], other: &[DataVolume]| {
        let names = one.iter().filter(|a| !other.iter().any(|b| (a.is_named, &a.name) == (b.is_named, &b.name))).map(ToString::to_string);
        Some(names.collect::<Vec<_>>().join(" and ")).filter(|names| !names.is_empty())
    };
    Some(format!("group {:?} changes from {} to {}; the data is not copied", group.name, only_in(&old, &new)?, only_in(&new, &old)?))
}
