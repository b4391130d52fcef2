//! Volumes that hold a group's node-local data, and the rules for when an allocation may move to a node without that data.
//!
//! The Raft state machine calls these functions, so changing their results requires a new cluster version.

use crate::{
    Job, Namespace, Nanos, Node, Task, TaskGroup, Value,
    bind_mount::BindMount,
    container::{
        blocks,
        compose::{Compose, volume_mounts, volume_option},
        config_strings, image_setting, is_valid_name,
        network_volume::is_network_volume,
        requirements::is_volume,
    },
    csi::{CSI, CsiUse},
    host_volume::{AccessMode, VolumeClaim},
    ids::alloc_index,
    validate::has_named_volumes,
    volume::{HOST_VOLUME, VolumeRequest},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// Prefix of the node attributes that report whether a host volume holds node-local data. The volume name follows.
pub const LOCAL_ATTRIBUTE: &str = "unique.volumes.local.";

/// A host volume or named volume that an allocation writes, or requests with `sticky`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataVolume {
    /// The volume's name on the node. The name of a named volume is not interpolated, except for a Compose replica's index.
    pub name: String,
    /// Whether this is a container's named volume rather than a host volume.
    pub is_named: bool,
    /// Whether the job sets `sticky`.
    pub is_sticky: bool,
    /// Whether this is a CSI volume, whose ID is the name. Only [`DataVolume::with_csi`] returns those.
    pub is_csi: bool,
}

/// When an allocation may start on another node without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mobility {
    /// Only after the allocation's volume claim is released.
    Pinned,
    /// While the allocation's node is unreachable, because the `disconnect` block requests a failover.
    OnNodeLoss,
    /// Whenever the allocation cannot stay on its node, because `lost_after = "0s"` marks the data as shared or disposable.
    Free,
}

impl DataVolume {
    /// The data volumes of the named allocation. A system job has none, because its allocations never change node.
    pub fn all(job: &Job, group: &TaskGroup, alloc_name: &str) -> Vec<Self> {
        if job.job_type.is_system() { Vec::new() } else { Self::of_group(group, alloc_name) }
    }

    /// The volumes that the named allocation writes or requests with `sticky`, whatever the job's type.
    pub fn of_group(group: &TaskGroup, alloc_name: &str) -> Vec<Self> {
        let mut found: BTreeMap<(bool, String), bool> = BTreeMap::new();
        for (label, request) in group.volumes.iter().filter(|(_, request)| request.volume_type == HOST_VOLUME) {
            if request.sticky || is_written(group, label, request) {
                *found.entry((false, request.source_of(alloc_index(alloc_name)))).or_default() |= request.sticky;
            }
        }
        found.extend(group.tasks.iter().flat_map(|task| written_named_volumes(task, alloc_name)).map(|name| ((true, name), false)));
        found.into_iter().map(|((is_named, name), is_sticky)| Self { name, is_named, is_sticky, is_csi: false }).collect()
    }

    /// Like [`DataVolume::of_group`], followed by the CSI volumes that the allocation writes. A block device has no files to save.
    pub fn with_csi(group: &TaskGroup, alloc_name: &str) -> Vec<Self> {
        let has_written_files = |(label, request): &(&String, &VolumeRequest)| {
            let usage = CsiUse::of(request, &Namespace::default(), alloc_name);
            usage.is_some_and(|usage| usage.writes) && !request.is_block_device() && is_written(group, label, request)
        };
        let ids: BTreeSet<_> =
            group.volumes.iter().filter(has_written_files).map(|(_, own)| own.source_of(alloc_index(alloc_name))).collect();
        let csi = ids.into_iter().map(|name| Self { name, is_named: false, is_sticky: false, is_csi: true });
        Self::of_group(group, alloc_name).into_iter().chain(csi).collect()
    }

    /// Whether a `volume` block of the named allocation asks for this volume.
    pub fn is_requested_by(&self, request: &VolumeRequest, alloc_name: &str) -> bool {
        let volume_type = if self.is_csi { CSI } else { HOST_VOLUME };
        !self.is_named && request.volume_type == volume_type && request.source_of(alloc_index(alloc_name)) == self.name
    }

    /// The volumes that the named allocation writes, with their access modes. Equal volumes compare equal: none is marked as sticky.
    pub fn written(group: &TaskGroup, alloc_name: &str) -> Vec<(Self, AccessMode)> {
        let volume = |name, is_named| Self { name, is_named, is_sticky: false, is_csi: false };
        let host = group.volumes.iter().filter(|(label, request)| request.volume_type == HOST_VOLUME && is_written(group, label, request));
        let host = host.map(|(_, request)| (volume(request.source_of(alloc_index(alloc_name)), false), AccessMode::of(request)));
        let shared = shared_volumes(group);
        host.chain(group.tasks.iter().flat_map(|task| written_named_volumes(task, alloc_name)).map(|name| {
            (volume(name.clone(), true), if shared.contains(name.as_str()) { AccessMode::MultiWriter } else { AccessMode::Writer })
        }))
        .collect()
    }

    /// Whether `claim` is for a volume of this kind and name.
    pub fn matches(&self, claim: &VolumeClaim) -> bool {
        (self.is_named, &self.name) == (claim.named_volume, &claim.volume_name)
    }

    /// When an allocation of `group` may move away from this volume.
    pub fn mobility(&self, group: &TaskGroup) -> Mobility {
        let failover = group.disconnect.as_ref().filter(|block| block.replace != Some(false) && !self.is_sticky);
        match failover.map(|block| block.lost_after) {
            Some(Some(Nanos::ZERO)) => Mobility::Free,
            Some(Some(_)) => Mobility::OnNodeLoss,
            Some(None) if group.stop_on_client_after().is_some() => Mobility::OnNodeLoss,
            Some(None) | None => Mobility::Pinned,
        }
    }
}

impl fmt::Display for DataVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sort = if self.is_csi {
            "CSI"
        } else if self.is_named {
            "named"
        } else {
            "host"
        };
        write!(f, "{sort} volume {:?}", self.name)
    }
}

impl Job {}

/// Whether a mount declares that its named volume may have several writers.
pub fn is_shared_mount(mount: &Value) -> bool {
    volume_option(mount, "access_mode") == Some(AccessMode::MultiWriter.as_str())
}

/// The named volumes for which the group declares that.
pub fn shared_volumes(group: &TaskGroup) -> BTreeSet<&str> {
    group
        .tasks
        .iter()
        .flat_map(volume_mounts)
        .filter(|mount| is_shared_mount(mount))
        .filter_map(|mount| mount.get("source")?.as_str())
        .collect()
}

/// Whether a host volume holds data that only `node` has; `None` if the node does not report it.
pub fn is_local(node: &Node, volume: &str) -> Option<bool> {
    node.attributes.get(&format!("{LOCAL_ATTRIBUTE}{volume}")).map(|value| value == "true")
}

/// Whether any task may write to the volume. A volume without mounts counts as written, because a `raw_exec` task uses its host path
/// directly.
fn is_written(group: &TaskGroup, label: &str, request: &VolumeRequest) -> bool {
    let mut mounts = group.tasks.iter().flat_map(|task| &task.volume_mounts).filter(|mount| mount.volume == label).peekable();
    !request.read_only && (mounts.peek().is_none() || mounts.any(|mount| mount.read_only != Some(true)))
}

/// The named volumes that a task of the named allocation mounts, writable or not.
pub fn mounted_named_volumes(task: &Task, alloc_name: &str) -> Vec<String> {
    named_volumes(task, alloc_name, |_| true)
}

fn written_named_volumes(task: &Task, alloc_name: &str) -> Vec<String> {
    named_volumes(task, alloc_name, |is_read_only| !is_read_only)
}

/// The task's named volumes. `accepts` is told whether a mount is read-only.
fn named_volumes(task: &Task, alloc_name: &str, accepts: fn(bool) -> bool) -> Vec<String> {
    if !has_named_volumes(&task.driver) {
        return Vec::new();
    }
    let short_form = config_strings(task, "volumes").into_iter().filter(|_| image_setting(task, "volume_driver").is_some());
    let short_form =
        short_form.filter_map(|text| BindMount::parse(text).ok()).filter(|mount| accepts(mount.read_only)).map(|mount| mount.source);
    let long_form = ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks);
    let long_form = long_form.filter(|mount| is_volume(mount) && accepts(mount.get("readonly") == Some(&Value::Bool(true))));
    // No job had a network volume before `NETWORK_VOLUMES_SINCE`, so leaving them out changes no earlier result.
    let long_form = long_form.filter(|mount| !is_network_volume(mount));
    let long_form = long_form.filter_map(|mount| Some(mount.get("source")?.as_str()?.to_owned()));
    // Of the names with placeholders, keep only those that replacements share. Skip names that contain the allocation ID, which differs for
    // each replacement, and names that expand to paths.
    let is_stable_name = |name: &str| name.contains("${") && !["/", "ALLOC_ID}", "_DIR}"].iter().any(|part| name.contains(part));
    // Other tasks have stored claims on the literal name.
    let resolve = |name: String| match name.strip_suffix("${NOMAD_ALLOC_INDEX}").filter(|_| Compose::of(task).is_some()) {
        Some(stem) => format!("{stem}{}", alloc_index(alloc_name).unwrap_or(0)),
        None => name,
    };
    short_form.chain(long_form).map(resolve).filter(|name| is_valid_name(name) || is_stable_name(name)).collect()
}
