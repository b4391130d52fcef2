//! `floe node ...`.

mod nomad;

use super::{reasons, resolve, usage};
use crate::{
    args::NodeStatusArgs,
    output::{self, columns, layout, pairs},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, Rows, nixos,
    types::{AllocationListStub, NodeListStub},
};
use floe_model::{
    Allocation, Node,
    node::{HostVolumeInfo, NodeDevice, NodeDeviceResource},
    resources::{AllocatedDeviceResource, Amounts},
};
use floe_pki::AgentId;
use std::process::ExitCode;

pub(super) async fn status(client: &ApiClient, args: &NodeStatusArgs) -> anyhow::Result<ExitCode> {
    let id = match &args.node {
        Some(prefix) => resolve::node(client, prefix).await?.id.to_string(),
        None if args.self_ => local_node_id(client).await?,
        None if args.stats => bail!("name a node for -stats, or give -self"),
        None => return list(client, args).await,
    };
    let node = client.node(&id).await?;
    if args.json {
        output::json(&node)?;
        return Ok(ExitCode::SUCCESS);
    }
    let allocs = client.node_allocations(&id).await?;
    if layout::is_nomad() {
        return nomad::show(client, &node, &allocs, args).await.map(|()| ExitCode::SUCCESS);
    }
    show_header(&node, args.verbose);
    super::network_status::problems(&node);
    if args.stats {
        usage::show_node(client, &id).await?;
    }
    if args.short {
        return Ok(ExitCode::SUCCESS);
    }
    show_resources(&node, &allocs);
    show_devices(&node, &allocs);
    super::network_status::show_host_networks(&node);
    show_volumes(&node, args.verbose);
    show_allocations(&allocs, args.verbose);
    show_events(&node);
    if args.verbose {
        show_attributes(&node);
    }
    Ok(ExitCode::SUCCESS)
}

fn show_attributes(node: &Node) {
    for (title, values) in [("Attributes", &node.attributes), ("Meta", &node.meta)] {
        if !values.is_empty() || layout::is_nomad() {
            output::title(title);
            output::line(pairs(&values.iter().map(|(k, v)| (k.as_str(), v.clone())).collect::<Vec<_>>()));
        }
    }
}

/// Prints each device and the allocation that holds it. Prints nothing if the node has no devices.
fn show_devices(node: &Node, allocs: &[Allocation]) {
    let groups = &node.node_resources.devices;
    if groups.is_empty() {
        return;
    }
    let live: Vec<&Allocation> = allocs.iter().filter(|a| !a.is_terminal()).collect();
    let holder = |group: &NodeDeviceResource, id: &String| {
        let holds =
            |d: &AllocatedDeviceResource| (&d.vendor, &d.device_type) == (&group.vendor, &group.device_type) && d.device_ids.contains(id);
        let found = live.iter().find(|a| a.allocated_resources.tasks.values().flat_map(|t| &t.devices).any(holds));
        found.map_or_else(|| "-".to_owned(), |a| a.name.clone())
    };
    let mut rows = vec![["Device", "ID", "Health", "Held By"].map(output::bold).to_vec()];
    for group in groups {
        let name = format!("{}/{}/{}", group.vendor, group.device_type, group.name);
        let health = |i: &NodeDevice| if i.healthy { "healthy".to_owned() } else { i.health_description.clone() };
        rows.extend(group.instances.iter().map(|i| vec![name.clone(), i.id.clone(), health(i), holder(group, &i.id)]));
    }
    output::title("Devices");
    output::line(columns(&rows));
}

/// Prints the node's host volumes and any that are missing. Prints nothing if there are neither.
fn show_volumes(node: &Node, verbose: bool) {
    let problems = node.attributes.get("unique.volumes.problems");
    if node.host_volumes.is_empty() && problems.is_none() {
        return;
    }
    let header = ["Name", "Access", "Path"].map(output::bold);
    let access = |read_only| if read_only { "read-only" } else { "read-write" };
    let row = |(name, info): (&String, &HostVolumeInfo)| vec![name.clone(), access(info.read_only).to_owned(), info.path.clone()];
    let mut rows: Vec<Vec<String>> = std::iter::once(header.to_vec()).chain(node.host_volumes.iter().map(row)).collect();
    if !verbose {
        rows.iter_mut().for_each(|row| row.truncate(2));
    }
    output::title("Host Volumes");
    output::line(columns(&rows));
    if let Some(problem) = problems {
        output::line(format!("Missing: {problem}"));
    }
}

pub(super) async fn revoke(client: &ApiClient, node: &str) -> anyhow::Result<ExitCode> {
    let id = match resolve::node(client, node).await {
        Ok(found) => found.id.to_string(),
        // Accept a full ID that is not listed: a purged node may still have a valid certificate.
        Err(_) if node.parse::<AgentId>().is_ok() => node.to_owned(),
        Err(error) => return Err(error),
    };
    let _: serde_json::Value = client.put(&format!("/v1/operator/node/{id}/revoke"), &[], &()).await?.value;
    output::line(format!("Node {id} is revoked"));
    output::note(
        "tasks may keep running on that machine; to stop them and rejoin, stop its agent and run `floe operator reset -data-dir DIR` there",
    );
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn local_node_id(client: &ApiClient) -> anyhow::Result<String> {
    let agent = client.agent_self().await?;
    agent.stats.get("client").and_then(|c| c.get("node_id")).cloned().context("the queried agent is not a client")
}

async fn list(client: &ApiClient, args: &NodeStatusArgs) -> anyhow::Result<ExitCode> {
    let nodes = client.nodes(Rows::filtered(args.filter.as_deref())).await?;
    if args.json {
        output::json(&nodes)?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.quiet {
        nodes.iter().for_each(|node| output::line(node.id.as_str()));
        return Ok(ExitCode::SUCCESS);
    }
    let row = |n: &NodeListStub| {
        [
            ("ID", output::id(n.id.as_str(), args.verbose)),
            ("Node Pool", n.node_pool.clone()),
            ("DC", n.datacenter.clone()),
            ("Name", n.name.clone()),
            ("Class", if n.node_class.is_empty() { "<none>".to_owned() } else { n.node_class.clone() }),
            ("Address", n.address.clone()),
            ("Version", n.version.clone()),
            ("Drain", n.drain.to_string()),
            ("Eligibility", output::status(n.scheduling_eligibility.as_str())),
            ("Status", format_status(n.status, layout::pick(n.status_description.as_str(), ""))),
        ]
    };
    let details = match (layout::is_nomad(), args.verbose) {
        (true, true) => "Address, Version, Drain, Eligibility, Status",
        (true, false) => "Drain, Eligibility, Status",
        (false, _) => "Eligibility, Status",
    };
    let header = format!("ID, Node Pool, DC, Name, Class, {details}");
    output::line(if nodes.is_empty() { "No nodes registered".to_owned() } else { layout::table(&header, nodes.iter().map(row)) });
    Ok(ExitCode::SUCCESS)
}

/// Formats the node's status. A ready node that reports a problem, and so gets no placements, is shown as unhealthy with the reason.
fn format_status(status: floe_model::NodeStatus, problem: &str) -> String {
    if status == floe_model::NodeStatus::Ready && !problem.is_empty() {
        format!("{} ({problem})", output::status("unhealthy"))
    } else {
        output::status(status.as_str())
    }
}

fn show_header(node: &Node, verbose: bool) {
    let drivers: Vec<String> = node
        .drivers
        .iter()
        .filter(|(_, d)| d.detected || verbose)
        .map(|(name, d)| if d.healthy { name.clone() } else { format!("{name} ({})", d.health_description) })
        .collect();
    let mut rows = vec![
        ("ID", node.id.to_string()),
        ("Name", node.name.clone()),
        ("Node Pool", node.node_pool.clone()),
        ("Class", if node.node_class.is_empty() { "<none>".to_owned() } else { node.node_class.clone() }),
        ("DC", node.datacenter.clone()),
        ("Address", NodeListStub::from(node).address),
        ("HTTP Address", node.attributes.get(floe_model::node::HTTP_ADDRESS_ATTRIBUTE).unwrap_or(&node.http_addr).clone()),
        ("Eligibility", output::status(node.scheduling_eligibility.as_str())),
        ("Drain", drain(node)),
        ("Status", format_status(node.status, &node.status_description)),
        ("Drivers", drivers.join(", ")),
    ];
    if let Some(version) = node.attributes.get(nixos::VERSION) {
        let value = |name: &str| node.attributes.get(name).cloned().unwrap_or_else(|| "-".to_owned());
        rows.extend([
            ("NixOS", version.clone()),
            ("Generation", value(nixos::GENERATION)),
            ("Reboot Required", value(nixos::REBOOT_REQUIRED)),
        ]);
    }
    for (label, attribute) in [("Build", "nomad.version"), ("Revision", floe_model::node::REVISION_ATTRIBUTE)] {
        rows.extend(node.attributes.get(attribute).map(|value| (label, value.clone())));
    }
    output::line(pairs(&rows));
}

/// Describes the current or most recent drain.
fn drain(node: &Node) -> String {
    let Some(last) = &node.last_drain else { return "-".to_owned() };
    let meta: Vec<String> = last.meta.iter().map(|(key, value)| format!("{key}: {value}")).collect();
    let timing = match &node.drain_strategy {
        Some(drain) if drain.force_deadline.is_never() => ", without a deadline".to_owned(),
        Some(drain) => format!(", until {}", output::timestamp(drain.force_deadline.0)),
        None => format!(" {}", output::ago(last.updated_at.0, output::now_nanos())),
    };
    let meta = if meta.is_empty() { String::new() } else { format!(" ({})", meta.join(", ")) };
    format!("{}{timing}{meta}", last.status)
}

fn show_resources(node: &Node, allocs: &[Allocation]) {
    let allocated = allocs.iter().filter(|a| !a.is_terminal()).fold(Amounts::default(), |sum, a| sum.plus(a.allocated_resources.amounts()));
    let capacity = node.capacity();
    output::title("Allocated Resources");
    let cell = |allocated: i64, capacity: i64, unit: &str| format!("{allocated}/{capacity} {unit}");
    let rows = [
        ["CPU", "Memory", "Disk"].map(output::bold).to_vec(),
        vec![
            cell(allocated.cpu_mhz, capacity.cpu_mhz, "MHz"),
            cell(allocated.memory_mb, capacity.memory_mb, "MiB"),
            cell(allocated.disk_mb, capacity.disk_mb, "MiB"),
        ],
    ];
    output::line(columns(&rows));
}

fn show_allocations(allocs: &[Allocation], verbose: bool) {
    output::title("Allocations");
    if allocs.is_empty() {
        output::line("No allocations placed");
        return;
    }
    let now = output::now_nanos();
    let mut rows = vec![["ID", "Job ID", "Task Group", "Version", "Desired", "Status", "Created"].map(output::bold).to_vec()];
    for a in allocs {
        let (version, desired) = (a.job_version().to_string(), a.desired_status.to_string());
        let status = output::status(a.client_status.as_str());
        rows.push(vec![
            output::id(a.id.as_str(), verbose),
            a.job_id.to_string(),
            a.task_group.clone(),
            version,
            desired,
            status,
            output::ago(a.create_time, now),
        ]);
    }
    output::line(columns(&rows));
    reasons::show(&allocs.iter().map(AllocationListStub::from).collect::<Vec<_>>(), verbose);
}

fn show_events(node: &Node) {
    output::title("Node Events");
    let mut rows = vec![["Time", "Subsystem", "Message"].map(output::bold).to_vec()];
    rows.extend(node.events.iter().rev().map(|e| vec![output::timestamp(e.timestamp.0), e.subsystem.clone(), e.message.clone()]));
    output::line(columns(&rows));
}
