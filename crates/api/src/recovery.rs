//! Recovery of a lost cluster from its backup repository: the types of `/v1/operator/recovery`.

use floe_model::{NodeId, Timestamp, volume_operation::VolumeRef, wire};

wire! {
    /// Whether declared jobs must wait for a recovery.
    pub struct RecoveryStatus {
        /// The cluster is empty, and its repository holds another cluster's backups or cannot be read.
        "Pending" is_pending: bool,
        /// Whether the repository is known to be another cluster's.
        "Foreign" is_foreign: bool,
        /// The cause and the remedy; empty unless a recovery is pending.
        "Reason" reason: String,
    }

    /// Takes over the repository of a lost cluster, and restores that cluster's state and uploads.
    pub struct RecoveryRequest {
        /// A snapshot ID or a prefix of it. The default is the newest.
        "SnapshotID" snapshot_id: String,
        /// Replaces the jobs and variables that this cluster already has.
        "Force" force: bool,
        /// Only takes over the repository, and restores nothing.
        "KeepState" keep_state: bool,
        /// Returns the plan and changes nothing.
        "DryRun" dry_run: bool,
    }

    /// What a recovery restores, and what is left for the caller to do: restore the volumes, and then make the nodes eligible.
    pub struct RecoveryPlan {
        /// The snapshot that replaces the state; unset if the state is kept, or an earlier request restored it.
        "Snapshot" snapshot: Option<ClusterSnapshot>,
        /// All of the repository's cluster snapshots, oldest first.
        "Snapshots" snapshots: Vec<ClusterSnapshot>,
        "Volumes" volumes: Vec<LostVolume>,
        /// The nodes that are ineligible until the volumes are restored.
        "Nodes" nodes: Vec<WaitingNode>,
        "Warnings" warnings: String,
    }

    /// A snapshot of a cluster's state and uploads.
    pub struct ClusterSnapshot {
        /// restic's snapshot ID.
        "ID" id: String,
        "Time" time: Timestamp,
        "ClusterID" cluster_id: String,
    }

    /// A volume whose node is gone.
    pub struct LostVolume {
        "Volume" volume: VolumeRef,
        /// Its newest backup; empty if it has none.
        "SnapshotID" snapshot_id: String,
        "SnapshotTime" snapshot_time: Timestamp,
        /// The node that now has the name of its node; empty if there is none.
        "TargetNodeID" target_node_id: NodeId,
        /// A restore of it that is still running.
        "OperationID" operation_id: String,
        /// Whether it is a database with an archive, which has later commits than its backup.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "HasArchive" has_archive: bool,
    }

    /// A node that a recovery has made ineligible.
    pub struct WaitingNode {
        "ID" id: NodeId,
        "Name" name: String,
    }
}
