//! The steps that a release takes on its app's data, before and after it registers the jobs.

use crate::{
    Job, JobId, Timestamp,
    volume_operation::{DataOperation, VolumeRef},
};

string_enum! {
    /// What a step does.
    ///
    /// | action | work | undo |
    /// |---|---|---|
    /// | `fetch` | brings the new images to the nodes | none needed |
    /// | `stop-writers` | suspends the crons, waits for the batch jobs, and stops the app except for its database server | starts the earlier versions |
    /// | `dump` | dumps the database with the new image's tools | none needed |
    /// | `backup` | backs up a volume as its `backup` block says | none needed |
    /// | `create` | creates an empty host volume | deletes it |
    /// | `fill` | restores a backup into a new volume | deletes it |
    /// | `save-files` | backs up the files of a filled volume | none needed |
    /// | `first-dump` | dumps the new database, after the jobs | none needed |
    /// | `purge` | purges the stopped jobs | none |
    /// | `delete` | deletes a volume | none |
    /// | `forget` | deletes the variables, and the app with its releases | none |
    #[non_exhaustive]
    pub enum DataAction {
        Fetch = "fetch",
        StopWriters = "stop-writers",
        Dump = "dump",
        BackUp = "backup",
        Create = "create",
        Fill = "fill",
        SaveFiles = "save-files",
        FirstDump = "first-dump",
        Purge = "purge",
        Delete = "delete",
        Forget = "forget",
    }
    /// How far a step is. A `skipped` step did not succeed, and the release can do without it.
    #[non_exhaustive]
    pub enum DataStatus {
        Waiting = "waiting",
        Running = "running",
        Complete = "complete",
        Skipped = "skipped",
        Failed = "failed",
        Undoing = "undoing",
        Undone = "undone",
    }
}

wire! {
    /// One step of a release.
    #[non_exhaustive]
    pub struct DataStep {
        "Action" action: DataAction,
        "Status" status: DataStatus,
        /// What it waits for, why it failed or was skipped, or what its undo has left.
        "StatusDescription" description: String,
        /// The volume that it reads, writes or deletes. For `stop-writers`, that of the database.
        "Volume" volume: VolumeRef,
        /// For `fill`, the volume whose backup it reads.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Source" source: Option<VolumeRef>,
        /// The volume operation that it has started.
        "OperationID" operation_id: String,
        /// The backup that it has made or restored.
        "SnapshotID" snapshot_id: String,
        /// For `stop-writers`, the job of the database. For `purge`, the jobs; empty for all of the namespace.
        "JobIDs" job_ids: Vec<JobId>,
        /// For `stop-writers`, the group of the database server, which runs on; empty if the database has no server.
        "TaskGroup" group: String,
        /// For `forget`, the paths of the variables.
        "Variables" variables: Vec<String>,
        /// Whether `purge` takes all jobs of the namespace, or `forget` deletes the namespace.
        "WholeNamespace" is_whole_namespace: bool,
        /// Whether a management token has asked for it, which may use the static volumes of others.
        "Privileged" is_privileged: bool,
        /// The operation that `dump` or `fill` starts. Stored, but left out of responses.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[doc(hidden)]
        "Operation" operation: Option<DataOperation>,
        /// The jobs that `fetch` runs, or those of the app before `stop-writers`. Stored, but left out of responses.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Jobs" jobs: Vec<Job>,
        /// The index at which it began; 0 before.
        "StartIndex" start_index: u64,
        /// When its status last changed.
        "ModifyTime" modify_time: Timestamp,
    }
}

impl DataStep {
    /// A step that has not begun.
    pub fn new(action: DataAction, volume: VolumeRef) -> Self {
        Self { action, volume, ..Self::default() }
    }

    /// The step with another status.
    #[must_use]
    pub fn with_status(&self, status: DataStatus, description: impl Into<String>) -> Self {
        Self { status, description: description.into(), ..self.clone() }
    }

    /// Whether the release can go on after it.
    pub fn is_done(&self) -> bool {
        matches!(self.status, DataStatus::Complete | DataStatus::Skipped)
    }

    /// Whether it comes before the release's jobs.
    pub fn is_preparation(&self) -> bool {
        !self.is_deletion() && self.action != DataAction::FirstDump
    }

    /// Whether it is part of an app's deletion.
    pub fn is_deletion(&self) -> bool {
        matches!(self.action, DataAction::Purge | DataAction::Delete | DataAction::Forget)
    }

    /// What it does, to follow "failed to" or "going to".
    pub fn purpose(&self) -> String {
        let volume = &self.volume;
        match self.action {
            DataAction::Fetch => "fetch the new images".to_owned(),
            DataAction::StopWriters => "stop the database's writers".to_owned(),
            DataAction::Dump => format!("dump {volume} with the new image's tools"),
            DataAction::BackUp | DataAction::SaveFiles => format!("back up {volume}"),
            DataAction::Create => format!("create {volume}"),
            DataAction::Fill => format!("fill {volume}"),
            DataAction::FirstDump => format!("dump {volume}"),
            DataAction::Purge => "purge the jobs".to_owned(),
            DataAction::Delete => format!("delete {volume}"),
            DataAction::Forget => "delete the variables and records".to_owned(),
        }
    }
}
