//! Warns about pinned allocations: those that a drain cannot move, because their data is on the node.

use crate::output::{self, REGION};
use floe_api::{ApiClient, ApiError, Rows};
use floe_model::{
    Allocation, Node, NodeId,
    app::pinned_node,
    container::compose::is_compose,
    data_volume::{DataVolume, Mobility},
    disconnect::group_of,
    host_volume::VolumeClaim,
};
use std::collections::BTreeSet;

/// Whether a claim keeps its allocation from other nodes. It is assumed to, unless its allocation is among `allocs` and is free to move.
pub(in crate::commands) fn pins(claim: &VolumeClaim, allocs: &[Allocation]) -> bool {
    let is_free = |alloc: &Allocation| {
        let Some((job, group)) = alloc.job.as_deref().zip(group_of(alloc)) else { return false };
        DataVolume::all(job, group, &alloc.name).iter().any(|volume| volume.matches(claim) && volume.mobility(group) == Mobility::Free)
    };
    !allocs.iter().any(|alloc| alloc.id == claim.alloc_id && is_free(alloc))
}

/// The Compose project that keeps the allocation on its node.
pub(super) fn project_of(alloc: &Allocation) -> Option<&str> {
    alloc.job.as_deref().filter(|job| group_of(alloc).is_some_and(is_compose) && pinned_node(job).is_some())?.app()
}

/// Whether other nodes have copies of the allocation's database, so that nothing needs to move.
pub(super) fn is_member(alloc: &Allocation) -> bool {
    group_of(alloc).is_some_and(|group| group.is_replicated_database())
}

/// Prints the pinned allocations, and returns them.
pub(super) async fn report(client: &ApiClient, node: &NodeId) -> Vec<Allocation> {
    let mut projects = BTreeSet::new();
    let found = or_warn(find(client, node, &mut projects).await);
    for app in projects {
        output::warning(&format!(
            "the Compose project {app:?} stops until the node is eligible again. `floe deploy -node NAME` says how to move it"
        ));
    }
    for (alloc, volume, claim) in found.iter().filter(|(alloc, ..)| project_of(alloc).is_none()) {
        if is_member(alloc) {
            output::note(&format!(
                "{} is a member of a database. It stops once the others are ready, and starts again when the node is eligible.",
                alloc.name
            ));
            continue;
        }
        output::warning(&format!(
            "{} ({}) cannot move: its data is in {volume} on this node. It runs until the drain's deadline, if there is one, and starts again \
             when the node is eligible. Use -force to stop it now, or `floe volume claim delete{REGION} -namespace {} {}` to move it without its data",
            alloc.name,
            output::id(alloc.id.as_str(), false),
            alloc.namespace,
            output::id(claim, false)
        ));
    }
    let mut allocs: Vec<_> = found.into_iter().map(|(alloc, ..)| alloc).collect();
    allocs.dedup_by(|a, b| a.id == b.id);
    allocs
}

/// After the drain, prints the `pinned` allocations that have no replacement.
pub(super) async fn report_stopped(client: &ApiClient, node: &Node, pinned: &[Allocation]) {
    if pinned.is_empty() {
        return;
    }
    let allocs = or_warn(client.node_allocations(node.id.as_str()).await);
    let was_moved = |alloc: &&Allocation| alloc.desired_transition.migrate == Some(true) && pinned.iter().any(|p| p.id == alloc.id);
    for alloc in allocs.iter().filter(was_moved).filter(|alloc| alloc.next_allocation.is_empty()) {
        output::warning(&format!("{} is stopped until you run `floe node eligibility{REGION} -enable {}`", alloc.name, node.name));
    }
}

/// Turns an error into a warning: the drain continues even if the token may not read allocations or claims.
fn or_warn<T>(result: Result<Vec<T>, ApiError>) -> Vec<T> {
    result.unwrap_or_else(|error| {
        output::warning(&format!("cannot check whether volumes pin allocations to the node: {error}"));
        Vec::new()
    })
}

/// Finds the node's pinned allocations, each with its volume and claim ID, and its Compose projects.
async fn find(
    client: &ApiClient,
    node: &NodeId,
    projects: &mut BTreeSet<String>,
) -> Result<Vec<(Allocation, DataVolume, String)>, ApiError> {
    let allocs = client.node_allocations(node.as_str()).await?;
    let mut candidates = Vec::new();
    // Include allocations that a forced drain has already stopped.
    let is_unreplaced = |a: &&Allocation| a.next_allocation.is_empty() && (!a.is_terminal() || a.desired_transition.migrate == Some(true));
    for alloc in allocs.iter().filter(is_unreplaced) {
        let Some((job, group)) = alloc.job.as_deref().zip(group_of(alloc)) else { continue };
        projects.extend(project_of(alloc).map(str::to_owned));
        let volumes = DataVolume::all(job, group, &alloc.name).into_iter().filter(|volume| volume.mobility(group) != Mobility::Free);
        candidates.extend(volumes.map(|volume| (alloc, volume)));
    }
    if candidates.is_empty() {
        return Ok(Vec::new());
    }
    let claims = client.volume_claims(Rows::default(), &[("namespace", "*")]).await?;
    let with_claim = |(alloc, volume): (&Allocation, DataVolume)| {
        let claim = claims.iter().find(|claim| claim.alloc_id == alloc.id && volume.matches(claim))?;
        Some((alloc.clone(), volume, claim.id.clone()))
    };
    Ok(candidates.into_iter().filter_map(with_claim).collect())
}
