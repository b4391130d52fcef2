//! `floe alloc ...`.

mod checks;
mod exec;
mod fs;
mod logs;
mod nomad;

pub(super) use checks::checks;
pub(super) use exec::{action, exec};
pub(super) use fs::fs;
pub(super) use logs::{CrashOutput, Run, logs};

use super::{monitor, reasons, resolve, usage};
use crate::{
    args::{AllocRestartArgs, AllocSignalArgs, AllocStatusArgs, AllocStopArgs},
    output::{self, Progress, columns, pairs},
};
use floe_api::{ApiClient, Rows};
use floe_model::{Allocation, TaskState, network::PortMapping, node::format_core_list, resources::AllocatedDeviceResource};
use std::process::ExitCode;

pub(super) async fn status(client: &ApiClient, args: &AllocStatusArgs) -> anyhow::Result<ExitCode> {
    let Some(prefix) = &args.alloc else { return list(client, args).await };
    let stub = resolve::alloc(client, prefix).await?;
    let alloc = client.allocation(stub.id.as_str()).await?;
    if args.json {
        output::json(&alloc)?;
        return Ok(ExitCode::SUCCESS);
    }
    if output::layout::is_nomad() {
        nomad::show_allocation(&alloc, args);
    } else {
        show_header(&alloc, args.verbose);
        ports(client, &alloc).await;
    }
    checks::show_summary(&alloc);
    if args.network {
        super::network_status::paths(&alloc, client.node(alloc.node_id.as_str()).await.ok().as_ref());
    }
    if output::layout::is_nomad() {
        nomad::show_tasks(client, &alloc, args.short).await;
    } else {
        alloc.task_states.iter().for_each(|(task, state)| show_task(&alloc, task, state, args.short));
    }
    if args.stats {
        usage::show_alloc(client, &alloc).await?;
    }
    if args.verbose {
        show_scores(&alloc);
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &ApiClient, args: &AllocStatusArgs) -> anyhow::Result<ExitCode> {
    let allocs = client.allocations(Rows::filtered(args.filter.as_deref())).await?;
    if args.json {
        output::json(&allocs)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = vec![["ID", "Job", "Task Group", "Node Name", "Desired", "Status", "Created"].map(output::bold).to_vec()];
    let now = output::now_nanos();
    for a in &allocs {
        let desired = a.desired_status.to_string();
        let status = output::status(a.client_status.as_str());
        rows.push(vec![
            output::id(a.id.as_str(), args.verbose),
            a.job_id.to_string(),
            a.task_group.clone(),
            a.node_name.clone(),
            desired,
            status,
            output::ago(a.create_time, now),
        ]);
    }
    super::tenancy::add_namespace_column(client, &mut rows, allocs.iter().map(|alloc| &alloc.namespace));
    output::line(if allocs.is_empty() { "No allocations".to_owned() } else { columns(&rows) });
    reasons::show(&allocs, args.verbose);
    Ok(ExitCode::SUCCESS)
}

fn show_header(alloc: &Allocation, verbose: bool) {
    let now = output::now_nanos();
    let mut rows = vec![
        ("ID", alloc.id.to_string()),
        ("Eval ID", output::id(alloc.eval_id.as_str(), verbose)),
        ("Name", alloc.name.clone()),
        ("Node ID", output::id(alloc.node_id.as_str(), verbose)),
        ("Node Name", alloc.node_name.clone()),
        ("Job ID", alloc.job_id.to_string()),
        ("Job Version", alloc.job_version().to_string()),
        ("Client Status", output::status(alloc.client_status.as_str())),
        ("Client Description", alloc.client_description.clone()),
        ("Desired Status", alloc.desired_status.to_string()),
        ("Desired Description", alloc.desired_description.clone()),
        ("Created", output::ago(alloc.create_time, now)),
        ("Modified", output::ago(alloc.modify_time, now)),
    ];
    if let Some(health) = alloc.deployment_status.as_ref().and_then(|s| s.healthy) {
        rows.push(("Deployment Health", output::status(if health { "healthy" } else { "unhealthy" })));
    }
    for (name, id) in [("Replaces", &alloc.previous_allocation), ("Replaced By", &alloc.next_allocation)] {
        if !id.is_empty() {
            rows.push((name, output::id(id.as_str(), verbose)));
        }
    }
    output::line(pairs(&rows));
}

async fn ports(client: &ApiClient, alloc: &Allocation) {
    let ports = &alloc.allocated_resources.shared.ports;
    if let Some(network) = alloc.network_status.as_ref().filter(|n| !n.address.is_empty()) {
        output::line(format!("\nAllocation address: {}", network.address));
    }
    if ports.is_empty() {
        return;
    }
    // The node is optional: a token may read allocations without being allowed to read nodes.
    let node = client.node(alloc.node_id.as_str()).await.ok();
    let mut rows = vec![["Label", "Address", "To", "Host Network", "Listens On"].map(output::bold).to_vec()];
    for port in ports {
        let to = if port.to > 0 { port.to.to_string() } else { "-".to_owned() };
        let network = floe_model::host_network::name_of(alloc, port);
        rows.push(vec![
            port.label.clone(),
            format_address(port),
            to,
            network,
            super::network_status::listens_on(alloc, node.as_ref(), port),
        ]);
    }
    output::title("Allocation Addresses");
    output::line(columns(&rows));
}

fn format_address(port: &PortMapping) -> String {
    let ip = if port.host_ip.is_empty() { "0.0.0.0" } else { &port.host_ip };
    if ip.contains(':') { format!("[{ip}]:{}", port.value) } else { format!("{ip}:{}", port.value) }
}

fn show_task(alloc: &Allocation, task: &str, state: &TaskState, short: bool) {
    let resources = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
    let status = if state.failed { "failed" } else { state.state.as_str() };
    output::title(&format!("Task {task:?} is {}", output::status(status)));
    let mut rows = vec![
        ("CPU", format!("{} MHz{}", resources.cpu.cpu_shares, cores(&resources.cpu.reserved_cores))),
        ("Memory", format!("{} MiB", resources.memory.memory_mb)),
        ("Devices", format_devices(&resources.devices)),
        ("Restarts", state.restarts.to_string()),
        ("Started At", output::timestamp(state.started_at.0)),
    ];
    rows.retain(|(label, value)| *label != "Devices" || !value.is_empty());
    if !state.finished_at.is_never() {
        rows.push(("Finished At", output::timestamp(state.finished_at.0)));
    }
    if let Some(reason) = state.reason() {
        rows.push(("Last Reason", reason));
    }
    output::line(pairs(&rows));
    if !short {
        show_events(state);
    }
}

fn show_events(state: &TaskState) {
    output::line("\nRecent Events:");
    let mut events = vec![["Time", "Type", "Description"].map(output::bold).to_vec()];
    events.extend(state.events.iter().rev().map(|e| vec![output::timestamp(e.time), e.event_type.clone(), e.display_message.clone()]));
    output::line(columns(&events));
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

fn show_scores(alloc: &Allocation) {
    output::title("Placement Metrics");
    let mut rows = vec![["Node", "Final Score", "Parts"].map(output::bold).to_vec()];
    for meta in &alloc.metrics.score_meta_data {
        let parts: Vec<String> = meta.scores.iter().map(|(k, v)| format!("{k} {v:.3}")).collect();
        rows.push(vec![meta.node_id.to_string(), format!("{:.3}", meta.norm_score), parts.join(", ")]);
    }
    output::line(columns(&rows));
}

pub(super) async fn stop(client: &ApiClient, args: &AllocStopArgs) -> anyhow::Result<ExitCode> {
    let alloc = resolve::alloc(client, &args.alloc).await?;
    let response = client.stop_allocation(alloc.id.as_str(), args.no_shutdown_delay).await?;
    let mut progress = Progress::new();
    progress.done(&format!(
        "allocation {} is stopping (evaluation {})",
        output::id(alloc.id.as_str(), args.verbose),
        output::id(response.eval_id.as_str(), args.verbose)
    ));
    if args.detach {
        return Ok(ExitCode::SUCCESS);
    }
    let outcome =
        monitor::Monitor::new(client, alloc.job_id.as_str(), args.verbose, &mut progress).follow(response.eval_id.as_str()).await?;
    Ok(if outcome == monitor::Outcome::Success { ExitCode::SUCCESS } else { ExitCode::from(2) })
}

pub(super) async fn restart(client: &ApiClient, args: &AllocRestartArgs) -> anyhow::Result<ExitCode> {
    let (args, all_tasks) = (&args.tasks, args.all_tasks);
    let alloc = resolve::alloc(client, &args.alloc).await?;
    let task = args.task.as_ref().or(args.task_flag.as_ref());
    let request = floe_api::types::AllocRestartRequest { task_name: task.cloned().unwrap_or_default(), all_tasks };
    client.restart_tasks(alloc.id.as_str(), request).await?;
    let subject = if all_tasks { "All tasks".to_owned() } else { subject(task) };
    output::line(format!("{subject} of allocation {}: restart requested", output::id(alloc.id.as_str(), false)));
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn signal(client: &ApiClient, args: &AllocSignalArgs) -> anyhow::Result<ExitCode> {
    let alloc = resolve::alloc(client, &args.tasks.alloc).await?;
    let task = args.tasks.task.as_ref().or(args.tasks.task_flag.as_ref());
    client.signal_tasks(alloc.id.as_str(), task.map(String::as_str), &args.signal).await?;
    output::line(format!("{} of allocation {}: sent {}", subject(task), output::id(alloc.id.as_str(), false), args.signal));
    Ok(ExitCode::SUCCESS)
}

fn subject(task: Option<&String>) -> String {
    task.map_or_else(|| "All running tasks".to_owned(), |task| format!("Task {task:?}"))
}
