//! What a group's container settings, CNI networks and services require of a node.

use floe_model::{
    Node, TaskGroup,
    container::{self, capabilities::Request, requirements},
    container_network::{BRIDGE_IPV6, CNI_PROBLEM, cni_networks, namespace_mode},
    network::NetworkMode,
    service,
};

/// A feature, attribute or resource that the node must have.
#[derive(Debug)]
pub(super) enum NodeRequirement<'a> {
    Attribute(&'static str, &'static str),
    Capabilities(&'a str, Request),
    Cni(&'a str),
    Cores(Vec<u16>),
    Architecture(&'a str),
    NvidiaGpu,
    BridgeIpv6,
}

/// The requirements of a group; most groups have none.
pub(super) fn requirements(group: &TaskGroup) -> Vec<NodeRequirement<'_>> {
    let mut all: Vec<_> = cni_networks(group).into_iter().map(NodeRequirement::Cni).collect();
    all.extend(
        (service::requirements::uses_ipv6(group) && namespace_mode(group) == NetworkMode::Bridge).then_some(NodeRequirement::BridgeIpv6),
    );
    for task in &group.tasks {
        all.extend(
            requirements::required_attributes(task)
                .into_iter()
                .map(|(attribute, description)| NodeRequirement::Attribute(attribute, description)),
        );
        all.extend(requirements::added_capabilities(task).map(|request| NodeRequirement::Capabilities(&task.driver, request)));
        all.extend(Some(container::cpuset(task)).filter(|cores| !cores.is_empty()).map(NodeRequirement::Cores));
        all.extend(container::image_setting(task, "arch").map(NodeRequirement::Architecture));
        all.extend(container::uses_unreserved_gpus(task).then_some(NodeRequirement::NvidiaGpu));
    }
    all
}

impl NodeRequirement<'_> {
    /// Why the node does not meet the requirement.
    pub(super) fn filter_reason(&self, node: &Node) -> Option<String> {
        let attribute = |name: &str| node.attributes.get(name).map(String::as_str);
        let resources = &node.node_resources;
        match self {
            Self::BridgeIpv6 => {
                attribute(BRIDGE_IPV6).is_none().then(|| "missing IPv6 bridge (client.bridge_network_subnet_ipv6)".to_owned())
            }
            Self::Attribute(name, description) => (attribute(name) != Some("true")).then(|| format!("missing {description}")),
            Self::Capabilities(driver, request) => {
                let (list, key) = requirements::allow_caps(driver);
                request.first_denied(attribute(list)).map(|name| format!("missing capability {name} ({key})"))
            }
            Self::Cni(name) if resources.networks.iter().any(|network| network.mode.strip_prefix("cni/") == Some(*name)) => None,
            Self::Cni(name) => {
                let reason = attribute(&format!("{CNI_PROBLEM}{name}")).unwrap_or("no file in client.cni_config_dir defines it");
                Some(format!("missing CNI network {name:?} ({reason})"))
            }
            Self::Cores(cores) => {
                let missing = cores.iter().find(|core| !resources.cpu.reservable_cpu_cores.contains(core));
                missing.map(|core| format!("missing core {core} for cpuset_cpus"))
            }
            Self::Architecture(name) => (attribute("cpu.arch") != Some(*name)).then(|| format!("missing architecture {name:?}")),
            Self::NvidiaGpu => resources
                .devices
                .iter()
                .all(|device| device.vendor != "nvidia")
                .then(|| "missing NVIDIA GPU for runtime \"nvidia\"".to_owned()),
        }
    }
}
