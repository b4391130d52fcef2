//! Drafts the runtime's spec of a task: its driver, environment, limits and confinement.

use super::{confinement::Confinement, dirs::Dirs};
use crate::{
    drivers::{java, qemu, spin, wasm},
    fingerprint::{EXEC, IMAGE_DRIVERS, NIX, RAW_EXEC},
    host::Host,
    secrets,
};
use floe_model::{
    Allocation, Task, TaskGroup, Value,
    container::logging::Logging,
    network::DnsConfig,
    task::{DEFAULT_LOG_FILE_MB, DEFAULT_LOG_FILES},
};
use floe_node::paths::{file_name, shim_id};
use floe_runtime::{Driver, ExternalDriver, ExternalTask, LogSpec, Resources, Signal, TaskDirs, TaskSpec, ViewEntry};
use floe_tasks::env::{Injected, Paths, Source, TaskEnv};
use std::{collections::BTreeMap, path::PathBuf};

/// The `PATH` inside containers.
pub(crate) const EXEC_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The directory of a NixOS system's executables.
pub(crate) const NIXOS_PATH: &str = "/run/current-system/sw/bin";
/// Bytes in a mebibyte.
const MIB: u64 = 1 << 20;

/// The kill signal if none is configured.
pub(crate) fn default_kill_signal() -> Signal {
    Signal::INTERRUPT
}

/// Parses a signal name, falling back to the default kill signal.
pub(crate) fn parse_signal(name: &str) -> Signal {
    name.parse().unwrap_or_else(|_| default_kill_signal())
}

/// The task's `kill_signal` in the current version of its job, if set.
pub(crate) fn kill_signal(alloc: &Allocation, task: &str) -> Option<Signal> {
    named_signal(alloc.job.as_deref()?.group(&alloc.task_group)?.task(task)?)
}

fn named_signal(task: &Task) -> Option<Signal> {
    Some(task).filter(|t| !t.kill_signal.is_empty()).map(|t| parse_signal(&t.kill_signal))
}

/// A task's spec while the steps complete it.
pub(crate) struct Draft {
    pub(crate) spec: TaskSpec,
    /// The task's variables. Templates may add to them.
    pub(crate) env: TaskEnv,
    /// The task as the job declares it.
    pub(crate) task: Task,
    /// The `config` that the command is built from. Steps may amend it.
    pub(crate) config: BTreeMap<String, Value>,
    pub(crate) dirs: Dirs,
    /// Whether the secrets directory lacks the files of earlier starts.
    pub(crate) secrets_were_reset: bool,
    /// The task's DNS settings, which override its group's.
    pub(crate) dns: Option<DnsConfig>,
}

/// A task with its driver and environment resolved. Building it creates nothing on the node.
pub(crate) struct ResolvedTask<'a> {
    spec: TaskSpec,
    pub(crate) env: TaskEnv,
    pub(crate) task: &'a Task,
    group: &'a TaskGroup,
    pub(crate) task_view: Paths,
}

/// Resolves a task without its tokens and secrets.
pub(crate) fn resolve<'a>(host: &Host, alloc: &'a Allocation, name: &str) -> Result<ResolvedTask<'a>, String> {
    resolve_with(host, alloc, name, Injected::default())
}

fn resolve_with<'a>(host: &Host, alloc: &'a Allocation, name: &str, injected: Injected) -> Result<ResolvedTask<'a>, String> {
    let job = alloc.job.as_deref().ok_or("the allocation came without its job")?;
    let group = job.group(&alloc.task_group).ok_or("the job has no such group any more")?;
    let task = group.task(name).ok_or("the group has no such task any more")?;
    let driver = match task.driver.as_str() {
        EXEC | NIX | java::NAME | qemu::NAME | wasm::NAME | spin::NAME => Driver::Exec,
        RAW_EXEC if host.config.raw_exec => Driver::RawExec,
        RAW_EXEC => return Err("driver raw_exec is disabled on this node; set client.raw_exec = true to allow it".to_owned()),
        driver if IMAGE_DRIVERS.contains(&driver) => Driver::Image,
        other if external(host, other).is_some() => Driver::External,
        other => return Err(format!("this node has no driver {other:?} any more")),
    };
    let paths = host.paths.alloc(&alloc.id);
    let task_dir = paths.task(name);
    let dirs =
        TaskDirs { alloc: paths.shared(), local: task_dir.join("local"), secrets: task_dir.join("secrets"), tmp: task_dir.join("tmp") };
    let mut spec = TaskSpec::new(shim_id(&alloc.id, name), driver, "", dirs, logs(task, paths.logs()));
    spec.external = external(host, &task.driver).map(|driver| ExternalTask { driver: driver.clone(), config: BTreeMap::new() });
    if task.driver == EXEC && !host.config.host_view.is_empty() {
        let view = host.config.host_view.iter().map(|(path, container)| ViewEntry { host: path.clone(), container: container.clone() });
        spec.host_view = view.collect();
    }
    let task_view = spec.visible_dirs();
    let text = |p: PathBuf| p.to_string_lossy().into_owned();
    let task_view = Paths { alloc: text(task_view.alloc), local: text(task_view.local), secrets: text(task_view.secrets) };
    let search_path = match driver {
        Driver::Exec if task.driver != NIX => format!("{EXEC_PATH}:{NIXOS_PATH}"),
        Driver::Exec | Driver::Image => EXEC_PATH.to_owned(),
        Driver::RawExec | Driver::External => std::env::var("PATH").unwrap_or_else(|_| EXEC_PATH.to_owned()),
    };
    let node = host.node();
    let source = Source { node: &node, alloc, job, group, task, region: &host.config.region, path: &search_path };
    Ok(ResolvedTask { env: TaskEnv::with_injected(source, &task_view, injected), spec, task, group, task_view })
}

/// Builds as much of the task's spec as is known before its image is pulled.
pub(crate) fn draft(host: &Host, alloc: &Allocation, name: &str, netns: Option<PathBuf>, injected: Injected) -> Result<Draft, String> {
    let ResolvedTask { mut spec, env, task, group, task_view } = resolve_with(host, alloc, name, injected)?;
    let paths = host.paths.alloc(&alloc.id);
    let task_dir = paths.task(name);
    // Mount the secrets directory at every start, because the mount does not survive a reboot.
    let secrets_were_reset = secrets::mount(&host.paths, &task_dir.join("secrets"), task)?;
    spec.allocs_mount = Some(host.paths.allocs().to_owned());

    spec.resources = limits(host, alloc, task);
    // In a host-mode group, only some containers may be in the allocation's namespace.
    let is_isolated = floe_model::container_network::is_isolated(group, task);
    spec.netns = netns.filter(|_| is_isolated);
    if !is_isolated && matches!(spec.driver, Driver::Exec | Driver::Image) {
        let assigned = alloc.allocated_resources.shared.ports.iter().filter_map(|port| u16::try_from(port.value).ok());
        spec.low_ports = assigned.filter(|port| *port < 1024).collect();
    }
    if spec.external.is_none() {
        let confinement = Confinement::read(&task.config, &env)?;
        confinement.check(host.config.host_namespaces)?;
        confinement.apply(&mut spec, &host.node());
    }
    spec.cgroup_parent.clone_from(&host.config.cgroup_parent);
    spec.user = Some(task.user.clone()).filter(|u| !u.is_empty());
    spec.kill_signal = named_signal(task).unwrap_or_else(default_kill_signal);
    let dirs = Dirs { root: paths.root, task_dir, task_view };
    Ok(Draft { spec, env, task: task.clone(), config: task.config.clone(), dirs, secrets_were_reset, dns: None })
}

/// The external driver with this name, if the node has one.
fn external<'a>(host: &'a Host, name: &str) -> Option<&'a ExternalDriver> {
    host.config.external_drivers.iter().find(|driver| driver.name == name)
}

fn positive(n: Option<i64>, default: i64) -> u64 {
    u64::try_from(n.filter(|n| *n > 0).unwrap_or(default)).unwrap_or(1)
}

/// The maximum size of one of the task's log files.
pub(crate) fn max_log_file_bytes(task: &Task) -> u64 {
    positive(task.log_config.as_ref().and_then(|config| config.max_file_size_mb), DEFAULT_LOG_FILE_MB)
        .saturating_mul(MIB)
        .min(max_log_bytes(task))
}

/// The `max-size` of the task's `logging` block, but at least 64 KiB.
fn max_log_bytes(task: &Task) -> u64 {
    match Logging::of(task) {
        Some(Logging::Files { max_bytes: Some(max), .. }) => max.max(64 << 10),
        _ => u64::MAX,
    }
}

fn logs(task: &Task, dir: PathBuf) -> LogSpec {
    let config = task.log_config.clone().unwrap_or_default();
    LogSpec {
        max_files: u32::try_from(positive(config.max_files, DEFAULT_LOG_FILES)).unwrap_or(u32::MAX),
        max_file_bytes: max_log_file_bytes(task),
        disabled: config.disabled == Some(true),
        ..LogSpec::new(dir, file_name(&task.name))
    }
}

fn limits(host: &Host, alloc: &Allocation, task: &Task) -> Resources {
    let none = BTreeMap::new();
    let tasks = if alloc.allocated_resources.tasks.is_empty() { &none } else { &alloc.allocated_resources.tasks };
    let allocated = tasks.get(&task.name).cloned().unwrap_or_default();
    let mebibytes = |n: i64| u64::try_from(n).unwrap_or(0).saturating_mul(MIB);
    let reserved = mebibytes(allocated.memory.memory_mb).max(MIB);
    let max = match allocated.memory.memory_max_mb {
        // -1 means all of the node's memory.
        -1 => Some(mebibytes(host.node().node_resources.memory.memory_mb).max(reserved)),
        n if mebibytes(n) > reserved => Some(mebibytes(n)),
        _ => None,
    };
    Resources {
        cpu_shares: u64::try_from(allocated.cpu.cpu_shares).unwrap_or(0).max(1),
        memory_bytes: reserved,
        memory_max_bytes: max,
        cpus: allocated.cpu.reserved_cores,
        ..Resources::default()
    }
}
