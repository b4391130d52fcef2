//! Resource usage of tasks and hosts, for `-stats`.

use crate::output::{self, columns, pairs};
use floe_api::{
    ApiClient,
    node::{AllocResourceUsage, DeviceGroupStats, HostStats, LogForwarderStats, StatValue},
};
use floe_model::Allocation;

/// Prints the resource usage of an allocation's running tasks.
pub(super) async fn show_alloc(client: &ApiClient, alloc: &Allocation) -> anyhow::Result<()> {
    let usage = client.alloc_usage(alloc.id.as_str()).await?;
    output::title("Resource Usage");
    output::line(format_tasks(alloc, &usage));
    show_devices(&usage.resource_usage.devices);
    Ok(())
}

fn format_tasks(alloc: &Allocation, usage: &AllocResourceUsage) -> String {
    if usage.tasks.is_empty() {
        return "No running tasks".to_owned();
    }
    let mut rows = vec![["Task", "CPU", "Memory", "Highest", "Swap", "Throttled", "Processes"].map(output::bold).to_vec()];
    for (task, used) in &usage.tasks {
        let (memory, cpu) = (&used.resource_usage.memory, &used.resource_usage.cpu);
        let allocated = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
        rows.push(vec![
            task.clone(),
            format!("{:.0}/{} MHz ({:.1} %)", cpu.total_ticks, allocated.cpu.cpu_shares, cpu.percent),
            format!("{}/{} MiB", output::bytes(memory.usage), allocated.memory.memory_mb),
            if memory.max_usage > 0 { output::bytes(memory.max_usage) } else { "-".to_owned() },
            output::bytes(memory.swap),
            format!("{} times", cpu.throttled_periods),
            used.resource_usage.pid_count.to_string(),
        ]);
    }
    columns(&rows)
}

/// Prints a node's resource usage.
pub(super) async fn show_node(client: &ApiClient, node: &str) -> anyhow::Result<()> {
    let usage = client.host_usage(node).await?;
    output::title("Host Resource Usage");
    output::line(format_host(&usage));
    show_devices(&usage.devices);
    if !usage.log_forwarders.is_empty() {
        output::title("Log Forwarders");
        output::line(forwarders(&usage.log_forwarders));
    }
    Ok(())
}

/// Prints device statistics, if there are any.
fn show_devices(groups: &[DeviceGroupStats]) {
    if !groups.is_empty() {
        output::title("Devices");
        output::line(format_devices(groups));
    }
}

fn format_devices(groups: &[DeviceGroupStats]) -> String {
    let mut rows = vec![["Device", "ID", "Figure", "Value"].map(output::bold).to_vec()];
    for group in groups {
        for (id, device) in &group.instance_stats {
            let name = format!("{}/{}/{}", group.vendor, group.device_type, group.name);
            rows.extend(device.stats.attributes.iter().map(|(metric, stat)| vec![name.clone(), id.clone(), metric.clone(), value(stat)]));
        }
    }
    columns(&rows)
}

fn value(stat: &StatValue) -> String {
    let number = |int: Option<i64>, float: Option<f64>| int.map(|n| n.to_string()).or_else(|| float.map(|n| format!("{n:.1}")));
    let text = number(stat.int_numerator_val, stat.float_numerator_val);
    let text = text.or_else(|| stat.string_val.clone()).or_else(|| stat.bool_val.map(|b| b.to_string())).unwrap_or_default();
    let total = number(stat.int_denominator_val, stat.float_denominator_val).map_or_else(String::new, |total| format!(" of {total}"));
    format!("{text}{total} {}", stat.unit).trim_end().to_owned()
}

fn format_host(usage: &HostStats) -> String {
    let amount = |used: u64, all: u64| format!("{} of {}", output::bytes(used), output::bytes(all));
    let mut rows = vec![
        ("CPU", format!("{:.0} MHz", usage.cpu_ticks_consumed)),
        ("Memory", amount(usage.memory.used, usage.memory.total)),
        ("Allocations' disk", amount(usage.alloc_dir.used, usage.alloc_dir.size)),
        (
            "Uptime",
            output::ago(1, usage.uptime.saturating_mul(1_000_000_000).try_into().unwrap_or(i64::MAX)).trim_end_matches(" ago").to_owned(),
        ),
    ];
    let names: Vec<String> = usage.disks.iter().map(|disk| format!("Disk {}", disk.mountpoint)).collect();
    for (name, disk) in names.iter().zip(&usage.disks) {
        rows.push((
            name,
            format!("{} ({:.0} %), inodes {:.0} %", amount(disk.used, disk.size), disk.used_percent, disk.inodes_used_percent),
        ));
    }
    let mut text = pairs(&rows);
    let mut cpus = vec![["Processor", "User", "System", "Idle"].map(output::bold).to_vec()];
    let percent = |share: f64| format!("{share:.1} %");
    cpus.extend(usage.cpu.iter().map(|c| vec![c.cpu.clone(), percent(c.user), percent(c.system), percent(c.idle)]));
    text.push_str("\n\n");
    text.push_str(&columns(&cpus));
    text
}

/// Formats the statistics of the node's log forwarders.
fn forwarders(forwarders: &[LogForwarderStats]) -> String {
    let mut rows = vec![["Name", "Sent", "Refused", "Lost", "Behind", "Status"].map(output::bold).to_vec()];
    rows.extend(forwarders.iter().map(|f| {
        let status = if f.problem.is_empty() { "ok".to_owned() } else { f.problem.clone() };
        let lines = |count: u64| format!("{count} lines");
        vec![
            f.name.clone(),
            lines(f.sent_lines),
            lines(f.refused_lines),
            output::bytes(f.lost_bytes),
            output::bytes(f.behind_bytes),
            status,
        ]
    }));
    columns(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_api::node::{CpuStats, MemoryStats, ResourceUsage, TaskResourceUsage};

    #[test]
    fn lost_log_bytes_are_shown() {
        let failing =
            LogForwarderStats { name: "central".to_owned(), lost_bytes: 3 << 20, problem: "no answer".to_owned(), ..Default::default() };
        let text = forwarders(&[LogForwarderStats { name: "journal".to_owned(), sent_lines: 7, ..Default::default() }, failing]);
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert!(lines.iter().any(|line| line.join(" ") == "journal 7 lines 0 lines 0 B 0 B ok"), "{text}");
        assert!(lines.iter().any(|line| line.join(" ") == "central 0 lines 0 lines 3.0 MiB 0 B no answer"), "{text}");
    }

    #[test]
    fn device_stats_have_units() {
        let format = |value, total, unit: &str| {
            let stat = StatValue { int_numerator_val: value, int_denominator_val: total, unit: unit.to_owned(), ..StatValue::default() };
            super::value(&stat)
        };
        assert_eq!((format(Some(7), Some(80), "MiB").as_str(), format(Some(42), None, "%").as_str()), ("7 of 80 MiB", "42 %"));
        assert_eq!(super::value(&StatValue { bool_val: Some(true), ..StatValue::default() }), "true");
    }

    #[test]
    fn usage_is_shown_beside_allocated_resources() {
        let memory = MemoryStats { usage: 3 << 20, ..MemoryStats::default() };
        let cpu = CpuStats { percent: 12.5, total_ticks: 250.0, ..CpuStats::default() };
        let used =
            TaskResourceUsage { resource_usage: ResourceUsage { memory, cpu, pid_count: 2, ..Default::default() }, ..Default::default() };
        let usage = AllocResourceUsage { tasks: [("t".to_owned(), used)].into(), ..AllocResourceUsage::default() };
        let text = format_tasks(&Allocation::default(), &usage);
        assert!(text.contains("250/0 MHz (12.5 %)") && text.contains("3.0 MiB/0 MiB"), "{text}");
        assert_eq!(format_tasks(&Allocation::default(), &AllocResourceUsage::default()), "No running tasks");
    }
}
