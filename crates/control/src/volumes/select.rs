//! Finds the volumes and nodes that a request names, and checks that they can take part in an operation.

use floe_model::{
    Namespace, Node, NodeId,
    backup_policy::PROBES_ATTRIBUTE,
    host_volume::HostVolumeState,
    volume_backup::{BACKUP_PROBLEM_ATTRIBUTE, RESTIC_ATTRIBUTE, STEPS_ATTRIBUTE},
    volume_operation::{HoldReason, VolumeKey, VolumeKind, VolumeRef},
};
use floe_state::{
    State,
    known_volumes::{KnownVolume, VolumeQuery},
    volume_operations::DataRefusal,
};
use std::sync::Arc;

/// The minimum length of a node ID prefix.
const MIN_PREFIX_BYTES: usize = 2;

/// Why a request for a volume operation has no plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// It is contradictory, ambiguous or unsafe.
    #[error("{0}")]
    Invalid(String),
    /// It names something that does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The state would refuse it.
    #[error("{0}")]
    Refused(DataRefusal),
}

impl PlanError {
    pub(crate) fn invalid(text: &str) -> Self {
        Self::Invalid(text.to_owned())
    }
}

/// A volume as a user names it. Any part but the name may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// Its name, or a prefix of a dynamic volume's ID.
    pub name: String,
    /// A [`VolumeKind`], or `host`.
    pub kind: String,
    /// Its node's name, or a prefix of that node's ID.
    pub node: String,
}

/// Whether a volume of the kind `actual` matches the kind that a request gives, which may be empty or `host`.
pub fn is_kind(wanted: &str, actual: &str) -> bool {
    wanted.is_empty()
        || wanted == actual
        || (wanted == "host" && [VolumeKind::Static.as_str(), VolumeKind::Dynamic.as_str()].contains(&actual))
}

/// Whether `text` is a node's name, or a prefix of its ID.
pub fn is_node(text: &str, name: &str, id: &str) -> bool {
    name == text || (text.len() >= MIN_PREFIX_BYTES && id.starts_with(text))
}

/// The node with this name or ID prefix. Of several with one name, a reachable one is meant.
pub fn node<'s>(state: &'s State, text: &str) -> Result<&'s Arc<Node>, PlanError> {
    let mut found: Vec<_> = state.nodes().filter(|node| is_node(text, &node.name, node.id.as_str())).collect();
    let rank = |node: &Node| (node.name == text, !node.status.is_unreachable());
    let best = found.iter().map(|node| rank(node)).max();
    found.retain(|node| Some(rank(node)) == best);
    match found.as_slice() {
        [node] => Ok(node),
        [] => Err(PlanError::NotFound(format!("node {text:?} not found"))),
        _ => Err(PlanError::Invalid(format!("{text:?} matches several nodes: give the node's ID"))),
    }
}

/// The one volume that `selector` means. With `stale`, the old copy of a moved volume is preferred.
pub fn volume(state: &State, namespace: &Namespace, selector: &Selector, stale: bool) -> Result<KnownVolume, PlanError> {
    let name = selector.name.as_str();
    if name.is_empty() {
        return Err(PlanError::invalid("Volume.Name is missing: name a volume"));
    }
    if selector.kind == VolumeKind::Csi.as_str() {
        return selected_csi_volume(state, namespace, selector);
    }
    let node: Option<NodeId> = match (selector.node.as_str(), node(state, &selector.node)) {
        ("", _) => None,
        (_, Ok(node)) => Some(node.id.clone()),
        // A volume outlives its node.
        (text, Err(failure)) => {
            let mut volumes = state.known_volumes().into_iter().map(|known| known.volume).filter(|v| state.node(&v.node_id).is_none());
            Some(volumes.find(|volume| is_node(text, &volume.node_name, volume.node_id.as_str())).ok_or(failure)?.node_id)
        }
    };
    let has_kind = |known: &KnownVolume| is_kind(&selector.kind, known.volume.kind.as_str());
    let resolved = state.resolve_volume(&VolumeQuery { namespace, name, node: node.as_ref(), stale });
    if selector.kind.is_empty() || resolved.as_ref().is_ok_and(has_kind) {
        return resolved.map_err(PlanError::Refused);
    }
    let is_match = |known: &KnownVolume| {
        let is_on_node = node.as_ref().is_none_or(|node| *node == known.volume.node_id);
        known.volume.name == name && has_kind(known) && is_on_node && known.is_visible_in(namespace) && (stale || !known.is_stale())
    };
    let mut found: Vec<KnownVolume> = state.known_volumes().into_iter().filter(is_match).collect();
    if found.iter().any(|known| !known.owners.is_empty()) {
        found.retain(|known| !known.owners.is_empty());
    }
    match found.pop() {
        Some(known) if found.is_empty() => Ok(KnownVolume { volume: VolumeRef { namespace: namespace.clone(), ..known.volume }, ..known }),
        Some(_) => Err(PlanError::Invalid(format!("several nodes have a {} volume {name:?}: give the node", selector.kind))),
        None => Err(PlanError::Refused(DataRefusal::NotFound(format!("{} volume {name:?}", selector.kind)))),
    }
}

/// A named volume on the selected node, of which the state may have no record.
pub fn unlisted(state: &State, namespace: &Namespace, selector: &Selector) -> Result<KnownVolume, PlanError> {
    if selector.kind != VolumeKind::Named.as_str() || selector.node.is_empty() || !floe_model::container::is_valid_name(&selector.name) {
        return Err(PlanError::invalid("unlisted needs a named volume and its node"));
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

/// The CSI volume with this ID.
pub fn csi_volume(state: &State, namespace: &Namespace, id: &str) -> Option<KnownVolume> {
    state.known_volume(&VolumeKey::of_csi((namespace.clone(), id.to_owned())))
}

/// The volume that a selector of the kind `csi` means.
fn selected_csi_volume(state: &State, namespace: &Namespace, selector: &Selector) -> Result<KnownVolume, PlanError> {
    if !selector.node.is_empty() {
        return Err(PlanError::invalid("a CSI volume belongs to no node: leave the node out"));
    }
    let missing = || PlanError::NotFound(format!("CSI volume {:?} not found", selector.name));
    csi_volume(state, namespace, &selector.name).ok_or_else(missing)
}

/// The volume on `node` that has the namespace, name and sort of `like`. A host volume that does not exist is a dynamic one without an ID.
pub fn counterpart(state: &State, like: &VolumeRef, node: &Node) -> Result<VolumeRef, PlanError> {
    let mut target = VolumeRef { node_id: node.id.clone(), node_name: node.name.clone(), id: Default::default(), ..like.clone() };
    if like.is_named() {
        return Ok(target);
    }
    let offered = node.host_volumes.get(&like.name).and_then(|offered| state.host_volume(&offered.id.as_str().into()));
    if let Some(old) = offered.map(|row| &row.node_id).filter(|old| **old != node.id) {
        return Err(PlanError::Invalid(format!("{target} is still there from before a reset: to use it, run `floe node revoke {old}`")));
    }
    match state.host_volumes().find(|row| row.node_id == node.id && row.name == like.name) {
        Some(row) if row.namespace != like.namespace => {
            return Err(PlanError::Refused(DataRefusal::Forbidden(format!(
                "{target} belongs to another namespace: choose another name or node"
            ))));
        }
        Some(row) if row.state != HostVolumeState::Ready => {
            return Err(PlanError::Invalid(format!("{target} is {}: delete it with `floe volume delete {}`", row.state, row.id)));
        }
        Some(row) => (target.kind, target.id) = (VolumeKind::Dynamic, row.id.clone()),
        None if node.host_volumes.get(&like.name).is_some_and(|offered| offered.id.is_empty()) => target.kind = VolumeKind::Static,
        None => target.kind = VolumeKind::Dynamic,
    }
    Ok(target)
}

/// Whether a [`counterpart`] has to be created.
pub fn is_new(target: &VolumeRef) -> bool {
    target.kind == VolumeKind::Dynamic && target.id.is_empty()
}

/// Refuses a node in a pool that the namespace may not use.
pub fn check_pool(state: &State, namespace: &Namespace, node: &Node) -> Result<(), PlanError> {
    if state.namespace(namespace).is_some_and(|namespace| !namespace.allows_pool(&node.node_pool)) {
        return Err(PlanError::Invalid(format!(
            "namespace {namespace:?} does not allow node pool {:?} of node {}",
            node.node_pool, node.name
        )));
    }
    Ok(())
}

/// Whether the volume holds only what a failed operation left.
pub fn is_incomplete(state: &State, volume: &VolumeRef) -> bool {
    state.volume_hold(&volume.key()).is_some_and(|hold| hold.reason == HoldReason::Incomplete)
}

/// A job that uses the volume in its namespace, preferably one that writes it.
pub fn job_of(known: &KnownVolume) -> floe_model::JobId {
    let users = known.users.iter().filter(|user| user.job.namespace == known.volume.namespace);
    // A stopped job has no claim on a CSI volume.
    let of_block = || known.policy.as_ref().filter(|_| known.volume.is_csi()).map(|block| block.job.id.clone());
    users.max_by_key(|user| user.writes).map(|user| user.job.id.clone()).or_else(of_block).unwrap_or_default()
}

/// Whether an allocation claims or mounts the volume, other than one that a lower count has removed.
pub fn is_in_use(state: &State, volume: &VolumeRef) -> bool {
    state.known_volume(&volume.key()).is_some_and(|known| known.users.iter().any(|user| !state.is_surplus(user)))
}

/// The volume's node, if it can run steps now, and restic if `needs_restic`.
pub fn capable_node<'s>(state: &'s State, volume: &VolumeRef, needs_restic: bool) -> Result<&'s Node, String> {
    if volume.is_csi() && volume.node_id.is_empty() {
        return Err(format!("no node can mount {volume}: one needs a healthy node plugin, in the volume's topology"));
    }
    let node = state.node(&volume.node_id).ok_or_else(|| format!("the node of {volume} is no longer in the cluster"))?;
    let name = &node.name;
    if node.status.is_unreachable() {
        return Err(format!("node {name} is {}", node.status));
    }
    if !node.attributes.contains_key(STEPS_ATTRIBUTE) {
        return Err(format!("node {name} runs a version of floe that cannot back up, restore or move volumes: upgrade it"));
    }
    if volume.is_csi() && !node.attributes.contains_key(PROBES_ATTRIBUTE) {
        return Err(format!("node {name} runs a version of floe that cannot back up or restore CSI volumes: upgrade it"));
    }
    if needs_restic && !node.attributes.contains_key(RESTIC_ATTRIBUTE) {
        let reason = node.attributes.get(BACKUP_PROBLEM_ATTRIBUTE).map_or("it needs restic and a `backup` block", String::as_str);
        return Err(format!("node {name} cannot back up or restore: {reason}"));
    }
    Ok(node)
}
