//! The steps of a backup, restore or move that the leader asks a node to run.
//!
//! A node runs each step of an operation once, in the background, and remembers its result in memory. The leader repeats the request until
//! the step has ended. After an agent restart the same request starts the step again, so every step is safe to repeat. A request for
//! another step of the operation first cancels the one that is running.

use floe_model::backup_policy::Database;
use floe_model::{AllocId, Namespace, Nanos, Timestamp, VolumeId, volume_operation::VolumeSet};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The node attribute that is `true` on nodes that run volume steps.
pub const STEPS_ATTRIBUTE: &str = floe_model::volume_backup::STEPS_ATTRIBUTE;
/// The node attribute with the version of restic. It is set only if the node can back up and restore.
pub const RESTIC_ATTRIBUTE: &str = floe_model::volume_backup::RESTIC_ATTRIBUTE;
/// The node attribute that says why the node cannot back up and restore.
pub const BACKUP_PROBLEM_ATTRIBUTE: &str = floe_model::volume_backup::BACKUP_PROBLEM_ATTRIBUTE;
/// How long a node waits for a step to end before it responds with the progress, in milliseconds.
pub const STEP_WAIT_MS: u64 = 1_000;

/// A request to run a step, or to report on it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepRequest {
    /// The operation's ID: letters, digits and hyphens. It is ignored for [`VolumeStep::Measure`].
    pub operation: String,
    /// The volume on the called node.
    pub volume: StepVolume,
    /// What to do.
    pub step: VolumeStep,
}

/// A volume on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepVolume {
    /// The namespace of the volume, or of the job that uses a static one.
    pub namespace: Namespace,
    /// Its name on the node, without placeholders.
    pub name: String,
    /// How the node finds its path.
    pub kind: StepVolumeKind,
}

/// The kinds of volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepVolumeKind {
    /// A host volume in the node's configuration.
    Static,
    /// A host volume that was created or registered through the cluster.
    Dynamic(VolumeId),
    /// A container's named volume.
    Named,
    /// A CSI volume, which the node mounts for the operation.
    Csi,
}

impl fmt::Display for StepVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sort = match self.kind {
            StepVolumeKind::Static | StepVolumeKind::Dynamic(_) => "host",
            StepVolumeKind::Named => "named",
            StepVolumeKind::Csi => "CSI",
        };
        write!(f, "{sort} volume {:?}", self.name)
    }
}

/// One step of an operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum VolumeStep {
    /// Reports the disk usage and the number of files, which is 0 for an empty volume or a named one that does not exist. The result is
    /// returned once, and the next request measures again.
    Measure,
    /// Runs a command in a task.
    Command(StepCommand),
    /// Takes a btrfs or ZFS snapshot, which a later `Backup` of the operation reads instead of the volume.
    Snapshot,
    /// Saves the volume in the repository.
    Backup(StepBackup),
    /// Downloads a backup into a staging directory. The volume does not change, and tasks may run.
    Restore {
        /// The ID of the restic snapshot; empty if the scratch task recovers an archive.
        snapshot: String,
    },
    /// Replaces the volume's content with the download, and keeps the old content. No task may use the volume. If the volume is a mount
    /// point, the download happens here, because running tasks could reach its staging directory.
    Swap,
    /// Copies the source of a move to this node while its task runs.
    CopyLive,
    /// Copies the rest, verifies the copy and flushes it to disk.
    CopyFinal,
    /// Ends a failed or cancelled operation: puts back what `Swap` replaced, deletes a copy, and then does what `Finish` does. It must
    /// succeed before the hold is lifted, and must never follow the commit.
    Undo,
    /// Ends a successful operation: deletes the old content, the file system snapshot and the journals.
    Finish,
    /// Deletes the volume's data. A named volume is removed, and a host volume is emptied.
    Delete,
    /// Changes the mark of the volume's data. It belongs to no operation.
    Mark(Box<floe_model::volume_mark::MarkOrder>),
    /// Like `Restore`, for a drill. The staging directory is never in the volume, and leaves the disk some spare space.
    StageDrill {
        /// The ID of the restic snapshot; empty if the scratch task recovers an archive.
        snapshot: String,
    },
    /// Runs commands in a scratch task. It fails if an earlier attempt was interrupted.
    Load {
        /// Reads the dump.
        load: Option<Box<StepCommand>>,
        /// Decides a drill.
        check: Option<Box<StepCommand>>,
    },
    /// Like `Finish`, but keeps the old content for a day.
    Keep,
    /// Like `Restore`, with the content that `Keep` has kept.
    Reclaim {
        /// The restore that replaced it.
        operation: String,
    },
    /// Warns of what would keep a backup from holding the data. It runs a preset's probe, if there is one, and belongs to no operation.
    Probe(Option<Box<StepCommand>>),
    /// Searches the volume for databases in use, of which a live copy could be damaged.
    Inspect {
        /// Which databases count.
        guarded: Guarded,
        /// The presets that may dump the volume, each with its probe.
        presets: Vec<(Database, StepCommand)>,
    },
}

/// The databases that a live backup must not copy while they are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Guarded {
    /// None.
    #[default]
    Nothing,
    /// Only SQLite. A `before` command can prepare a server for a copy of its files, but SQLite has no such mode.
    Sqlite,
    /// All that the node recognizes.
    All,
}

/// How a volume can be saved, as `Inspect` has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Method {
    /// By a live copy, because no database is in use.
    #[default]
    Live,
    /// By this preset's dump.
    Dump(Database),
    /// Only by a copy of one instant.
    Instant,
}

/// A command to run in a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepCommand {
    /// Its key in the `backup` block. It names the command in errors, and makes equal commands different steps.
    pub name: String,
    /// The task's allocation.
    pub alloc: AllocId,
    /// The task.
    pub task: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// When the command is killed.
    pub timeout: Nanos,
}

/// What the repository records about a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepBackup {
    /// The job that uses the volume; empty if there is none.
    pub job: String,
    /// `live`, `stop` or `snapshot`. With `snapshot`, the step `Snapshot` must have succeeded.
    pub consistency: String,
    /// Whether this pass only makes the final one shorter. Its snapshot is not offered for restores.
    pub is_preliminary: bool,
    /// The ID of the cluster; empty if the leader is of an older version.
    #[serde(default)]
    pub cluster: String,
    /// The backups that are made together with this one.
    #[serde(default)]
    pub set: Option<VolumeSet>,
    /// The release whose data the volume has, as `APP/NUMBER`; empty if there is none.
    #[serde(default)]
    pub release: String,
    /// The digests of the migrations that the data has.
    #[serde(default)]
    pub migrations: Vec<String>,
    /// The kind of dump to save in place of the files, and its command.
    #[serde(default)]
    pub dump: Option<(String, Box<StepCommand>)>,
    /// Whether the backup expires once its stage is removed.
    #[serde(default)]
    pub is_temporary: bool,
    /// The command that dumps what is not damaged, if that of `dump` exits with an error.
    #[serde(default)]
    pub salvage: Option<Box<StepCommand>>,
    /// The allocation and the task in whose network the command of `dump` runs, if not in its own.
    #[serde(default)]
    pub network_of: Option<(AllocId, String)>,
    /// For a CSI volume, the ID that its provider gave it.
    #[serde(default)]
    pub external_id: String,
    /// The step fails if one of these databases is written during the copy.
    #[serde(default)]
    pub guarded: Guarded,
    /// Whether the default policy's schedule has started the backup.
    #[serde(default)]
    pub is_default: bool,
}

/// The state of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepStatus {
    /// It has not ended yet.
    Running(StepProgress),
    /// It succeeded.
    Done(StepResult),
    /// It failed, for this reason. A failed `Undo`, `Finish` or `Delete` is reported once, and the next request tries again.
    Failed(String),
}

/// How far a step is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepProgress {
    /// The bytes processed so far.
    pub bytes_done: u64,
    /// The bytes to process; 0 if unknown.
    pub bytes_total: u64,
}

/// What a step found. Fields that do not apply to it are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepResult {
    /// The volume's size.
    pub bytes: u64,
    /// The number of its files and directories.
    pub files: u64,
    /// When the newest of them was modified, according to `Measure`.
    pub modify_time: Timestamp,
    /// The full ID of the restic snapshot that `Backup` made.
    pub snapshot: String,
    /// The bytes that `Backup` added to the repository, before compression.
    pub bytes_added: u64,
    /// Something that the user should know although the step succeeded.
    pub warning: String,
    /// Whether `Restore` needs its staging directory in the volume.
    pub is_staged_inside: bool,
    /// What `Inspect` has found.
    pub method: Method,
    /// The time that the data has reached, after a `Load` from an archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<Timestamp>,
}
