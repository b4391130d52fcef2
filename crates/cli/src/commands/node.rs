//! `floe node ...`.

mod nomad;

use super::{job, network_status, reasons, resolve, usage};
use crate::{
    args::NodeStatusArgs,
    output::{self, Layout, View, either, layout, maybe, nomad_only, pairs, row, table, when},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, Rows, nixos,
    types::{AllocationListStub, NodeListStub},
};
use floe_model::{
    Allocation, Node,
    node::NodeDeviceResource,
    resources::{AllocatedDeviceResource, Amounts},
};
use floe_pki::AgentId;

pub(super) async fn status(client: &ApiClient, args: &NodeStatusArgs) -> anyhow::Result<View> {
    let id = match &args.node {
        Some(prefix) => resolve::node(client, prefix).await?.id.to_string(),
        None if args.self_ => local_node_id(client).await?,
        None if args.stats => bail!("name a node for -stats, or give -self"),
        None => return list(client, args).await,
    };
    let node = client.node(&id).await?;
    if args.json {
        return View::json(&node);
    }
    let allocs = client.node_allocations(&id).await?;
    let has_usage = !args.short && node.status == floe_model::NodeStatus::Ready;
    let host = if has_usage { Layout::Nomad.fetch(client.host_usage(&id)).await } else { None };
    let host = host.and_then(|host| host.inspect_err(|error| output::warning(&format!("read the node's usage: {error}"))).ok());
    View::either(header(&node, args.verbose), nomad::header(&node, host.as_ref(), args)).then(network_status::problems(&node)).print();
    nomad::details(&node, &allocs, host.as_ref(), args.verbose).when(!args.short).only(Layout::Nomad).print();
    if args.stats {
        usage::of_node(client, &id).await?.print();
    }
    let stubs: Vec<_> = allocs.iter().map(AllocationListStub::from).collect();
    let floe = resources(&node, &allocs)
        .then(devices(&node, &allocs))
        .then(network_status::host_networks(&node))
        .then(volumes(&node, args.verbose))
        .then(allocations(&allocs, args.verbose))
        .then(reasons::list(&stubs, args.verbose))
        .then(events(&node, args.verbose));
    let nomad = job::allocation_table_with(&stubs, output::Text::NONE, args.verbose).titled("Allocations");
    Ok(View::either(floe.when(!args.short), nomad).then(attributes(&node).when(args.verbose && !args.short)))
}

fn attributes(node: &Node) -> View {
    let section = |title, values| View::either(View::pairs(values).titled_if_any(title), View::pairs(values).titled(title));
    section("Attributes", &node.attributes).then(section("Meta", &node.meta))
}

/// Each device and the allocation that holds it. Empty if the node has no devices.
fn devices(node: &Node, allocs: &[Allocation]) -> View {
    let groups = &node.node_resources.devices;
    let live: Vec<&Allocation> = allocs.iter().filter(|a| !a.is_terminal()).collect();
    let holder = |group: &NodeDeviceResource, id: &String| {
        let holds =
            |d: &AllocatedDeviceResource| (&d.vendor, &d.device_type) == (&group.vendor, &group.device_type) && d.device_ids.contains(id);
        let found = live.iter().find(|a| a.allocated_resources.tasks.values().flat_map(|t| &t.devices).any(holds));
        found.map_or_else(|| "-".to_owned(), |a| a.name.clone())
    };
    let instances = groups.iter().flat_map(|group| group.instances.iter().map(move |instance| (group, instance)));
    let view = table(["Device", "ID", "Health", "Held By"], instances, |(group, i)| {
        let health = if i.healthy { "healthy" } else { &i.health_description };
        row![format!("{}/{}/{}", group.vendor, group.device_type, group.name), i.id, health, holder(group, &i.id)]
    });
    view.titled("Devices").when(!groups.is_empty())
}

/// The node's host volumes and any that are missing. Empty if there are neither.
fn volumes(node: &Node, verbose: bool) -> View {
    let missing = node.attributes.get("unique.volumes.problems").map(|problem| View::line(format!("Missing: {problem}")));
    let view = table(row!["Name", "Access", when(verbose, "Path")], &node.host_volumes, |(name, info)| {
        row![name, if info.read_only { "read-only" } else { "read-write" }, info.path]
    });
    view.then(missing.unwrap_or_default()).titled_if_any("Host Volumes")
}

pub(super) async fn revoke(client: &ApiClient, node: &str) -> anyhow::Result<View> {
    let id = match resolve::node(client, node).await {
        Ok(found) => found.id.to_string(),
        // Accept a full ID that is not listed: a purged node may still have a valid certificate.
        Err(_) if node.parse::<AgentId>().is_ok() => node.to_owned(),
        Err(error) => return Err(error),
    };
    let _: serde_json::Value = client.put(&format!("/v1/operator/node/{id}/revoke"), &[], &()).await?.value;
    Ok(View::line(format!("Node {id} is revoked")).note(
        "tasks may keep running on that machine; to stop them and rejoin, stop its agent and run `floe operator reset -data-dir DIR` there",
    ))
}

pub(super) async fn local_node_id(client: &ApiClient) -> anyhow::Result<String> {
    let agent = client.agent_self().await?;
    agent.stats.get("client").and_then(|c| c.get("node_id")).cloned().context("the queried agent is not a client")
}

async fn list(client: &ApiClient, args: &NodeStatusArgs) -> anyhow::Result<View> {
    let nodes = client.nodes(Rows::filtered(args.filter.as_deref())).await?;
    if args.json {
        return View::json(&nodes);
    }
    if args.quiet {
        return Ok(nodes.iter().map(|node| View::line(&node.id)).collect());
    }
    let [address, version] = ["Address", "Version"].map(|title| when(args.verbose, nomad_only(title)));
    let header = row!["ID", "Node Pool", "DC", "Name", "Class", address, version, nomad_only("Drain"), "Eligibility", "Status"];
    let view = table(header, &nodes, |n| {
        let class = if n.node_class.is_empty() { "<none>" } else { &n.node_class };
        let eligibility = output::status(n.scheduling_eligibility.as_str());
        let status = either(format_status(n.status, &n.status_description), output::status(n.status.as_str()));
        row![output::id(&n.id, args.verbose), n.node_pool, n.datacenter, n.name, class, n.address, n.version, n.drain, eligibility, status]
    });
    Ok(view.or("No nodes registered"))
}

/// Formats the node's status. A ready node that reports a problem, and so gets no placements, is shown as unhealthy with the reason.
fn format_status(status: floe_model::NodeStatus, problem: &str) -> String {
    if status == floe_model::NodeStatus::Ready && !problem.is_empty() {
        format!("{} ({problem})", output::status("unhealthy"))
    } else {
        output::status(status.as_str())
    }
}

fn header(node: &Node, verbose: bool) -> View {
    let drivers: Vec<String> = node
        .drivers
        .iter()
        .filter(|(_, d)| d.detected || verbose)
        .map(|(name, d)| if d.healthy { name.clone() } else { format!("{name} ({})", d.health_description) })
        .collect();
    let on_nixos = |name: &str| when(node.attributes.contains_key(nixos::VERSION), node.attributes.get(name).map_or("-", String::as_str));
    pairs![
        ("ID", node.id),
        ("Name", node.name),
        ("Node Pool", node.node_pool),
        ("Class", if node.node_class.is_empty() { "<none>".to_owned() } else { node.node_class.clone() }),
        ("DC", node.datacenter),
        ("Address", NodeListStub::from(node).address),
        ("HTTP Address", node.attributes.get(floe_model::node::HTTP_ADDRESS_ATTRIBUTE).unwrap_or(&node.http_addr)),
        ("Eligibility", output::status(node.scheduling_eligibility.as_str())),
        ("Drain", drain(node)),
        ("Status", format_status(node.status, &node.status_description)),
        ("Drivers", drivers.join(", ")),
        ("NixOS", on_nixos(nixos::VERSION)),
        ("Generation", on_nixos(nixos::GENERATION)),
        ("Reboot Required", on_nixos(nixos::REBOOT_REQUIRED)),
        ("Build", maybe(node.attributes.get("nomad.version"))),
        ("Revision", maybe(node.attributes.get(floe_model::node::REVISION_ATTRIBUTE))),
    ]
}

/// Describes the current or most recent drain.
fn drain(node: &Node) -> String {
    let Some(last) = &node.last_drain else { return "-".to_owned() };
    let meta: Vec<String> = last.meta.iter().map(|(key, value)| format!("{key}: {value}")).collect();
    let timing = match &node.drain_strategy {
        Some(drain) if drain.force_deadline.is_never() => ", without a deadline".to_owned(),
        Some(drain) => format!(", until {}", output::timestamp(drain.force_deadline.0)),
        None => format!(" {}", output::age(last.updated_at.0)),
    };
    let meta = if meta.is_empty() { String::new() } else { format!(" ({})", meta.join(", ")) };
    format!("{}{timing}{meta}", last.status)
}

fn resources(node: &Node, allocs: &[Allocation]) -> View {
    let live = || allocs.iter().filter(|alloc| !alloc.is_terminal());
    let used = live().fold(Amounts::default(), |sum, alloc| sum.plus(alloc.allocated_resources.amounts()));
    let size = |used, total| either(format!("{used}/{total} MiB"), format!("{}/{}", layout::mebibytes(used), layout::mebibytes(total)));
    let limit = if node.node_max_allocs > 0 { format!("/{}", node.node_max_allocs) } else { String::new() };
    table(row!["CPU", "Memory", "Disk", nomad_only("Alloc Count")], [node.capacity()], |total| {
        let cpu = format!("{}/{} MHz", used.cpu_mhz, total.cpu_mhz);
        row![cpu, size(used.memory_mb, total.memory_mb), size(used.disk_mb, total.disk_mb), format!("{}{limit}", live().count())]
    })
    .titled("Allocated Resources")
}

fn allocations(allocs: &[Allocation], verbose: bool) -> View {
    let view = table(["ID", "Job ID", "Task Group", "Version", "Desired", "Status", "Created"], allocs, |a| {
        let status = output::status(a.client_status.as_str());
        row![output::id(&a.id, verbose), a.job_id, a.task_group, a.job_version(), a.desired_status, status, output::age(a.create_time)]
    });
    view.or("No allocations placed").titled("Allocations")
}

fn events(node: &Node, verbose: bool) -> View {
    table(row!["Time", "Subsystem", "Message", when(verbose, nomad_only("Details"))], node.events.iter().rev(), |event| {
        let details: Vec<String> = event.details.iter().map(|(key, value)| format!("{key}: {value}")).collect();
        row![output::time(event.timestamp.0), event.subsystem, event.message, details.join(", ")]
    })
    .titled("Node Events")
}
