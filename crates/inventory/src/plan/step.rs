//! One step of a plan: its action, reason, commands and wait condition, and the voter counts after it.

use crate::declared::Role;
use serde::Serialize;

/// The action of a step, with everything needed to perform it. To switch a host is to run `nixos-rebuild switch` for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "Do", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum Action {
    /// Generate the secrets that the initial servers share, and copy them to each server.
    Secrets {
        /// The servers.
        hosts: Vec<String>,
    },
    /// Bootstrap the cluster by switching all servers.
    Begin {
        /// The servers.
        hosts: Vec<String>,
    },
    /// Restart an unresponsive agent with its declared configuration.
    Start {
        /// The host.
        host: String,
        /// The IDs of its server and node, where present.
        #[serde(rename = "IDs")]
        ids: Vec<String>,
    },
    /// Create the WireGuard tunnels between the existing hosts, without using them yet.
    Tunnels {
        /// The hosts.
        hosts: Vec<String>,
    },
    /// Using the previous inventory, open the existing hosts' firewalls for addresses that the new inventory lacks.
    KeepOpen {
        /// All addresses that must be admitted.
        addresses: Vec<String>,
    },
    /// Switch a host, whose agent restarts.
    Switch {
        /// The host.
        host: String,
        /// The IDs of its server and node, where present.
        #[serde(rename = "IDs")]
        ids: Vec<String>,
        /// The attributes that change; empty if only its peer lists do.
        changes: Vec<String>,
    },
    /// Admit a machine with a join token, and switch it. A server is a voter when the step ends.
    Join {
        /// The host.
        host: String,
        /// The role that it joins in.
        role: Role,
        /// Previous agent IDs that the host gives up because its data directory is wiped first. Empty for a new machine.
        #[serde(rename = "Forgets")]
        old_ids: Vec<String>,
    },
    /// Wait until a joined server becomes a voter.
    AwaitVote {
        /// The host.
        host: String,
        /// The server ID.
        #[serde(rename = "ID")]
        id: String,
    },
    /// Transfer leadership.
    HandOver {
        /// Name of the new leader.
        to: String,
    },
    /// Remove a Raft member permanently.
    RemoveServer {
        /// The server ID.
        #[serde(rename = "ID")]
        id: String,
        /// The server name.
        name: String,
    },
    /// Drain a client, then revoke it permanently.
    RemoveClient {
        /// The node ID.
        #[serde(rename = "ID")]
        id: String,
        /// The node name.
        name: String,
    },
    /// Switch hosts only to update their peer lists.
    Refresh {
        /// The hosts, in order.
        hosts: Vec<String>,
    },
}

/// One step of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Step {
    /// The action.
    #[serde(flatten)]
    pub action: Action,
    /// A description of the action.
    pub title: String,
    /// The reason or a remark; may be empty.
    pub why: String,
    /// The commands, in order, one per line. Lines that start with `#` are comments.
    pub commands: Vec<String>,
    /// The condition to wait for before the next step; may be empty.
    pub wait: String,
    /// Number of voters after the step.
    pub voters: usize,
    /// How many voters can fail after the step without losing quorum.
    pub may_fail: usize,
}
