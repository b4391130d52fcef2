//! Chooses where a restore writes, and what that replaces.

use super::{
    Wish,
    choose::{copies, origin},
};
use crate::volumes::{
    facts::{Presence, presence},
    select::{self, PlanError, is_in_use, job_of},
};
use floe_model::{
    Namespace, Node,
    container::is_valid_name,
    volume_backup::{RESTIC_ATTRIBUTE, SavedVolume},
    volume_operation::{DataOperation, OperationKind, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume};
use std::sync::Arc;

/// What a restore does to the volume that the backup is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// It replaces the content of an existing volume.
    InPlace,
    /// It fills another node's volume of the same name, to which the jobs then go.
    TakeOver,
    /// It fills a separate volume, and leaves the original alone.
    Copy,
}

/// The current volume that the backup belongs to.
pub(super) fn current_volume(state: &State, request: &Wish, origin: &VolumeRef) -> Result<Option<KnownVolume>, PlanError> {
    if origin.is_csi() {
        return Ok(select::csi_volume(state, &origin.namespace, &origin.name));
    }
    let mut copies = copies(state, origin);
    // A request that names a member's node means that member.
    let members = copies.iter().flat_map(|known| state.database_copies(&known.volume));
    let named = members.filter(|volume| select::is_node(&request.volume.node, &volume.node_name, volume.node_id.as_str()));
    if let Some(known) = named.filter_map(|volume| state.known_volume(&volume.key())).next() {
        return Ok(Some(known));
    }
    let (selector, count) = (&request.volume, copies.len());
    let rank = |known: &KnownVolume| {
        let volume = &known.volume;
        let is_selected = (!selector.node.is_empty() && select::is_node(&selector.node, &volume.node_name, volume.node_id.as_str()))
            || (selector.name != origin.name && !selector.name.is_empty() && volume.id.as_str().starts_with(&selector.name));
        [is_selected, volume.node_id == origin.node_id, volume.node_name == origin.node_name]
    };
    copies.sort_by_key(rank);
    let best = copies.pop();
    let took_over = |known: &KnownVolume| known.status.as_ref().is_some_and(|status| status.took_over);
    match best {
        Some(known)
            if rank(&known).contains(&true) || !state.database_copies(&known.volume).is_empty() || (count == 1 && took_over(&known)) =>
        {
            Ok(Some(known))
        }
        Some(known) if request.in_place && request.target_node.is_empty() => Err(PlanError::Invalid(format!(
            "the backup is from node {}, and {} is another copy: give the target node",
            origin.node_name, known.volume
        ))),
        _ => Ok(None),
    }
}

/// The node of the request; else that of the volume, or one that has its name; else the only one that can restore.
fn target_node<'s>(state: &'s State, request: &Wish, volume: &VolumeRef) -> Result<&'s Arc<Node>, PlanError> {
    if !request.target_node.is_empty() {
        return select::node(state, &request.target_node);
    }
    let capable: Vec<_> =
        state.nodes().filter(|node| !node.status.is_unreachable() && node.attributes.contains_key(RESTIC_ATTRIBUTE)).collect();
    let own = state.node(&volume.node_id);
    let namesake = || capable.iter().copied().find(|node| node.name == volume.node_name);
    match (own.filter(|node| !node.status.is_unreachable()).or_else(namesake), capable.as_slice()) {
        (Some(node), _) => Ok(node),
        (None, [only]) if own.is_none() => Ok(*only),
        (None, _) => Err(PlanError::Invalid(format!("the node of {volume} is down or gone: give the target node"))),
    }
}

/// `current` is the volume that the backup belongs to, if that still exists.
fn effect(state: &State, request: &Wish, current: Option<&VolumeRef>, target: &VolumeRef) -> Effect {
    let is_current = current.is_some_and(|volume| volume.key() == target.key());
    // Jobs find a volume by its name. They leave a node that works only if the request says so.
    let is_replaceable =
        |volume: &VolumeRef| volume.name == target.name && (request.in_place || presence(state, &volume.node_id) != Presence::Ready);
    if !is_current && current.is_some_and(is_replaceable) && !is_in_use(state, target) {
        return Effect::TakeOver;
    }
    let exists = !select::is_new(target) && state.known_volume(&target.key()).is_some();
    if exists && (request.in_place || is_current) { Effect::InPlace } else { Effect::Copy }
}

/// The operation and its target.
pub(super) fn plan(
    state: &State,
    namespace: &Namespace,
    request: &Wish,
    backup: &SavedVolume,
) -> Result<(DataOperation, VolumeRef), PlanError> {
    let mut origin = VolumeRef { namespace: namespace.clone(), ..origin(backup) };
    let mut current = current_volume(state, request, &origin)?;
    if origin.is_csi() {
        if let Some(planned) = plan_csi(state, namespace, request, backup)? {
            return Ok(planned);
        }
        // A copy goes to the node that has the volume, unless the request names another.
        let node_id = current.take().map(|known| known.volume.node_id).unwrap_or_default();
        origin = VolumeRef { node_id, ..origin };
    }
    let source = current.as_ref().map_or(&origin, |known| &known.volume);
    let name = if request.target_name.is_empty() { &source.name } else { &request.target_name };
    if source.is_named() && !is_valid_name(name) {
        return Err(PlanError::Invalid(format!(
            "{name:?} is not a valid name for a named volume: use letters, digits, \"_\", \".\" and \"-\""
        )));
    }
    let target = select::counterpart(state, &VolumeRef { name: name.clone(), ..source.clone() }, target_node(state, request, source)?)?;
    let effect = effect(state, request, current.as_ref().map(|known| &known.volume), &target);
    let volume = match effect {
        Effect::InPlace => target.clone(),
        // The original no longer exists there, so it only labels the operation.
        Effect::Copy if target.key() == source.key() => VolumeRef { node_id: Default::default(), ..source.clone() },
        Effect::Copy | Effect::TakeOver => source.clone(),
    };
    let operation = DataOperation {
        kind: OperationKind::Restore,
        volume,
        target: Some(target.clone()),
        takes_over: effect == Effect::TakeOver,
        creates_target: select::is_new(&target),
        job_id: current.as_ref().map(job_of).unwrap_or_default(),
        snapshot_id: backup.id.clone(),
        ..DataOperation::default()
    };
    Ok((operation, target))
}

/// The restore of a CSI volume's backup, with its target. `None` if the request names a target that is no CSI volume, and so asks for a
/// copy on a node.
fn plan_csi(
    state: &State,
    namespace: &Namespace,
    request: &Wish,
    backup: &SavedVolume,
) -> Result<Option<(DataOperation, VolumeRef)>, PlanError> {
    let name = if request.target_name.is_empty() { &backup.labels.name } else { &request.target_name };
    let known = match select::csi_volume(state, namespace, name) {
        Some(known) => known,
        None if *name != backup.labels.name => return Ok(None),
        None => {
            let advice = "create or register it first, or restore to a host volume with -to NAME";
            return Err(PlanError::Invalid(format!("CSI volume {name:?} does not exist: {advice}")));
        }
    };
    let target = known.volume.clone();
    if !request.in_place {
        return Err(PlanError::Invalid(format!("{target} is only restored in place, with `floe volume restore`")));
    }
    if !request.target_node.is_empty() {
        return Err(PlanError::Invalid(format!("{target} is restored on whichever node has it: leave the target node out")));
    }
    let operation = DataOperation {
        kind: OperationKind::Restore,
        volume: target.clone(),
        target: Some(target.clone()),
        job_id: job_of(&known),
        snapshot_id: backup.id.clone(),
        ..DataOperation::default()
    };
    Ok(Some((operation, target)))
}
