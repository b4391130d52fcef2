//! A database whose start floe directs, because it has failover or an archive: what its members report, what they are told, and its status.
//!
//! A *generation* is one history of the database. It begins with a first start, a conversion or a restore, and each member's data directory
//! has its name in a file. A generation has its own keys, and its own stanza in the archive.

use crate::{AllocId, JobId, JobKey, Namespace, NodeId, StringMap, TaskGroup, Timestamp, role::MemberRole};
use serde::{Deserialize, Serialize};

/// Identifies a database. During a major upgrade or a conversion, a group has two.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DatabaseKey {
    /// Its job.
    pub job: JobKey,
    /// Its group.
    pub group: String,
    /// The name of its volume, on each member's node.
    pub volume: String,
    /// Whether Patroni runs it.
    pub is_replicated: bool,
}

impl DatabaseKey {
    /// The database of a group, if it has failover or an archive.
    pub fn of(job: JobKey, group: &TaskGroup) -> Option<Self> {
        Some(Self { volume: group.database_volume()?.name, job, group: group.name.clone(), is_replicated: group.is_replicated_database() })
    }
}

impl crate::Allocation {
    /// The database that the allocation is a member of.
    pub fn database(&self) -> Option<DatabaseKey> {
        DatabaseKey::of(self.job_key(), crate::disconnect::group_of(self)?)
    }
}

const GENERATION_PREFIX: &str = "db-";
const MEMBER_PREFIX: &str = "member-";

/// The name of a generation that begins at `time`. Names sort by their time.
pub fn generation_at(time: Timestamp) -> String {
    format!("{GENERATION_PREFIX}{:013}", time.0 / 1_000_000)
}

/// When a generation began; `None` for any other text, which a task may have written.
pub fn generation_start(name: &str) -> Option<Timestamp> {
    let digits = name.strip_prefix(GENERATION_PREFIX).filter(|digits| digits.len() == 13 && digits.bytes().all(|b| b.is_ascii_digit()))?;
    Some(Timestamp(digits.parse::<i64>().ok()?.checked_mul(1_000_000)?))
}

/// Patroni's name for the member with this allocation index. It stays with the data when a node is renamed or a volume moves.
pub fn member_name(index: u32) -> String {
    format!("{MEMBER_PREFIX}{index}")
}

/// The inverse of [`member_name`].
pub fn member_index(name: &str) -> Option<u32> {
    name.strip_prefix(MEMBER_PREFIX)?.parse().ok()
}

string_enum! {
    /// What a data directory holds.
    ///
    /// | value | meaning |
    /// |---|---|
    /// | `empty` | nothing |
    /// | `partial` | the remains of an interrupted clone or deletion |
    /// | `member` | a database that Patroni has run or cloned |
    /// | `standalone` | a database that last ran without Patroni |
    #[non_exhaustive]
    pub enum DataState { Empty = "empty", Partial = "partial", Member = "member", Standalone = "standalone" }
}

wire! {
    /// What a member finds in its data directory, before its server starts.
    #[derive(Eq)]
    #[non_exhaustive]
    pub struct MemberReport {
        "Data" data: DataState,
        /// Empty if the data belongs to none.
        "Generation" generation: String,
        /// The latest timeline of which it has a log.
        "Timeline" timeline: u32,
        /// The settings that must be the same on all members.
        "Settings" settings: StringMap,
    }

    /// A point in the archive of a volume.
    #[derive(Eq)]
    #[non_exhaustive]
    pub struct ArchivePoint {
        "Namespace" namespace: Namespace,
        "Volume" volume: String,
        /// Unset for the archive's end.
        "Time" time: Timestamp,
        /// Without it, every generation in the store counts as the database's own.
        #[serde(skip_serializing_if = "Option::is_none")]
        "History" history: Option<ArchiveHistory>,
        /// The time of the volume's latest backup, if the archive's end is wanted only if it is later.
        #[serde(skip_serializing_if = "Option::is_none")]
        "BackupTime" backup_time: Option<Timestamp>,
        /// The time that the data has reached, once it is recovered.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Reached" reached: Option<Timestamp>,
    }

    /// What tells a database's own generations in a store from those of another cluster, such as a rehearsal of its recovery.
    #[derive(Eq)]
    #[non_exhaustive]
    pub struct ArchiveHistory {
        /// This cluster's ID, with which it labels its base backups.
        "Cluster" cluster: String,
        /// The clusters that it has recovered from.
        "Predecessors" predecessors: Vec<String>,
        /// The present generation, and those that it has replaced, as far as the servers know them.
        "Generations" generations: Vec<String>,
    }

    /// The times from `from` to `until`.
    #[derive(Copy, Eq)]
    pub struct TimeSpan {
        "From" from: Timestamp,
        "Until" until: Timestamp,
    }

    /// The state of a database's archive, as its primary last reported it.
    #[derive(Eq)]
    #[non_exhaustive]
    pub struct ArchiveStatus {
        /// The earliest time that can be restored; unset until the first base backup has ended.
        "From" from: Timestamp,
        /// The latest time that is known to be archived.
        "Until" until: Timestamp,
        /// When the latest base backup ended.
        "BaseBackupTime" base_backup_time: Timestamp,
        /// Why the log or a base backup could not be saved. It may quote the task's output.
        "Error" error: String,
        /// When the errors began.
        "FailingSince" failing_since: Timestamp,
        /// The parts of the range that cannot be restored, in order. Their ends can. The last one may have no end yet.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Holes" holes: Vec<TimeSpan>,
        /// Files with damaged pages in the latest base backup.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "DamagedFiles" damaged_files: Vec<String>,
        /// Another cluster that writes this archive.
        #[serde(skip_serializing_if = "Option::is_none")]
        "OtherWriter" other_writer: Option<OtherWriter>,
    }

    /// Another cluster that writes a database's archive.
    #[derive(Eq)]
    pub struct OtherWriter {
        /// Empty if it does not label its base backups.
        "Cluster" cluster: String,
        /// Whether the archive is that cluster's, so that this one writes nothing.
        "IsOwner" is_owner: bool,
    }

    /// A group with roles or an archive.
    #[non_exhaustive]
    pub struct ReplicatedGroup {
        "JobID" job_id: JobId,
        "TaskGroup" task_group: String,
        /// Empty unless it is a database with failover or an archive.
        "Volume" volume: String,
        /// Empty unless it has roles.
        "Members" members: Vec<GroupMember>,
        "Archive" archive: Option<ArchiveStatus>,
    }

    /// One instance of a group with roles.
    #[non_exhaustive]
    pub struct GroupMember {
        "Index" index: u32,
        /// Empty if it has no allocation.
        "AllocID" alloc_id: AllocId,
        "NodeID" node_id: NodeId,
        "NodeName" node_name: String,
        "Role" role: MemberRole,
        /// How much of the primary's log a standby has yet to receive or replay, if that is known.
        "LagBytes" lag_bytes: Option<u64>,
        /// Why it is behind.
        "Reason" reason: String,
        /// The settings whose new values wait for a restart of its server.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "PendingSettings" pending_settings: Vec<String>,
    }

    /// The primary, as a standby's node needs to know it.
    #[derive(Eq)]
    #[non_exhaustive]
    pub struct Upstream {
        "Index" index: u32,
        /// Where its server takes SQL, and where its Patroni listens.
        "Host" host: String,
        "SQLPort" sql_port: u16,
        "APIPort" api_port: u16,
        /// When its session was last renewed.
        "Renewed" renewed: Timestamp,
        /// Whether that is so long ago that the standbys may vote for the session's end.
        "IsOverdue" is_overdue: bool,
        /// Whether the standby runs without its log, and could be copied again now.
        "MayCopy" may_copy: bool,
    }
}

/// The start of the keys in which standbys say that the primary's machine is silent. Patroni does not read them.
pub const VOTES_PREFIX: &str = "floe/silent/";

impl Upstream {
    /// The value of a vote. It names the last renewal, so that the next one makes it void.
    pub fn vote(&self) -> String {
        format!("{} {}", self.index, self.renewed.0)
    }
}

impl ArchivePoint {
    /// Whether the archive has turned out to end before the latest backup, which was restored in its place.
    pub fn is_passed_over(&self) -> bool {
        self.reached.is_some() && self.reached == self.backup_time
    }
}

impl ArchiveStatus {
    /// The times that can be restored, in order.
    pub fn spans(&self) -> Vec<TimeSpan> {
        let starts = std::iter::once(self.from).chain(self.holes.iter().map(|hole| hole.until));
        // The end is checked less often than a first base backup is noticed.
        let ends = self.holes.iter().map(|hole| hole.from).chain([self.until.max(self.from)]);
        // A hole that has no end yet lasts until the next base backup.
        starts.zip(ends).filter(|(from, _)| !from.is_never()).map(|(from, until)| TimeSpan { from, until }).collect()
    }

    /// Whether it has a field that [`RECOVERY_SINCE`](crate::RECOVERY_SINCE) has introduced.
    pub fn has_findings(&self) -> bool {
        !self.holes.is_empty() || !self.damaged_files.is_empty() || self.other_writer.is_some()
    }
}

impl MemberReport {
    /// Whether there is a database.
    pub fn has_data(&self) -> bool {
        matches!(self.data, DataState::Member | DataState::Standalone)
    }
}

/// What a member does next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberOrder {
    /// Nothing yet, for this reason.
    Wait(String),
    /// It begins this generation with its data, which its own command creates if there is none, and reports again.
    Found(String),
    /// It deletes its data, and reports again.
    Discard,
    /// It starts its server in this generation.
    Run(String),
}

/// A change of a database's sessions and keys. The semantics are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StoreWrite {
    /// Creates a session, whose keys are deleted with it.
    CreateSession {
        /// The session's ID.
        id: String,
        /// It ends twice this time after its last renewal.
        ttl: crate::Nanos,
    },
    /// Renews a session.
    RenewSession(String),
    /// Ends a session.
    DestroySession(String),
    /// Writes a key.
    Put {
        /// The key.
        key: String,
        /// Its value.
        value: String,
        /// The modify index that the key must have; zero if it must not exist.
        cas: Option<u64>,
        /// The session that takes the key, unless another one has it.
        acquire: Option<String>,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: String,
        /// The modify index that it must have, if it exists.
        cas: Option<u64>,
    },
    /// Deletes all keys with this prefix.
    DeleteTree(String),
}

/// The result of a [`StoreWrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StoreOutcome {
    /// It has taken effect.
    Done,
    /// Its `cas` or `acquire` has failed.
    Conflict,
    /// Its session does not exist.
    NoSession,
    /// It exceeds a limit.
    TooLarge,
    /// The caller is not a member of the database's present generation.
    Superseded,
}

/// A key's value and indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreEntry {
    /// The value.
    pub value: String,
    /// The session that has it.
    pub session: Option<String>,
    /// How often a session has taken it.
    pub lock_index: u64,
    /// The index of its creation.
    pub create_index: u64,
    /// The index of its last change.
    pub modify_index: u64,
}
