//! CSI volumes: commands and placement rules.
//!
//! An attachment is recorded before the storage provider is called, and removed after the provider has detached the volume. A claim is
//! granted only if it conflicts with no recorded attachment, which keeps a single-node volume on one node.

use crate::{State, host_volumes::PendingAlloc};
use floe_model::{
    AllocId, Allocation, Node, NodeId, Sealed, StringMap, VariableKey,
    csi::{AttachmentState, CsiAttachment, CsiKey, CsiUse, CsiVolume},
    ids::short,
    volume::VolumeRequest,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The maximum number of CSI volumes in a cluster.
pub const MAX_CSI_VOLUMES: usize = 16_384;

/// See [`crate::Command::Csi`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CsiChange {
    /// The volume's namespace.
    pub namespace: floe_model::Namespace,
    /// Its ID.
    pub id: String,
    /// The change to apply.
    pub action: CsiAction,
}

/// A change to one volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum CsiAction {
    /// Creates or updates the row, with its secrets encrypted for [`secrets_key`]. Attachments are kept.
    Put { volume: Box<CsiVolume>, secrets: Option<Sealed> },
    /// Blocks new claims on an unused volume, before the provider deletes it.
    Close,
    /// Removes the row. `force` drops the attachments of terminal allocations.
    Remove { force: bool },
    /// An allocation claims the volume that its group requests under `label`, or an operation the volume that it works on.
    Claim { alloc: AllocId, label: String },
    /// A node has unmounted the volume for an allocation.
    Release { node: NodeId, alloc: AllocId },
    /// Drops the claims that a node has not released. Without `force`, this happens only if [`State::can_fence`] is true.
    Revoke { node: NodeId, force: bool },
    /// Records the result of the controller plugin's attach or detach call. Ignored unless the attachment still has this `create_index` and
    /// `state`.
    Report { node: NodeId, create_index: u64, state: AttachmentState, context: StringMap, error: String },
}

impl CsiAction {
    /// Builds the command that applies this action to a volume.
    pub fn into_command(self, (namespace, id): CsiKey) -> crate::Command {
        crate::Command::Csi(Box::new(CsiChange { namespace, id, action: self }))
    }
}

/// Why a volume was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CsiRefusal {
    /// No such volume.
    #[error("CSI volume {0:?} not found")]
    NotFound(String),
    /// The volume's state prevents the change. Holds the volume ID and the reason.
    #[error("CSI volume {0:?} {1}")]
    Conflict(String, String),
}

/// The key of the variable that stores a volume's secrets. Storing them as a variable includes them in root key rotation. The variable is
/// in the empty namespace, which no request can name.
pub fn secrets_key((namespace, id): &CsiKey) -> VariableKey {
    VariableKey { namespace: floe_model::Namespace::default(), path: format!("csi/{namespace}/{id}") }
}

pub(crate) fn uses(alloc: &Allocation) -> Vec<CsiUse> {
    alloc.job.as_deref().map(|job| CsiUse::all(job, alloc)).unwrap_or_default()
}

/// Whether an existing attachment, on the node `holder`, prevents the `wanted` use on `node`.
fn blocks_use((holder, attachment): (&NodeId, &CsiAttachment), wanted: &CsiUse, node: &NodeId) -> bool {
    let is_detaching = attachment.state == AttachmentState::Detaching;
    // Count a detaching volume as written: a fenced node's claims are gone, but its tasks may write until the provider has detached the
    // volume.
    let writes = is_detaching || attachment.claims.values().any(|writes| *writes);
    (is_detaching && holder == node) || wanted.conflicts(attachment.capability, writes, holder == node)
}

impl State {
    /// The volume, if it exists.
    pub fn csi_volume(&self, key: &CsiKey) -> Option<&Arc<CsiVolume>> {
        self.csi_volumes.get(key)
    }

    /// All CSI volumes, by namespace and ID.
    pub fn csi_volumes(&self) -> impl Iterator<Item = &Arc<CsiVolume>> {
        self.csi_volumes.values()
    }

    /// Whether a controller of the plugin attaches volumes to nodes.
    pub fn csi_plugin_attaches(&self, plugin: &str) -> bool {
        self.nodes().filter_map(|node| node.csi_controller_plugins.get(plugin)?.controller.as_ref()).any(|info| info.attaches)
    }

    /// The node of an allocation or operation that may claim a volume, and its request under `label`, if it has one.
    pub fn csi_claimant(&self, id: &AllocId, label: &str) -> Option<(&NodeId, Option<(VolumeRequest, CsiUse)>)> {
        if let Some((operation, volume)) = self.csi_operation(id) {
            return Some((&volume.node_id, self.csi_use_of(operation, volume)));
        }
        let alloc = self.alloc(id).filter(|alloc| alloc.holds_resources())?;
        let request = floe_model::disconnect::group_of(alloc).and_then(|group| group.volumes.get(label));
        Some((&alloc.node_id, request.and_then(|request| Some((request.clone(), CsiUse::of(request, &alloc.namespace, &alloc.name)?)))))
    }

    /// An allocation that needs the volume, whether or not it has claimed it yet.
    pub(crate) fn csi_user(&self, key: &CsiKey) -> Option<&Arc<Allocation>> {
        self.allocs().find(|alloc| alloc.holds_resources() && uses(alloc).iter().any(|used| used.key == *key))
    }

    fn is_node_unreachable(&self, node: &NodeId) -> bool {
        self.node(node).is_none_or(|node| node.status.is_unreachable())
    }

    /// Whether the controller may fence the node, that is, forcibly detach the volume from it: the node is unreachable, and its allocations
    /// are lost.
    pub fn can_fence(&self, node: &NodeId, attachment: &CsiAttachment) -> bool {
        attachment.by_controller
            && attachment.state != AttachmentState::Detaching
            && self.is_node_unreachable(node)
            && attachment.claims.keys().all(|id| self.alloc(id).is_none_or(|alloc| !alloc.holds_resources()))
    }

    /// The node whose attachment prevents a claim, and the reason.
    pub fn csi_claim_conflict<'v>(&self, volume: &'v CsiVolume, wanted: &CsiUse, node: &NodeId) -> Option<(&'v NodeId, String)> {
        let (holder, attachment) = volume.attachments.iter().find(|entry| blocks_use(*entry, wanted, node))?;
        let name = self.node(holder).map_or(holder.as_str(), |node| node.name.as_str());
        let reason = match attachment.claims.keys().next() {
            Some(_) if self.is_node_unreachable(holder) && !attachment.by_controller => {
                format!(
                    "is held by unreachable node {name}, and its plugin cannot detach it: power that node off, then run floe volume detach"
                )
            }
            Some(id) if self.csi_operation(id).is_some() => format!("is claimed by a backup or restore on node {name}"),
            Some(alloc) => format!("is claimed by allocation {} on node {name}", short(alloc.as_str())),
            None if attachment.error.is_empty() => format!("is being detached from node {name}"),
            None => format!("is being detached from node {name}: {}", attachment.error),
        };
        Some((holder, reason))
    }

    /// Why a new allocation cannot use its CSI volumes on `node`, given a plan's placements and stops; `None` if it can.
    pub fn csi_filter_reason(
        &self,
        pending: PendingAlloc<'_>,
        node: &Node,
        placed: &[Allocation],
        is_stopped: &dyn Fn(&AllocId) -> bool,
    ) -> Option<String> {
        let wanted: Vec<CsiUse> =
            pending.group.volumes.values().filter_map(|v| CsiUse::of(v, &pending.job.namespace, pending.name)).collect();
        if wanted.is_empty() {
            return None;
        }
        // Other jobs' allocations on other nodes are considered only once they have claimed the volume. If two allocations race, the later
        // claim waits.
        let attachments = wanted.iter().filter_map(|used| self.csi_volume(&used.key)).flat_map(|volume| volume.attachments.values());
        let claimants = attachments.flat_map(|attachment| attachment.claims.keys()).filter_map(|id| self.alloc(id));
        let job = pending.job.key();
        let live = claimants.chain(self.allocs_of_job(&job)).chain(self.allocs_of_node(&node.id));
        let live = live.filter(|alloc| !alloc.is_terminal() && !is_stopped(&alloc.id)).map(|alloc| (&alloc.node_id, uses(alloc)));
        let placed = placed.iter().map(|alloc| (&alloc.node_id, CsiUse::all(alloc.job.as_deref().unwrap_or(pending.job), alloc)));
        let others: Vec<(bool, CsiUse)> =
            live.chain(placed).flat_map(|(node_id, uses)| uses.into_iter().map(move |used| (*node_id == node.id, used))).collect();
        let node_volumes: BTreeSet<&CsiKey> =
            others.iter().filter(|(is_local, _)| *is_local).map(|(_, used)| used).chain(&wanted).map(|u| &u.key).collect();
        wanted.iter().find_map(|used| {
            let reason = self.csi_use_filter_reason(used, node, &others, &node_volumes)?;
            Some(format!("CSI volume {:?} {reason}", used.key.1))
        })
    }

    /// Whether `node_volumes` includes more volumes of `wanted`'s plugin than the node can attach.
    pub(crate) fn exceeds_csi_limit(&self, node: &Node, wanted: &CsiKey, node_volumes: &BTreeSet<&CsiKey>) -> bool {
        let Some(plugin) = self.csi_volume(wanted).map(|volume| &volume.plugin_id) else { return false };
        let max = node.healthy_csi_plugin(plugin).and_then(|info| usize::try_from(info.max_volumes).ok()).unwrap_or(0);
        max > 0 && node_volumes.iter().filter_map(|key| self.csi_volume(key)).filter(|other| other.plugin_id == *plugin).count() > max
    }

    fn csi_use_filter_reason(
        &self,
        wanted: &CsiUse,
        node: &Node,
        others: &[(bool, CsiUse)],
        node_volumes: &BTreeSet<&CsiKey>,
    ) -> Option<String> {
        let Some(volume) = self.csi_volume(&wanted.key).filter(|volume| volume.is_ready()) else {
            return Some("is not created or registered".to_owned());
        };
        if !volume.allows(wanted.capability) {
            return Some(format!("has no capability {} with {}", wanted.capability.access_mode, wanted.capability.attachment_mode));
        }
        let Some(plugin) = node.healthy_csi_plugin(&volume.plugin_id) else {
            return Some(format!("needs a healthy node plugin {:?}", volume.plugin_id));
        };
        if !volume.is_accessible_from(plugin) {
            return Some("is not accessible from the node's topology".to_owned());
        }
        if self.exceeds_csi_limit(node, &wanted.key, node_volumes) {
            return Some(format!("would exceed the plugin's limit of {} volumes per node", plugin.max_volumes));
        }
        if others.iter().any(|(is_local, other)| other.key == wanted.key && wanted.conflicts(other.capability, other.writes, *is_local)) {
            return Some(format!("is in use, and {} does not allow sharing it", wanted.capability.access_mode));
        }
        // Refuse the placement if the volume cannot be detached from an unreachable node. The lost allocation then has no replacement, and
        // keeps running when its node reconnects.
        let is_stuck = |entry: (&NodeId, &CsiAttachment)| {
            !entry.1.by_controller && self.is_node_unreachable(entry.0) && blocks_use(entry, wanted, &node.id)
        };
        volume.attachments.iter().any(is_stuck).then(|| "is held by an unreachable node (see floe volume detach)".to_owned())
    }

    /// Whether an allocation runs a node plugin that still has volumes to unmount or detach.
    pub fn serves_csi_volumes(&self, alloc: &Allocation) -> bool {
        let tasks = floe_model::disconnect::group_of(alloc).into_iter().flat_map(|group| &group.tasks);
        let mut plugins = tasks.filter(|task| task.is_csi_node_plugin()).filter_map(|task| task.csi_plugin_config.as_ref());
        plugins.any(|plugin| self.csi_volumes().any(|v| v.plugin_id == plugin.id && v.attachments.contains_key(&alloc.node_id)))
    }
}
