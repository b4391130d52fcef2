//! Moves the data that pins allocations to a draining node, or prints the commands that do.

use super::pinned::pins;
use crate::{
    commands::volume::Moves,
    output::{self, REGION, quote},
};
use floe_api::{ApiClient, ApiError, Rows, route::endpoint, types::VolumeSelector};
use floe_model::{Node, NodeStatus, host_volume::VolumeClaim, node::SchedulingEligibility, volume_operation::VolumeKind};
use std::collections::BTreeMap;

/// Maximum number of nodes that are tried as the target of a suggested move.
const MAX_TARGETS: usize = 5;

/// The claims that tie jobs to the node, including those of stopped jobs.
pub(super) async fn claims(client: &ApiClient, node: &Node) -> Result<Vec<VolumeClaim>, ApiError> {
    let mut claims = client.volume_claims(Rows::default(), &[("namespace", "*")]).await?;
    let has_volume =
        |claim: &VolumeClaim| !claim.volume_id.is_empty() && node.host_volumes.values().any(|v| v.id == claim.volume_id.as_str());
    claims.retain(|claim| claim.node_id == node.id || has_volume(claim));
    if !claims.is_empty() {
        let allocs = client.node_allocations(node.id.as_str()).await?;
        claims.retain(|claim| pins(claim, &allocs));
    }
    Ok(claims)
}

/// The claimed volumes, each once, with their namespaces.
pub(super) fn volumes(claims: &[VolumeClaim], node: &Node) -> Vec<(Option<String>, VolumeSelector)> {
    let mut volumes = Vec::new();
    for claim in claims {
        let kind = match (claim.named_volume, claim.volume_id.is_empty()) {
            (true, _) => VolumeKind::Named,
            (false, true) => VolumeKind::Static,
            (false, false) => VolumeKind::Dynamic,
        };
        let selector = VolumeSelector { name: claim.volume_name.clone(), kind: kind.to_string(), node: node.id.to_string() };
        let volume = (Some(claim.namespace.to_string()), selector);
        if !volumes.contains(&volume) {
            volumes.push(volume);
        }
    }
    volumes
}

/// Prints the commands that move the node's claimed volumes. `pinned::report` has warned if the claims cannot be read.
pub(super) async fn offer(client: &ApiClient, node: &Node) {
    let (claims, allocs) = tokio::try_join!(claims(client, node), client.node_allocations(node.id.as_str())).unwrap_or_default();
    let is_of_project =
        |claim: &VolumeClaim| allocs.iter().any(|alloc| alloc.job_key() == claim.job_key() && super::pinned::project_of(alloc).is_some());
    let is_of_member = |claim: &VolumeClaim| allocs.iter().any(|alloc| alloc.id == claim.alloc_id && super::pinned::is_member(alloc));
    let (of_projects, claims): (Vec<_>, Vec<_>) = claims.into_iter().filter(|claim| !is_of_member(claim)).partition(is_of_project);
    if claims.is_empty() {
        return;
    }
    let target = find_target(client, node, &volumes(&claims, node)).await.map_or_else(|| "NODE".to_owned(), |name| quote(&name));
    let mut by_alloc: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for claim in &claims {
        by_alloc.entry((&claim.namespace, &claim.alloc_name)).or_default().push(quote(&claim.volume_name));
    }
    let source = quote(&node.name);
    let mut commands: Vec<String> = by_alloc
        .iter()
        .map(|((namespace, _), names)| {
            format!("floe volume move{REGION} -namespace {namespace} -node {source} {} {target}", names.join(" "))
        })
        .collect();
    commands.sort();
    commands.dedup();
    let mut text = format!("The data stays on node {} unless you move it:\n  {}", node.name, commands.join("\n  "));
    if of_projects.is_empty() {
        text =
            format!("{text}\nOr move all of it as part of the drain:\n  floe node drain{REGION} -enable -move-volumes {target} {source}");
    }
    output::note(&text);
}

/// Warns about the volumes that still have their data on the node after the moves, such as those of purged jobs.
pub(super) async fn report_remaining(client: &ApiClient, node: &Node) {
    let mut volumes = match client.call(endpoint::VolumeOverviews, &[("namespace", "*".to_owned())], &()).await {
        Ok(response) => response.value,
        Err(error) => return output::warning(&format!("cannot check which volumes stay on the node: {error}")),
    };
    // A static volume that no job has written is part of the node's configuration.
    volumes.retain(|v| v.volume.kind != VolumeKind::Static.as_str() || !v.jobs.is_empty() || v.size_bytes > 0);
    volumes.retain(|v| v.volume.node_id == node.id && !v.moved && v.operation_id.is_empty());
    let names: Vec<_> =
        volumes.iter().map(|v| format!("{} volume {:?} in namespace {}", v.volume.kind, v.volume.name, v.namespace)).collect();
    if !names.is_empty() {
        let list = names.join("\n  ");
        output::warning(&format!(
            "no job depends on these volumes, so they stay on node {}; `floe volume move` moves them:\n  {list}",
            node.name
        ));
    }
}

/// The name of a node that would accept all of the volumes. Errors only mean that there is none to suggest.
async fn find_target(client: &ApiClient, node: &Node, volumes: &[(Option<String>, VolumeSelector)]) -> Option<String> {
    let mut others = client.nodes(Rows::default()).await.ok()?;
    others.retain(|n| n.id != node.id && n.status == NodeStatus::Ready && n.scheduling_eligibility == SchedulingEligibility::Eligible);
    others.sort_by_key(|other| (other.node_pool != node.node_pool, other.name.clone()));
    for other in others.into_iter().take(MAX_TARGETS) {
        if (Moves { volumes, target: &other.name }).check(client).await.is_ok() {
            return Some(other.name);
        }
    }
    None
}
