//! The sections of `node status ID` in the layout that scripts written for Nomad parse.

use crate::{
    args::NodeStatusArgs,
    output::{self, View, layout, maybe, optional, pairs, row, table, when},
};
use floe_api::node::HostStats;
use floe_model::{Allocation, Nanos, Node};

fn join<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(String::as_str).collect::<Vec<_>>().join(",")
}

pub(super) fn header(node: &Node, host: Option<&HostStats>, args: &NodeStatusArgs) -> View {
    let detected = node.drivers.iter().filter(|(_, driver)| driver.detected);
    let drivers = detected.map(|(name, driver)| if driver.healthy || args.short { name.clone() } else { format!("{name} (unhealthy)") });
    let brief = |key| when(args.short || !args.verbose, key);
    pairs![
        ("ID", node.id),
        ("Name", node.name),
        ("Node Pool", node.node_pool),
        ("Class", node.node_class),
        ("DC", node.datacenter),
        ("Drain", drain(node)),
        ("Eligibility", output::status(node.scheduling_eligibility.as_str())),
        ("Status", output::status(node.status.as_str())),
        ("CSI Controllers", join(node.csi_controller_plugins.keys())),
        ("CSI Drivers", join(node.csi_node_plugins.keys())),
        ("Uptime", maybe(host.map(|host| Nanos::from_secs(i64::try_from(host.uptime).unwrap_or(0))))),
        (brief("Host Volumes"), join(node.host_volumes.keys())),
        (brief("Host Networks"), join(node.host_networks.keys())),
        (brief(if args.short { "Drivers" } else { "Driver Status" }), drivers.collect::<Vec<_>>().join(",")),
        // A ready node that reports a problem gets no placements.
        ("Description", optional(&node.status_description)),
    ]
}

fn drain(node: &Node) -> String {
    let Some(drain) = &node.drain_strategy else { return "false".to_owned() };
    let deadline = match drain.force_deadline {
        _ if drain.deadline.0 < 0 => "force drain".to_owned(),
        time if time.is_never() => "no deadline".to_owned(),
        time => format!("{} deadline", output::timestamp(time.0)),
    };
    format!("true; {deadline}{}", if drain.ignore_system_jobs { "; ignoring system jobs" } else { "" })
}

/// The sections between the header and the allocations.
pub(super) fn details(node: &Node, allocs: &[Allocation], host: Option<&HostStats>, verbose: bool) -> View {
    let volumes = table(["Name", "ReadOnly", "Source"], &node.host_volumes, |(name, v)| row![name, v.read_only, v.path]);
    let networks = table(["Name", "CIDR", "Interface", "ReservedPorts"], &node.host_networks, |(name, n)| {
        row![name, n.cidr, n.interface, n.reserved_ports]
    });
    let drivers = table(["Driver", "Detected", "Healthy", "Message", "Time"], &node.drivers, |(name, d)| {
        row![name, d.detected, d.healthy, d.health_description, output::time(d.update_time.0)]
    });
    let offers = volumes.titled_if_any("Host Volumes").then(networks.titled_if_any("Host Networks")).then(drivers.titled("Drivers"));
    let usage = super::resources(node, allocs).then(utilization(node, host)).then(super::devices(node, allocs));
    offers.when(verbose).then(super::events(node, verbose)).then(usage)
}

fn utilization(node: &Node, host: Option<&HostStats>) -> View {
    let size = |used, total| format!("{}/{}", layout::bytes(used), layout::bytes(total));
    table(["CPU", "Memory", "Disk"], host, |host| {
        let cpu = format!("{:.0}/{} MHz", host.cpu_ticks_consumed, node.node_resources.cpu.cpu_shares);
        row![cpu, size(host.memory.used, host.memory.total), size(host.alloc_dir.used, host.alloc_dir.size)]
    })
    .titled_if_any("Host Resource Utilization")
}
