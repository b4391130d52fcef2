//! Keeps a job that only reads a named volume with the copy that another job writes. Any other node would give it an empty volume.

use crate::feasible::{condition::Condition, is_in_datacenter_and_pool};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobStatus, JobType, Node, NodeId, TaskGroup, Timestamp,
    data_volume::{DataVolume, mounted_named_volumes},
    disconnect::group_of,
    group::Constraint,
    host_volume::VolumeClaim,
    ids::{alloc_index, alloc_name},
};
use floe_state::{State, host_volumes::PendingAlloc};
use std::collections::BTreeSet;

/// The only nodes on which an allocation finds the data of a volume that it has no claim on.
#[derive(Clone, Debug)]
pub(crate) struct DataNodes {
    /// Empty while it has to wait for the volume.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Why the other nodes are left out.
    pub(crate) reason: String,
}

/// The named volumes that the named allocation mounts, and does not write. Only a node can resolve a name with a variable.
pub fn read_volumes(group: &TaskGroup, alloc_name: &str) -> Vec<DataVolume> {
    let mut names: BTreeSet<_> = group.tasks.iter().flat_map(|task| mounted_named_volumes(task, alloc_name)).collect();
    if names.is_empty() {
        return Vec::new();
    }
    for (written, _) in DataVolume::written(group, alloc_name).iter().filter(|(volume, _)| volume.is_named) {
        names.remove(&written.name);
    }
    let named = |name| DataVolume { name, is_named: true, is_sticky: false, is_csi: false };
    names.into_iter().filter(|name| !name.contains("${")).map(named).collect()
}

fn writes(group: &TaskGroup, alloc_name: &str, volume: &DataVolume) -> bool {
    DataVolume::written(group, alloc_name).iter().any(|(own, _)| own == volume)
}

/// Where `pending` finds each volume that it only reads. `placed` are the plan's placements, which have no claims yet.
pub(crate) fn of_reader(view: &State, pending: PendingAlloc<'_>, placed: &[Allocation]) -> Vec<DataNodes> {
    read_volumes(pending.group, pending.name).iter().filter_map(|volume| locate(view, pending, placed, volume)).collect()
}

/// `None` if no job writes the volume, or the reader's constraints choose other nodes.
fn locate(view: &State, pending: PendingAlloc<'_>, placed: &[Allocation], volume: &DataVolume) -> Option<DataNodes> {
    let job = pending.job;
    let claims: Vec<&VolumeClaim> =
        view.volume_claims().map(|claim| &**claim).filter(|claim| claim.namespace == job.namespace && volume.matches(claim)).collect();
    let claimed = |counts: &dyn Fn(&VolumeClaim) -> bool| -> Vec<(&NodeId, &str)> {
        claims.iter().filter(|claim| counts(claim)).map(|claim| (&claim.node_id, claim.node_name.as_str())).collect()
    };
    let is_writer = |alloc: &&Allocation| job.group(&alloc.task_group).is_some_and(|group| writes(group, &alloc.name, volume));
    let mut copies = claimed(&|claim| is_in_use(view, claim, volume));
    copies.extend(placed.iter().filter(is_writer).map(|alloc| (&alloc.node_id, alloc.node_name.as_str())));
    // The writer is stopped, or is a periodic job between its runs.
    if copies.is_empty() {
        copies = claimed(&|claim| !claim.released);
    }
    if copies.is_empty() {
        copies.extend(view.planned_volume(&job.namespace, volume).map(|planned| (&planned.node_id, planned.node_name.as_str())));
    }
    if copies.is_empty() {
        if let Some(writer) = awaited_writer(view, pending, volume) {
            let reason = format!("missing {volume} (job {:?}, which writes it, has no node yet)", writer.id.as_str());
            return (!names_node(pending)).then(|| DataNodes { nodes: BTreeSet::new(), reason });
        }
        // A restore has made the volume, or its writer was purged.
        copies = claimed(&|claim| view.node(&claim.node_id).is_some_and(|node| !node.status.is_unreachable()));
    }
    let is_allowed = |id: &NodeId| view.node(id).map_or_else(|| !names_node(pending), |node| allows(pending, node));
    if !copies.iter().any(|(id, _)| is_allowed(id)) {
        return None;
    }
    let names = Vec::from_iter(copies.iter().map(|(_, name)| *name).collect::<BTreeSet<_>>()).join(", ");
    let reason = format!("missing {volume} (it is written on node {names}; to read another copy, constrain the job to that copy's node)");
    Some(DataNodes { nodes: copies.into_iter().map(|(id, _)| id.clone()).collect(), reason })
}

/// Whether the claim's allocation writes the volume, or will again.
fn is_in_use(view: &State, claim: &VolumeClaim, volume: &DataVolume) -> bool {
    let job = view.job(&claim.job_key()).filter(|job| !job.stop && job.status != JobStatus::Dead);
    let group = job.and_then(|job| job.group(&claim.task_group)).filter(|group| alloc_index(&claim.alloc_name) < Some(group.count()));
    let is_binding = !claim.released || view.alloc(&claim.alloc_id).is_some_and(|alloc| !alloc.is_terminal());
    is_binding && group.is_some_and(|group| writes(group, &claim.alloc_name, volume))
}

/// A job that is going to write the volume, unless that job waits for the reader. A system job has a copy on every node.
fn awaited_writer<'s>(view: &'s State, pending: PendingAlloc<'_>, volume: &DataVolume) -> Option<&'s Job> {
    let reader = pending.job;
    let is_due =
        |job: &&Job| job.namespace == reader.namespace && !job.is_template() && !job.job_type.is_system() && job.status != JobStatus::Dead;
    let will_write = |job: &Job, group: &TaskGroup| {
        let waits_for_reader = view.blocking_dependency(job, group).is_some()
            && (job.id == reader.id || job.job_dependencies().any(|dependency| reader.id == *dependency.job));
        group.count() > 0 && !waits_for_reader && writes(group, &alloc_name(&job.id, &group.name, 0), volume)
    };
    view.jobs_that_write_volumes().map(|job| &**job).filter(is_due).find(|job| job.task_groups.iter().any(|group| will_write(job, group)))
}

fn constraints<'a>(pending: PendingAlloc<'a>) -> impl Iterator<Item = &'a Constraint> {
    let PendingAlloc { job, group, .. } = pending;
    job.constraints.iter().chain(&group.constraints).chain(group.tasks.iter().flat_map(|task| &task.constraints))
}

/// Whether the job's file lets it run on the node. A node that only lacks a driver or capacity is waited for.
fn allows(pending: PendingAlloc<'_>, node: &Node) -> bool {
    is_in_datacenter_and_pool(pending.job, node) && constraints(pending).filter_map(Condition::from_constraint).all(|own| own.holds(node))
}

fn names_node(pending: PendingAlloc<'_>) -> bool {
    constraints(pending).any(|constraint| constraint.l_target.starts_with("${node.unique.") && constraint.operand == "=")
}

/// A service's allocation that reads an empty or abandoned copy, and whose replacement would find room beside the written one. It has
/// started before the writer, or under an earlier version of floe.
pub fn misplaced_reader(view: &State, now: Timestamp) -> Option<&Allocation> {
    let namespaces: BTreeSet<_> = view.volume_claims().filter(|claim| claim.named_volume).map(|claim| &claim.namespace).collect();
    let is_reader = |job: &&Job| {
        job.job_type == JobType::Service && !job.stop && job.task_groups.iter().any(|group| !read_volumes(group, "").is_empty())
    };
    let is_settled = |alloc: &&Allocation| {
        alloc.client_status == AllocClientStatus::Running && !alloc.is_terminal() && alloc.desired_transition.migrate != Some(true)
    };
    let is_misplaced = |alloc: &&Allocation| {
        let pending = alloc.job.as_deref().zip(group_of(alloc)).map(|(job, group)| PendingAlloc { job, group, name: &alloc.name });
        pending.is_some_and(|pending| of_reader(view, pending, &[]).iter().any(|data| !data.nodes.contains(&alloc.node_id)))
    };
    let readers = namespaces.into_iter().flat_map(|namespace| view.jobs_in(namespace)).filter(is_reader);
    let allocs = readers.flat_map(|job| view.allocs_of_job(&job.key())).map(|alloc| &**alloc);
    allocs.filter(is_settled).filter(is_misplaced).find(|alloc| super::room::can_move(view, alloc, now))
}
