//! Checks, before a volume's data goes to another node, that its jobs could follow it.

use crate::feasible::{Requirements, cache::FeasibilityCache, is_in_datacenter_and_pool, volumes::per_alloc_filter_reason};
use floe_model::{
    JobStatus, Node,
    container::compose::is_compose,
    volume::HOST_VOLUME,
    volume_operation::{VolumeKey, VolumeKind, VolumeRef},
};
use floe_state::{State, host_volumes::PendingAlloc, volume_holds::mounted_volumes};

/// Checks that the jobs that use `source` could run on the node of `target` once that has the data. `together` lists other volumes that are
/// about to go to the same node. For capacity and eligibility, see [`super::check_restart`].
///
/// # Errors
/// Names the first allocation that could not run there, and why.
pub fn check_target(view: &State, source: &VolumeRef, target: &VolumeRef, together: &[VolumeKey]) -> Result<(), String> {
    let node = view.node(&target.node_id).ok_or_else(|| format!("the node of {target} does not exist"))?;
    let underway = view.running_data_operations().filter(|operation| {
        operation.takes_over && operation.error.is_empty() && operation.target.as_ref().is_some_and(|other| other.node_id == node.id)
    });
    let mut arriving: Vec<VolumeKey> = underway.map(|operation| operation.volume.key()).collect();
    arriving.extend(together.iter().cloned().chain([source.key()]));
    for user in view.known_volume(&source.key()).into_iter().flat_map(|known| known.users) {
        let Some(job) = view.job(&user.job) else { continue };
        let Some(group) = job.group(&user.group) else { continue };
        let pending = PendingAlloc { job, group, name: &user.alloc_name };
        // A claim outlives a job version that no longer mounts the volume.
        if !mounted_volumes(pending, &source.node_id).contains(&source.key()) {
            continue;
        }
        if let Some(reason) = obstacle(view, pending, node, &arriving).or_else(|| needs_dynamic_volume(pending, target)) {
            // Another namespace's jobs are not the caller's to see.
            return Err(match job.namespace == source.namespace {
                true => format!("{} could not run on node {}: {reason}", user.alloc_name, node.name),
                false => format!("a job of another namespace uses {source}, and could not run on node {}", node.name),
            });
        }
    }
    Ok(())
}

fn obstacle(view: &State, pending: PendingAlloc<'_>, node: &Node, arriving: &[VolumeKey]) -> Option<String> {
    for location in view.data_locations(pending).iter().filter(|location| location.is_required && *location.node != node.id) {
        let other = view.claimed_volume(location.claim);
        // The volumes of a lost node can only be restored, one by one. The allocation waits for the last.
        let is_reachable = view.node(location.node).is_some_and(|node| !node.status.is_unreachable());
        if is_reachable && !arriving.contains(&other.key()) {
            return Some(format!("it also claims {other}; move both volumes together"));
        }
    }
    // The next deploy pins a Compose project to the node of its data.
    if is_compose(pending.group) && (pending.job.stop || pending.job.status == JobStatus::Dead) {
        return None;
    }
    if !is_in_datacenter_and_pool(pending.job, node) {
        return Some("the node is outside the job's datacenters or node pool".to_owned());
    }
    let mut future = node.clone();
    let claimed = view.data_locations(pending).into_iter().filter(|location| location.is_required && !location.volume.is_named);
    let incoming = arriving.iter().filter(|key| key.named_in.is_none()).map(|key| key.name.clone());
    for name in incoming.chain(claimed.map(|location| location.volume.name)) {
        future.host_volumes.entry(name).or_default();
    }
    let mut cache = FeasibilityCache::default();
    let requirements = Requirements::new(pending.job, pending.group, &mut cache);
    let reason =
        requirements.filter_reason(&future, None, &mut cache).or_else(|| per_alloc_filter_reason(pending.group, pending.name, &future))?;
    Some(if reason.starts_with("missing ") { reason } else { format!("the node does not meet the constraint {reason}") })
}

/// Why the job cannot use a static `target`: only dynamic volumes can be sticky.
fn needs_dynamic_volume(pending: PendingAlloc<'_>, target: &VolumeRef) -> Option<String> {
    let index = floe_model::ids::alloc_index(pending.name);
    let mut requests = pending.group.volumes.values().filter(|v| v.volume_type == HOST_VOLUME && v.source_of(index) == target.name);
    let is_tracked = requests.any(|v| v.sticky);
    (is_tracked && target.kind == VolumeKind::Static).then(|| format!("it needs a dynamic volume, and {target} is static"))
}
