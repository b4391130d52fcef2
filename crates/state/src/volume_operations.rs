//! Backups, restores and moves of volumes: commands, refusals, limits and queries.
//!
//! The leader chooses an operation's phases. Apply enforces what keeps the data safe in any order of them: a volume has one operation at a
//! time, a separate target is held from the start, and a commit needs a held volume without running users.

mod sets;
mod start;

use crate::State;
use floe_model::{
    AllocId, Nanos, Timestamp, VolumeId,
    backup_policy::Consistency,
    volume_operation::{DataOperation, OperationPhase, RepositoryStatus, VolumeBackupStatus, VolumeKey, VolumeRef},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of running operations.
pub const MAX_RUNNING_OPERATIONS: usize = 256;
/// How many finished operations are kept.
pub const MAX_FINISHED_OPERATIONS: usize = 512;
/// The number of holds from which restores and moves are refused.
pub const MAX_HOLDS: usize = 16_384;
/// The maximum number of status rows. Beyond it, the one that has been unchanged for longest is evicted.
pub const MAX_VOLUME_STATUSES: usize = 32_768;
/// Errors and warnings are truncated to this many bytes.
pub const MAX_MESSAGE_BYTES: usize = 2_048;

/// See [`crate::Command::VolumeData`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DataChange {
    /// Starts an operation in its `phase`, and holds its target unless it restores in place. The outcome is [`crate::Outcome::Id`].
    Start {
        /// The operation. Apply sets its ID, status and times.
        operation: Box<DataOperation>,
        /// Whether the caller may operate on a static volume that is not its namespace's alone, as a management token may.
        is_privileged: bool,
    },
    /// Starts backups, or restores, as a set. An error or a cancellation of one applies to all, and they commit in one entry. The outcome is
    /// the ID of the first.
    StartSet {
        /// The operations.
        operations: Vec<DataOperation>,
        /// As for [`DataChange::Start`].
        is_privileged: bool,
    },
    /// Moves an operation to its next phase.
    Advance(Advance),
    /// Asks the leader to undo an operation that is not committed.
    Cancel {
        /// The operation.
        id: String,
    },
    /// Records a backup that could not be started as failed.
    RecordFailure {
        /// The volume.
        volume: VolumeRef,
        /// The backup's scheduled time.
        scheduled_for: Timestamp,
        /// The cause.
        error: String,
    },
    /// Records the sizes of volumes, in bytes.
    SetSizes(Vec<(VolumeRef, u64)>),
    /// Lifts an `awaits-data` hold, because the volume has its data.
    Release(VolumeRef),
    /// Makes a volume's present content count, in place of data that is missing or elsewhere.
    Accept(VolumeRef),
    /// Drops the hold and status of a static or named volume whose stale or incomplete content was deleted. Deleting a dynamic volume does
    /// this by itself.
    Deleted(VolumeRef),
    /// Makes the repository's snapshots of the clusters with these IDs count as this cluster's own.
    AddWriters(Vec<String>),
    /// Records an attempt at work on the repository, at the entry's time.
    Repository {
        /// The work.
        task: RepositoryTask,
        /// Empty if it succeeded.
        error: String,
    },
}

/// The leader's recurring work on the repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepositoryTask {
    /// Removing expired backups.
    Prune,
    /// Verifying the repository.
    Check,
}

/// See [`DataChange::Advance`]. A field that is `None` leaves the row's value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Advance {
    /// The operation.
    pub id: String,
    /// The change is refused unless the operation is in this phase.
    pub from: OperationPhase,
    /// The next phase, which may be the same. `Done` ends the operation and lifts its holds: it is complete if it is committed, or is a
    /// backup with a snapshot and no error.
    pub to: OperationPhase,
    /// What happens to holds and claims in the same entry.
    pub action: HoldAction,
    /// The snapshot that a backup wrote.
    pub snapshot_id: Option<String>,
    /// The size of the data.
    pub bytes: Option<u64>,
    /// The bytes added to the repository, or sent.
    pub transferred_bytes: Option<u64>,
    /// The consistency that was used.
    pub consistency: Option<Consistency>,
    /// The allocation in which commands run.
    pub alloc_id: Option<AllocId>,
    /// The ID of the dynamic volume that was created as the target.
    pub target_id: Option<VolumeId>,
    /// Only the first error is stored. After the commit, an error becomes a warning.
    pub error: Option<String>,
    /// Added to the operation's warnings.
    pub warning: Option<String>,
    /// How long the allocations that were stopped have been up again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_for: Option<Nanos>,
    /// Why they do not run again. The operation then ends as failed, but its result stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<String>,
    /// Whether the node cannot keep what the restore replaces.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_nothing: bool,
    /// Whether a live backup stops its tasks from now on, because the node has found a database in use.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stops_for_database: bool,
    /// The policy with the preset that the node has found to fit. The backup becomes that preset's dump.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<Box<floe_model::backup_policy::BackupPolicy>>,
    /// The time that the recovery of an archive has reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<floe_model::Timestamp>,
}

/// The effect of an [`Advance`] on holds and claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldAction {
    /// No effect.
    #[default]
    None,
    /// Holds the operation's `volume`, and pauses or stops its users. Has no effect in a restore to a separate copy.
    Hold,
    /// Lifts that hold.
    Lift,
    /// Makes a restore or move take effect: lifts the target's hold and, if it takes over, retargets the claims and holds the source for
    /// good.
    Commit,
    /// Leaves the target held as `incomplete`, because the operation's writes could not be undone.
    AbandonTarget,
}

/// Why a [`DataChange`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DataRefusal {
    /// The described volume, operation or hold does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// A name or ID prefix matches several volumes.
    #[error("{name:?} matches several volumes: {choices}; give the node, or a dynamic volume's ID")]
    Ambiguous {
        /// What the user gave.
        name: String,
        /// The matches.
        choices: String,
    },
    /// The volume has a running operation.
    #[error("{volume} is busy with {operation}: wait for it to end, or cancel it")]
    Busy {
        /// Describes the volume.
        volume: String,
        /// The operation's kind and short ID.
        operation: String,
    },
    /// The described volume is not the namespace's alone.
    #[error("{0}")]
    Forbidden(String),
    /// The operation has moved on, or the scheduled backup was already started.
    #[error("{0}")]
    Stale(String),
    /// The request is contradictory, unsafe or over a limit.
    #[error("{0}")]
    Invalid(String),
}

impl State {
    /// The running and the recently finished operations, in order of ID.
    pub fn data_operations(&self) -> impl Iterator<Item = &Arc<DataOperation>> {
        self.data_operations.values()
    }

    /// The operation with this ID.
    pub fn data_operation(&self, id: &str) -> Option<&Arc<DataOperation>> {
        self.data_operations.get(id)
    }

    /// The running operations.
    pub fn running_data_operations(&self) -> impl Iterator<Item = &Arc<DataOperation>> {
        self.data_operations().filter(|operation| operation.is_running())
    }

    /// The running operation that reads or changes a volume.
    pub fn operation_on(&self, key: &VolumeKey) -> Option<&Arc<DataOperation>> {
        self.running_data_operations().find(|operation| operation.involves(key))
    }

    /// All status rows.
    pub fn volume_statuses(&self) -> impl Iterator<Item = &Arc<VolumeBackupStatus>> {
        self.volume_statuses.values()
    }

    /// A volume's size and backup results.
    pub fn volume_status(&self, key: &VolumeKey) -> Option<&Arc<VolumeBackupStatus>> {
        self.volume_statuses.get(key)
    }

    /// The results of the leader's work on the repository.
    pub fn repository_status(&self) -> Option<&Arc<RepositoryStatus>> {
        self.repository_status.as_ref()
    }
}
