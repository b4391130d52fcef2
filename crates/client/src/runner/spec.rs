//! Builds the runtime's task spec from a job's task: environment, limits and driver settings.

use super::{
    Shared,
    confinement::Confinement,
    dirs::Dirs,
    dns_files::{self, Network},
    render::Renderer,
};
use crate::{
    drivers::{external::interpolate, java, qemu, spin, wasm},
    fingerprint::{EXEC, IMAGE_DRIVERS, NIX, RAW_EXEC},
    paths::{file_name, shim_id},
    secrets, volumes,
};
use floe_model::{
    Allocation, Task, TaskGroup, Value,
    network::DnsConfig,
    task::{DEFAULT_LOG_FILE_MB, DEFAULT_LOG_FILES},
};
use floe_runtime::{Driver, ExternalDriver, ExternalTask, LogSpec, Resources, Signal, TaskDirs, TaskSpec, ViewEntry};
use floe_tasks::env::{Injected, Paths, Source, TaskEnv};
use std::{collections::BTreeMap, path::PathBuf};

/// The `PATH` inside containers.
pub(super) const EXEC_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The directory of a NixOS system's executables.
pub(super) const NIXOS_PATH: &str = "/run/current-system/sw/bin";
/// Bytes in a mebibyte.
const MIB: u64 = 1 << 20;

/// The kill signal if none is configured.
pub(crate) fn default_kill_signal() -> Signal {
    Signal::INTERRUPT
}

/// The task's `kill_signal` in the current version of its job, if set.
pub(super) fn kill_signal(alloc: &Allocation, task: &str) -> Option<Signal> {
    named_signal(alloc.job.as_deref()?.group(&alloc.task_group)?.task(task)?)
}

fn named_signal(task: &Task) -> Option<Signal> {
    Some(task).filter(|t| !t.kill_signal.is_empty()).map(|t| super::parse_signal(&t.kill_signal))
}

/// An incomplete task spec. Templates may still add to its environment.
pub(super) struct Draft {
    pub(super) spec: TaskSpec,
    pub(super) env: TaskEnv,
    pub(super) task: Task,
    pub(super) renderer: Renderer,
    /// The task API listens until this is dropped.
    pub(super) api_socket: Option<tokio_util::sync::DropGuard>,
    /// The task's DNS settings, which override its group's.
    pub(super) dns: Option<DnsConfig>,
    /// The node's DNS server, if the task can reach it.
    resolver: Option<crate::dns::Resolver>,
    /// The address that the task's own host name resolves to.
    address: String,
    group: TaskGroup,
    netns: Option<PathBuf>,
}

/// A task with its driver and environment resolved. Building it creates nothing on the node.
pub(super) struct ResolvedTask<'a> {
    spec: TaskSpec,
    pub(super) env: TaskEnv,
    pub(super) task: &'a Task,
    group: &'a TaskGroup,
    pub(super) task_view: Paths,
}

/// Resolves a task without its tokens and secrets.
pub(super) fn resolve<'a>(shared: &Shared, alloc: &'a Allocation, name: &str) -> Result<ResolvedTask<'a>, String> {
    resolve_with(shared, alloc, name, Injected::default())
}

fn resolve_with<'a>(shared: &Shared, alloc: &'a Allocation, name: &str, injected: Injected) -> Result<ResolvedTask<'a>, String> {
    let job = alloc.job.as_deref().ok_or("the allocation came without its job")?;
    let group = job.group(&alloc.task_group).ok_or("the job has no such group any more")?;
    let task = group.task(name).ok_or("the group has no such task any more")?;
    let driver = match task.driver.as_str() {
        EXEC | NIX | java::NAME | qemu::NAME | wasm::NAME | spin::NAME => Driver::Exec,
        RAW_EXEC if shared.config.raw_exec => Driver::RawExec,
        RAW_EXEC => return Err("driver raw_exec is disabled on this node; set client.raw_exec = true to allow it".to_owned()),
        driver if IMAGE_DRIVERS.contains(&driver) => Driver::Image,
        other if external(shared, other).is_some() => Driver::External,
        other => return Err(format!("this node has no driver {other:?} any more")),
    };
    let paths = shared.paths.alloc(&alloc.id);
    let task_dir = paths.task(name);
    let dirs =
        TaskDirs { alloc: paths.shared(), local: task_dir.join("local"), secrets: task_dir.join("secrets"), tmp: task_dir.join("tmp") };
    let mut spec = TaskSpec::new(shim_id(&alloc.id, name), driver, "", dirs, logs(task, paths.logs()));
    spec.external = external(shared, &task.driver).map(|driver| ExternalTask { driver: driver.clone(), config: BTreeMap::new() });
    if task.driver == EXEC && !shared.config.host_view.is_empty() {
        let view = shared.config.host_view.iter().map(|(host, container)| ViewEntry { host: host.clone(), container: container.clone() });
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
    let node = shared.node();
    let source = Source { node: &node, alloc, job, group, task, region: &shared.config.region, path: &search_path };
    Ok(ResolvedTask { env: TaskEnv::with_injected(source, &task_view, injected), spec, task, group, task_view })
}

/// Builds as much of the task's spec as is known before its image is pulled.
pub(super) fn draft(shared: &Shared, alloc: &Allocation, name: &str, netns: Option<PathBuf>, injected: Injected) -> Result<Draft, String> {
    let ResolvedTask { mut spec, env, task, group, task_view } = resolve_with(shared, alloc, name, injected)?;
    let paths = shared.paths.alloc(&alloc.id);
    let task_dir = paths.task(name);
    // The mount does not survive a reboot.
    let secrets_were_reset = secrets::mount(&shared.paths, &task_dir.join("secrets"), task)?;
    spec.allocs_mount = Some(shared.paths.allocs().to_owned());
    spec.volumes = volumes::task_volumes(&shared.host_volumes.borrow().clone(), alloc, (group, task), &env)?;
    spec.resources = limits(shared, alloc, task);
    // In a host-mode group, only some containers may be in the allocation's namespace.
    let is_isolated = floe_model::container_network::is_isolated(group, task);
    let netns = netns.filter(|_| is_isolated);
    if !is_isolated && matches!(spec.driver, Driver::Exec | Driver::Image) {
        let assigned = alloc.allocated_resources.shared.ports.iter().filter_map(|port| u16::try_from(port.value).ok());
        spec.low_ports = assigned.filter(|port| *port < 1024).collect();
    }
    if spec.external.is_none() {
        let confinement = Confinement::read(&task.config, &env)?;
        confinement.check(shared.config.host_namespaces)?;
        confinement.apply(&mut spec, &shared.node());
    }
    spec.cgroup_parent.clone_from(&shared.config.cgroup_parent);
    spec.user = Some(task.user.clone()).filter(|u| !u.is_empty());
    spec.kill_signal = named_signal(task).unwrap_or_else(default_kill_signal);
    // Most tasks never use the socket, so they start without it if they have to.
    let api_socket = crate::task_api::listen(&task_dir.join("secrets"), shared.config.task_api.clone())
        .inspect_err(|error| tracing::warn!(alloc = %alloc.id, task = name, %error, "failed to create the task API socket"))
        .ok();
    let has_vault_token = task.vault_login().is_some();
    let stores = shared
        .config
        .stores
        .iter()
        .map(|(store, settings)| (*store, settings.readable_prefixes(*store, &alloc.namespace, &alloc.submitted_job_id())))
        .collect();
    let dirs = Dirs { root: paths.root, task_dir, task_view };
    let renderer = Renderer { env: env.clone(), templates: task.templates.clone(), dirs, secrets_were_reset, has_vault_token, stores };
    let address = if netns.is_some() { alloc.network_status.as_ref().map(|n| n.address.clone()) } else { Some(node_address(shared)) };
    let address = address.filter(|address| !address.is_empty()).unwrap_or_else(|| "127.0.0.1".to_owned());
    let is_bridged = floe_model::container_network::namespace_mode(group) == floe_model::network::NetworkMode::Bridge;
    let resolver = match &netns {
        None if matches!(spec.driver, Driver::Exec | Driver::Image) => shared.dns.for_host_network(&alloc.namespace)?,
        _ => shared.dns.for_bridge().filter(|_| is_bridged),
    };
    let mut group = group.clone();
    if let Some(dns) = alloc.network_status.as_ref().and_then(|status| status.dns.clone()).filter(|_| is_isolated) {
        group.networks.resize_with(1, Default::default);
        group.networks.iter_mut().for_each(|network| network.dns = network.dns.take().or_else(|| Some(dns.clone())));
    }
    Ok(Draft { spec, env, task: task.clone(), renderer, api_socket, dns: None, resolver, address, group, netns })
}

impl Draft {
    /// Completes the spec of a task without an image.
    pub(super) fn complete(mut self) -> Result<TaskSpec, String> {
        configure(&mut self.spec, &self.task, &self.env)?;
        self.spec.env.clone_from(self.env.vars());
        if [EXEC, RAW_EXEC, java::NAME].contains(&self.task.driver.as_str()) {
            super::user_env::add_variables(&mut self.spec);
        }
        Ok(self.with_network())
    }

    /// Completes the spec with the group's network namespace, host name, DNS settings and hosts file.
    pub(super) fn with_network(self) -> TaskSpec {
        let Draft { mut spec, env, group, netns, dns, resolver, address, .. } = self;
        let network = if netns.is_some() { Network::Isolated } else { Network::Host };
        spec.netns = netns;
        if spec.driver == Driver::RawExec || (spec.driver == Driver::External && network == Network::Host) {
            return spec;
        }
        let hostname = group.network().map(|n| env.substitute(&n.hostname)).filter(|name| !name.is_empty());
        spec.hostname = spec.hostname.or(hostname);
        let mut group_dns = group.network().and_then(|network| network.dns.clone());
        for value in group_dns.iter_mut().flat_map(|dns| [&mut dns.servers, &mut dns.searches, &mut dns.options]).flatten() {
            *value = env.substitute(value);
        }
        let mut dns = dns.or(group_dns).or_else(|| (network == Network::Isolated || resolver.is_some()).then(DnsConfig::default));
        if let (Some(dns), Some(resolver)) = (&mut dns, resolver) {
            resolver.apply_to(&mut dns.servers);
        }
        spec.resolv_conf = dns.map(|dns| dns_files::resolv_conf(&dns, network));
        if spec.hostname.is_none() && !spec.host_namespaces.uts {
            spec.resolv_conf.iter_mut().for_each(dns_files::prevent_implied_search);
        }
        let aliases =
            group.tasks.iter().flat_map(|task| floe_model::container::strings(task, "network_aliases")).map(|name| env.interpolate(name));
        let aliases = aliases.filter(|name| network == Network::Isolated && floe_model::container::is_valid_name(name));
        let extra: String = spec.hosts.take().into_iter().chain(aliases.map(|name| format!("{address} {name}\n"))).collect();
        spec.hosts = dns_files::hosts(network, (&address, &spec.container_hostname()), &extra);
        spec
    }
}

/// The address at which a task reaches its node.
pub(super) fn node_address(shared: &Shared) -> String {
    shared.node().attributes.get("unique.network.ip-address").cloned().unwrap_or_default()
}

/// The external driver with this name, if the node has one.
fn external<'a>(shared: &'a Shared, name: &str) -> Option<&'a ExternalDriver> {
    shared.config.external_drivers.iter().find(|driver| driver.name == name)
}

fn positive(n: Option<i64>, default: i64) -> u64 {
    u64::try_from(n.filter(|n| *n > 0).unwrap_or(default)).unwrap_or(1)
}

/// The maximum size of one of the task's log files.
pub(crate) fn max_log_file_bytes(task: &Task) -> u64 {
    positive(task.log_config.as_ref().and_then(|config| config.max_file_size_mb), DEFAULT_LOG_FILE_MB)
        .saturating_mul(MIB)
        .min(super::container::max_log_bytes(task))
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

/// Applies the driver's `config` block.
fn configure(spec: &mut TaskSpec, task: &Task, env: &TaskEnv) -> Result<(), String> {
    if let Some(external_task) = &mut spec.external {
        external_task.config = task.config.iter().map(|(key, value)| (key.clone(), interpolate(value, env))).collect();
        return Ok(());
    }

    match task.driver.as_str() {
        java::NAME => return java::configure(spec, &task.config, env),
        qemu::NAME => return qemu::configure(spec, &task.config, env),
        spin::NAME => return spin::configure(spec, &task.config, env),
        wasm::NAME => return wasm::configure(spec, &task.config, env),
        _ => {}
    }
    for (key, value) in &task.config {
        match (key.as_str(), value) {
            ("command", Value::String(command)) => spec.command = env.interpolate(command),
            ("args", Value::Array(args)) => {
                spec.args = args
                    .iter()
                    .map(|a| a.as_str().map(|a| env.interpolate(a)).ok_or("config: args must be a list of strings"))
                    .collect::<Result<_, _>>()?;
            }
            ("cap_add" | "cap_drop" | "denied_envvars", _) => {}
            (key, _) if Confinement::KEYS.contains(&key) => {}
            ("work_dir", Value::String(dir)) => spec.work_dir = Some(env.interpolate(dir)).filter(|d| !d.is_empty()).map(PathBuf::from),
            (key, _) => return Err(format!("not supported yet: config {key:?} of driver {:?}", task.driver)),
        }
    }
    if spec.command.is_empty() { Err("config: command is missing".to_owned()) } else { Ok(()) }
}

fn limits(shared: &Shared, alloc: &Allocation, task: &Task) -> Resources {
    let none = BTreeMap::new();
    let tasks = if alloc.allocated_resources.tasks.is_empty() { &none } else { &alloc.allocated_resources.tasks };
    let allocated = tasks.get(&task.name).cloned().unwrap_or_default();
    let mebibytes = |n: i64| u64::try_from(n).unwrap_or(0).saturating_mul(MIB);
    let reserved = mebibytes(allocated.memory.memory_mb).max(MIB);
    let max = match allocated.memory.memory_max_mb {
        // All of the node's memory.
        -1 => Some(mebibytes(shared.node().node_resources.memory.memory_mb).max(reserved)),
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
