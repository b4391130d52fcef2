//! Finds the volumes and nodes that a request names, and checks that they can take part in an operation.

use crate::{
    core::volume_operations::steps::{capable_node, run_once},
    http::{Ctx, reply::Failure},
};
use axum::http::StatusCode;
use floe_api::{rpc::VolumeStep, types::VolumeSelector};
use floe_model::{
    Namespace, Node, NodeId,
    acl::Capability,
    host_volume::HostVolumeState,
    volume_operation::{HoldReason, VolumeKind, VolumeRef},
};
use floe_state::{
    State,
    command::Refusal,
    known_volumes::{KnownVolume, VolumeQuery},
    volume_operations::DataRefusal,
};
use std::{sync::Arc, time::Duration};

/// How long a node may take to find that a volume is empty.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(15);
/// The minimum length of a node ID prefix.
const MIN_PREFIX_BYTES: usize = 2;

pub(super) fn refused(refusal: DataRefusal) -> Failure {
    crate::core::ServerError::Refused(Refusal::VolumeData(refusal)).into()
}

/// The request's namespace, which must be a single one.
pub(super) fn namespace(ctx: &Ctx) -> Result<Namespace, Failure> {
    let namespace = ctx.query.namespace();
    if namespace == "*" {
        return Err(Failure::bad("name one namespace instead of \"*\""));
    }
    ctx.check_namespace(&namespace)?;
    Ok(namespace)
}

/// Whether a volume of the kind `actual` matches the kind that a request gives, which may be empty or `host`.
pub(super) fn is_kind(wanted: &str, actual: &str) -> bool {
    wanted.is_empty()
        || wanted == actual
        || (wanted == "host" && [VolumeKind::Static.as_str(), VolumeKind::Dynamic.as_str()].contains(&actual))
}

/// Whether `text` is a node's name, or a prefix of its ID.
pub(super) fn is_node(text: &str, name: &str, id: &str) -> bool {
    name == text || (text.len() >= MIN_PREFIX_BYTES && id.starts_with(text))
}

/// The node with this name or ID prefix. Of several with one name, a reachable one is meant.
pub(super) fn node<'s>(state: &'s State, text: &str) -> Result<&'s Arc<Node>, Failure> {
    let mut found: Vec<_> = state.nodes().filter(|node| is_node(text, &node.name, node.id.as_str())).collect();
    let rank = |node: &Node| (node.name == text, !node.status.is_unreachable());
    let best = found.iter().map(|node| rank(node)).max();
    found.retain(|node| Some(rank(node)) == best);
    match found.as_slice() {
        [node] => Ok(node),
        [] => Err(Failure::text(StatusCode::NOT_FOUND, format!("node {text:?} not found"))),
        _ => Err(Failure::bad(format!("{text:?} matches several nodes: give the node's ID"))),
    }
}

/// The one volume that `selector` means. With `stale`, the old copy of a moved volume is preferred.
pub(super) fn volume(state: &State, namespace: &Namespace, selector: &VolumeSelector, stale: bool) -> Result<KnownVolume, Failure> {
    let name = selector.name.as_str();
    if name.is_empty() {
        return Err(Failure::bad("Volume.Name is missing: name a volume"));
    }
    if selector.kind == VolumeKind::Csi.as_str() {
        return super::csi::volume(state, namespace, selector);
    }
    let node: Option<NodeId> = match (selector.node.as_str(), node(state, &selector.node)) {
        ("", _) => None,
        (_, Ok(node)) => Some(node.id.clone()),
        // A volume outlives its node.
        (text, Err(failure)) => {
            let mut volumes = crate::http::page::run_blocking(|| state.known_volumes())
                .into_iter()
                .map(|known| known.volume)
                .filter(|v| state.node(&v.node_id).is_none());
            Some(volumes.find(|volume| is_node(text, &volume.node_name, volume.node_id.as_str())).ok_or(failure)?.node_id)
        }
    };
    let has_kind = |known: &KnownVolume| is_kind(&selector.kind, known.volume.kind.as_str());
    let resolved = state.resolve_volume(&VolumeQuery { namespace, name, node: node.as_ref(), stale });
    if selector.kind.is_empty() || resolved.as_ref().is_ok_and(has_kind) {
        return resolved.map_err(refused);
    }
    let is_match = |known: &KnownVolume| {
        let is_on_node = node.as_ref().is_none_or(|node| *node == known.volume.node_id);
        known.volume.name == name && has_kind(known) && is_on_node && known.is_visible_in(namespace) && (stale || !known.is_stale())
    };
    let mut found: Vec<KnownVolume> = crate::http::page::run_blocking(|| state.known_volumes()).into_iter().filter(is_match).collect();
    if found.iter().any(|known| !known.owners.is_empty()) {
        found.retain(|known| !known.owners.is_empty());
    }
    match found.pop() {
        Some(known) if found.is_empty() => Ok(KnownVolume { volume: VolumeRef { namespace: namespace.clone(), ..known.volume }, ..known }),
        Some(_) => Err(Failure::bad(format!("several nodes have a {} volume {name:?}: give the node", selector.kind))),
        None => Err(refused(DataRefusal::NotFound(format!("{} volume {name:?}", selector.kind)))),
    }
}

/// A named volume on the selected node, of which the state may have no record.
pub(super) fn unlisted(state: &State, namespace: &Namespace, selector: &VolumeSelector) -> Result<KnownVolume, Failure> {
    if selector.kind != VolumeKind::Named.as_str() || selector.node.is_empty() || !floe_model::container::is_valid_name(&selector.name) {
        return Err(Failure::bad("unlisted needs a named volume and its node"));
    }
    let node = node(state, &selector.node)?;
    let volume = VolumeRef {
        namespace: namespace.clone(),
        kind: VolumeKind::Named,
        name: selector.name.clone(),
        node_id: node.id.clone(),
        node_name: node.name.clone(),
        ..VolumeRef::default()
    };
    Ok(state.known_volume(&volume.key()).unwrap_or(KnownVolume { volume, ..KnownVolume::default() }))
}

/// Checks the permission that a job needs to mount the volume, so that a backup gives no access that a job would not.
pub(super) fn check_mount(ctx: &Ctx, volume: &VolumeRef, read_only: bool) -> Result<(), Failure> {
    // Policies name the volumes of `per_alloc` without their index.
    let source = volume.name.strip_suffix(']').and_then(|name| name.rsplit_once('[')).map_or(volume.name.as_str(), |(source, _)| source);
    if volume.is_csi() {
        return ctx.check_capability(&volume.namespace, Capability::CsiMountVolume);
    }
    if volume.is_named() || ctx.principal.has_permission(|permissions| permissions.allows_mount(source, read_only)) {
        return Ok(());
    }
    let mode = if read_only { "mount-readonly" } else { "mount-readwrite" };
    Err(ctx.principal.denied(&format!("{mode} on the host volume {source:?}")))
}

/// The volume on `node` that has the namespace, name and sort of `like`. A host volume that does not exist is a dynamic one without an ID.
pub(super) fn counterpart(state: &State, like: &VolumeRef, node: &Node) -> Result<VolumeRef, Failure> {
    let mut target = VolumeRef { node_id: node.id.clone(), node_name: node.name.clone(), id: Default::default(), ..like.clone() };
    if like.is_named() {
        return Ok(target);
    }
    let offered = node.host_volumes.get(&like.name).and_then(|offered| state.host_volume(&offered.id.as_str().into()));
    if let Some(old) = offered.map(|row| &row.node_id).filter(|old| **old != node.id) {
        return Err(Failure::bad(format!("{target} is still there from before a reset: to use it, run `floe node revoke {old}`")));
    }
    match state.host_volumes().find(|row| row.node_id == node.id && row.name == like.name) {
        Some(row) if row.namespace != like.namespace => {
            return Err(refused(DataRefusal::Forbidden(format!("{target} belongs to another namespace: choose another name or node"))));
        }
        Some(row) if row.state != HostVolumeState::Ready => {
            return Err(Failure::bad(format!("{target} is {}: delete it with `floe volume delete {}`", row.state, row.id)));
        }
        Some(row) => (target.kind, target.id) = (VolumeKind::Dynamic, row.id.clone()),
        None if node.host_volumes.get(&like.name).is_some_and(|offered| offered.id.is_empty()) => target.kind = VolumeKind::Static,
        None => target.kind = VolumeKind::Dynamic,
    }
    Ok(target)
}

/// Whether a [`counterpart`] has to be created.
pub(super) fn is_new(target: &VolumeRef) -> bool {
    target.kind == VolumeKind::Dynamic && target.id.is_empty()
}

pub(super) fn check_pool(state: &State, namespace: &Namespace, node: &Node) -> Result<(), Failure> {
    if state.namespace(namespace).is_some_and(|namespace| !namespace.allows_pool(&node.node_pool)) {
        return Err(Failure::bad(format!("namespace {namespace:?} does not allow node pool {:?} of node {}", node.node_pool, node.name)));
    }
    Ok(())
}

/// Whether the volume holds only what a failed operation left.
pub(super) fn is_incomplete(state: &State, volume: &VolumeRef) -> bool {
    state.volume_hold(&volume.key()).is_some_and(|hold| hold.reason == HoldReason::Incomplete)
}

/// Asks the volume's node whether it has no files.
pub(super) async fn is_empty(ctx: &Ctx, state: &State, volume: &VolumeRef) -> Result<bool, Failure> {
    if is_new(volume) {
        return Ok(true);
    }
    // Only an operation can mount it.
    if volume.is_csi() {
        return Ok(false);
    }
    let node = capable_node(state, volume, false).map_err(Failure::bad)?;
    let measured = run_once(&*ctx.agent, node, volume, VolumeStep::Measure, MEASURE_TIMEOUT).await;
    let measured = measured.map_err(|error| Failure::text(StatusCode::FAILED_DEPENDENCY, format!("examine {volume}: {error}")))?;
    Ok(measured.is_some_and(|result| result.files == 0))
}
