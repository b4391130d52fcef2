//! Resource usage of tasks and hosts, for `-stats`.

use crate::output::{self, View, row, table};
use floe_api::{
    ApiClient,
    node::{AllocResourceUsage, DeviceGroupStats, HostStats, LogForwarderStats, StatValue},
};
use floe_model::Allocation;

/// The resource usage of an allocation's running tasks.
pub(super) async fn of_alloc(client: &ApiClient, alloc: &Allocation) -> anyhow::Result<View> {
    let usage = client.alloc_usage(alloc.id.as_str()).await?;
    Ok(tasks(alloc, &usage).titled("Resource Usage").then(devices(&usage.resource_usage.devices)))
}

fn tasks(alloc: &Allocation, usage: &AllocResourceUsage) -> View {
    table(["Task", "CPU", "Memory", "Highest", "Swap", "Throttled", "Processes"], &usage.tasks, |(task, used)| {
        let (memory, cpu) = (&used.resource_usage.memory, &used.resource_usage.cpu);
        let allocated = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
        row![
            task,
            format!("{:.0}/{} MHz ({:.1} %)", cpu.total_ticks, allocated.cpu.cpu_shares, cpu.percent),
            format!("{}/{} MiB", output::bytes(memory.usage), allocated.memory.memory_mb),
            if memory.max_usage > 0 { output::bytes(memory.max_usage) } else { "-".to_owned() },
            output::bytes(memory.swap),
            format!("{} times", cpu.throttled_periods),
            used.resource_usage.pid_count
        ]
    })
    .or("No running tasks")
}

/// A node's resource usage.
pub(super) async fn of_node(client: &ApiClient, node: &str) -> anyhow::Result<View> {
    let usage = client.host_usage(node).await?;
    Ok(host(&usage).titled("Host Resource Usage").then(devices(&usage.devices)).then(forwarders(&usage.log_forwarders)))
}

/// Device statistics, if there are any.
fn devices(groups: &[DeviceGroupStats]) -> View {
    let mut rows = Vec::new();
    for group in groups {
        for (id, device) in &group.instance_stats {
            let name = format!("{}/{}/{}", group.vendor, group.device_type, group.name);
            rows.extend(device.stats.attributes.iter().map(|(metric, stat)| row![name, id, metric, value(stat)]));
        }
    }
    table(["Device", "ID", "Figure", "Value"], rows, |row| row).titled("Devices").when(!groups.is_empty())
}

fn value(stat: &StatValue) -> String {
    let number = |int: Option<i64>, float: Option<f64>| int.map(|n| n.to_string()).or_else(|| float.map(|n| format!("{n:.1}")));
    let text = number(stat.int_numerator_val, stat.float_numerator_val);
    let text = text.or_else(|| stat.string_val.clone()).or_else(|| stat.bool_val.map(|b| b.to_string())).unwrap_or_default();
    let total = number(stat.int_denominator_val, stat.float_denominator_val).map_or_else(String::new, |total| format!(" of {total}"));
    format!("{text}{total} {}", stat.unit).trim_end().to_owned()
}

fn host(usage: &HostStats) -> View {
    let amount = |used: u64, all: u64| format!("{} of {}", output::bytes(used), output::bytes(all));
    let uptime = output::ago(1, usage.uptime.saturating_mul(1_000_000_000).try_into().unwrap_or(i64::MAX));
    let totals = [
        ("CPU", format!("{:.0} MHz", usage.cpu_ticks_consumed)),
        ("Memory", amount(usage.memory.used, usage.memory.total)),
        ("Allocations' disk", amount(usage.alloc_dir.used, usage.alloc_dir.size)),
        ("Uptime", uptime.trim_end_matches(" ago").to_owned()),
    ];
    let disks = usage.disks.iter().map(|disk| {
        let used = format!("{} ({:.0} %), inodes {:.0} %", amount(disk.used, disk.size), disk.used_percent, disk.inodes_used_percent);
        (format!("Disk {}", disk.mountpoint), used)
    });
    let percent = |share: f64| format!("{share:.1} %");
    let cpus =
        table(["Processor", "User", "System", "Idle"], &usage.cpu, |c| row![c.cpu, percent(c.user), percent(c.system), percent(c.idle)]);
    View::pairs(totals.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(disks)).then(cpus.spaced())
}

/// The statistics of the node's log forwarders, if it has any.
fn forwarders(forwarders: &[LogForwarderStats]) -> View {
    table(["Name", "Sent", "Refused", "Lost", "Behind", "Status"], forwarders, |f| {
        let status = if f.problem.is_empty() { "ok" } else { &f.problem };
        let lines = |count: u64| format!("{count} lines");
        row![f.name, lines(f.sent_lines), lines(f.refused_lines), output::bytes(f.lost_bytes), output::bytes(f.behind_bytes), status]
    })
    .titled_if_any("Log Forwarders")
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_api::node::{CpuStats, MemoryStats, ResourceUsage, TaskResourceUsage};

    #[test]
    fn lost_log_bytes_are_shown() {
        let failing =
            LogForwarderStats { name: "central".to_owned(), lost_bytes: 3 << 20, problem: "no answer".to_owned(), ..Default::default() };
        let [text, _] =
            forwarders(&[LogForwarderStats { name: "journal".to_owned(), sent_lines: 7, ..Default::default() }, failing]).plain();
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
        let [text, _] = tasks(&Allocation::default(), &usage).plain();
        assert!(text.contains("250/0 MHz (12.5 %)") && text.contains("3.0 MiB/0 MiB"), "{text}");
        assert_eq!(tasks(&Allocation::default(), &AllocResourceUsage::default()).plain(), ["No running tasks"; 2]);
    }
}
