//! Fingerprints the host into the node attributes and resources that constraints use.

mod cpu;

pub(crate) mod nixos;
mod system;

use crate::{config::ClientConfig, interfaces, packages::Packages};
use floe_model::{Node, NodeId, Timestamp, network::NetworkResource, node::DriverInfo, node_features::NodeFeatures};
use floe_node::paths::NodePaths;
use floe_runtime::Problem;
use floe_storage::disk::quota;
use std::path::Path;

/// The attribute of nodes that can connect allocations to a bridge.
const BRIDGE_ATTRIBUTE: &str = "network.bridge";
/// The driver that runs tasks in containers.
pub(crate) const EXEC: &str = "exec";
/// The driver that runs tasks as plain processes.
pub(crate) const RAW_EXEC: &str = "raw_exec";

pub(crate) use floe_model::node_features::IMAGE_DRIVERS;
/// The driver that runs Nix packages.
pub(crate) const NIX: &str = "nix";

/// Results of the checks that the caller has already run.
pub(crate) struct HostChecks<'a> {
    /// Missing host prerequisites for running tasks.
    pub(crate) problems: &'a [Problem],
    /// Why bridge networking is unavailable, if it is.
    pub(crate) bridge_error: Option<&'a str>,
    /// Why container images cannot be run, if they cannot.
    pub(crate) images_error: Option<&'a str>,
    /// The node's Nix installation, or why it has none.
    pub(crate) packages: Result<&'a Packages, &'a str>,
    /// The data directory, whose disk allocations use.
    pub(crate) data_dir: &'a Path,
    /// The current time.
    pub(crate) now: Timestamp,
}

/// Builds the node for registration.
pub(crate) fn node(config: &ClientConfig, id: &NodeId, checks: &HostChecks<'_>) -> Node {
    let mut attributes = features(config).attributes();
    let mut set = |k: &str, v: String| drop(attributes.insert(k.to_owned(), v));
    let cpu = cpu::read();
    let disk = system::disk(checks.data_dir);
    let memory_bytes = system::memory_bytes();
    for (key, value) in cpu.attributes().into_iter().chain(system::attributes()) {
        set(key, value);
    }
    set("memory.totalbytes", memory_bytes.to_string());
    set("unique.storage.volume", checks.data_dir.display().to_string());
    set("unique.storage.bytestotal", disk.total_bytes.to_string());
    set("unique.storage.bytesfree", disk.free_bytes.to_string());
    set("storage.quotas", quota::is_enforced(NodePaths::new(checks.data_dir).allocs()).to_string());
    set("nomad.version", config.version.clone());
    set(floe_model::node::REVISION_ATTRIBUTE, config.revision.to_owned());
    set("nomad.service_discovery", "true".to_owned());
    let address = interfaces::address(config.advertise_ip, &config.network.bridge);
    set("unique.network.ip-address", address.ip.clone());
    let http_addr = match config.remote_api {
        Some((api, _)) if api.ip().is_unspecified() => floe_tasks::env::host_and_port(&address.ip, api.port().into()),
        Some((api, _)) => api.to_string(),
        None => config.http_addr.clone(),
    };
    set(floe_model::node::HTTP_ADDRESS_ATTRIBUTE, http_addr.clone());
    set(floe_api::RPC_ADDRESS_ATTRIBUTE, config.rpc_addr.clone());
    set("nomad.bridge.hairpin_mode", config.network.hairpin.to_string());
    if let Ok(nix) = checks.packages {
        set(floe_api::packages::STORE_ATTRIBUTE, nix.store.clone());
        set("driver.nix.version", nix.version.clone());
    }
    for store in config.stores.keys() {
        set(&floe_model::node::store_attribute(store.block()), "true".to_owned());
    }
    if checks.bridge_error.is_none() {
        set(BRIDGE_ATTRIBUTE, "1".to_owned());
    }

    let mut node = Node {
        id: id.clone(),
        name: config.name.clone(),
        datacenter: config.datacenter.clone(),
        node_pool: config.node_pool.clone(),
        node_class: config.node_class.clone(),
        meta: config.meta.clone(),
        // Nomad's clients try this address before the servers, and give up if it refuses them. A client agent refuses exec and file access,
        // so it registers its loopback address, which the API does not advertise.
        http_addr: if config.is_server { http_addr } else { config.http_addr.clone() },
        tls_enabled: config.is_server && config.remote_api.is_some_and(|(_, has_tls)| has_tls),
        cgroup_parent: config.cgroup_parent.clone(),
        ..Node::default()
    };
    for (name, info) in drivers(config, checks) {
        if info.detected {
            set(&format!("driver.{name}"), "1".to_owned());
        }
        node.drivers.insert(name.to_owned(), info);
    }
    node.attributes = attributes;
    node.attributes.extend(floe_api::nixos::attributes());
    crate::container_policy::describe_machine(&mut node);
    node.attributes.insert(floe_model::container::compose::MAX_KILL_TIMEOUT_ATTRIBUTE.to_owned(), config.max_kill_timeout.to_string());
    resources(&mut node, config, &cpu, memory_bytes, disk.free_bytes, address);
    consul(&mut node, config);
    node
}

fn features(config: &ClientConfig) -> NodeFeatures {
    let containers = &config.containers;
    NodeFeatures {
        host_namespaces: config.host_namespaces,
        privileged: config.images.privileged,
        host_paths: config.images.host_paths,
        unconfined: containers.unconfined,
        nvidia_runtime: containers.nvidia_runtime,
        network_volumes: containers.network_volumes,
        image_caps: containers.image_caps.clone(),
        exec_caps: containers.exec_caps.clone(),
        has_archive: config.archive.is_some(),
    }
}

/// Records how the node serves jobs that were written for Consul.
fn consul(node: &mut Node, config: &ClientConfig) {
    use floe_model::{service::feed::CONSUL_API_ATTRIBUTE, variable::kv};
    for (store, settings) in &config.stores {
        let attribute = match store {
            floe_template::Store::Consul => kv::CONSUL_PATHS_ATTRIBUTE,
            floe_template::Store::Vault => floe_model::secret::VAULT_PATHS_ATTRIBUTE,
        };
        let paths: Vec<&str> = settings.paths.iter().map(|path| if path.is_empty() { "/" } else { path.as_str() }).collect();
        node.attributes.insert(attribute.to_owned(), paths.join(","));
    }
    if let Some(port) = config.consul_api_port {
        node.attributes.insert(CONSUL_API_ATTRIBUTE.to_owned(), port.to_string());
        let reserved = &mut node.reserved_resources.networks.reserved_host_ports;
        *reserved = if reserved.trim().is_empty() { port.to_string() } else { format!("{port},{reserved}") };
    }
}

fn resources(node: &mut Node, config: &ClientConfig, cpu: &cpu::Cpu, memory_bytes: u64, disk_bytes: u64, address: interfaces::Address) {
    let mebibytes = |bytes: u64| i64::try_from(bytes >> 20).unwrap_or(i64::MAX);
    let online = cpu::online();
    if online.is_empty() && !config.reserve.cores.is_empty() {
        tracing::warn!("client.reserved.cores is not enforced, because this machine has no cgroup controller \"cpuset\"");
    }
    let total = &mut node.node_resources;
    total.cpu.reservable_cpu_cores = online.into_iter().filter(|core| !config.reserve.cores.contains(core)).collect();
    node.attributes.insert("cpu.reservablecores".to_owned(), total.cpu.reservable_cpu_cores.len().to_string());
    total.cpu.cpu_shares = config.total.cpu_mhz.unwrap_or_else(|| cpu.total_mhz());
    total.cpu.total_cpu_cores = u16::try_from(cpu.cores).unwrap_or(u16::MAX);
    total.memory.memory_mb = config.total.memory_mb.unwrap_or_else(|| mebibytes(memory_bytes));
    total.disk.disk_mb = config.total.disk_mb.unwrap_or_else(|| mebibytes(disk_bytes));
    total.min_dynamic_port = i64::from(config.total.min_dynamic_port.unwrap_or(floe_model::network::DEFAULT_MIN_DYNAMIC_PORT));
    total.max_dynamic_port = i64::from(config.total.max_dynamic_port.unwrap_or(floe_model::network::DEFAULT_MAX_DYNAMIC_PORT));
    total.networks = vec![NetworkResource {
        mode: "host".to_owned(),
        device: address.device,
        cidr: format!("{}/{}", address.ip, address.prefix_len),
        ip: address.ip,
        ..NetworkResource::default()
    }];
    let cores_mhz = u64::try_from(node.core_mhz()).unwrap_or(0).saturating_mul(config.reserve.cores.len() as u64);
    let reserved = &mut node.reserved_resources;
    reserved.cpu.cpu_shares = config.reserve.cpu_mhz.max(cores_mhz);
    reserved.memory.memory_mb = config.reserve.memory_mb;
    reserved.disk.disk_mb = config.reserve.disk_mb;
    reserved.networks.reserved_host_ports.clone_from(&config.reserve.ports);
}

fn drivers(config: &ClientConfig, checks: &HostChecks<'_>) -> Vec<(&'static str, DriverInfo)> {
    let missing = checks.problems.iter().map(|p| format!("{}: {}", p.what, p.how_to_fix)).collect::<Vec<_>>().join("; ");
    let is_usable = checks.problems.is_empty();
    let info = |detected: bool, healthy: bool, description: &str| DriverInfo {
        detected,
        healthy,
        health_description: description.to_owned(),
        update_time: checks.now,
        ..DriverInfo::default()
    };
    let ready = |detected| info(detected && is_usable, detected && is_usable, if is_usable { "Healthy" } else { &missing });
    let raw = if config.raw_exec { ready(true) } else { info(false, false, "disabled; set client.raw_exec = true to allow it") };
    let image = || match checks.images_error {
        None => ready(true),
        Some(reason) => info(false, false, reason),
    };
    let nix = checks.packages.map_or_else(|reason| info(false, false, reason), |_| ready(true));
    let images = IMAGE_DRIVERS.map(|name| (name, image()));
    images.into_iter().chain([(EXEC, ready(true)), (NIX, nix), (RAW_EXEC, raw)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_has_the_basic_attributes() {
        let cpu = cpu::read();
        assert!(cpu.cores > 0 && cpu.total_mhz() > 0, "{cpu:?}");
        assert!(system::memory_bytes() > 1 << 20);
        let disk = system::disk(Path::new("/"));
        assert!(disk.total_bytes >= disk.free_bytes && disk.total_bytes > 0);
        let attributes: floe_model::StringMap = system::attributes().into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
        assert_eq!(attributes.get("kernel.name").map(String::as_str), Some("linux"));
        assert!(attributes.contains_key("kernel.version") && attributes.contains_key("os.name"));
        assert!(interfaces::address(None, "floe").ip.parse::<std::net::IpAddr>().is_ok());
    }
}
