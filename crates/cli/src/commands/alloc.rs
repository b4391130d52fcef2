//! `floe alloc ...`.

mod checks;
mod console;
mod exec;
mod fs;
mod logs;
mod nomad;

pub(super) use checks::checks;
pub(super) use console::console;
pub(super) use exec::{action, exec};
pub(super) use fs::fs;
pub(super) use logs::{CrashOutput, LiveOutput, Run, logs, own_error};

use super::{connect::namespace_column, monitor, network_status, reasons, resolve, usage};
use crate::{
    args::{AllocRestartArgs, AllocSignalArgs, AllocStatusArgs, AllocStopArgs},
    output::{self, Layout, Progress, View, either, floe_only, maybe, nomad_only, optional, pairs, row, table, when},
};
use floe_api::{ApiClient, Rows};
use floe_model::{Allocation, Node, TaskState, network::PortMapping, node::format_core_list, resources::AllocatedDeviceResource};
use std::process::ExitCode;

pub(super) async fn status(client: &ApiClient, args: &AllocStatusArgs) -> anyhow::Result<View> {
    let Some(prefix) = &args.alloc else { return list(client, args).await };
    let stub = resolve::alloc(client, prefix).await?;
    let alloc = client.allocation(stub.id.as_str()).await?;
    if args.json {
        return View::json(&alloc);
    }
    // The node is optional: a token may read allocations without being allowed to read nodes.
    let read_node = async || client.node(alloc.node_id.as_str()).await.ok();
    header(&alloc, args).print();
    if !alloc.allocated_resources.shared.ports.is_empty() {
        let node = Layout::Floe.fetch(read_node()).await.flatten();
        View::either(addresses(&alloc, node.as_ref()), nomad::addresses(&alloc).when(!args.short)).print();
    }
    checks::summary(&alloc).print();
    if args.network {
        network_status::paths(&alloc, read_node().await.as_ref()).print();
    }
    let tasks = alloc.task_states.iter().map(|(name, state)| task(&alloc, name, state).then(events(state).when(!args.short)));
    View::either(tasks.collect(), nomad::tasks(client, &alloc, args.short).await).print();
    if args.stats {
        usage::of_alloc(client, &alloc).await?.print();
    }
    Ok(scores(&alloc).when(args.verbose))
}

async fn list(client: &ApiClient, args: &AllocStatusArgs) -> anyhow::Result<View> {
    let allocs = client.allocations(Rows::filtered(args.filter.as_deref())).await?;
    if args.json {
        return View::json(&allocs);
    }
    let view =
        table(row!["ID", namespace_column(client), "Job", "Task Group", "Node Name", "Desired", "Status", "Created"], &allocs, |a| {
            let (id, status) = (output::id(&a.id, args.verbose), output::status(a.client_status.as_str()));
            row![id, a.namespace, a.job_id, a.task_group, a.node_name, a.desired_status, status, output::age(a.create_time)]
        });
    Ok(view.or("No allocations").then(reasons::list(&allocs, args.verbose)))
}

fn header(alloc: &Allocation, args: &AllocStatusArgs) -> View {
    let id = |id: &str| output::id(id, args.verbose);
    let (created, modified) = (output::age_or_time(alloc.create_time, args.verbose), output::age_or_time(alloc.modify_time, args.verbose));
    let deployed = |key| when(!alloc.deployment_id.is_empty(), nomad_only(key));
    let metric = |key| when(args.verbose, nomad_only(key));
    let status = alloc.deployment_status.as_ref();
    let health = status.and_then(|s| s.healthy).map(|is_healthy| output::status(if is_healthy { "healthy" } else { "unhealthy" }));
    let keys = pairs![
        ("ID", alloc.id),
        ("Eval ID", id(alloc.eval_id.as_str())),
        ("Name", alloc.name),
        ("Node ID", id(alloc.node_id.as_str())),
        ("Node Name", alloc.node_name),
        ("Job ID", alloc.job_id),
        ("Job Version", alloc.job_version()),
        ("Client Status", output::status(alloc.client_status.as_str())),
        ("Client Description", alloc.client_description),
        ("Desired Status", alloc.desired_status),
        ("Desired Description", alloc.desired_description),
        ("Created", created),
        ("Modified", modified),
        (deployed("Deployment ID"), id(alloc.deployment_id.as_str())),
        (deployed("Deployment Health"), health.as_deref().unwrap_or("unset")),
        (deployed("Canary"), when(status.is_some_and(|s| s.canary), true)),
        (floe_only("Deployment Health"), maybe(health.as_ref())),
        (floe_only("Replaces"), optional(id(alloc.previous_allocation.as_str()))),
        (either("Replaced By", "Replacement Alloc ID"), optional(id(alloc.next_allocation.as_str()))),
        (metric("Evaluated Nodes"), alloc.metrics.nodes_evaluated),
        (metric("Filtered Nodes"), alloc.metrics.nodes_filtered),
        (metric("Exhausted Nodes"), alloc.metrics.nodes_exhausted),
        (metric("Allocation Time"), alloc.metrics.allocation_time),
        (metric("Failures"), alloc.metrics.coalesced_failures),
    ];
    let short = pairs![("ID", alloc.id), ("Name", alloc.name), ("Created", created), ("Modified", modified)];
    let keys = if args.short { View::either(keys, short) } else { keys };
    let address = alloc.network_status.as_ref().filter(|n| !n.address.is_empty()).map(|n| format!("\nAllocation address: {}", n.address));
    keys.then(View::line(floe_only(maybe(address))))
}

fn addresses(alloc: &Allocation, node: Option<&Node>) -> View {
    table(["Label", "Address", "To", "Host Network", "Listens On"], &alloc.allocated_resources.shared.ports, |port| {
        let to = if port.to > 0 { port.to.to_string() } else { "-".to_owned() };
        let network = floe_model::host_network::name_of(alloc, port);
        row![port.label, format_address(port), to, network, network_status::listens_on(alloc, node, port)]
    })
    .titled("Allocation Addresses")
}

fn format_address(port: &PortMapping) -> String {
    network_status::host_port(if port.host_ip.is_empty() { "0.0.0.0" } else { &port.host_ip }, port.value)
}

fn task(alloc: &Allocation, task: &str, state: &TaskState) -> View {
    let resources = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
    let status = if state.failed { "failed" } else { state.state.as_str() };
    pairs![
        ("CPU", format!("{} MHz{}", resources.cpu.cpu_shares, cores(&resources.cpu.reserved_cores))),
        ("Memory", format!("{} MiB", resources.memory.memory_mb)),
        ("Devices", optional(format_devices(&resources.devices))),
        ("Restarts", state.restarts),
        ("Started At", output::time(state.started_at.0)),
        ("Finished At", when(!state.finished_at.is_never(), output::time(state.finished_at.0))),
        ("Last Reason", maybe(state.reason())),
    ]
    .titled(format!("Task {task:?} is {}", output::status(status)))
}

fn events(state: &TaskState) -> View {
    let events =
        table(["Time", "Type", "Description"], state.events.iter().rev(), |e| row![output::time(e.time), e.event_type, e.display_message]);
    View::line("\nRecent Events:").then(events)
}

/// Formats reserved cores as a suffix such as `, core 3`; empty if there are none.
fn cores(reserved: &[u16]) -> String {
    match reserved {
        [] => String::new(),
        [core] => format!(", core {core}"),
        cores => format!(", cores {}", format_core_list(cores)),
    }
}

fn format_devices(resources: &[AllocatedDeviceResource]) -> String {
    let describe = |d: &AllocatedDeviceResource| format!("{}/{}/{}: {}", d.vendor, d.device_type, d.name, d.device_ids.join(", "));
    resources.iter().map(describe).collect::<Vec<_>>().join("; ")
}

fn scores(alloc: &Allocation) -> View {
    table(["Node", "Final Score", "Parts"], &alloc.metrics.score_meta_data, |meta| {
        let parts: Vec<String> = meta.scores.iter().map(|(k, v)| format!("{k} {v:.3}")).collect();
        row![meta.node_id, format!("{:.3}", meta.norm_score), parts.join(", ")]
    })
    .titled("Placement Metrics")
}

pub(super) async fn stop(client: &ApiClient, args: &AllocStopArgs) -> anyhow::Result<ExitCode> {
    let alloc = resolve::alloc(client, &args.alloc).await?;
    let response = client.stop_allocation(alloc.id.as_str(), args.no_shutdown_delay, false).await?;
    let mut progress = Progress::new();
    progress.done(&format!(
        "allocation {} is stopping (evaluation {})",
        output::id(&alloc.id, args.verbose),
        output::id(&response.eval_id, args.verbose)
    ));
    if args.detach {
        return Ok(ExitCode::SUCCESS);
    }
    Ok(monitor::Monitor::new(client, alloc.job_id.as_str(), args.verbose, &mut progress).follow(response.eval_id.as_str()).await?.into())
}

pub(super) async fn restart(client: &ApiClient, args: &AllocRestartArgs) -> anyhow::Result<View> {
    let (args, all_tasks) = (&args.tasks, args.all_tasks);
    let alloc = resolve::alloc(client, &args.alloc).await?;
    let task = args.task.as_ref().or(args.task_flag.as_ref());
    let request = floe_api::types::AllocRestartRequest { task_name: task.cloned().unwrap_or_default(), all_tasks };
    client.restart_tasks(alloc.id.as_str(), request).await?;
    let subject = if all_tasks { "All tasks".to_owned() } else { subject(task) };
    Ok(View::line(format!("{subject} of allocation {}: restart requested", output::id(&alloc.id, false))))
}

pub(super) async fn signal(client: &ApiClient, args: &AllocSignalArgs) -> anyhow::Result<View> {
    let alloc = resolve::alloc(client, &args.tasks.alloc).await?;
    let task = args.tasks.task.as_ref().or(args.tasks.task_flag.as_ref());
    client.signal_tasks(alloc.id.as_str(), task.map(String::as_str), &args.signal).await?;
    Ok(View::line(format!("{} of allocation {}: sent {}", subject(task), output::id(&alloc.id, false), args.signal)))
}

fn subject(task: Option<&String>) -> String {
    task.map_or_else(|| "All running tasks".to_owned(), |task| format!("Task {task:?}"))
}
