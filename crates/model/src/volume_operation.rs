//! Backups, restores and moves of node-local volumes: references to volumes, operations, holds and backup statuses.

use crate::{
    AllocId, Allocation, JobId, Namespace, NodeId, Timestamp, VolumeId,
    backup_policy::{BackupPolicy, Consistency},
    csi::CsiKey,
    ids::short,
    scratch::Scratch,
};
use std::fmt;

/// The start of the desired description of an allocation that a hold stopped.
pub const STOPPED_BY_HOLD: &str = "stopped because ";
/// The start of the client description of an allocation whose tasks have all stopped for a pause. The name of the pause follows.
pub const PAUSED_FOR: &str = "Tasks are paused for ";
/// The attribute of a node that can pause allocations.
pub const PAUSE_ATTRIBUTE: &str = "volumes.pause";

/// What the key of a CSI volume has in place of a node, since its backups and its hold follow it to every node.
const ANY_NODE: &str = "csi";
/// The start of the ID under which an operation claims a CSI volume, as if it were an allocation.
const CLAIM_PREFIX: &str = "operation-";

string_enum! {
    /// A host volume from a client's configuration, one from the API, a container's named volume, or a CSI volume.
    pub enum VolumeKind { Static = "static", Dynamic = "dynamic", Named = "named", Csi = "csi" }
    /// What an operation does.
    pub enum OperationKind { Backup = "backup", Restore = "restore", Move = "move", Drill = "drill" }
    /// Whether an operation is in progress, or how it ended.
    pub enum OperationStatus { Running = "running", Complete = "complete", Failed = "failed", Canceled = "canceled" }
    /// The step that an operation is at. The leader chooses which ones it passes through, and in what order.
    pub enum OperationPhase {
        Prepare = "prepare",
        Before = "before",
        Snapshot = "snapshot",
        Copy = "copy",
        Stop = "stop",
        FinalCopy = "final-copy",
        Verify = "verify",
        Swap = "swap",
        Commit = "commit",
        After = "after",
        Cleanup = "cleanup",
        Undo = "undo",
        Done = "done",
        Resume = "resume",
        Dump = "dump",
        Load = "load",
        Shutdown = "shutdown",
    }
    /// Why allocations may not mount a volume.
    ///
    /// | reason | meaning | ends with |
    /// |---|---|---|
    /// | `operation` | an operation needs the volume to itself | the operation |
    /// | `moved` | a move or restore put the data elsewhere, and this copy is stale | the deletion of the copy |
    /// | `awaits-data` | the node replaced another of its name, and may lack the data | a restore, or a release |
    /// | `incomplete` | a failed operation could not undo its writes | a restore or move to it, or its deletion |
    pub enum HoldReason { Operation = "operation", Moved = "moved", AwaitsData = "awaits-data", Incomplete = "incomplete" }
}

wire! {
    /// A volume on one node. For a CSI volume, that is the node that mounts it for an operation; a status or hold names none.
    #[derive(Eq)]
    pub struct VolumeRef {
        /// For a static volume, the namespace of the jobs that write it; empty if there is none.
        "Namespace" namespace: Namespace,
        "Kind" kind: VolumeKind,
        "Name" name: String,
        "NodeID" node_id: NodeId,
        "NodeName" node_name: String,
        /// Empty unless the volume is dynamic.
        "ID" id: VolumeId,
    }

    /// Backups or restores of several volumes, which succeed or fail together.
    #[derive(Eq)]
    pub struct VolumeSet {
        /// The ID of the set's first operation.
        "ID" id: String,
        /// The number of volumes.
        "Size" size: u32,
    }

    /// A backup, restore or move.
    pub struct DataOperation {
        "ID" id: String,
        "Kind" kind: OperationKind,
        /// The volume to back up or move, or whose backup is restored. For a restore, its node may be gone, or unknown and empty.
        "Volume" volume: VolumeRef,
        /// Where a restore or move writes. For a restore in place, it equals `Volume`.
        "Target" target: Option<VolumeRef>,
        /// Whether the target takes over the claims of `Volume`, which then stays held. Always set for a move.
        "TakesOver" takes_over: bool,
        /// Whether the operation creates its dynamic target, and so deletes it after a failure.
        "CreatesTarget" creates_target: bool,
        /// The job whose policy applies, or that uses the volume.
        "JobID" job_id: JobId,
        "TaskGroup" task_group: String,
        /// The allocation in which the policy's commands run.
        "AllocID" alloc_id: AllocId,
        /// The `backup` block at the start of the operation.
        "Policy" policy: Option<BackupPolicy>,
        /// The scheduled time of a backup; unset for a manual one.
        "ScheduledFor" scheduled_for: Timestamp,
        "Consistency" consistency: Consistency,
        /// The restic snapshot that a backup wrote or a restore reads.
        "SnapshotID" snapshot_id: String,
        /// The size of the data.
        "Bytes" bytes: u64,
        /// The bytes that a backup added to the repository, or a move sent.
        "TransferredBytes" transferred_bytes: u64,
        "Status" status: OperationStatus,
        "Phase" phase: OperationPhase,
        /// The phase in which the first error occurred.
        "FailedPhase" failed_phase: Option<OperationPhase>,
        /// Whether a restore or move has taken effect. It can no longer be undone.
        "Committed" is_committed: bool,
        "CancelRequested" is_cancel_requested: bool,
        /// The first error. It is set while the operation is still undoing its work.
        "Error" error: String,
        "Warning" warning: String,
        "StartTime" start_time: Timestamp,
        /// When the current phase began.
        "PhaseTime" phase_time: Timestamp,
        /// When the volume's users were told to stop.
        "HoldTime" hold_time: Timestamp,
        /// When they were allowed to start again.
        "ReleaseTime" release_time: Timestamp,
        /// The allocations that were up when they were told to stop. The operation succeeds only if they, or their replacements, run again.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Stopped" stopped: Vec<AllocId>,
        /// When all of them were up again.
        #[serde(skip_serializing_if = "Option::is_none")]
        "ResumeTime" resume_time: Option<Timestamp>,
        /// Why they did not run again, although the work on the data succeeded.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Outage" outage: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Set" set: Option<VolumeSet>,
        /// For a restore, the digests of the migrations that the backup has; `None` if it does not say.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Migrations" migrations: Option<Vec<String>>,
        /// The kind of dump that a backup makes in place of saving the files.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Dump" dump: String,
        /// Whether the dump is made by a later version's tools. The volume's own server may not load it, so its status ignores it.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "ForUpgrade" is_for_upgrade: bool,
        /// Whether a live backup has come to stop its tasks, because the node has found a database in use.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "StopsForDatabase" stops_for_database: bool,
        /// The task that has yet to load or check the backup.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Scratch" scratch: Option<Scratch>,
        /// What a restore in place replaces, if the node keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Replaced" replaced: Option<ReplacedData>,
        /// The restore whose replaced data this one brings back.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Undoes" undoes: String,
        /// What a restore or drill takes from an archive, in place of a snapshot.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Archive" archive: Option<crate::managed_database::ArchivePoint>,
        "EndTime" end_time: Timestamp,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// Keeps all allocations from mounting a volume.
    pub struct VolumeHold {
        "Volume" volume: VolumeRef,
        "Reason" reason: HoldReason,
        /// The operation that caused the hold; empty for `awaits-data`.
        "OperationID" operation_id: String,
        "OperationKind" operation_kind: OperationKind,
        /// For `moved`, where the data went.
        "MovedTo" moved_to: Option<VolumeRef>,
        "CreateTime" create_time: Timestamp,
        "ModifyIndex" modify_index: u64,
    }

    /// A volume's size, and the results of its backups.
    pub struct VolumeBackupStatus {
        "Volume" volume: VolumeRef,
        "SizeBytes" size_bytes: u64,
        /// When the size was measured; unset if it is unknown.
        "SizeTime" size_time: Timestamp,
        /// The latest scheduled time for which a backup was started.
        "LastScheduled" last_scheduled: Timestamp,
        /// When the latest backup started, or ended if it has.
        "LastAttempt" last_attempt: Timestamp,
        /// The latest successful backup.
        "LastBackup" last_backup: Option<BackupRecord>,
        /// The number of failed backups since then.
        "Failures" failures: u32,
        /// The error of the latest of them.
        "Error" error: String,
        /// The phase in which it occurred; unset if the backup could not be started.
        "FailedPhase" failed_phase: Option<OperationPhase>,
        /// Whether a move or restore made this volume the successor of another.
        "TookOver" took_over: bool,
        /// The latest restore, if its backup lists its migrations.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Restored" restored: Option<RestoredData>,
        /// What the latest restore has replaced.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Replaced" replaced: Option<ReplacedData>,
        /// The results of drills.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Drill" drill: Option<DrillStatus>,
        "ModifyIndex" modify_index: u64,
    }

    /// What a restore has put into a volume.
    #[non_exhaustive]
    pub struct RestoredData {
        "Index" index: u64,
        /// The digests of the migrations that the data has.
        "Migrations" migrations: Vec<String>,
    }

    /// What a restore has taken out of a volume.
    #[non_exhaustive]
    pub struct ReplacedData {
        "OperationID" operation_id: String,
        /// It is the same for the volumes of a set.
        "Time" time: Timestamp,
        /// The digests of the migrations that the data has.
        "Migrations" migrations: Vec<String>,
    }

    /// The results of a volume's drills.
    #[non_exhaustive]
    pub struct DrillStatus {
        /// When the latest drill ended.
        "LastAttempt" last_attempt: Timestamp,
        /// The latest failure since the last success.
        "Error" error: String,
        "LastSuccess" last_success: Timestamp,
        /// How long that drill took.
        "Duration" duration: crate::Nanos,
        /// When the latest drill of the archive ended.
        #[serde(skip_serializing_if = "Option::is_none")]
        "ArchiveAttempt" archive_attempt: Option<Timestamp>,
    }

    /// A successful backup.
    pub struct BackupRecord {
        "SnapshotID" snapshot_id: String,
        "StartTime" start_time: Timestamp,
        "EndTime" end_time: Timestamp,
        "Bytes" bytes: u64,
        "Consistency" consistency: Consistency,
        /// Whether the policy has a `before` or `after` command.
        "HasCommands" has_commands: bool,
        /// The kind of dump; empty for files.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Dump" dump: String,
        "Warning" warning: String,
    }

    /// The results of the leader's work on the backup repository. Each time is that of the latest attempt, and its error is empty if it
    /// succeeded.
    pub struct RepositoryStatus {
        "PruneTime" prune_time: Timestamp,
        "PruneError" prune_error: String,
        "CheckTime" check_time: Timestamp,
        "CheckError" check_error: String,
        /// The number of successful checks, which selects the part of the data that the next one reads.
        "Checks" checks: u64,
        "ModifyIndex" modify_index: u64,
    }
}

/// Identifies a volume in the cluster. Static and dynamic volumes share a node's names, whatever their namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct VolumeKey {
    /// The volume's node.
    pub node: NodeId,
    /// The namespace of a named or CSI volume; `None` for a host volume.
    pub named_in: Option<Namespace>,
    /// The volume's name.
    pub name: String,
}

impl VolumeKey {
    /// The key of a CSI volume.
    pub fn of_csi((namespace, id): CsiKey) -> Self {
        Self { node: ANY_NODE.into(), named_in: Some(namespace), name: id }
    }

    /// The CSI volume, if this is the key of one.
    pub fn csi(&self) -> Option<CsiKey> {
        Some((self.named_in.clone().filter(|_| self.node.as_str() == ANY_NODE)?, self.name.clone()))
    }
}

/// The ID under which an operation claims a CSI volume.
pub fn claimant(operation: &str) -> AllocId {
    format!("{CLAIM_PREFIX}{operation}").into()
}

/// The operation behind the ID of a claim; `None` for an allocation's.
pub fn claiming_operation(id: &AllocId) -> Option<&str> {
    id.as_str().strip_prefix(CLAIM_PREFIX)
}

impl VolumeRef {
    /// Whether this is a CSI volume.
    pub fn is_csi(&self) -> bool {
        self.kind == VolumeKind::Csi
    }

    /// The volume as its status and its hold name it. A CSI volume loses its node, so that the loss of that node does not concern it.
    #[must_use]
    pub fn lasting(&self) -> Self {
        if self.is_csi() { Self { node_id: NodeId::default(), node_name: String::new(), ..self.clone() } } else { self.clone() }
    }

    /// The volume's key.
    pub fn key(&self) -> VolumeKey {
        if self.is_csi() {
            return VolumeKey::of_csi((self.namespace.clone(), self.name.clone()));
        }
        VolumeKey { node: self.node_id.clone(), named_in: self.is_named().then(|| self.namespace.clone()), name: self.name.clone() }
    }

    /// Whether this is a container's named volume.
    pub fn is_named(&self) -> bool {
        self.kind == VolumeKind::Named
    }

    /// Whether a job means this volume by `data`.
    pub fn is_named_by(&self, data: &crate::data_volume::DataVolume) -> bool {
        self.name == data.name && self.is_named() == data.is_named && self.is_csi() == data.is_csi
    }
}

impl fmt::Display for VolumeRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_csi() {
            return write!(f, "CSI volume {:?}", self.name);
        }
        let node = if self.node_name.is_empty() { short(self.node_id.as_str()) } else { &self.node_name };
        write!(f, "{} volume {:?} on node {node}", if self.is_named() { "named" } else { "host" }, self.name)
    }
}

impl DataOperation {
    /// What this restore leaves in its target, if it takes effect at `index`.
    pub fn restored_data(&self, index: u64) -> Option<RestoredData> {
        Some(RestoredData { index, migrations: self.migrations.clone()? })
    }

    /// Whether the operation has not ended.
    pub fn is_running(&self) -> bool {
        self.status == OperationStatus::Running
    }

    /// Whether another operation is the first of its set. That one opens the repository and runs the commands for all.
    pub fn is_follower(&self) -> bool {
        self.set.as_ref().is_some_and(|set| set.id != self.id)
    }

    /// Whether the operation stops the users of its `volume`.
    pub fn stops_users(&self) -> bool {
        self.takes_over || self.is_in_place() || (self.kind == OperationKind::Backup && self.consistency == Consistency::Stop)
    }

    /// Whether this is a restore over the volume's own content.
    pub fn is_in_place(&self) -> bool {
        self.target.as_ref().is_some_and(|target| target.key() == self.volume.key())
    }

    /// The volumes that the operation reads or changes. A drill, or a restore to a separate copy, leaves the original alone.
    pub fn volumes(&self) -> impl Iterator<Item = &VolumeRef> {
        let uses_source = self.kind == OperationKind::Backup || self.takes_over;
        uses_source.then_some(&self.volume).into_iter().chain(&self.target)
    }

    /// Whether [`DataOperation::volumes`] includes this one.
    pub fn involves(&self, key: &VolumeKey) -> bool {
        self.volumes().any(|volume| volume.key() == *key)
    }
}

impl fmt::Display for VolumeHold {
    /// What keeps allocations from the volume, and what ends it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, kind, id) = (&self.volume, self.operation_kind, short(&self.operation_id));
        match self.reason {
            HoldReason::Operation => write!(f, "{volume} is held by {kind} {id}"),
            HoldReason::Moved => {
                let node = self.moved_to.as_ref().map_or("", |target| &target.node_name);
                if id.is_empty() {
                    return write!(f, "{volume} is a stale copy: the data is on node {node}");
                }
                write!(f, "{volume} is a stale copy: {kind} {id} put the data on node {node}; remove the copy with `floe volume delete`")
            }
            HoldReason::AwaitsData => write!(
                f,
                "{volume} waits for its data, because the node was replaced; run `floe volume restore`, or `floe volume claim delete` to \
                 start with what is there"
            ),
            HoldReason::Incomplete => {
                write!(f, "{volume} has the incomplete data of {kind} {id}; run the {kind} again, or delete the volume")
            }
        }
    }
}

impl Allocation {
    /// Whether the node has confirmed the current pause: no task runs, and none starts before the pause ends.
    pub fn is_paused(&self) -> bool {
        self.client_description.strip_prefix(PAUSED_FOR) == Some(self.desired_transition.pause.as_str())
    }

    /// Whether a hold stopped the allocation. It is replaced like one that was migrated.
    pub fn is_stopped_by_hold(&self) -> bool {
        self.is_server_terminal() && self.desired_description.starts_with(STOPPED_BY_HOLD)
    }
}
