//! floe's implementation of `connect` blocks: each upstream gets a local port, and a service's port is reachable only through declared
//! upstreams.

use super::{Service, requirements::group_services};
use crate::{
    Allocation, TaskGroup,
    consul::{ConsulProxy, ConsulUpstream},
    network::NetworkResource,
};
use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

fn proxy(service: &Service) -> Option<&ConsulProxy> {
    service.connect.as_ref()?.sidecar_service.as_ref()?.proxy.as_ref()
}

fn group_of(alloc: &Allocation) -> Option<&TaskGroup> {
    alloc.job.as_deref()?.group(&alloc.task_group)
}

/// The upstreams that the group declares.
pub fn upstreams(group: &TaskGroup) -> impl Iterator<Item = &ConsulUpstream> {
    group.services.iter().filter_map(proxy).flat_map(|proxy| &proxy.upstreams)
}

impl ConsulUpstream {
    /// The listen address in the allocation's network. `None` unless it is a port on an IPv4 loopback address.
    pub fn local_address(&self) -> Option<SocketAddr> {
        let ip = if self.local_bind_address.is_empty() { Ipv4Addr::LOCALHOST } else { self.local_bind_address.parse().ok()? };
        let port = u16::try_from(self.local_bind_port).ok().filter(|port| *port > 0)?;
        ip.is_loopback().then(|| SocketAddr::new(ip.into(), port))
    }
}

/// Resolves a port label or number to a port in the allocation's network.
pub fn inner_port(alloc: &Allocation, label: &str) -> Option<u16> {
    let resources = alloc.allocated_resources.unpack();
    let mapping = resources.shared.ports.iter().find(|port| port.label == label);
    u16::try_from(mapping.map_or_else(|| label.parse().unwrap_or(0), |port| port.inner_port())).ok().filter(|port| *port > 0)
}

fn local_port(alloc: &Allocation, service: &Service) -> Option<u16> {
    service.connect.as_ref()?;
    let declared = proxy(service).and_then(|proxy| u16::try_from(proxy.local_service_port).ok()).filter(|port| *port > 0);
    declared.or_else(|| inner_port(alloc, &service.port_label))
}

/// The loopback port in the allocation that receives connections for the `connect` service `name`.
pub fn target_port(alloc: &Allocation, name: &str) -> Option<u16> {
    group_of(alloc)?.services.iter().filter(|service| service.name == name).find_map(|service| local_port(alloc, service))
}

/// The labels of the ports that stay public in a group that uses `connect`: static ports, ports of non-`connect` services, and ports served
/// through ingress. Empty if the group does not use `connect`.
pub fn public_labels(group: &TaskGroup) -> BTreeSet<&str> {
    if group.services.iter().all(|service| service.connect.is_none()) {
        return BTreeSet::new();
    }
    let static_labels =
        group.networks.iter().flat_map(NetworkResource::ports).filter(|port| port.value > 0).map(|port| port.label.as_str());
    let public_services = group_services(group).filter(|service| service.connect.is_none() || service.all_hostnames().next().is_some());
    static_labels.chain(public_services.map(|service| service.port_label.as_str())).filter(|label| !label.is_empty()).collect()
}

/// The ports in the allocation's network that are reachable only through `connect`.
pub fn private_ports(alloc: &Allocation) -> BTreeSet<u16> {
    let Some(group) = group_of(alloc) else { return BTreeSet::new() };
    let public: BTreeSet<u16> = public_labels(group).into_iter().filter_map(|label| inner_port(alloc, label)).collect();
    group.services.iter().filter_map(|service| local_port(alloc, service)).filter(|port| !public.contains(port)).collect()
}
