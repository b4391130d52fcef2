//! The node that a declared host will register, as far as its configuration tells. What only the machine knows is assumed to be there.

use floe_model::failover::{ARCHIVE_ATTRIBUTE, FAILOVER_ATTRIBUTE};
use floe_model::{
    Node, NodeId, NodeStatus, StringMap,
    container::requirements,
    container_network::{BRIDGE_IPV6, TASK_BRIDGE},
    host_network::address_attribute,
    ids::DEFAULT_NODE_POOL,
    network::NetworkResource,
    node::{HostNetworkInfo, HostVolumeInfo, NodeDevice, NodeDeviceResource},
    node_features::{IMAGE_DRIVERS, NodeFeatures},
    service::{ingress::INGRESS_PORT, requirements::SERVICE_HEALTH},
};
use floe_scheduler::BRIDGE_ATTRIBUTE;
use serde_json::Value;

/// Megabytes or megahertz that no job exhausts.
const AMPLE: i64 = 1 << 30;
/// Cores or devices that no job exhausts.
const MANY: u16 = 256;
/// Drivers that need at most a program on the host.
const OTHER_DRIVERS: [&str; 5] = ["exec", "nix", "java", "qemu", "wasm"];
/// The attributes whose values a declaration fixes, besides those of drivers.
const KNOWN_ATTRIBUTES: [&str; 5] = ["cpu.arch", "kernel.name", "kernel.arch", FAILOVER_ATTRIBUTE, ARCHIVE_ATTRIBUTE];

/// What a flake says about one machine.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// Its name in the inventory.
    pub name: String,
    /// Its Nix system, such as `x86_64-linux`.
    pub system: String,
    /// The agent's configuration.
    pub configuration: Value,
    /// The names of its CNI networks.
    pub cni_networks: Vec<String>,
    /// Its kinds of devices, such as `nvidia/gpu`.
    pub devices: Vec<String>,
    /// Volumes that were made by hand.
    pub volumes: Vec<String>,
    /// Metadata that was set by hand.
    pub meta: StringMap,
}

/// Whether the declaration decides a constraint on this target. The kernel's version, for one, is known only once the host runs.
pub(super) fn is_known(target: &str) -> bool {
    match target.strip_prefix("${attr.").and_then(|rest| rest.strip_suffix('}')) {
        Some(name) => KNOWN_ATTRIBUTES.contains(&name) || name.strip_prefix("driver.").is_some_and(|driver| !driver.contains('.')),
        None => target != "${node.unique.id}",
    }
}

/// The ID of the host with this number.
pub(super) fn node_id(number: u32) -> NodeId {
    format!("00000000-0000-4000-8000-{number:012}").as_str().into()
}

impl Host {
    /// A setting of the `client` block, by its path.
    fn setting(&self, path: &str) -> Option<&Value> {
        self.configuration.pointer(&format!("/client/{path}")).filter(|value| !value.is_null())
    }

    fn text(&self, path: &str) -> String {
        self.setting(path).and_then(Value::as_str).unwrap_or_default().to_owned()
    }

    fn blocks(&self, path: &str) -> impl Iterator<Item = (&String, &Value)> {
        self.setting(path).and_then(Value::as_object).into_iter().flatten()
    }

    fn list(&self, path: &str) -> Option<Vec<&str>> {
        Some(self.setting(path)?.as_array()?.iter().filter_map(Value::as_str).collect())
    }

    /// Nomad's names for permissions are not read here, so a host that uses any may have all.
    fn has_nomad_settings(&self) -> bool {
        self.configuration.get("plugin").is_some() || self.setting("options").is_some()
    }

    fn allows(&self, path: &str) -> bool {
        self.has_nomad_settings() || self.setting(path) == Some(&Value::Bool(true))
    }

    pub(super) fn is_server(&self) -> bool {
        self.configuration.pointer("/server/enabled") == Some(&Value::Bool(true))
    }

    /// Whether its ingress expects a load balancer, whose health check takes a dead node out.
    pub(super) fn is_behind_balancer(&self) -> bool {
        ["ingress/proxy_protocol", "ingress/trusted_proxies"].iter().any(|key| self.list(key).is_some_and(|all| !all.is_empty()))
    }

    /// The nodes among which it would move the floating IP, as the leader.
    pub(super) fn floating_ip_holders(&self) -> impl Iterator<Item = &String> {
        self.configuration.pointer("/floating_ip/servers").and_then(Value::as_object).into_iter().flat_map(|servers| servers.keys())
    }

    /// The node, with the ID and address of this number; `None` if the host runs no tasks.
    pub(super) fn node(&self, number: u32) -> Option<Node> {
        self.setting("enabled")?.as_bool().filter(|is_client| *is_client)?;
        let top = |key: &str| self.configuration.get(key).and_then(Value::as_str);
        let meta = self.blocks("meta").map(|(key, value)| (key.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
        let mut node = Node {
            id: node_id(number),
            name: top("name").unwrap_or(&self.name).to_owned(),
            datacenter: top("datacenter").unwrap_or("dc1").to_owned(),
            node_class: self.text("node_class"),
            node_pool: Some(self.text("node_pool")).filter(|pool| !pool.is_empty()).unwrap_or_else(|| DEFAULT_NODE_POOL.to_owned()),
            meta: meta.chain(self.meta.clone()).collect(),
            status: NodeStatus::Ready,
            attributes: self.attributes(),
            ..Node::default()
        };
        for (name, volume) in self.blocks("host_volume") {
            let read_only = volume.get("read_only") == Some(&Value::Bool(true));
            node.host_volumes.insert(name.clone(), HostVolumeInfo { read_only, ..HostVolumeInfo::default() });
        }
        node.host_volumes.extend(self.volumes.iter().map(|name| (name.clone(), HostVolumeInfo::default())));
        self.add_networks(&mut node, number);
        self.add_resources(&mut node);
        Some(node)
    }

    fn features(&self) -> NodeFeatures {
        let capabilities = |path| {
            let names = if self.has_nomad_settings() { vec!["ALL"] } else { self.list(path)? };
            Some(names.iter().map(|name| name.to_uppercase().replace("CAP_", "")).collect())
        };
        NodeFeatures {
            host_namespaces: self.allows("host_namespaces"),
            privileged: self.allows("images/privileged"),
            host_paths: self.allows("images/host_paths"),
            unconfined: self.allows("images/allow_unconfined"),
            nvidia_runtime: self.has_nomad_settings() || self.list("images/allow_runtimes").is_some_and(|all| all.contains(&"nvidia")),
            network_volumes: self.allows("images/allow_network_volumes"),
            image_caps: capabilities("images/allow_caps"),
            exec_caps: capabilities("allow_caps"),
            has_archive: self.configuration.pointer("/backup/archive").is_some(),
        }
    }

    fn attributes(&self) -> StringMap {
        let architecture = self.system.split('-').next().unwrap_or_default();
        let go_name = [("x86_64", "amd64"), ("aarch64", "arm64")].into_iter().find(|(nix, _)| *nix == architecture).map(|(_, go)| go);
        let mut all = self.features().attributes();
        let mut set = |name: &str, value: &str| drop(all.insert(name.to_owned(), value.to_owned()));
        set("kernel.name", "linux");
        set("kernel.arch", architecture);
        set("cpu.arch", go_name.unwrap_or(architecture));
        [BRIDGE_ATTRIBUTE, SERVICE_HEALTH, TASK_BRIDGE, requirements::JOURNALD].into_iter().for_each(|name| set(name, "true"));
        let external = self.blocks("driver").map(|(name, _)| name.as_str());
        for driver in IMAGE_DRIVERS.into_iter().chain(OTHER_DRIVERS).chain(external).chain(self.allows("raw_exec").then_some("raw_exec")) {
            set(&format!("driver.{driver}"), "1");
        }
        self.setting("bridge_network_subnet_ipv6").inspect(|_| set(BRIDGE_IPV6, "true"));
        self.setting("ingress").inspect(|_| set(INGRESS_PORT, "80"));
        all
    }

    /// Each host network gets an address of its own, so that only ports which surely collide do.
    fn add_networks(&self, node: &mut Node, number: u32) {
        let address = |network: usize| format!("fd00:{number:x}::{network:x}");
        node.node_resources.networks.push(NetworkResource { mode: "host".to_owned(), ip: address(0), ..NetworkResource::default() });
        let cni = self.cni_networks.iter().map(|name| NetworkResource { mode: format!("cni/{name}"), ..NetworkResource::default() });
        node.node_resources.networks.extend(cni);
        for (index, (name, network)) in self.blocks("host_network").enumerate() {
            let reserved_ports = network.get("reserved_ports").and_then(Value::as_str).unwrap_or_default().to_owned();
            node.host_networks.insert(name.clone(), HostNetworkInfo { name: name.clone(), reserved_ports, ..HostNetworkInfo::default() });
            node.attributes.insert(address_attribute(name), address(index + 1));
        }
        node.reserved_resources.networks.reserved_host_ports = self.text("reserved/reserved_ports");
    }

    fn add_resources(&self, node: &mut Node) {
        let number = |path: &str| self.setting(path).and_then(Value::as_i64).filter(|number| *number > 0);
        let (resources, reserved) = (&mut node.node_resources, &mut node.reserved_resources);
        resources.cpu.cpu_shares = number("cpu_total_compute").unwrap_or(AMPLE);
        (resources.cpu.total_cpu_cores, resources.cpu.reservable_cpu_cores) = (MANY, (0..MANY).collect());
        resources.memory.memory_mb = number("memory_total_mb").unwrap_or(AMPLE);
        resources.disk.disk_mb = AMPLE;
        reserved.cpu.cpu_shares = number("reserved/cpu").map_or(0, i64::unsigned_abs);
        reserved.memory.memory_mb = number("reserved/memory").map_or(0, i64::unsigned_abs);
        for name in &self.devices {
            let (vendor, kind) = name.split_once('/').unwrap_or(("", name));
            let instances = (0..MANY).map(|id| NodeDevice { id: id.to_string(), healthy: true, ..NodeDevice::default() }).collect();
            let (vendor, device_type) = (vendor.to_owned(), kind.to_owned());
            resources.devices.push(NodeDeviceResource { vendor, device_type, name: "any".to_owned(), instances, ..Default::default() });
        }
    }
}
