//! Networks and ports, as requested by groups and offered by nodes.

use crate::StringMap;

/// Default lower bound of a node's dynamic port range.
pub const DEFAULT_MIN_DYNAMIC_PORT: u16 = 20_000;
/// Default upper bound of a node's dynamic port range.
pub const DEFAULT_MAX_DYNAMIC_PORT: u16 = 32_000;
/// The default host network of a port.
pub const DEFAULT_HOST_NETWORK: &str = "default";

wire! {
    /// A network: a group's request, or a device of a node.
    pub struct NetworkResource {
        /// `host`, `bridge`, `none` or `cni/<name>`; empty means `host`.
        "Mode" mode: String,
        "Device" device: String,
        "CIDR" cidr: String,
        "IP" ip: String,
        "DNS" dns: Option<DnsConfig>,
        "ReservedPorts" reserved_ports: Vec<Port>,
        "DynamicPorts" dynamic_ports: Vec<Port>,
        "Hostname" hostname: String,
        "MBits" mbits: Option<i64>,
        "CNI" cni: Option<CniConfig>,
    }

    /// A labelled port that a group requests.
    pub struct Port {
        "Label" label: String,
        /// The port on the host; zero for a dynamic port.
        "Value" value: i64,
        /// The port inside the allocation's network; zero or -1 means the same as the host port.
        "To" to: i64,
        "HostNetwork" host_network: String,
        "IgnoreCollision" ignore_collision: bool,
        /// The protocols that the port mapping forwards: `tcp`, `udp` or `both`; empty means both.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Protocol" protocol: String,
    }

    /// An interface that a CNI network added to an allocation.
    pub struct CniInterface {
        "Name" name: String,
        "Network" network: String,
        "Addresses" addresses: Vec<String>,
        /// Whether a plugin of the network maps the group's ports.
        "MapsPorts" maps_ports: bool,
    }

    /// Name resolution inside an allocation.
    pub struct DnsConfig {
        "Servers" servers: Vec<String>,
        "Searches" searches: Vec<String>,
        "Options" options: Vec<String>,
    }

    /// Arguments for a CNI plugin.
    pub struct CniConfig {
        "Args" args: StringMap,
    }

    /// A port assigned to an allocation.
    pub struct PortMapping {
        "Label" label: String,
        "Value" value: i64,
        "To" to: i64,
        "HostIP" host_ip: String,
    }
}

/// How an allocation is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode<'a> {
    /// The host's own network.
    Host,
    /// A network namespace of its own, connected to the node's bridge.
    Bridge,
    /// A network namespace of its own with nothing but a loopback.
    None,
    /// A network created by the named CNI configuration.
    Cni(&'a str),
    /// An unrecognized mode.
    Unknown(&'a str),
}

impl PortMapping {
    /// The port that the task binds.
    pub fn inner_port(&self) -> i64 {
        if self.to > 0 { self.to } else { self.value }
    }
}

impl NetworkResource {
    /// The mode, parsed.
    pub fn network_mode(&self) -> NetworkMode<'_> {
        match self.mode.as_str() {
            "" | "host" => NetworkMode::Host,
            "bridge" => NetworkMode::Bridge,
            "none" => NetworkMode::None,
            other => match other.strip_prefix("cni/") {
                Some(name) => NetworkMode::Cni(name),
                None => NetworkMode::Unknown(other),
            },
        }
    }
    /// All requested ports, static ones first.
    pub fn ports(&self) -> impl Iterator<Item = &Port> {
        self.reserved_ports.iter().chain(&self.dynamic_ports)
    }
}
