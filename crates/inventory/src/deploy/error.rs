//! Reasons why `floe cluster apply` refuses to start. Each message names the host and the remedy.

use crate::{PlanError, Role};

/// Why a deployment cannot be planned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum DeployError {
    #[error(transparent)]
    Cluster(#[from] PlanError),
    #[error(
        "{host} is a cluster member, but no server in the inventory responds with a leader: run floe doctor on a server. At least one \
         current server must stay in the inventory; if quorum is lost for good, use floe operator recover. If {host} belongs to \
         another cluster, correct its address, or reset it"
    )]
    NoCluster { host: String },
    #[error(
        "{host}: this plan would lose quorum: without it, {healthy} of {voters} voters are healthy, and {needed} are required. Repair or \
         replace the unhealthy server first, in a run that changes nothing else"
    )]
    Quorum { host: String, healthy: usize, voters: usize, needed: usize },
    #[error("{host} cannot be skipped: all servers are needed to bootstrap the cluster")]
    SkippedInitialServer { host: String },
    #[error(
        "{host} must join the cluster, but the inventory has no host secrets: set cluster.secrets = \"files\", or follow floe cluster plan"
    )]
    NoHostSecrets { host: String },
    #[error("{host}: the machine runs floe, but not NixOS: remove it from the cluster and delete /var/lib/floe before installing over it")]
    NotNixos { host: String },
    #[error("{host}: the machine at its SSH address is the cluster member {found}: correct the host's address or targetHost")]
    WrongMachine { host: String, found: String },
    #[error(
        "{host} is healthy in the cluster, but the machine at its SSH address has no floe state: correct the host's address or targetHost. \
         If the machine was just wiped, wait until the cluster reports it as down"
    )]
    StillAlive { host: String },
    #[error(
        "{host} has the state of a member, but is not in this cluster. If its agent is stopped, start it. If it was removed, or belongs to \
         another cluster, run there: systemctl stop floe; floe operator reset -data-dir /var/lib/floe -confirm"
    )]
    NotAMember { host: String },
    #[error("{host}: a member cannot change its role to {role}: remove it from the inventory, apply, reset it, and add it again")]
    RoleChange { host: String, role: Role },
    #[error("{host}: moving a member from {from} to {to} is not supported by apply: follow floe cluster plan")]
    AddressChange { host: String, from: String, to: String },
    #[error(
        "{host} would be cut off by WireGuard before its replacement has joined: first apply with both hosts in the inventory \
         (cluster.evenServers = true if needed), then remove it"
    )]
    TunnelClosesEarly { host: String },
    #[error(
        "{host}: /boot has {free_mib} MiB free, and the new generation needs {needed_mib} MiB. Free space there with: nix-collect-garbage \
         --delete-older-than 7d && /run/current-system/bin/switch-to-configuration boot"
    )]
    BootFull { host: String, free_mib: u64, needed_mib: u64 },
}
