//! Backups, restores and moves of volumes.
//!
//! A volume's kind is `static`, `dynamic`, `named` or `csi`. A time that has not occurred is the zero time.

use floe_model::{JobId, Namespace, NodeId, Timestamp, VolumeId, wire};

wire! {
    /// Selects one copy of a volume in the request's namespace. `Kind` and `Node` are needed only if the name is ambiguous.
    pub struct VolumeSelector {
        /// The volume's name, or the ID of a dynamic volume or a prefix of it.
        "Name" name: String,
        "Kind" kind: String,
        /// A node's name, ID or ID prefix.
        "Node" node: String,
    }

    /// One copy of a volume.
    pub struct VolumeLocation {
        "Kind" kind: String,
        "Name" name: String,
        /// Empty unless the volume is dynamic.
        "VolumeID" volume_id: VolumeId,
        "NodeID" node_id: NodeId,
        "NodeName" node_name: String,
    }

    /// A volume with its size and backup status.
    pub struct VolumeOverview {
        /// A static volume that no job uses is listed in the requested namespace.
        "Namespace" namespace: Namespace,
        "Volume" volume: VolumeLocation,
        /// The jobs that claim or mount the volume.
        "Jobs" jobs: Vec<JobId>,
        "SizeBytes" size_bytes: u64,
        /// When the size was measured.
        "SizeTime" size_time: Timestamp,
        /// The cron expression of the `backup` block; empty without one.
        "Schedule" schedule: String,
        "NextBackupTime" next_backup_time: Timestamp,
        /// The last successful backup.
        "LastBackupTime" last_backup_time: Timestamp,
        "LastBackupID" last_backup_id: String,
        "LastConsistency" last_consistency: String,
        /// The error of the last backup; empty if it succeeded.
        "LastError" last_error: String,
        /// What the last successful backup lacks, or a restore of it will.
        #[serde(skip_serializing_if = "String::is_empty")]
        "LastWarning" last_warning: String,
        /// Why no allocation may mount the volume; empty if there is no hold.
        "Hold" hold: String,
        /// Whether this is the old copy that a move or restore left behind.
        "Moved" moved: bool,
        /// The running operation, if any.
        "OperationID" operation_id: String,
        /// The results of its drills.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Drill" drill: Option<floe_model::volume_operation::DrillStatus>,
        /// Whether a database writes it, and no `backup` block covers it.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "UnsavedDatabase" is_unsaved_database: bool,
        /// Whether this is a copy on a revoked node that no job needs any more. The CLI and the UI leave it out. The record stays, so
        /// that the files are known as a stale copy if the machine rejoins.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Abandoned" is_abandoned: bool,
        /// The range that its archive can restore, if it has one.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Archive" archive: Option<floe_model::managed_database::ArchiveStatus>,
        /// For a copy of a replicated database, the node of the copy that stands for all in backups and restores.
        #[serde(skip_serializing_if = "String::is_empty")]
        "MainCopy" main_copy: String,
        /// Whether that database has a primary, from which a lost copy is made again.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "HasPrimary" has_primary: bool,
    }

    /// Starts a backup of a volume, and of the others that its allocation writes.
    pub struct VolumeBackupRequest {
        "Volume" volume: VolumeSelector,
        /// `live`, `stop` or `snapshot`. The default is that of the job's `backup` block, or `live`.
        "Consistency" consistency: String,
    }

    /// Starts a backup whose dump is made with the tools of another version of the database's job.
    #[non_exhaustive]
    pub struct VolumeUpgradeDumpRequest {
        "Volume" volume: VolumeSelector,
        /// The version that is going to load the dump.
        "Job" job: Option<floe_model::Job>,
        /// The app of that job, whose secrets it reads.
        "App" app: String,
    }

    /// What would keep a job's backups from holding its data.
    #[non_exhaustive]
    pub struct BackupProbe {
        "Warnings" warnings: Vec<String>,
    }

    /// A further volume of a restore.
    pub struct VolumeRestorePart {
        "Volume" volume: VolumeSelector,
        /// A snapshot ID or a prefix of it. The default is the volume's latest backup.
        "SnapshotID" snapshot_id: String,
    }

    /// Another operation of a set.
    pub struct VolumeSetMember {
        /// Empty in a dry run.
        "OperationID" operation_id: String,
        "Source" source: Option<VolumeLocation>,
        "Target" target: Option<VolumeLocation>,
        /// The snapshot that is restored.
        "SnapshotID" snapshot_id: String,
        "SnapshotTime" snapshot_time: Timestamp,
        /// Whether it reads a database's archive, unless that ends before the snapshot.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "FromArchive" is_from_archive: bool,
        "TakesOver" takes_over: bool,
    }

    /// Starts a restore of a backup, and of the others of its set if that overwrites no data of a volume that is not named.
    pub struct VolumeRestoreRequest {
        /// The volume whose backup is restored. It need not exist.
        "Volume" volume: VolumeSelector,
        /// A snapshot ID or a prefix of it. The default is the volume's latest backup.
        "SnapshotID" snapshot_id: String,
        /// Replaces the existing volume: its content, or on another node its place. Any other target must be new or empty.
        "InPlace" in_place: bool,
        /// The target's name. The default is the name in the backup.
        "TargetName" target_name: String,
        /// The target's node. The default is the node of the existing volume, or else the only node that is suitable.
        "TargetNode" target_node: String,
        /// The namespace whose backup is restored, if it is not the request's. This needs the permissions for a restore in both.
        #[serde(skip_serializing_if = "Namespace::is_empty")]
        "SourceNamespace" source_namespace: Namespace,
        /// Further volumes to restore in the same stop, all or none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Together" together: Vec<VolumeRestorePart>,
        /// Leaves out the other volumes of a backup's set. A `TargetName` implies this.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Only" only: bool,
        /// Brings back what the volume's last restore replaced, in all volumes of that restore.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Undo" undo: bool,
        /// Restores a database from its archive: to a time, to an age such as `10m`, or to `latest`, which is its dump if that is newer.
        #[serde(skip_serializing_if = "Option::is_none")]
        "At" at: Option<String>,
        /// Says that the snapshots are the latest ones, so that a lost database gets its archive if that is newer, as without their IDs.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Newest" newest: bool,
        /// The job that loads a dump into the target, if that version is not registered yet.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Job" job: Option<floe_model::Job>,
        /// The app of that job, whose secrets it reads.
        #[serde(skip_serializing_if = "String::is_empty")]
        "App" app: String,
        /// Validates the request and returns the operation, without an ID, instead of starting it.
        "DryRun" dry_run: bool,
    }

    /// Starts a move.
    pub struct VolumeMoveRequest {
        "Volume" volume: VolumeSelector,
        /// A node's name, ID or ID prefix.
        "TargetNode" target_node: String,
        /// Other volumes of the group that are moved to the same node now, each by its own request.
        "Together" together: Vec<VolumeSelector>,
        /// Validates the request and returns the operation, without an ID, instead of starting it.
        "DryRun" dry_run: bool,
    }

    /// Accepts a volume's present content.
    pub struct VolumeAcceptRequest {
        "Volume" volume: VolumeSelector,
    }

    /// The result of an acceptance.
    pub struct VolumeAcceptResponse {
        /// The requested volume, and those that its job needs with it.
        "Volumes" volumes: Vec<VolumeLocation>,
        "Warnings" warnings: String,
    }

    /// Deletes the old copy of a moved volume, or a named volume.
    pub struct VolumePurgeRequest {
        "Volume" volume: VolumeSelector,
    }

    /// A backup, restore or move.
    pub struct VolumeOperationDetails {
        "ID" id: String,
        "Namespace" namespace: Namespace,
        /// `backup`, `restore`, `move` or `drill`.
        "Type" operation_type: String,
        /// The volume that is backed up or moved. For a restore, the volume that the target replaces, if any.
        "Source" source: Option<VolumeLocation>,
        /// The volume that a restore or move writes.
        "Target" target: Option<VolumeLocation>,
        "JobID" job_id: JobId,
        /// `running`, `complete`, `failed` or `canceled`.
        "Status" status: String,
        "Phase" phase: String,
        /// What the phase does or waits for, as text.
        "Description" description: String,
        /// The progress of the current phase, if the node reports any.
        "Progress" progress: Option<VolumeProgress>,
        /// The cause of a failure. It is set as soon as the operation starts to undo its work.
        "Error" error: String,
        "Warning" warning: String,
        /// The snapshot that was written or is restored.
        "SnapshotID" snapshot_id: String,
        /// For a restore, when the snapshot was taken. Set only in the response that starts it.
        "SnapshotTime" snapshot_time: Timestamp,
        /// Whether it reads a database's archive in place of a backup. `SnapshotTime` is then unset for the archive's end.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "FromArchive" is_from_archive: bool,
        /// For the archive's end: the time of the backup that is restored in its place if that is later.
        #[serde(skip_serializing_if = "Option::is_none")]
        "BackupTime" backup_time: Option<Timestamp>,
        /// For the archive's end: the time that it is known to reach. Once the data is recovered, the time that it has reached.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Reaches" reaches: Option<Timestamp>,
        "Consistency" consistency: String,
        "SizeBytes" size_bytes: u64,
        /// The bytes that a backup added to the repository, or a move sent.
        "TransferredBytes" transferred_bytes: u64,
        /// Whether the target takes over the source's claims.
        "TakesOver" takes_over: bool,
        /// When the volume's users were told to stop.
        "HoldTime" hold_time: Timestamp,
        /// When they were allowed to start again.
        "ReleaseTime" release_time: Timestamp,
        /// When those that had been running were up again.
        "ResumeTime" resume_time: Timestamp,
        /// Why they did not run again. The operation has then failed, although its work on the data is complete.
        "Outage" outage: String,
        /// Shared by the operations that succeed or fail together; empty for a single one.
        "SetID" set_id: String,
        /// The other operations of the set. Set only in the response that starts it.
        "Together" together: Vec<VolumeSetMember>,
        "Scheduled" scheduled: bool,
        /// Whether the node keeps what this restore replaces.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "Undoable" is_undoable: bool,
        "StartTime" start_time: Timestamp,
        "EndTime" end_time: Timestamp,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// The progress of a phase. A total of zero is unknown.
    pub struct VolumeProgress {
        "Bytes" bytes: u64,
        "TotalBytes" total_bytes: u64,
    }

    /// A backup in the repository.
    pub struct VolumeBackup {
        /// restic's snapshot ID.
        "ID" id: String,
        "Time" time: Timestamp,
        "Namespace" namespace: Namespace,
        "Kind" kind: String,
        "Name" name: String,
        "JobID" job_id: JobId,
        /// The node that made the backup.
        "NodeName" node_name: String,
        "Consistency" consistency: String,
        /// Zero if unknown.
        "SizeBytes" size_bytes: u64,
        /// The cluster that made the backup; empty if unknown.
        "ClusterID" cluster_id: String,
        /// The identity of the volume's data; empty if unknown.
        "DataID" data_id: String,
        /// The preset that made a dump, or `custom`; empty for files.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Dump" dump: String,
        /// The backups that were made together with this one.
        "Set" set: Option<floe_model::volume_operation::VolumeSet>,
    }

    /// The status of the backup repository.
    pub struct BackupRepositoryStatus {
        /// The repository's location, without credentials; empty if none is configured.
        "Repository" repository: String,
        /// Why the repository cannot be read now; empty if it can.
        "Error" error: String,
        /// The number of snapshots.
        "Snapshots" snapshots: u64,
        /// `check` or `prune` while one is queued or running; otherwise empty.
        "Activity" activity: String,
        /// When the last check ended.
        "LastCheckTime" last_check_time: Timestamp,
        "CheckError" check_error: String,
        /// When retention was last applied.
        "LastPruneTime" last_prune_time: Timestamp,
        "PruneError" prune_error: String,
    }
}
