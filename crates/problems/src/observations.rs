//! What the leader knows beyond the replicated state.

use floe_model::{Nanos, StringMap, Timestamp, problem::Hostname};
use std::collections::{BTreeMap, BTreeSet};

/// The leader's observations. An empty field reports no problem.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    /// The Raft members.
    pub servers: Vec<ServerStatus>,
    /// How many more voters may fail.
    pub failure_tolerance: usize,
    /// The results of the latest probes, by agent ID.
    pub machines: BTreeMap<String, Machine>,
    /// The names of the revoked nodes that have called recently, by ID.
    pub revoked_callers: BTreeMap<String, String>,
    /// The targets of scheduled snapshots.
    pub snapshots: Vec<SnapshotTarget>,
    /// Whether the leader has a backup repository. Without one, no volume has the default policy's backups.
    pub has_repository: bool,
    /// `None` until this leader has listed the backup repository, which leaves its problems as they are.
    pub repository: Option<RepositoryComparison>,
    /// The declared host names, with their certificates.
    pub hostnames: Vec<Hostname>,
    /// The records of declared jobs, by owner.
    pub declarations: BTreeMap<String, std::sync::Arc<floe_control::declarations::Record>>,
    /// What the ingress nodes have reported.
    pub traffic: std::sync::Arc<floe_control::traffic::TrafficSummary>,
    /// When the cluster's CA expires.
    pub ca_expiry: Option<Timestamp>,
    /// The clients that were recently refused for an expired certificate, by agent ID.
    pub expired_clients: BTreeMap<String, ExpiredClient>,
    /// The links to other regions.
    pub regions: crate::find::Regions,
    /// Why replication from the authoritative region has stalled.
    pub replication_error: Option<String>,
    /// What is wrong with the floating IP.
    pub floating_ip: FloatingIpStatus,
    /// The autoscaler's errors.
    pub scaling: crate::find::ScalingErrors,
    /// The last error of each receiver that has an undelivered message, by name.
    pub receiver_errors: BTreeMap<String, String>,
}

/// A client that connects with an expired certificate.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExpiredClient {
    /// The name in its certificate.
    pub name: String,
    /// When the certificate expired.
    pub not_after: Timestamp,
}

/// What is wrong with the floating IP. Each text is a problem and its fix, separated by `; `.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FloatingIpStatus {
    /// Why the leader cannot assign it now.
    pub error: Option<String>,
    /// Whether it is known to be unassigned, or on a node that does not serve it.
    pub is_down: bool,
    /// Why a later failover would not work.
    pub obstacles: Vec<String>,
    /// The names of the nodes that may hold it; empty if there is no floating IP.
    pub holders: Vec<String>,
}

impl FloatingIpStatus {
    /// The error, followed by the obstacles.
    pub fn warnings(&self) -> impl Iterator<Item = &String> {
        self.error.iter().chain(&self.obstacles)
    }
}

/// How the backup repository differs from the state's records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RepositoryComparison {
    /// The recorded snapshot IDs that it does not list.
    pub missing: BTreeSet<String>,
    /// Names the snapshots that cannot be read.
    pub unreadable: Option<String>,
}

/// A Raft member.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerStatus {
    /// The agent ID.
    pub id: String,
    /// The machine's name.
    pub name: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it responds to the leader and keeps up with the log.
    pub is_healthy: bool,
}

/// What a server or node reported about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Machine {
    /// The machine's name.
    pub name: String,
    /// How far its clock is at least ahead of the leader's; negative if it is behind.
    pub clock_offset: Nanos,
    /// Its local file systems.
    pub disks: Vec<Disk>,
    /// The names and errors of its failing log forwarders.
    pub forwarder_errors: Vec<(String, String)>,
    /// How many root keys a server cannot decrypt.
    pub unavailable_root_keys: usize,
    /// The pushed images and closures that a server failed to copy, and why.
    pub missing_uploads: Option<String>,
    /// The receivers that a server is configured with, separated by commas. `None` for clients and older servers.
    pub receivers: Option<String>,
    /// A server's member tags, which describe its host.
    pub tags: StringMap,
}

/// The usage of a file system.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Disk {
    /// A path on it.
    pub path: String,
    /// The used space, as `df` reports it.
    pub used_percent: f64,
    /// The used inodes.
    pub inodes_used_percent: f64,
}

/// One storage target of scheduled snapshots.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SnapshotTarget {
    /// The kind of storage.
    pub label: String,
    /// When the running attempt began.
    pub started: Option<Timestamp>,
    /// The configured time between snapshots.
    pub interval: Nanos,
    /// When the newest snapshot was saved, if that is known.
    pub last: Option<Timestamp>,
    /// Why the last attempt failed; empty if it succeeded.
    pub error: String,
}
