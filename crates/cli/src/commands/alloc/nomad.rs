//! The sections of `alloc status ID` in the layout that scripts written for Nomad parse.

use crate::output::{self, Layout, View, layout, pairs, row, table};
use floe_api::{ApiClient, node::ResourceUsage};
use floe_model::{AllocClientStatus, Allocation, TaskState, disconnect::group_of};

pub(super) fn addresses(alloc: &Allocation) -> View {
    let network = group_of(alloc).and_then(|group| group.networks.first()).filter(|network| !network.mode.is_empty());
    // Nomad marks every port in this way, also a static one.
    table(["Label", "Dynamic", "Address"], &alloc.allocated_resources.shared.ports, |port| {
        let to = if port.to > 0 { format!(" -> {}", port.to) } else { String::new() };
        row![format!("*{}", port.label), "yes", format!("{}{to}", super::format_address(port))]
    })
    .titled(format!("Allocation Addresses{}:", network.map(|network| format!(" (mode = {:?})", network.mode)).unwrap_or_default()))
}

/// Each task, or with `short` one table of all.
pub(super) async fn tasks(client: &ApiClient, alloc: &Allocation, short: bool) -> View {
    if !short {
        let is_running = alloc.client_status == AllocClientStatus::Running;
        let usage = if is_running { Layout::Nomad.fetch(client.alloc_usage(alloc.id.as_str())).await } else { None };
        let usage = usage.and_then(|usage| usage.inspect_err(|error| output::warning(&format!("read the usage: {error}"))).ok());
        let used = |name: &String| usage.as_ref().and_then(|usage| usage.tasks.get(name)).map(|used| &used.resource_usage);
        return alloc.task_states.iter().map(|(name, state)| task(alloc, name, state, used(name))).collect();
    }
    table(["Name", "State", "Last Event", "Time", "Lifecycle"], &alloc.task_states, |(task, state)| {
        let (event, time) = state.events.last().map_or(("", 0), |event| (event.event_type.as_str(), event.time));
        row![task, output::status(state.state.as_str()), event, output::time(time), lifecycle(alloc, task).as_deref().unwrap_or("main")]
    })
    .titled("Tasks")
}

fn lifecycle(alloc: &Allocation, task: &str) -> Option<String> {
    let lifecycle = group_of(alloc)?.task(task)?.lifecycle.as_ref()?;
    Some(format!("{}{}", lifecycle.hook, if lifecycle.sidecar { " sidecar" } else { "" }))
}

fn task(alloc: &Allocation, task: &str, state: &TaskState, used: Option<&ResourceUsage>) -> View {
    let hook = lifecycle(alloc, task).map(|name| format!(" ({name})")).unwrap_or_default();
    let resources = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
    let (cpu, memory) =
        used.map(|used| (format!("{:.0}/", used.cpu.total_ticks), format!("{}/", layout::bytes(used.memory.usage)))).unwrap_or_default();
    let amounts = row![
        format!("{cpu}{} MHz", resources.cpu.cpu_shares),
        format!("{memory}{}", layout::mebibytes(resources.memory.memory_mb)),
        layout::mebibytes(alloc.allocated_resources.shared.disk_mb),
    ];
    let times = pairs![
        ("Started At", output::time(state.started_at.0)),
        ("Finished At", output::time(state.finished_at.0)),
        ("Total Restarts", state.restarts),
        ("Last Restart", output::time(state.last_restart.0))
    ];
    View::title(format!("Task {task:?}{hook} is {:?}", state.state.as_str()))
        .then(View::line("Task Resources:").then(View::grid(row!["CPU", "Memory", "Disk", "Addresses"].into(), [amounts])))
        .then(View::line("\nTask Events:").then(times))
        .then(super::events(state))
}
