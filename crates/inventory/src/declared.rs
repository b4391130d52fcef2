//! A validated inventory with its defaults filled in. It is decoded from the output of the Nix validation rules (`nix/lib/inventory.nix`),
//! so nothing is validated again here.

use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The role of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Stores the cluster state and schedules work.
    Server,
    /// Runs tasks.
    Client,
    /// Both server and client.
    Both,
}

impl Role {
    /// The role for the given flags; `None` if neither is set.
    pub fn from_flags(is_server: bool, is_client: bool) -> Option<Role> {
        match (is_server, is_client) {
            (true, true) => Some(Role::Both),
            (true, false) => Some(Role::Server),
            (false, true) => Some(Role::Client),
            (false, false) => None,
        }
    }

    /// Whether the host is a server.
    pub fn is_server(self) -> bool {
        self != Role::Client
    }

    /// Whether the host runs tasks.
    pub fn is_client(self) -> bool {
        self != Role::Server
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Server => "server",
            Role::Client => "client",
            Role::Both => "both",
        })
    }
}

/// Cluster-wide settings.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Display name.
    pub name: String,
    /// Region name.
    pub region: String,
    /// Default datacenter of the hosts.
    pub datacenter: String,
    /// Port for RPC between agents.
    pub rpc_port: u16,
    /// Path of the shared secret with which several servers bootstrap the cluster.
    pub bootstrap_secret_file: Option<String>,
    /// Path of the join token.
    pub join_token_file: Option<String>,
    /// Path of the key that wraps the root keys.
    pub keyring_key_file: Option<String>,
    /// Path of the Hetzner Cloud API token; `None` if the servers need none.
    pub hcloud_token_file: Option<String>,
    /// The notification secrets of the servers: each one's name in the secrets directory, and its path on a server.
    pub notification_secrets: BTreeMap<String, String>,
    /// The secret files of declared variables and objects, by their names in the secrets directory. Only servers get them.
    pub variable_secrets: BTreeMap<String, VariableSecret>,
    /// What the hosts need for the backup repository; `None` without one.
    pub backup: Option<Backup>,
    /// How secrets reach the hosts; `None` if the operator installs them, and hosts join with tokens.
    pub secrets: Option<SecretDelivery>,
    /// Path of the per-host secret; set together with `secrets`.
    pub host_secret_file: Option<String>,
    /// The public keys that may log in as root.
    pub ssh_keys: Vec<String>,
    /// The links to other regions; `None` if the inventory declares none.
    pub federation: Option<Federation>,
    /// The MagicDNS domain of the tailnet through which the agents communicate, if any.
    pub tailnet: Option<String>,
}

/// A secret file of a declared variable or object.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct VariableSecret {
    /// Its path on a server.
    pub path: String,
    /// Whether floe creates it with a random value.
    pub generate: bool,
}

/// A cluster's links to other regions.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Federation {
    /// The region that shared objects are replicated from, if any.
    pub authoritative_region: Option<String>,
    /// The other regions, by name.
    pub peers: BTreeMap<String, Peer>,
}

/// A region that a cluster federates with.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// The name of that region's cluster; `None` if it is in another inventory.
    pub cluster: Option<String>,
    /// The name of the link's secret in the secrets directory of both clusters; `None` if the operator installs it on the servers.
    pub secret_name: Option<String>,
    /// Path of the secret on a server.
    pub secret_file: String,
}

/// Access to the backup repository, by kind of host.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Backup {
    /// For servers, including those that run tasks.
    pub server: BackupAccess,
    /// For client-only hosts.
    pub client: BackupAccess,
}

/// What one kind of host needs for the backup repository.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct BackupAccess {
    /// Each secret's name in the secrets directory, and its path on the host.
    pub secrets: BTreeMap<String, String>,
}

impl Cluster {
    /// The declared peers, with the names of their regions.
    pub fn peers(&self) -> impl Iterator<Item = (&str, &Peer)> {
        self.federation.iter().flat_map(|federation| &federation.peers).map(|(region, peer)| (region.as_str(), peer))
    }

    /// The names and paths of the federation secrets that floe delivers to the servers.
    pub fn federation_secrets(&self) -> impl Iterator<Item = (&str, &str)> {
        self.peers().filter_map(|(_, peer)| Some((peer.secret_name.as_deref()?, peer.secret_file.as_str())))
    }

    /// The names and paths of the backup secrets of a host with this role.
    pub fn backup_secrets(&self, role: Role) -> impl Iterator<Item = (&str, &str)> {
        let access = self.backup.as_ref().map(|backup| if role.is_server() { &backup.server } else { &backup.client });
        access.into_iter().flat_map(|access| &access.secrets).map(|(name, path)| (name.as_str(), path.as_str()))
    }
}

/// How secrets reach the hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecretDelivery {
    /// Copied over SSH.
    Files,
    /// Encrypted in the flake, and decrypted by agenix.
    Agenix,
    /// Encrypted in the flake, and decrypted by sops-nix.
    SopsNix,
}

/// One machine.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Host {
    /// Name of the host and of its agent.
    pub name: String,
    /// The address at which other agents reach the host: an IP address, or its name on a tailnet.
    pub address: String,
    /// The address outside the WireGuard tunnels. Equals `address` unless that is a tunnel address.
    pub outer_address: String,
    /// Server, client or both.
    pub role: Role,
    /// Datacenter name.
    pub datacenter: String,
    /// Node pool; `None` means `default`.
    pub pool: Option<String>,
    /// Node class, if any.
    pub class: Option<String>,
    /// Free-form labels.
    pub tags: Vec<String>,
    /// Node metadata, visible to jobs.
    pub meta: BTreeMap<String, String>,
    /// SSH host for deployments.
    pub target_host: String,
    /// SSH user for deployments.
    pub target_user: String,
    /// The host's tunnel settings, if the cluster uses WireGuard.
    pub wireguard: Option<Tunnel>,
    /// The public key used to encrypt the host's secrets with agenix or sops-nix.
    pub recipient: Option<String>,
    /// The operator's own secrets for this host: each one's name in the secrets directory, and its path on the host.
    pub extra_secrets: BTreeMap<String, String>,
    /// The public IP address, if declared.
    pub public_address: Option<String>,
    /// The Nix system, such as `x86_64-linux`.
    pub system: String,
    /// The network and disks of a machine at Hetzner.
    pub hetzner: Option<Hetzner>,
}

/// A host's Hetzner settings.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Hetzner {
    /// `cloud` or `dedicated`.
    pub kind: String,
    /// Whether the public interface has an IPv4 address, if that is declared.
    pub ipv4: Option<bool>,
    /// The public IPv6 address, with its prefix length.
    pub ipv6: Option<String>,
    /// The VLAN ID of a dedicated server's vSwitch.
    pub vlan: Option<u16>,
    /// The gateway of the vSwitch subnet.
    pub gateway: Option<String>,
    /// The port of a dedicated server that is plugged in.
    pub interface: Option<String>,
    /// Stable names of the disks that an installation erases: one of a cloud server, two of a dedicated server.
    pub disks: Option<Vec<String>>,
}

/// A host's WireGuard settings.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tunnel {
    /// The tunnel address. It is also the host's address, unless `cluster.wireguard.prepare` is set, which creates the tunnels without
    /// using them.
    pub address: String,
    /// Path of the private key on the host.
    pub private_key_file: String,
}

impl Host {
    /// The node pool name.
    pub fn pool(&self) -> &str {
        self.pool.as_deref().unwrap_or(floe_model::ids::DEFAULT_NODE_POOL)
    }

    /// The node class; empty if unset.
    pub fn class(&self) -> &str {
        self.class.as_deref().unwrap_or_default()
    }

    /// The metadata that the host's node must have: its `meta` plus a `tags` entry, as `mkCluster` sets them.
    pub fn node_meta(&self) -> BTreeMap<&str, String> {
        let tags = (!self.tags.is_empty()).then(|| ("tags", self.tags.join(",")));
        self.meta.iter().map(|(k, v)| (k.as_str(), v.clone())).chain(tags).collect()
    }

    /// The SSH target, as `user@host`.
    pub(crate) fn ssh_target(&self) -> String {
        format!("{}@{}", self.target_user, self.target_host)
    }
}

/// A validated inventory.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct DeclaredCluster {
    /// Cluster-wide settings.
    pub cluster: Cluster,
    /// The hosts by name.
    pub hosts: BTreeMap<String, Host>,
}

impl DeclaredCluster {
    /// The server hosts, sorted by name.
    pub fn servers(&self) -> impl Iterator<Item = &Host> {
        self.hosts.values().filter(|h| h.role.is_server())
    }

    /// The client-only hosts, sorted by name.
    pub fn clients(&self) -> impl Iterator<Item = &Host> {
        self.hosts.values().filter(|h| !h.role.is_server())
    }

    /// The `host:port` of a host's agent as the cluster formats it, with IPv6 addresses in brackets.
    pub fn endpoint(&self, host: &Host) -> String {
        self.endpoint_at(&host.address)
    }

    /// Whether an agent at `endpoint` is where `host` should be. A tailnet assigns addresses itself, so any of its addresses will do.
    pub(crate) fn is_at(&self, host: &Host, endpoint: &str) -> bool {
        let is_assigned = |at: SocketAddr| is_tailnet_address(at.ip()) && at.port() == self.cluster.rpc_port;
        is_same_endpoint(endpoint, &self.endpoint(host)) || (self.cluster.tailnet.is_some() && endpoint.parse().is_ok_and(is_assigned))
    }

    /// Whether the inventory declares a tailnet, and `endpoint` has an address of another network.
    pub(crate) fn is_outside_tailnet(&self, endpoint: &str) -> bool {
        self.cluster.tailnet.is_some() && endpoint.parse().is_ok_and(|at: SocketAddr| !is_tailnet_address(at.ip()))
    }

    /// Whether a host whose agent is at `endpoint` is about to move from its outer address to its tunnel address.
    pub(crate) fn moves_to_tunnel_address(&self, host: &Host, endpoint: &str) -> bool {
        host.address != host.outer_address && is_same_endpoint(endpoint, &self.endpoint_at(&host.outer_address))
    }

    fn endpoint_at(&self, address: &str) -> String {
        let port = self.cluster.rpc_port;
        if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
    }
}

/// Whether an address is in 100.64.0.0/10 or fd7a:115c:a1e0::/48, from which Tailscale and Headscale assign them.
fn is_tailnet_address(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => matches!(ip.segments(), [0xfd7a, 0x115c, 0xa1e0, ..]),
    }
}

/// Compares two `host:port` strings, ignoring differences in IPv6 notation.
pub(crate) fn is_same_endpoint(a: &str, b: &str) -> bool {
    let parse = |text: &str| -> Option<(IpAddr, u16)> {
        let (host, port) = text.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']).parse().ok()?, port.parse().ok()?))
    };
    a == b || parse(a).is_some_and(|endpoint| Some(endpoint) == parse(b))
}

/// How many more voters can fail without losing quorum, given that `healthy` of them are up.
pub(crate) fn failure_tolerance(voters: usize, healthy: usize) -> usize {
    healthy.saturating_sub(majority(voters))
}

/// The quorum size.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

impl DeclaredCluster {
    /// How many servers can fail once all of them are voters.
    pub fn failure_tolerance(&self) -> usize {
        let servers = self.servers().count();
        failure_tolerance(servers, servers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_comparison_ignores_ipv6_notation() {
        assert!(is_same_endpoint("10.0.0.1:4647", "10.0.0.1:4647"));
        assert!(is_same_endpoint("[fd00::1]:4647", "[fd00:0:0::1]:4647"));
        assert!(!is_same_endpoint("[fd00::1]:4647", "[fd00::1]:4648"));
        assert!(!is_same_endpoint("10.0.0.1:4647", "10.0.0.11:4647"));
        assert!(is_same_endpoint("one:4647", "one:4647"));
    }

    #[test]
    fn three_and_four_voters_tolerate_one_failure() {
        assert_eq!([0, 1, 2, 3, 4, 5, 7].map(|n| failure_tolerance(n, n)), [0, 0, 0, 1, 1, 2, 3]);
        assert_eq!(failure_tolerance(3, 1), 0);
    }
}
