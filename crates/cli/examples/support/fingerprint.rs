//! What a simulated node registers: the fingerprint of a typical client.

use floe_model::{Node, NodeId, network::NetworkResource, node::DriverInfo};

/// The resources of one allocation.
pub(crate) const TASK_MHZ: i64 = 100;
pub(crate) const TASK_MEMORY_MB: i64 = 128;
pub(crate) const TASK_DISK_MB: i64 = 300;
const CORES: u16 = 16;

const ATTRIBUTES: [(&str, &str); 24] = [
    ("cpu.arch", "amd64"),
    ("cpu.frequency", "2450"),
    ("cpu.modelname", "AMD EPYC 7763 64-Core Processor"),
    ("cpu.numcores", "16"),
    ("cpu.reservablecores", "16"),
    ("driver.nix.version", "2.28.4"),
    ("kernel.arch", "x86_64"),
    ("kernel.name", "linux"),
    ("kernel.version", "6.12.41"),
    ("network.bridge", "1"),
    ("nomad.bridge.hairpin_mode", "false"),
    ("nomad.service_discovery", "true"),
    ("nomad.version", env!("CARGO_PKG_VERSION")),
    ("os.cgroups.version", "2"),
    ("os.name", "nixos"),
    ("os.version", "25.05"),
    ("storage.quotas", "false"),
    ("unique.storage.volume", "/var/lib/floe"),
    (floe_model::child_job::CHILD_JOBS_ATTRIBUTE, "true"),
    (floe_model::failover::FAILOVER_ATTRIBUTE, "true"),
    (floe_model::identity::NODE_ATTRIBUTE, "true"),
    (floe_model::node::CHANGE_SCRIPT_ATTRIBUTE, floe_model::node::SCRIPT_ON_FIRST_RENDER),
    (floe_model::node::HOST_NAMESPACES, "false"),
    (floe_model::node::PREFETCH_ATTRIBUTE, floe_model::node::PREFETCH_WITH_ARTIFACTS),
];

pub(crate) fn name(number: usize) -> String {
    format!("node-{number:05}")
}

/// Builds node `number`, with room for `slots` allocations.
pub(crate) fn node(id: NodeId, number: usize, slots: i64) -> Node {
    let ip = format!("10.1.{}.{}", number / 250, number % 250 + 1);
    let (mhz, memory_mb, disk_mb) = (slots * TASK_MHZ, slots * TASK_MEMORY_MB, 2 * slots * TASK_DISK_MB);
    let mut node = Node {
        id,
        name: name(number),
        datacenter: "dc1".to_owned(),
        node_pool: "default".to_owned(),
        http_addr: format!("{ip}:4646"),
        cgroup_parent: "floe.slice".to_owned(),
        ..Node::default()
    };
    let varying = [
        ("cpu.totalcompute", mhz.to_string()),
        ("cpu.usablecompute", mhz.to_string()),
        ("memory.totalbytes", (memory_mb << 20).to_string()),
        ("os.signals", floe_model::validate::SIGNALS.join(",")),
        ("unique.hostname", name(number)),
        ("unique.network.ip-address", ip.clone()),
        ("unique.storage.bytesfree", (disk_mb << 20).to_string()),
        ("unique.storage.bytestotal", (disk_mb << 21).to_string()),
        (floe_api::RPC_ADDRESS_ATTRIBUTE, format!("{ip}:4647")),
    ];
    node.attributes.extend(ATTRIBUTES.map(|(key, value)| (key.to_owned(), value.to_owned())));
    node.attributes.extend(varying.map(|(key, value)| (key.to_owned(), value)));
    for driver in ["docker", "podman", "exec", "nix", "raw_exec"] {
        let (health_description, update_time) = ("Healthy".to_owned(), floe_node::clock::now());
        let info = DriverInfo { detected: true, healthy: true, health_description, update_time, ..DriverInfo::default() };
        node.drivers.insert(driver.to_owned(), info);
        node.attributes.insert(format!("driver.{driver}"), "1".to_owned());
    }
    for driver in ["docker", "podman"] {
        node.attributes.insert(floe_model::node::privileged_attribute(driver), "false".to_owned());
        node.attributes.insert(floe_model::node::host_paths_attribute(driver), "false".to_owned());
    }
    let resources = &mut node.node_resources;
    resources.cpu.cpu_shares = mhz;
    resources.cpu.total_cpu_cores = CORES;
    resources.cpu.reservable_cpu_cores = (0..CORES).collect();
    resources.memory.memory_mb = memory_mb;
    resources.disk.disk_mb = disk_mb;
    resources.networks = vec![NetworkResource { device: "eth0".to_owned(), cidr: format!("{ip}/16"), ip, ..NetworkResource::default() }];
    node
}
