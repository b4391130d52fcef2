//! `node status ID` in the layout that scripts written for Nomad parse.

use crate::{
    args::NodeStatusArgs,
    commands::{job, network_status, usage},
    output::{self, layout, pairs},
};
use floe_api::{ApiClient, node::HostStats, types::AllocationListStub};
use floe_model::{Allocation, Nanos, Node, NodeStatus, resources::Amounts};

pub(super) async fn show(client: &ApiClient, node: &Node, allocs: &[Allocation], args: &NodeStatusArgs) -> anyhow::Result<()> {
    let mut host = None;
    if !args.short && node.status == NodeStatus::Ready {
        host =
            client.host_usage(node.id.as_str()).await.inspect_err(|error| output::warning(&format!("read the node's usage: {error}"))).ok();
    }
    show_header(node, host.as_ref(), args);
    network_status::problems(node);
    if !args.short {
        if args.verbose {
            show_details(node);
        }
        show_events(node, args.verbose);
        show_resources(node, allocs);
        host.iter().for_each(|host| show_utilization(node, host));
        super::show_devices(node, allocs);
    }
    if args.stats {
        usage::show_node(client, node.id.as_str()).await?;
    }
    output::title("Allocations");
    let placement = if args.verbose { "Eval ID, Node ID" } else { "Node ID" };
    job::show_allocations_with(allocs.iter().map(AllocationListStub::from).collect(), placement, args.verbose);
    if args.verbose && !args.short {
        super::show_attributes(node);
    }
    Ok(())
}

fn join<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(String::as_str).collect::<Vec<_>>().join(",")
}

fn show_header(node: &Node, host: Option<&HostStats>, args: &NodeStatusArgs) {
    let mut rows = vec![
        ("ID", node.id.to_string()),
        ("Name", node.name.clone()),
        ("Node Pool", node.node_pool.clone()),
        ("Class", node.node_class.clone()),
        ("DC", node.datacenter.clone()),
        ("Drain", drain(node)),
        ("Eligibility", output::status(node.scheduling_eligibility.as_str())),
        ("Status", output::status(node.status.as_str())),
        ("CSI Controllers", join(node.csi_controller_plugins.keys())),
        ("CSI Drivers", join(node.csi_node_plugins.keys())),
    ];
    rows.extend(host.map(|host| ("Uptime", Nanos::from_secs(i64::try_from(host.uptime).unwrap_or(0)).to_string())));
    if args.short || !args.verbose {
        let detected = node.drivers.iter().filter(|(_, driver)| driver.detected);
        let drivers: Vec<String> = detected
            .map(|(name, driver)| if driver.healthy || args.short { name.clone() } else { format!("{name} (unhealthy)") })
            .collect();
        rows.extend([
            ("Host Volumes", join(node.host_volumes.keys())),
            ("Host Networks", join(node.host_networks.keys())),
            (if args.short { "Drivers" } else { "Driver Status" }, drivers.join(",")),
        ]);
    }
    // A ready node that reports a problem gets no placements.
    rows.extend((!node.status_description.is_empty()).then(|| ("Description", node.status_description.clone())));
    output::line(pairs(&rows));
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

fn show_details(node: &Node) {
    if !node.host_volumes.is_empty() {
        let volumes = node.host_volumes.iter();
        let rows = volumes.map(|(name, v)| [("Name", name.clone()), ("ReadOnly", v.read_only.to_string()), ("Source", v.path.clone())]);
        output::title("Host Volumes");
        output::line(layout::table("Name, ReadOnly, Source", rows));
    }
    if !node.host_networks.is_empty() {
        let rows = node.host_networks.iter().map(|(name, n)| {
            [
                ("Name", name.clone()),
                ("CIDR", n.cidr.clone()),
                ("Interface", n.interface.clone()),
                ("ReservedPorts", n.reserved_ports.clone()),
            ]
        });
        output::title("Host Networks");
        output::line(layout::table("Name, CIDR, Interface, ReservedPorts", rows));
    }
    let rows = node.drivers.iter().map(|(name, driver)| {
        [
            ("Driver", name.clone()),
            ("Detected", driver.detected.to_string()),
            ("Healthy", driver.healthy.to_string()),
            ("Message", driver.health_description.clone()),
            ("Time", output::timestamp(driver.update_time.0)),
        ]
    });
    output::title("Drivers");
    output::line(layout::table("Driver, Detected, Healthy, Message, Time", rows));
}

fn show_resources(node: &Node, allocs: &[Allocation]) {
    let live = || allocs.iter().filter(|alloc| !alloc.is_terminal());
    let (used, total) = (live().fold(Amounts::default(), |sum, alloc| sum.plus(alloc.allocated_resources.amounts())), node.capacity());
    let size = |used, total| format!("{}/{}", layout::mebibytes(used), layout::mebibytes(total));
    let limit = if node.node_max_allocs > 0 { format!("/{}", node.node_max_allocs) } else { String::new() };
    let row = [
        ("CPU", format!("{}/{} MHz", used.cpu_mhz, total.cpu_mhz)),
        ("Memory", size(used.memory_mb, total.memory_mb)),
        ("Disk", size(used.disk_mb, total.disk_mb)),
        ("Alloc Count", format!("{}{limit}", live().count())),
    ];
    output::title("Allocated Resources");
    output::line(layout::table("CPU, Memory, Disk, Alloc Count", [row]));
}

fn show_utilization(node: &Node, host: &HostStats) {
    let size = |used, total| format!("{}/{}", layout::bytes(used), layout::bytes(total));
    let row = [
        ("CPU", format!("{:.0}/{} MHz", host.cpu_ticks_consumed, node.node_resources.cpu.cpu_shares)),
        ("Memory", size(host.memory.used, host.memory.total)),
        ("Disk", size(host.alloc_dir.used, host.alloc_dir.size)),
    ];
    output::title("Host Resource Utilization");
    output::line(layout::table("CPU, Memory, Disk", [row]));
}

fn show_events(node: &Node, verbose: bool) {
    let rows = node.events.iter().rev().map(|event| {
        let details: Vec<String> = event.details.iter().map(|(key, value)| format!("{key}: {value}")).collect();
        [
            ("Time", output::timestamp(event.timestamp.0)),
            ("Subsystem", event.subsystem.clone()),
            ("Message", event.message.clone()),
            ("Details", details.join(", ")),
        ]
    });
    output::title("Node Events");
    output::line(layout::table(if verbose { "Time, Subsystem, Message, Details" } else { "Time, Subsystem, Message" }, rows));
}
