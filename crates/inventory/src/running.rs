//! The state that the running cluster reports.

use floe_model::NodeStatus;
use std::collections::BTreeMap;

/// A Raft member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// The ID, derived from the server's key. It is tied to the machine's data directory, not to its name.
    pub id: String,
    /// The agent's name.
    pub name: String,
    /// RPC `host:port`.
    pub address: String,
    /// Whether it is a voter.
    pub is_voter: bool,
    /// Whether it is the leader.
    pub is_leader: bool,
    /// Whether it responds and keeps up with the log.
    pub is_healthy: bool,
    /// The floe version, if reported.
    pub version: Option<String>,
}

/// A current or former client node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node ID.
    pub id: String,
    /// The agent's name.
    pub name: String,
    /// The agent's RPC `host:port`, if reported.
    pub address: Option<String>,
    /// Datacenter name.
    pub datacenter: String,
    /// Node pool name.
    pub pool: String,
    /// Node class; empty if unset.
    pub class: String,
    /// Node metadata, visible to jobs.
    pub meta: BTreeMap<String, String>,
    /// The floe version.
    pub version: String,
    /// The node status.
    pub status: NodeStatus,
}

impl Node {
    /// Whether the agent is sending heartbeats.
    pub(crate) fn is_reachable(&self) -> bool {
        matches!(self.status, NodeStatus::Ready | NodeStatus::Initializing)
    }

    /// Whether the node is not down. Down nodes are eventually garbage-collected.
    pub fn is_live(&self) -> bool {
        self.status != NodeStatus::Down
    }
}

/// A running cluster. Before bootstrap it has no servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunningCluster {
    /// The region, if reported.
    pub region: Option<String>,
    /// The Raft members.
    pub servers: Vec<Server>,
    /// The client nodes.
    pub nodes: Vec<Node>,
    /// The IDs of the nodes that run the primary of a replicated service.
    pub primaries: std::collections::BTreeSet<String>,
}

/// A running cluster's links to other regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningFederation {
    /// The linked regions, reachable or not.
    pub linked: Vec<String>,
    /// The servers' `authoritative_region`, if they have one.
    pub authoritative_region: Option<String>,
}

impl RunningCluster {
    /// The Raft voters.
    pub fn voters(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|s| s.is_voter)
    }

    /// The newest floe version among the servers and live nodes.
    pub(crate) fn newest_version(&self) -> Option<&str> {
        let nodes = self.nodes.iter().filter(|n| n.is_live()).map(|n| n.version.as_str());
        let versions = self.servers.iter().filter_map(|s| s.version.as_deref()).chain(nodes);
        versions.max_by_key(|text| (semver::Version::parse(text).ok(), *text))
    }
}
