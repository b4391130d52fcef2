//! `alloc status ID` in the layout that scripts written for Nomad parse.

use crate::{
    args::AllocStatusArgs,
    output::{self, columns, layout, pairs},
};
use floe_api::{ApiClient, node::ResourceUsage};
use floe_model::{AllocClientStatus, Allocation, TaskState, disconnect::group_of};

/// Prints the keys and addresses.
pub(super) fn show_allocation(alloc: &Allocation, args: &AllocStatusArgs) {
    let id = |id: &str| output::id(id, args.verbose);
    let time = |nanos| if args.verbose { output::timestamp(nanos) } else { output::ago(nanos, output::now_nanos()) };
    let mut rows = vec![
        ("ID", alloc.id.to_string()),
        ("Eval ID", id(alloc.eval_id.as_str())),
        ("Name", alloc.name.clone()),
        ("Node ID", id(alloc.node_id.as_str())),
        ("Node Name", alloc.node_name.clone()),
        ("Job ID", alloc.job_id.to_string()),
        ("Job Version", alloc.job_version().to_string()),
        ("Client Status", output::status(alloc.client_status.as_str())),
        ("Client Description", alloc.client_description.clone()),
        ("Desired Status", alloc.desired_status.to_string()),
        ("Desired Description", alloc.desired_description.clone()),
        ("Created", time(alloc.create_time)),
        ("Modified", time(alloc.modify_time)),
    ];
    if args.short {
        rows.retain(|(key, _)| matches!(*key, "ID" | "Name" | "Created" | "Modified"));
        output::line(pairs(&rows));
        return;
    }
    if !alloc.deployment_id.is_empty() {
        let status = alloc.deployment_status.as_ref();
        let health =
            status.and_then(|status| status.healthy).map_or("unset", |is_healthy| if is_healthy { "healthy" } else { "unhealthy" });
        rows.extend([("Deployment ID", id(alloc.deployment_id.as_str())), ("Deployment Health", output::status(health))]);
        rows.extend(status.is_some_and(|status| status.canary).then(|| ("Canary", "true".to_owned())));
    }
    rows.extend((!alloc.next_allocation.is_empty()).then(|| ("Replacement Alloc ID", id(alloc.next_allocation.as_str()))));
    if args.verbose {
        let metrics = &alloc.metrics;
        rows.extend([
            ("Evaluated Nodes", metrics.nodes_evaluated.to_string()),
            ("Filtered Nodes", metrics.nodes_filtered.to_string()),
            ("Exhausted Nodes", metrics.nodes_exhausted.to_string()),
            ("Allocation Time", metrics.allocation_time.to_string()),
            ("Failures", metrics.coalesced_failures.to_string()),
        ]);
    }
    output::line(pairs(&rows));
    show_addresses(alloc);
}

fn show_addresses(alloc: &Allocation) {
    let ports = &alloc.allocated_resources.shared.ports;
    if ports.is_empty() {
        return;
    }
    let network = group_of(alloc).and_then(|group| group.networks.first()).filter(|network| !network.mode.is_empty());
    output::title(&format!("Allocation Addresses{}:", network.map(|network| format!(" (mode = {:?})", network.mode)).unwrap_or_default()));
    // Nomad marks every port in this way, also a static one.
    let rows = ports.iter().map(|port| {
        let to = if port.to > 0 { format!(" -> {}", port.to) } else { String::new() };
        [("Label", format!("*{}", port.label)), ("Dynamic", "yes".to_owned()), ("Address", format!("{}{to}", super::format_address(port)))]
    });
    output::line(layout::table("Label, Dynamic, Address", rows));
}

/// Prints each task, or with `short` one table of all.
pub(super) async fn show_tasks(client: &ApiClient, alloc: &Allocation, short: bool) {
    if !short {
        let mut usage = None;
        if alloc.client_status == AllocClientStatus::Running {
            usage =
                client.alloc_usage(alloc.id.as_str()).await.inspect_err(|error| output::warning(&format!("read the usage: {error}"))).ok();
        }
        for (task, state) in &alloc.task_states {
            show_task(alloc, task, state, usage.as_ref().and_then(|usage| usage.tasks.get(task)).map(|used| &used.resource_usage));
        }
        return;
    }
    let rows = alloc.task_states.iter().map(|(task, state)| {
        let last = state.events.last();
        [
            ("Name", task.clone()),
            ("State", output::status(state.state.as_str())),
            ("Last Event", last.map(|event| event.event_type.clone()).unwrap_or_default()),
            ("Time", output::timestamp(last.map_or(0, |event| event.time))),
            ("Lifecycle", lifecycle(alloc, task).unwrap_or_else(|| "main".to_owned())),
        ]
    });
    output::title("Tasks");
    output::line(layout::table("Name, State, Last Event, Time, Lifecycle", rows));
}

fn lifecycle(alloc: &Allocation, task: &str) -> Option<String> {
    let lifecycle = group_of(alloc)?.task(task)?.lifecycle.as_ref()?;
    Some(format!("{}{}", lifecycle.hook, if lifecycle.sidecar { " sidecar" } else { "" }))
}

fn show_task(alloc: &Allocation, task: &str, state: &TaskState, used: Option<&ResourceUsage>) {
    let hook = lifecycle(alloc, task).map(|name| format!(" ({name})")).unwrap_or_default();
    output::title(&format!("Task {task:?}{hook} is {:?}", state.state.as_str()));
    let resources = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
    let (cpu, memory) =
        used.map(|used| (format!("{:.0}/", used.cpu.total_ticks), format!("{}/", layout::bytes(used.memory.usage)))).unwrap_or_default();
    let amounts = vec![
        format!("{cpu}{} MHz", resources.cpu.cpu_shares),
        format!("{memory}{}", layout::mebibytes(resources.memory.memory_mb)),
        layout::mebibytes(alloc.allocated_resources.shared.disk_mb),
    ];
    output::line("Task Resources:");
    output::line(columns(&[["CPU", "Memory", "Disk", "Addresses"].map(output::bold).to_vec(), amounts]));
    output::line("\nTask Events:");
    output::line(pairs(&[
        ("Started At", output::timestamp(state.started_at.0)),
        ("Finished At", output::timestamp(state.finished_at.0)),
        ("Total Restarts", state.restarts.to_string()),
        ("Last Restart", output::timestamp(state.last_restart.0)),
    ]));
    super::show_events(state);
}
