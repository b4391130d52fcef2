//! Validates a group's networks and ports.

use super::names::{self, is_dns_name, is_interpolated};
use floe_model::{
    TaskGroup,
    container::moved_ports::{MovedPort, moved_ports},
    network::{CniConfig, DnsConfig, NetworkMode, NetworkResource, Port},
    report::{Report, labelled, quoted},
};
use std::{collections::BTreeMap, net::IpAddr};

/// Maximum number of networks per group.
const MAX_NETWORKS: usize = 16;
/// The highest port number.
pub(super) const MAX_PORT: i64 = 65_535;

pub(super) fn group_networks(report: &mut Report, group: &TaskGroup, networks: &[NetworkResource]) {
    if report.check_max_len("networks", networks.len(), MAX_NETWORKS) {
        networks.iter().for_each(|n| report.within("network", |r| network(r, n)));
        additional_networks(report, networks);
    }
    container_ports(report, group);
    let in_tasks = group.tasks.iter().filter_map(|t| t.resources.as_ref()).flat_map(|r| &r.networks);
    let labels = networks.iter().chain(in_tasks).flat_map(NetworkResource::ports).map(|p| p.label.as_str());
    names::unique(report, "port", labels);
}

fn additional_networks(report: &mut Report, networks: &[NetworkResource]) {
    let Some((first, additional @ [_, ..])) = networks.split_first() else { return };
    let is_cni = |n: &NetworkResource| matches!(n.network_mode(), NetworkMode::Cni(_));
    if !additional.iter().all(is_cni) || !(is_cni(first) || first.network_mode() == NetworkMode::Bridge) {
        return report.error(
            "with several networks, the first must be \"bridge\" or \"cni/<name>\" and the others \"cni/<name>\"; change their modes",
        );
    }
    if additional.iter().any(|n| n.ports().next().is_some() || n.dns.is_some() || !n.hostname.is_empty()) {
        report.error("ports, dns and hostname belong to the first network; move them there");
    }
    names::unique(report, "network", networks.iter().map(|n| n.mode.as_str()));
}

/// Warns about published ports that will not be mapped as the job expects.
fn container_ports(report: &mut Report, group: &TaskGroup) {
    let remapped = group.network().into_iter().flat_map(NetworkResource::ports).filter(|port| port.to > 0);
    let remapped: BTreeMap<&str, &Port> = remapped.map(|port| (port.label.as_str(), port)).collect();
    let moved = moved_ports(group);
    for MovedPort { task, from, to, .. } in &moved {
        report.warn(format_args!(
            "task {} shares its network with another task that uses port {from}, so it listens on {to} instead; its host port is mapped \
             there, but localhost:{from} reaches the other task",
            quoted(task)
        ));
    }
    let mut listeners = BTreeMap::new();
    for task in group.tasks.iter().filter(|task| super::runs_images(&task.driver)) {
        for port in floe_model::container::config_strings(task, "ports").into_iter().filter_map(|label| remapped.get(label)) {
            let (name, to) = (quoted(&task.name), port.to);
            if !floe_model::container_network::is_isolated(group, task) {
                if to != port.value {
                    report
                        .warn(format_args!("task {name} is in the node's network, so port {} is not mapped to {to}", quoted(&port.label)));
                }
            } else if moved.is_empty()
                && listeners.insert(to, (&task.name, &port.label)).is_some_and(|(t, label)| *t != task.name && *label != port.label)
            {
                report.warn(format_args!(
                    "task {name} and another task use port {to} in the group's network namespace; move one to its own group"
                ));
            }
        }
    }
}

fn network(report: &mut Report, n: &NetworkResource) {
    let NetworkResource {
        mode,
        dns,
        reserved_ports,
        dynamic_ports,
        hostname,
        mbits,
        cni,
        // These describe a node's network, not a job's.
        device: _,
        cidr: _,
        ip: _,
    } = n;
    match n.network_mode() {
        NetworkMode::Cni("") => report.error("mode \"cni/\" names no configuration; write \"cni/<name>\""),
        NetworkMode::Cni(name) if !floe_model::container::is_valid_name(name) => {
            report.error(format_args!("mode {} is not a CNI network name; use letters, digits, '_', '.' and '-'", quoted(mode)));
        }
        NetworkMode::Unknown(_) => {
            report.error(format_args!("mode {} is unknown; use one of: bridge, host, none, cni/<name>", quoted(mode)));
        }
        NetworkMode::Host | NetworkMode::Bridge | NetworkMode::None | NetworkMode::Cni(_) => {}
    }
    if !hostname.is_empty() && !is_interpolated(hostname) && !is_dns_name(hostname) {
        report.error(format_args!("hostname {} is not a host name (letters, digits, dashes and dots); rename it", quoted(hostname)));
    }
    if mbits.is_some_and(|m| m != 0) {
        report.warn("mbits has no effect; remove it");
    }
    dns.iter().for_each(|d| report.within("dns", |r| dns_config(r, d)));
    cni.iter().for_each(|CniConfig { args }| report.within("cni", |r| names::environment(r, "args", args)));
    for (key, _) in cni.iter().flat_map(|cni| &cni.args).filter(|(key, value)| key.contains(';') || value.contains(';')) {
        report.error(format_args!("cni argument {} contains ';', which separates arguments; remove it", quoted(key)));
    }
    if report.check_len("ports", reserved_ports.len().saturating_add(dynamic_ports.len())) {
        ports(report, n);
    }
}

fn ports(report: &mut Report, n: &NetworkResource) {
    let mut taken: BTreeMap<(&str, i64), &str> = BTreeMap::new();
    let static_ports = n.reserved_ports.iter().map(|p| (p, true));
    for (i, (p, is_static)) in static_ports.chain(n.dynamic_ports.iter().map(|p| (p, false))).enumerate() {
        report.within(labelled("port", &p.label, i), |r| {
            port(r, p, is_static);
            let is_exclusive = is_static && !p.ignore_collision;
            if let Some(other) = is_exclusive.then(|| taken.insert((&p.host_network, p.value), &p.label)).flatten() {
                r.error(format_args!("static port {} is also port {}; choose another", p.value, quoted(other)));
            }
        });
    }
}

fn port(report: &mut Report, p: &Port, is_static: bool) {
    let Port { label, value, to, host_network, ignore_collision: _, protocol } = p;
    if !protocol.is_empty() {
        report.one_of("protocol", protocol, &["tcp", "udp", "both"]);
    }
    names::name(report, "label", label);
    names::name(report, "host_network", host_network);
    if is_static {
        report.between("static", *value, 1, MAX_PORT, "");
    } else if *value != 0 {
        report.error(format_args!("a dynamic port has no number (it is {value}); set static instead"));
    }
    report.between("to", *to, -1, MAX_PORT, "");
}

fn dns_config(report: &mut Report, dns: &DnsConfig) {
    let DnsConfig { servers, searches, options } = dns;
    for server in servers.iter().filter(|s| !is_interpolated(s) && s.parse::<IpAddr>().is_err()) {
        report.error(format_args!("server {} is not an IP address; write for example \"192.0.2.53\"", quoted(server)));
    }
    // Each becomes one token on a line of resolv.conf.
    for token in searches.iter().chain(options) {
        if token.is_empty() || token.contains(char::is_whitespace) || token.chars().any(char::is_control) {
            report.error(format_args!("{} must be one word; split it", quoted(token)));
        }
    }
}
