//! The client's metrics, with Nomad's names and labels. Usage is measured when it is scraped.

use crate::{
    registry::{Entry, Registry, archived::Dir},
    usage::Sampler,
};
use floe_api::node::{HostStats, ResourceUsage, Sample};
use floe_model::{AllocClientStatus, Allocation, Nanos, Node, resources::Amounts};
use floe_node::{paths::NodePaths, report::Reporter};
use floe_storage::disk;
use futures::future::{join, join_all};
use std::sync::Arc;

type Labels = Vec<(&'static str, String)>;
/// A name, its help text and its value.
type Metric = (&'static str, &'static str, f64);

const MIB: f64 = 1_048_576.0;

fn labelled(labels: &Labels, metrics: &[Metric]) -> Vec<Sample> {
    metrics.iter().map(|&(name, help, value)| Sample { name, help, labels: labels.clone(), value }).collect()
}

fn node_labels(node: &Node, extra: &[(&'static str, &str)]) -> Labels {
    let class = if node.node_class.is_empty() { "none" } else { &node.node_class };
    let base = [
        ("datacenter", node.datacenter.as_str()),
        ("host", &node.name),
        ("node_class", class),
        ("node_id", node.id.as_str()),
        ("node_pool", &node.node_pool),
    ];
    base.iter().chain(extra).map(|(name, value)| (*name, (*value).to_owned())).collect()
}

/// Allocation counts and allocated resources.
pub(crate) fn client_samples(node: &Node, registry: &Registry, reporter: &Reporter, uptime: Nanos) -> Vec<Sample> {
    let (mut running, mut pending, mut blocked, mut migrating, mut terminal) = (0.0, 0.0, 0.0, 0.0, 0.0);
    let mut allocated = Amounts::default();
    let entries = registry.read();
    for Entry { alloc, runner } in entries.values() {
        if runner.is_finished() {
            terminal += 1.0;
            continue;
        }
        allocated = allocated.plus(alloc.allocated_resources.amounts());
        let is_pending = reporter.status(&alloc.id).is_none_or(|status| status == AllocClientStatus::Pending);
        *match entries.get(&alloc.previous_allocation) {
            _ if !is_pending => &mut running,
            Some(previous) if !previous.runner.is_finished() => &mut blocked,
            None if disk::should_migrate(alloc) => &mut migrating,
            _ => &mut pending,
        } += 1.0;
    }
    terminal += registry.archived().values().filter(|record| record.dir != Dir::OverLimit).count() as f64;
    let free = node.capacity().minus(allocated);
    labelled(
        &node_labels(node, &[]),
        &[
            ("nomad_client_uptime", "Seconds since the client started", (uptime.as_millis() / 1000) as f64),
            ("nomad_client_allocations_running", "Allocations that have started and not finished", running),
            ("nomad_client_allocations_blocked", "Pending allocations whose predecessor still runs on this node", blocked),
            ("nomad_client_allocations_migrating", "Pending allocations that take over data from another node", migrating),
            ("nomad_client_allocations_pending", "Other pending allocations", pending),
            ("nomad_client_allocations_terminal", "Terminal allocations that are not yet garbage-collected", terminal),
            ("nomad_client_allocated_cpu", "Allocated CPU in MHz", allocated.cpu_mhz as f64),
            ("nomad_client_allocated_memory", "Allocated memory in MiB", allocated.memory_mb as f64),
            ("nomad_client_allocated_disk", "Allocated disk in MiB", allocated.disk_mb as f64),
            ("nomad_client_unallocated_cpu", "Unallocated CPU in MHz", free.cpu_mhz as f64),
            ("nomad_client_unallocated_memory", "Unallocated memory in MiB", free.memory_mb as f64),
            ("nomad_client_unallocated_disk", "Unallocated disk in MiB", free.disk_mb as f64),
        ],
    )
}

/// The usage of the host and of the running tasks of `entries`. Values that cannot be measured are omitted.
pub(crate) async fn measure(sampler: Sampler, paths: NodePaths, node: Arc<Node>, entries: Vec<Entry>) -> Vec<Sample> {
    let allocs = entries.into_iter().map(|entry| measure_tasks(sampler.clone(), node.clone(), entry));
    let (host, tasks) = join(sampler.clone().host_usage(paths, node.clone()), join_all(allocs)).await;
    host.iter().flat_map(|host| host_samples(&node, host)).chain(tasks.into_iter().flatten()).collect()
}

async fn measure_tasks(sampler: Sampler, node: Arc<Node>, Entry { alloc, runner }: Entry) -> Vec<Sample> {
    let processes = runner.processes().await;
    let usage = sampler.alloc_usage(alloc.id.clone(), processes, node.clone()).await.unwrap_or_default();
    usage.tasks.iter().flat_map(|(task, usage)| task_samples(&node, &alloc, task, &usage.resource_usage)).collect()
}

fn host_samples(node: &Node, host: &HostStats) -> Vec<Sample> {
    let mut samples = labelled(
        &node_labels(node, &[]),
        &[
            ("nomad_client_host_memory_total", "Host memory in bytes", host.memory.total as f64),
            ("nomad_client_host_memory_available", "Host memory that programs can get, in bytes", host.memory.available as f64),
            ("nomad_client_host_memory_used", "Used host memory in bytes", host.memory.used as f64),
            ("nomad_client_host_memory_free", "Unused host memory in bytes", host.memory.free as f64),
        ],
    );
    for cpu in &host.cpu {
        let metrics = [
            ("nomad_client_host_cpu_total_percent", "Percentage of time that a core is busy", cpu.total_percent),
            ("nomad_client_host_cpu_user", "Percentage of time that a core runs user code", cpu.user),
            ("nomad_client_host_cpu_system", "Percentage of time that a core runs the kernel", cpu.system),
            ("nomad_client_host_cpu_idle", "Percentage of time that a core is idle", cpu.idle),
        ];
        samples.extend(labelled(&node_labels(node, &[("cpu", &cpu.cpu)]), &metrics));
    }
    for disk in &host.disks {
        let metrics = [
            ("nomad_client_host_disk_size", "Size of a file system in bytes", disk.size as f64),
            ("nomad_client_host_disk_used", "Used space in bytes", disk.used as f64),
            ("nomad_client_host_disk_available", "Available space in bytes", disk.available as f64),
            ("nomad_client_host_disk_used_percent", "Percentage of space that is used", disk.used_percent),
            ("nomad_client_host_disk_inodes_percent", "Percentage of inodes that are used", disk.inodes_used_percent),
        ];
        samples.extend(labelled(&node_labels(node, &[("disk", &disk.device)]), &metrics));
    }
    samples
}

fn task_samples(node: &Node, alloc: &Allocation, task: &str, ResourceUsage { memory, cpu, .. }: &ResourceUsage) -> Vec<Sample> {
    let job = alloc.job.as_deref();
    let labels = [
        ("alloc_id", alloc.id.as_str()),
        ("host", &node.name),
        ("job", job.map_or(alloc.job_id.as_str(), |job| &job.name)),
        ("namespace", alloc.namespace.as_str()),
        ("parent_id", job.map_or("", |job| &job.parent_id)),
        ("task", task),
        ("task_group", &alloc.task_group),
    ];
    let allocated = alloc.allocated_resources.tasks.get(task).cloned().unwrap_or_default();
    labelled(
        &labels.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (*name, (*value).to_owned())).collect(),
        &[
            ("nomad_client_allocs_memory_usage", "Memory that a task uses, in bytes", memory.usage as f64),
            ("nomad_client_allocs_memory_rss", "Anonymous memory of a task in bytes", memory.rss as f64),
            ("nomad_client_allocs_memory_cache", "Page cache of a task in bytes", memory.cache as f64),
            ("nomad_client_allocs_memory_swap", "Swap of a task in bytes", memory.swap as f64),
            ("nomad_client_allocs_memory_allocated", "Memory allocated to a task, in bytes", allocated.memory.memory_mb as f64 * MIB),
            ("nomad_client_allocs_cpu_total_percent", "CPU that a task uses, in percent of one core", cpu.percent),
            ("nomad_client_allocs_cpu_user", "User CPU of a task, in percent of one core", cpu.user_mode),
            ("nomad_client_allocs_cpu_system", "System CPU of a task, in percent of one core", cpu.system_mode),
            ("nomad_client_allocs_cpu_total_ticks", "CPU that a task uses, in MHz", cpu.total_ticks),
            ("nomad_client_allocs_cpu_allocated", "CPU allocated to a task, in MHz", allocated.cpu.cpu_shares as f64),
            ("nomad_client_allocs_cpu_throttled_periods", "Periods in which a task was throttled", cpu.throttled_periods as f64),
            ("nomad_client_allocs_cpu_throttled_time", "Nanoseconds for which a task was throttled", cpu.throttled_time as f64),
        ],
    )
}
