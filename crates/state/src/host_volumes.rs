//! Dynamic host volumes, which are created through the API: commands, refusals and placement rules.
//!
//! A row's state controls whether the volume can be scheduled: it is pending while its node creates or deletes it, and ready in between.
//! Whether the node currently has the volume is reported in the node's own row, so no volume is written when a node goes up or down.

use crate::State;
use crate::versions;
use floe_model::{
    Allocation, Job, JobKey, Node, NodeId, NodeStatus, TaskGroup, VolumeId,
    data_volume::DataVolume,
    host_volume::{AccessMode, HostVolume, HostVolumeState, VolumeClaim, used_by},
    ids::{alloc_index, short},
    phrase::Phrase,
    volume::{HOST_VOLUME, VolumeRequest},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of volumes. Each change to one scans them all.
pub const MAX_HOST_VOLUMES: usize = 16_384;
/// The maximum number of volumes per node. A node reports all of them in each registration.
pub const MAX_NODE_VOLUMES: usize = 1_024;
/// The maximum number of allocations listed in a refusal.
const MAX_LISTED_USERS: usize = 5;

/// See [`crate::Command::HostVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum HostVolumeChange {
    /// Starts creating a volume, or updating an existing one.
    Begin(Box<HostVolume>),
    /// Marks a volume as ready after its node has created it.
    Finish {
        /// The volume.
        id: VolumeId,
        /// The path on the node.
        host_path: String,
        /// The capacity; zero if unknown.
        capacity_bytes: i64,
    },
    /// Stops scheduling a volume, in preparation for its deletion.
    Close {
        /// The volume.
        id: VolumeId,
    },
    /// Deletes a closed volume and its claims.
    Delete {
        /// The volume.
        id: VolumeId,
    },
    /// Releases a claim, so that its allocation is no longer tied to the volume.
    DeleteClaim {
        /// The claim ID.
        id: String,
    },
}

impl HostVolumeChange {
    /// The command name for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            HostVolumeChange::Begin(_) => "begin-host-volume",
            HostVolumeChange::Finish { .. } => "finish-host-volume",
            HostVolumeChange::Close { .. } => "close-host-volume",
            HostVolumeChange::Delete { .. } => "delete-host-volume",
            HostVolumeChange::DeleteClaim { .. } => "delete-volume-claim",
        }
    }
}

/// Why a [`HostVolumeChange`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HostVolumeRefusal {
    /// No such volume.
    #[error("volume {0:?} not found")]
    NotFound(VolumeId),
    /// No such claim.
    #[error("volume claim {0:?} not found")]
    ClaimNotFound(String),
    /// The node already has a volume with this name.
    #[error("node {node} has a host volume {name:?} already{}: choose another name or node", describe_id(.id))]
    NameTaken {
        /// The node.
        node: NodeId,
        /// The name.
        name: String,
        /// The existing volume; empty for a static volume in the node's configuration.
        id: VolumeId,
    },
    /// The update would change the volume's name, node or plugin.
    #[error("the name, node and plugin of volume {0:?} cannot be changed: create a new volume")]
    Fixed(VolumeId),
    /// Allocations are using the volume.
    #[error("volume {id:?} is used by {users}: stop those allocations first")]
    InUse {
        /// The volume.
        id: VolumeId,
        /// A description of the allocations.
        users: String,
    },
    /// The volume is not closed, so it could still be scheduled.
    #[error("volume {0:?} was recreated concurrently: delete it again")]
    NotClosed(VolumeId),
    /// The cluster is at [`MAX_HOST_VOLUMES`].
    #[error("there are {MAX_HOST_VOLUMES} host volumes already: delete some first")]
    TooMany,
    /// The node is at [`MAX_NODE_VOLUMES`].
    #[error("node {0} has {MAX_NODE_VOLUMES} host volumes already: delete some first, or choose another node")]
    TooManyOnNode(NodeId),
}

fn describe_id(id: &VolumeId) -> String {
    if id.is_empty() { " (in its configuration)".to_owned() } else { format!(" ({id})") }
}

/// A claim's key: the job, the allocation name and the volume name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct ClaimKey(JobKey, String, String);

impl ClaimKey {
    pub(crate) fn of(claim: &VolumeClaim) -> Self {
        Self(claim.job_key(), claim.alloc_name.clone(), Self::name(&claim.volume_name, claim.named_volume))
    }
    pub(crate) fn for_volume(job: &JobKey, alloc_name: &str, volume: &DataVolume) -> Self {
        Self(job.clone(), alloc_name.to_owned(), Self::name(&volume.name, volume.is_named))
    }
    /// The volume's name in the key. A container's named volume gets a NUL prefix; host volume names have no control characters, so the two
    /// kinds never collide.
    fn name(volume: &str, is_named: bool) -> String {
        if is_named { format!("\0{volume}") } else { volume.to_owned() }
    }
    pub(crate) fn new(job: &JobKey, alloc_name: &str, volume: &str) -> Self {
        Self(job.clone(), alloc_name.to_owned(), volume.to_owned())
    }
}

/// Whether replacements must return to the requested volume. System jobs are exempt, since their allocations are tied to their nodes
/// anyway.
pub(crate) fn is_sticky(job: &Job, request: &VolumeRequest) -> bool {
    request.sticky && request.volume_type == HOST_VOLUME && !job.job_type.is_system()
}

/// An allocation that is yet to be placed.
#[derive(Clone, Copy, Debug)]
pub struct PendingAlloc<'a> {
    /// Its job.
    pub job: &'a Job,
    /// Its group.
    pub group: &'a TaskGroup,
    /// Its name.
    pub name: &'a str,
}

impl State {
    /// The volume, if it exists.
    pub fn host_volume(&self, id: &VolumeId) -> Option<&Arc<HostVolume>> {
        self.host_volumes.get(id)
    }

    /// All dynamic volumes, created or registered, in order of ID.
    pub fn host_volumes(&self) -> impl Iterator<Item = &Arc<HostVolume>> {
        self.host_volumes.values()
    }

    /// All volume claims, by job and allocation name. Released claims are included.
    pub fn volume_claims(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> {
        self.volume_claims.values()
    }

    /// The volume's effective state: a ready volume is unavailable unless its node is ready and offers it.
    pub fn effective_volume_state(&self, volume: &HostVolume) -> HostVolumeState {
        let offers_volume = |node: &Arc<Node>| {
            node.status == NodeStatus::Ready && node.host_volumes.get(&volume.name).is_some_and(|info| info.id == volume.id.as_str())
        };
        match volume.state {
            HostVolumeState::Ready if !self.node(&volume.node_id).is_some_and(offers_volume) => HostVolumeState::Unavailable,
            state => state,
        }
    }

    /// The allocations that use a volume, or may still be using it.
    pub fn users_of_volume(&self, volume: &HostVolume) -> impl Iterator<Item = &Arc<Allocation>> {
        let uses_volume = |a: &&Arc<Allocation>| {
            let used = a.job.as_deref().map(|job| used_by(job, a)).unwrap_or_default();
            a.holds_resources() && used.iter().any(|(name, _)| *name == volume.name)
        };
        self.allocs_of_node(&volume.node_id).filter(uses_volume)
    }

    /// Describes the allocations that prevent a volume's deletion; `None` if it is unused.
    pub(crate) fn describe_users(&self, volume: &HostVolume) -> Option<String> {
        let users: Vec<String> =
            self.users_of_volume(volume).map(|a| format!("allocation {} ({})", short(a.id.as_str()), a.name)).collect();
        let more = users.len().saturating_sub(MAX_LISTED_USERS);
        let listed = users.get(..MAX_LISTED_USERS).unwrap_or(&users).join(", ");
        match (users.is_empty(), more) {
            (true, _) => None,
            (false, 0) => Some(listed),
            (false, more) => Some(format!("{listed} and {more} more")),
        }
    }

    /// Why an allocation cannot use its host volumes on a node that offers volumes with those names; `None` if it can. `others` returns the
    /// volumes used by the node's other allocations.
    pub fn host_volume_filter_reason(
        &self,
        pending: PendingAlloc<'_>,
        node: &Node,
        others: impl Fn() -> Vec<(String, AccessMode)>,
    ) -> Option<String> {
        let requests = pending.group.volumes.values().filter(|v| v.volume_type == HOST_VOLUME);
        requests.into_iter().find_map(|request| {
            let name = request.source_of(alloc_index(pending.name));
            let reason = self.request_filter_reason(pending, request, &name, node, &others)?;
            Some(format!("missing host volume {name:?}{reason}"))
        })
    }

    fn request_filter_reason(
        &self,
        pending: PendingAlloc<'_>,
        request: &VolumeRequest,
        name: &str,
        node: &Node,
        others: &impl Fn() -> Vec<(String, AccessMode)>,
    ) -> Option<String> {
        // A volume that the node does not offer at all is reported by another check, which does not depend on the allocation.
        let offered = node.host_volumes.get(name)?;
        let mode = AccessMode::of(request);
        let is_sticky = is_sticky(pending.job, request);
        let has_single_writers = self.cluster_version() >= versions::SINGLE_WRITERS;
        let conflicts = |(other, other_mode): &(String, AccessMode)| *other == name && other_mode.conflicts_with(mode);
        let other_writer = || (mode != AccessMode::Reader && others().iter().any(conflicts)).then(|| format!(" {}", Phrase::OtherWriter));
        // A static volume has no ID.
        if offered.id.is_empty() {
            if is_sticky || (mode == AccessMode::SingleWriter && !has_single_writers) {
                return Some(" that was made or registered through the API".to_owned());
            }
            return has_single_writers.then(other_writer).flatten();
        }
        let stored = self.host_volume(&offered.id.as_str().into());
        let Some(volume) =
            stored.filter(|v| v.state == HostVolumeState::Ready && v.node_id == node.id && v.namespace == pending.job.namespace)
        else {
            return Some(String::new());
        };
        let is_stricter = has_single_writers && mode == AccessMode::SingleWriter && volume.allows(AccessMode::Writer);
        if !volume.allows(mode) && !is_stricter {
            return Some(format!(" with access mode {mode}"));
        }
        let claim =
            self.volume_claims.get(&ClaimKey::new(&pending.job.key(), pending.name, name)).filter(|claim| is_sticky && !claim.released);
        if let Some(claim) = claim.filter(|claim| claim.volume_id != volume.id) {
            return Some(format!(" of claim {}", short(&claim.id)));
        }
        other_writer()
    }
}
