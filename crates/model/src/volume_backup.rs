//! The backups of volumes, as the repository lists them.

use crate::{
    Timestamp,
    volume_operation::{VolumeKind, VolumeRef, VolumeSet},
};

/// The node attribute that is `true` on nodes that run volume steps.
pub const STEPS_ATTRIBUTE: &str = "volumes.operations";
/// The node attribute with the version of restic. It is set only if the node can back up and restore.
pub const RESTIC_ATTRIBUTE: &str = "backup.restic.version";
/// The node attribute that says why the node cannot back up and restore.
pub const BACKUP_PROBLEM_ATTRIBUTE: &str = "unique.backup.unavailable";
/// The consistency of a dump that lacks damaged objects.
pub const PARTIAL_DUMP: &str = "partial";
/// The consistency of a dump that a user has brought.
pub const IMPORTED_DUMP: &str = "imported";
/// The consistency of a dump by the tools of the version that a database is upgraded to.
pub const UPGRADE_DUMP: &str = "upgrade";

/// What a snapshot records about its volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeLabels {
    /// The namespace of the volume or its job.
    pub namespace: String,
    /// Whether it is a container's named volume rather than a host volume.
    pub is_named: bool,
    /// Whether it is a dynamic host volume.
    pub is_dynamic: bool,
    /// Whether it is a CSI volume.
    pub is_csi: bool,
    /// The volume's name.
    pub name: String,
    /// The name of its node, which is the snapshot's host. It is not read back for a CSI volume, which has one history on all nodes.
    pub node_name: String,
    /// The ID of its node.
    pub node_id: String,
    /// The job that used it; empty if none did.
    pub job: String,
    /// `live`, `stop` or `snapshot`.
    pub consistency: String,
    /// The ID of the operation that made the backup.
    pub operation: String,
    /// The volume's disk usage.
    pub bytes: u64,
    /// The ID of the cluster; empty if the leader or the node was of a version before cluster version 15.
    pub cluster: String,
    /// The identity of the volume's data; empty if it had none.
    pub data_id: String,
    /// The backups that were made together with this one.
    pub set: Option<VolumeSet>,
    /// The release whose data it has, as `APP/NUMBER`; empty if that is unknown.
    pub release: String,
    /// With a release, the digests of the migrations that the data has.
    pub migrations: Vec<String>,
    /// The preset that made a dump, or `custom`; empty for a backup of files.
    pub dump: String,
    /// For a dump, the user, group and mode of the volume's directory, as `UID.GID.MODE` in decimal.
    pub owner: String,
    /// Whether the backup expires once its stage is removed.
    pub is_temporary: bool,
    /// Whether the default policy's schedule made the backup. That policy expires no others.
    pub is_default: bool,
}

/// Whether a backup can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupState {
    /// It has the whole volume.
    Complete,
    /// It is a partial or imported dump, or one for an upgrade. It is restored only by its ID, and displaces no other backup.
    OnRequest,
    /// It is the first pass of a backup that stops the task.
    Preliminary,
    /// It lacks files that could not be read, or it is the marker that says so, or it is an unconfirmed dump.
    Incomplete,
}

/// A snapshot of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedVolume {
    /// The snapshot's ID.
    pub id: String,
    /// When it began.
    pub time: Timestamp,
    /// Whether it can be restored.
    pub state: BackupState,
    /// Its volume.
    pub labels: VolumeLabels,
}

impl VolumeLabels {
    /// Whether this is a backup of a volume with the namespace, sort and name of `volume`, on any node.
    pub fn has_name_of(&self, volume: &VolumeRef) -> bool {
        self.namespace == volume.namespace.as_str() && self.sort_and_name() == (volume.is_named(), volume.is_csi(), &volume.name)
    }

    /// What tells the volumes of a namespace and a node apart. A static host volume may become a dynamic one.
    pub fn sort_and_name(&self) -> (bool, bool, &str) {
        (self.is_named, self.is_csi, &self.name)
    }

    /// The kind of the volume.
    pub fn kind(&self) -> VolumeKind {
        match (self.is_named, self.is_dynamic) {
            _ if self.is_csi => VolumeKind::Csi,
            (true, _) => VolumeKind::Named,
            (false, true) => VolumeKind::Dynamic,
            (false, false) => VolumeKind::Static,
        }
    }
}
