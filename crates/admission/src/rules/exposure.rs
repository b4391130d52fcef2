//! Validates `connect` and `hostnames`, which decide who can reach a service.

mod ingress;

use super::names::{is_dns_label, is_interpolated};
use floe_model::{
    Task, TaskGroup,
    container_network::is_isolated,
    network::{NetworkMode, NetworkResource},
    report::{Report, labelled, quoted},
    service::{
        Service,
        connect::upstreams,
        ingress::{MAX_HOSTNAME_BYTES, is_hostname},
        requirements::group_services,
        routes::route_name,
    },
};
use std::collections::BTreeSet;

pub(super) fn connect(report: &mut Report, group: &TaskGroup, task: Option<&Task>, s: &Service) {
    let Some(connect) = &s.connect else { return };
    let Some(sidecar) = &connect.sidecar_service else {
        if !connect.native && connect.gateway.is_none() {
            report.error("connect is empty; add sidecar_service");
        }
        return;
    };
    if task.is_some() {
        report.error("connect is only for a service of the group; move the service there");
    }
    let is_bridged = group.network().is_some_and(|network| network.network_mode() == NetworkMode::Bridge);
    if !is_bridged || group.tasks.iter().any(|task| !is_isolated(group, task)) {
        report.error("connect cannot restrict access outside the group's own network; set the network's mode to \"bridge\" for all tasks");
    }
    if is_interpolated(&s.name) || is_interpolated(&s.port_label) {
        report.error("connect needs a name and a port without runtime variables; write them out");
    }
    let number = s.port_label.parse::<i64>().ok();
    let mut static_ports = group.networks.iter().flat_map(NetworkResource::ports).filter(|port| port.value > 0);
    if let Some(port) =
        static_ports.find(|port| port.label == s.port_label || number == Some(if port.to > 0 { port.to } else { port.value }))
    {
        report.warn(format_args!("static port {} stays open to callers without an upstream; remove static to close it", port.value));
    }
    let Some(proxy) = &sidecar.proxy else { return };
    report.between("local_service_port", proxy.local_service_port, 0, super::network::MAX_PORT, "");
    if !report.check_len("upstreams", proxy.upstreams.len()) {
        return;
    }
    for (i, upstream) in proxy.upstreams.iter().enumerate() {
        report.within(labelled("upstreams", &upstream.destination_name, i), |r| {
            if !is_dns_label(&upstream.destination_name) {
                r.error("destination_name must be the name of a service");
            }
            match upstream.local_address() {
                None if !upstream.local_bind_socket_path.is_empty() => {}
                None => r.error("local_bind_port must be 1 to 65535, and local_bind_address an IPv4 loopback address"),
                Some(own) if upstreams(group).filter(|other| other.local_address() == Some(own)).nth(1).is_some() => {
                    r.error(format_args!("another upstream also listens on {own}; change local_bind_port"));
                }
                Some(_) => {}
            }
        });
    }
}

pub(super) fn hostnames(report: &mut Report, group: &TaskGroup, s: &Service) {
    let within_limits = s.ingress.as_ref().is_none_or(|block| {
        let mut is_within_limits = false;
        report.within("ingress", |r| is_within_limits = ingress::block(r, s, block));
        is_within_limits
    });
    if s.all_hostnames().next().is_none() || !within_limits || !report.check_len("hostnames", s.hostnames.len()) {
        return;
    }
    for host in s.all_hostnames().filter(|host| !is_hostname(host)) {
        let punycode = if host.contains("xn--") { ", and with valid Punycode after xn--" } else { "" };
        report.error(format_args!(
            "host name {} must be a DNS name such as shop.example.com or *.example.com, of at most {MAX_HOSTNAME_BYTES} characters, without a scheme, port or path{punycode}",
            quoted(host)
        ));
    }
    for host in s.ingress.iter().flat_map(|block| &block.canary_hostnames).filter(|host| s.hostnames.contains(host)) {
        report.error(format_args!("host name {} is also in canary_hostnames; remove one", quoted(host)));
    }
    let own: BTreeSet<_> = s.routes().collect();
    for other in group_services(group).filter(|other| other.name != s.name) {
        if let Some((host, path)) = other.routes().take(ingress::MAX_ROUTES).find(|route| own.contains(route)) {
            let name = quoted(&route_name(host, path));
            report.error(format_args!("host name {name} is also claimed by service {}; remove one", quoted(&other.name)));
        }
    }
    let has_port = group.networks.iter().flat_map(NetworkResource::ports).any(|port| port.label == s.port_label);
    if !has_port || !s.address.is_empty() || is_interpolated(&s.name) {
        report.error("hostnames needs a fixed service name, the label of a port in the group's network, and no address");
    }
}
