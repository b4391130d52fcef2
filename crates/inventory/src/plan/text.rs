//! The descriptions and shell commands of each step.

use super::servers::Member;
use crate::{
    declared::{DeclaredCluster, Host},
    running::{Node, Server},
};
use std::collections::BTreeSet;

/// The operator-facing text of a step.
#[derive(Default)]
pub(super) struct StepText {
    pub(super) title: String,
    pub(super) reason: String,
    pub(super) commands: Vec<String>,
    pub(super) wait: String,
}

const SERVERS_HEALTHY: &str = "`floe operator autopilot health` reports that all servers are healthy";
const LIST_PEERS: &str = "floe operator raft list-peers";

/// The host part of a `host:port`, without brackets.
pub(crate) fn host_of(endpoint: &str) -> String {
    endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host).trim_matches(['[', ']']).to_owned()
}

fn rebuild_command(host: &Host) -> String {
    rebuild_command_at(host, None)
}

/// The `nixos-rebuild` command for a host. A moving host is reached at its `old` address, unless the inventory sets a separate target host.
fn rebuild_command_at(host: &Host, old: Option<&str>) -> String {
    let target = match old.filter(|_| host.target_host == host.address) {
        Some(endpoint) => format!("{}@{}", host.target_user, host_of(endpoint)),
        None => host.ssh_target(),
    };
    format!("nixos-rebuild switch --flake .#{} --target-host {target}", host.name)
}

/// The command that copies a secret file to a host, readable only by its owner, creating the directory if needed.
fn copy_secret(file: &str, host: &Host, path: &str) -> String {
    let dir = path.rsplit_once('/').map_or("/", |(dir, _)| dir);
    format!("ssh {} 'mkdir -p {dir}; umask 077; cat > {path}' < {file}", host.ssh_target())
}

/// Where the operator keeps secrets. Never the working directory: that is the flake, which Nix copies into the world-readable store.
fn secrets_directory(declared: &DeclaredCluster) -> String {
    format!("~/.floe-secrets/{}", declared.cluster.name)
}

fn create_secrets_directory(declared: &DeclaredCluster) -> String {
    format!("install -d -m 700 {}    # outside the flake, which Nix copies to the world-readable store", secrets_directory(declared))
}

fn node_ready(host: &Host) -> String {
    format!("`floe node status` shows {} as ready", host.name)
}

pub(super) fn secrets(declared: &DeclaredCluster, servers: &[&Host]) -> StepText {
    let mut commands = Vec::new();
    let mut setup = Vec::new();
    let directory = secrets_directory(declared);
    if let Some(path) = declared.cluster.bootstrap_secret_file.as_ref().filter(|_| servers.len() > 1) {
        let file = format!("{directory}/bootstrap-secret");
        setup.push(format!("(umask 077; floe server bootstrap-secret > {file})"));
        commands.extend(servers.iter().map(|host| copy_secret(&file, host, path)));
    }
    if let Some(path) = &declared.cluster.keyring_key_file {
        let file = format!("{directory}/keyring-key");
        setup.push(format!("floe server keyring-key -out {file}"));
        commands.extend(servers.iter().map(|host| copy_secret(&file, host, path)));
        if path.starts_with("/run/") {
            commands.push(
                "# /run is empty after a reboot, and each start needs the keyring's key: have sops-nix or agenix put it there".to_owned(),
            );
        }
    }
    if !setup.is_empty() {
        setup.insert(0, create_secrets_directory(declared));
    }
    setup.append(&mut commands);
    setup.extend(servers.iter().filter_map(|h| copy_tunnel_key(declared, h)));
    setup.extend(servers.iter().flat_map(|h| copy_extra_secrets(declared, h)));
    StepText {
        title: "Generate the shared secrets and copy them to each server".to_owned(),
        reason: "use a secure channel: ssh, or deploy them to these paths with sops-nix or agenix".to_owned(),
        commands: setup,
        wait: String::new(),
    }
}

pub(super) fn bootstrap(servers: &[&Host]) -> StepText {
    let (title, reason) = match servers {
        [one] => (format!("Switch {}, which bootstraps the cluster alone", one.name), String::new()),
        all => (
            format!("Switch the {} servers, which bootstrap the cluster together", all.len()),
            "in any order: bootstrap starts once all are up, and each logs what it is waiting for".to_owned(),
        ),
    };
    let commands = servers.iter().map(|h| rebuild_command(h)).collect();
    StepText {
        title,
        reason,
        commands,
        wait: format!("`{LIST_PEERS}` shows {} voter{}", servers.len(), if servers.len() == 1 { "" } else { "s" }),
    }
}

pub(super) fn start(host: &Host, server: Option<&Server>) -> StepText {
    let mut commands = vec![rebuild_command(host), restart(host)];
    if let Some(server) = server {
        let id = &server.id;
        commands.push(format!("# if its disk is lost: floe operator raft remove-peer -peer-id {id}, then ask for a plan again"));
    }
    StepText {
        title: format!("Bring {} back", host.name),
        reason: "it is declared, and its agent does not respond".to_owned(),
        commands,
        wait: if server.is_some() { SERVERS_HEALTHY.to_owned() } else { node_ready(host) },
    }
}

pub(super) fn tunnels(declared: &DeclaredCluster, existing: &[&Host]) -> StepText {
    let prepare = ["# cluster.wireguard.prepare = true;".to_owned()];
    StepText {
        title: "Create the WireGuard tunnels before floe uses them".to_owned(),
        reason:
            "a host that moves to the tunnels must reach the others there; no agent restarts. If this is already done, continue with the \
            next step"
                .to_owned(),
        commands: existing
            .iter()
            .filter_map(|h| copy_tunnel_key(declared, h))
            .chain(prepare)
            .chain(existing.iter().map(|h| rebuild_command(h)))
            .collect(),
        wait: "the hosts reach each other through the tunnels (ping); then remove `prepare`".to_owned(),
    }
}

/// `existing` lists the running hosts that remain, each with its current endpoint.
pub(super) fn keep_open(addresses: &[String], extra: &BTreeSet<String>, existing: &[(&Host, Option<&str>)]) -> StepText {
    let list: Vec<String> = addresses.iter().map(|a| format!("\"{a}\"")).collect();
    let extra: Vec<&str> = extra.iter().map(String::as_str).collect();
    StepText {
        title: "Open the firewalls for hosts that leave or move, using the previous inventory".to_owned(),
        reason: format!(
            "a switch allows only the inventory's addresses, and {} must stay reachable until the end: add this module to all hosts, \
             switch them (no agent restarts), then use the new inventory",
            extra.join(", ")
        ),
        commands: [format!("# {{ services.floe.firewallPeers = [ {} ]; }}", list.join(" "))]
            .into_iter()
            .chain(existing.iter().map(|(host, old)| rebuild_command_at(host, *old)))
            .collect(),
        wait: String::new(),
    }
}

fn restart(host: &Host) -> String {
    format!("ssh {} systemctl restart floe    # then check: systemctl status floe", host.ssh_target())
}

/// `old` is the agent's current endpoint.
pub(super) fn switch(declared: &DeclaredCluster, host: &Host, changes: &[String], old: Option<&str>) -> StepText {
    let has = |attribute: &str| changes.iter().any(|c| c == attribute);
    let title = match changes {
        [one] if one == "status" => format!("Restart the agent on {}, whose node is not ready", host.name),
        [] => format!("Switch {}, so that it knows and admits the new hosts", host.name),
        changes => format!("Switch {}, which changes its {}", host.name, changes.join(", ")),
    };
    let mut wait = if host.role.is_server() { SERVERS_HEALTHY.to_owned() } else { node_ready(host) };
    if has("address") {
        let endpoint = declared.endpoint(host);
        let shows = if host.role.is_server() {
            format!("`{LIST_PEERS}` shows it at {endpoint}")
        } else {
            "its new address can be reached".to_owned()
        };
        wait = format!("{shows}, and {wait}");
    }
    let restart = has("status").then(|| restart(host));
    let commands = [rebuild_command_at(host, old.filter(|_| has("address")))].into_iter().chain(restart).collect();
    StepText { title, reason: "its agent restarts, and its tasks keep running".to_owned(), commands, wait }
}

pub(super) fn await_voter(host: &Host) -> StepText {
    StepText {
        title: format!("Wait until {} is a voter", host.name),
        reason: "it has joined, and becomes a voter once it has been healthy for a while".to_owned(),
        commands: vec![LIST_PEERS.to_owned()],
        wait: format!("`{LIST_PEERS}` shows {} as a voter", host.name),
    }
}

pub(super) fn transfer_leadership(from: &str, to: &Member, cause: &str) -> StepText {
    // Raft does not know a server by its tailnet name.
    let peer = match &to.id {
        _ if to.address.parse::<core::net::SocketAddr>().is_ok() => format!("-peer-address {}", to.address),
        Some(id) => format!("-peer-id {id}"),
        None => format!("-peer-id ID    # that of {} in `{LIST_PEERS}`", to.name),
    };
    StepText {
        title: format!("Transfer leadership to {}", to.name),
        reason: format!("{from} is the leader, and {cause}"),
        commands: vec![format!("floe operator raft transfer-leadership {peer}")],
        wait: format!("`{LIST_PEERS}` shows {} as the leader", to.name),
    }
}

pub(super) fn remove_server(member: &Member, rejoins_as: Option<&Host>) -> StepText {
    let id = member.id.as_deref().unwrap_or_default();
    let reason = match rejoins_as {
        Some(host) => format!("it becomes a {}, and rejoins as a new machine", host.role),
        None if member.is_healthy => "it is not declared; stop its agent afterwards: it is no longer admitted".to_owned(),
        None => "it does not respond, and is not declared".to_owned(),
    };
    StepText {
        title: format!("Remove server {} at {}", member.name, member.address),
        reason,
        commands: vec![format!("floe operator raft remove-peer -peer-id {id}")],
        wait: format!("`{LIST_PEERS}` does not show it any more, and {SERVERS_HEALTHY}"),
    }
}

/// The commands that create a join token and copy it to the path that the host's agent reads.
fn token_commands(declared: &DeclaredCluster, host: &Host, flags: &str) -> Vec<String> {
    let file = format!("{}/{}.token", secrets_directory(declared), host.name);
    let create = format!("(umask 077; floe server token{flags} > {file})    # on a server; valid for one hour");
    let path = declared.cluster.join_token_file.as_deref().unwrap_or("/PATH/OF/services.floe.joinTokenFile");
    [create_secrets_directory(declared), create, copy_secret(&file, host, path)]
        .into_iter()
        .chain(copy_tunnel_key(declared, host))
        .chain(copy_extra_secrets(declared, host))
        .collect()
}

/// The commands that copy the operator's own secrets to a host. Those under `/run` come from agenix or sops-nix.
fn copy_extra_secrets(declared: &DeclaredCluster, host: &Host) -> Vec<String> {
    let files = host.extra_secrets.iter().filter(|(_, path)| !path.starts_with("/run/"));
    files.map(|(name, path)| copy_secret(&format!("{}/{name}", secrets_directory(declared)), host, path)).collect()
}

/// The command that copies a host's WireGuard private key. The inventory has the public key.
fn copy_tunnel_key(declared: &DeclaredCluster, host: &Host) -> Option<String> {
    let path = &host.wireguard.as_ref()?.private_key_file;
    let file = format!("{}/{}.wireguard-key", secrets_directory(declared), host.name);
    Some(format!("{}    # its private key (wg genkey), if it is not there yet", copy_secret(&file, host, path)))
}

/// The commands that give a machine a new identity: they delete its identity and state, and the reboot ends its tasks. The new
/// configuration is installed first, because a wiped server with its old configuration would bootstrap a cluster of its own.
fn rejoin_commands(declared: &DeclaredCluster, host: &Host, flags: &str) -> Vec<String> {
    let target = host.ssh_target();
    let mut commands = token_commands(declared, host, flags);
    commands.push(rebuild_command(host).replacen(" switch ", " boot ", 1));
    commands.push(format!(
        "ssh {target} 'systemctl stop floe && rm -rf /var/lib/floe/identity /var/lib/floe/server /var/lib/floe/client && reboot'"
    ));
    commands
}

pub(super) fn join_server(declared: &DeclaredCluster, host: &Host, was_client: Option<&Node>) -> StepText {
    let flags = " -server";
    let (reason, commands) = match was_client {
        Some(node) => {
            let mut commands = rejoin_commands(declared, host, flags);
            // Revoke only after the reboot, so that rescheduled allocations no longer run here.
            commands.push(format!("floe node revoke {}    # its old identity; its allocations are rescheduled", node.id));
            ("a client cannot become a server in place: it joins as a new machine, and its tasks end".to_owned(), commands)
        }
        None => (String::new(), join_commands(declared, host, flags)),
    };
    StepText {
        title: format!("Join {} as a server", host.name),
        reason,
        commands,
        wait: format!("`{LIST_PEERS}` shows {} as a voter", host.name),
    }
}

fn join_commands(declared: &DeclaredCluster, host: &Host, flags: &str) -> Vec<String> {
    let mut commands = token_commands(declared, host, flags);
    commands.push(rebuild_command(host));
    commands
}

pub(super) fn join_client(declared: &DeclaredCluster, host: &Host, was_server: bool) -> StepText {
    let (reason, commands) = match was_server {
        true => ("it was removed as a server, and joins as a new machine".to_owned(), rejoin_commands(declared, host, "")),
        false => (String::new(), join_commands(declared, host, "")),
    };
    StepText { title: format!("Join {} as a client", host.name), reason, commands, wait: node_ready(host) }
}

pub(super) fn remove_client(node: &Node) -> StepText {
    let address = node.address.as_deref().map(host_of);
    StepText {
        title: format!("Remove client {}", node.name),
        reason: "it is not declared".to_owned(),
        commands: vec![
            format!("floe node drain -enable {}    # migrates its allocations first", node.id),
            format!("ssh root@{} poweroff", address.unwrap_or_else(|| node.name.clone())),
            format!("floe node revoke {}", node.id),
        ],
        wait: format!("`floe node status {}` shows that nothing runs there any more", node.id),
    }
}

pub(super) fn open_for_clients(hosts: &[&Host]) -> StepText {
    let names: Vec<&str> = hosts.iter().map(|h| h.name.as_str()).collect();
    StepText {
        title: format!("Switch the servers, so that they admit the clients: {}", names.join(", ")),
        reason: "only their firewalls change: no agent restarts".to_owned(),
        commands: hosts.iter().map(|h| rebuild_command(h)).collect(),
        wait: String::new(),
    }
}

pub(super) fn refresh(hosts: &[&Host], kept_open: bool) -> StepText {
    let names: Vec<&str> = hosts.iter().map(|h| h.name.as_str()).collect();
    let (title, reason) = match kept_open {
        true => ("Remove services.floe.firewallPeers, and switch all hosts", "the old addresses are no longer in use".to_owned()),
        false => ("Switch the other hosts, whose lists have changed", format!("servers one after the other, until {SERVERS_HEALTHY}")),
    };
    StepText {
        title: format!("{title}: {}", names.join(", ")),
        reason,
        commands: hosts.iter().map(|h| rebuild_command(h)).collect(),
        wait: String::new(),
    }
}
