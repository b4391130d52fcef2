//! Builders for test clusters and inventories.
#![allow(dead_code, clippy::unwrap_used, reason = "each test uses a part of it")]

use floe_inventory::{Cluster, DeclaredCluster, Host, Node, Role, RunningCluster, Server};
use floe_model::NodeStatus;

pub(crate) fn declared(hosts: impl IntoIterator<Item = Host>) -> DeclaredCluster {
    let cluster = Cluster {
        name: "test".to_owned(),
        region: "global".to_owned(),
        datacenter: "dc1".to_owned(),
        rpc_port: 4647,
        bootstrap_secret_file: Some("/etc/floe/bootstrap-secret".to_owned()),
        join_token_file: Some("/etc/floe/join-token".to_owned()),
        keyring_key_file: None,
        hcloud_token_file: None,
        notification_secrets: Default::default(),
        variable_secrets: Default::default(),
        backup: None,
        secrets: None,
        host_secret_file: None,
        ssh_keys: Vec::new(),
        federation: None,
        tailnet: None,
    };
    DeclaredCluster { cluster, hosts: hosts.into_iter().map(|h| (h.name.clone(), h)).collect() }
}

pub(crate) fn host(name: &str, number: u8, role: Role, datacenter: &str) -> Host {
    let address = format!("10.0.0.{number}");
    Host {
        name: name.to_owned(),
        target_host: address.clone(),
        outer_address: address.clone(),
        address,
        role,
        datacenter: datacenter.to_owned(),
        pool: None,
        class: None,
        tags: Vec::new(),
        meta: std::collections::BTreeMap::new(),
        target_user: "root".to_owned(),
        wireguard: None,
        recipient: None,
        extra_secrets: Default::default(),
        public_address: None,
        system: "x86_64-linux".to_owned(),
        hetzner: None,
    }
}

/// A healthy non-voting server.
pub(crate) fn server(id: &str, name: &str, address: &str) -> Server {
    Server {
        id: id.to_owned(),
        name: name.to_owned(),
        address: address.to_owned(),
        is_voter: false,
        is_leader: false,
        is_healthy: true,
        version: None,
    }
}

/// A node that matches its declared host.
pub(crate) fn node(id: &str, declared: &DeclaredCluster, host: &Host, version: &str) -> Node {
    Node {
        id: id.to_owned(),
        name: host.name.clone(),
        address: Some(declared.endpoint(host)),
        datacenter: host.datacenter.clone(),
        pool: host.pool().to_owned(),
        class: host.class().to_owned(),
        meta: host.node_meta().into_iter().map(|(k, v)| (k.to_owned(), v)).collect(),
        version: version.to_owned(),
        status: NodeStatus::Ready,
    }
}

/// A machine with an optional server (is voter, is healthy, version) and an optional node (status, datacenter, version).
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) name: &'static str,
    pub(crate) address: u8,
    pub(crate) server: Option<(bool, bool, Option<&'static str>)>,
    pub(crate) node: Option<(NodeStatus, &'static str, &'static str)>,
}

/// A cluster of these machines, without a leader.
pub(crate) fn running(machines: impl IntoIterator<Item = Machine>) -> RunningCluster {
    let mut cluster = RunningCluster { region: Some("global".to_owned()), ..RunningCluster::default() };
    for (n, machine) in machines.into_iter().enumerate() {
        let (id, address) = (format!("id-{n}"), format!("10.0.0.{}:4647", machine.address));
        if let Some((is_voter, is_healthy, version)) = machine.server {
            let version = version.map(str::to_owned);
            cluster.servers.push(Server { is_voter, is_healthy, version, ..server(&id, machine.name, &address) });
        }
        if let Some((status, datacenter, version)) = machine.node {
            cluster.nodes.push(Node {
                id,
                name: machine.name.to_owned(),
                address: Some(address),
                datacenter: datacenter.to_owned(),
                pool: "default".to_owned(),
                class: String::new(),
                meta: std::collections::BTreeMap::new(),
                version: version.to_owned(),
                status,
            });
        }
    }
    cluster
}

/// Compares `actual` with a golden file; `INVENTORY_ACCEPT=1` rewrites the file.
pub(crate) fn assert_golden(name: &str, actual: &str) {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("INVENTORY_ACCEPT").is_some() {
        std::fs::write(&path, actual).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(actual, golden, "to update the golden file: INVENTORY_ACCEPT=1 cargo test -p floe-inventory");
}
