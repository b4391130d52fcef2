//! Host volumes that are made through the API: what is done to them, when it is not, and which allocation may have which.
//!
//! The state of a row says whether the volume may be given out: it is pending while its node makes or removes it, and ready between. Whether the node has
//! it now is the node's word, in the node's own row: nothing is written when a node comes or goes.

use crate::State;
use floe_model::{
    Allocation, Job, JobKey, Node, NodeId, NodeStatus, TaskGroup, VolumeId,
    data_volume::DataVolume,
    host_volume::{AccessMode, HostVolume, HostVolumeState, VolumeClaim, used_by},
    ids::{alloc_index, short},
    volume::{HOST_VOLUME, VolumeRequest},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// From this version of commands on, there are volumes that are made through the API, and jobs may say how they want one.
pub const HOST_VOLUMES: u32 = 8;
/// How many volumes there are at most: each change of one looks at all.
pub const MAX_HOST_VOLUMES: usize = 16_384;
/// How many of them one node has at most: it tells of all with each registration.
pub const MAX_NODE_VOLUMES: usize = 1_024;
/// How many allocations a refusal names.
const NAMED: usize = 5;

/// See [`crate::Command::HostVolume`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum HostVolumeChange {
    /// A volume is to be made: a new one, or one that is there already, with other wishes.
    Begin(Box<HostVolume>),
    /// Its node has made it: it may be given out.
    Finish {
        /// Which one.
        id: VolumeId,
        /// Where it is on its node.
        host_path: String,
        /// How large it is; zero where nobody knows.
        capacity_bytes: i64,
    },
    /// It is given out no more: it is to be removed.
    Close {
        /// Which one.
        id: VolumeId,
    },
    /// Forgets a closed volume, and the claims of it.
    Delete {
        /// Which one.
        id: VolumeId,
    },
    /// Forgets which volume an allocation keeps coming back to.
    DeleteClaim {
        /// The claim's id.
        id: String,
    },
}

impl HostVolumeChange {
    /// The name of the kind of change, for logs and metrics.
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

/// Why nothing was done to a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HostVolumeRefusal {
    /// No such volume.
    #[error("volume {0:?} not found")]
    NotFound(VolumeId),
    /// No such claim.
    #[error("volume claim {0:?} not found")]
    ClaimNotFound(String),
    /// Jobs would not know which one they get.
    #[error("node {node} has a host volume {name:?} already{}: choose another name or node", by_id(.id))]
    NameTaken {
        /// The node.
        node: NodeId,
        /// The name.
        name: String,
        /// The volume that has it; none for one of the node's configuration.
        id: VolumeId,
    },
    /// A volume is where it is.
    #[error("the name, node and plugin of volume {0:?} cannot be changed: create a new volume")]
    Fixed(VolumeId),
    /// Somebody has it.
    #[error("volume {id:?} is used by {users}: stop those allocations first")]
    InUse {
        /// The volume.
        id: VolumeId,
        /// The allocations, in words.
        users: String,
    },
    /// It may still be given out.
    #[error("volume {0:?} was recreated concurrently: delete it again")]
    NotClosed(VolumeId),
    /// More than servers look at.
    #[error("there are {MAX_HOST_VOLUMES} host volumes already: delete some first")]
    TooMany,
    /// More than a node tells of.
    #[error("node {0} has {MAX_NODE_VOLUMES} host volumes already: delete some first, or choose another node")]
    TooManyOnNode(NodeId),
}

fn by_id(id: &VolumeId) -> String {
    if id.is_empty() { " (in its configuration)".to_owned() } else { format!(" ({id})") }
}

/// What a claim is found by: the job, the allocation's name, and the volume's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct ClaimKey(JobKey, String, String);

impl ClaimKey {
    pub(crate) fn of(claim: &VolumeClaim) -> Self {
        Self(claim.job_key(), claim.alloc_name.clone(), Self::name(&claim.volume_name, claim.named_volume))
    }
    pub(crate) fn for_volume(job: &JobKey, alloc_name: &str, volume: &DataVolume) -> Self {
        Self(job.clone(), alloc_name.to_owned(), Self::name(&volume.name, volume.is_named))
    }
    /// No host volume's name has a control character, so the two kinds never collide.
    fn name(volume: &str, is_named: bool) -> String {
        if is_named { format!("\0{volume}") } else { volume.to_owned() }
    }
    pub(crate) fn new(job: &JobKey, alloc_name: &str, volume: &str) -> Self {
        Self(job.clone(), alloc_name.to_owned(), volume.to_owned())
    }
}

/// Whether a job says more of a host volume than servers before [`HOST_VOLUMES`] act on.
pub(crate) fn is_asked_for(job: &Job) -> bool {
    let mut requests = job.task_groups.iter().flat_map(|group| group.volumes.values());
    requests.any(|v| v.sticky || !v.access_mode.is_empty() || !v.attachment_mode.is_empty())
}

/// Whether allocations of this group keep coming back to their volumes. Those of system jobs are on every node, and so by their volumes anyway.
pub(crate) fn keeps(job: &Job, request: &VolumeRequest) -> bool {
    request.sticky && request.volume_type == HOST_VOLUME && !job.job_type.is_system()
}

/// An allocation that looks for a node.
#[derive(Clone, Copy, Debug)]
pub struct Seeker<'a> {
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

    /// All volumes that were made or registered, in order of id.
    pub fn host_volumes(&self) -> impl Iterator<Item = &Arc<HostVolume>> {
        self.host_volumes.values()
    }

    /// Which volumes allocations keep coming back to, by job and allocation. Released claims are included.
    pub fn volume_claims(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> {
        self.volume_claims.values()
    }

    /// The volume as it stands now: one that may be given out and that its node does not have is unavailable.
    pub fn standing(&self, volume: &HostVolume) -> HostVolumeState {
        let has_it = |node: &Arc<Node>| {
            node.status == NodeStatus::Ready && node.host_volumes.get(&volume.name).is_some_and(|info| info.id == volume.id.as_str())
        };
        match volume.state {
            HostVolumeState::Ready if !self.node(&volume.node_id).is_some_and(has_it) => HostVolumeState::Unavailable,
            state => state,
        }
    }

    /// The allocations that have a volume, or may still have it.
    pub fn users_of_volume(&self, volume: &HostVolume) -> impl Iterator<Item = &Arc<Allocation>> {
        let has_it = |a: &&Arc<Allocation>| {
            let used = a.job.as_deref().map(|job| used_by(job, a)).unwrap_or_default();
            a.holds_resources() && used.iter().any(|(name, _)| *name == volume.name)
        };
        self.allocs_of_node(&volume.node_id).filter(has_it)
    }

    /// The allocations that are in the way of removing a volume, in words; `None` when nobody has it.
    pub(crate) fn users_in_words(&self, volume: &HostVolume) -> Option<String> {
        let users: Vec<String> =
            self.users_of_volume(volume).map(|a| format!("allocation {} ({})", short(a.id.as_str()), a.name)).collect();
        let more = users.len().saturating_sub(NAMED);
        let named = users.get(..NAMED).unwrap_or(&users).join(", ");
        match (users.is_empty(), more) {
            (true, _) => None,
            (false, 0) => Some(named),
            (false, more) => Some(format!("{named} and {more} more")),
        }
    }

    /// Why an allocation cannot have its volumes on a node that offers them by name. `others` gives the volumes that the node's other allocations have.
    pub fn volume_obstacle(&self, who: Seeker<'_>, node: &Node, others: impl Fn() -> Vec<(String, AccessMode)>) -> Option<String> {
        let requests = who.group.volumes.values().filter(|v| v.volume_type == HOST_VOLUME);
        requests.into_iter().find_map(|request| {
            let name = request.source_of(alloc_index(who.name));
            let why = self.obstacle_of(who, request, &name, node, &others)?;
            Some(format!("missing host volume {name:?}{why}"))
        })
    }

    fn obstacle_of(
        &self,
        who: Seeker<'_>,
        request: &VolumeRequest,
        name: &str,
        node: &Node,
        others: &impl Fn() -> Vec<(String, AccessMode)>,
    ) -> Option<String> {
        // What is not offered at all is told by others, who need not know the allocation.
        let offered = node.host_volumes.get(name)?;
        let mode = AccessMode::of(request);
        let keeps = keeps(who.job, request);
        if offered.id.is_empty() {
            // Of a volume in a node's configuration nobody keeps account.
            let needs_account = keeps || mode == AccessMode::SingleWriter;
            return needs_account.then(|| " that was made or registered through the API".to_owned());
        }
        let known = self.host_volume(&offered.id.as_str().into());
        let Some(volume) = known.filter(|v| v.state == HostVolumeState::Ready && v.node_id == node.id && v.namespace == who.job.namespace)
        else {
            return Some(String::new());
        };
        if !volume.allows(mode) {
            return Some(format!(" with access mode {mode}"));
        }
        let claim = self.volume_claims.get(&ClaimKey::new(&who.job.key(), who.name, name)).filter(|claim| keeps && !claim.released);
        if let Some(claim) = claim.filter(|claim| claim.volume_id != volume.id) {
            return Some(format!(" of claim {}", short(&claim.id)));
        }
        let clashes = |(other, has): &(String, AccessMode)| *other == name && has.clashes_with(mode);
        (mode != AccessMode::Reader && others().iter().any(clashes)).then(|| " that nobody else writes".to_owned())
    }
}
