//! Image tasks: parses their `config`, pulls the image, and combines both into the runtime's task spec.

use super::{
    Event, Shared,
    confinement::Confinement,
    launch::{LaunchError, with_progress},
    mounts::{self, MountBlock},
    send,
    spec::{self, Draft, ResolvedTask, node_address},
};
use crate::{
    crash,
    paths::{NodePaths, shim_id},
};
use floe_images::{Credentials, Image, ImageConfig, ImageError, Images, Overrides, Progress, PullRequest, Source};
use floe_model::{
    AllocId, Allocation, Nanos, Value,
    bind_mount::BindMount,
    container::{blocks, requirements::VERSION_13_KEYS, setting},
    network::DnsConfig,
};
use floe_runtime::{Bind, DEFAULT_SHM_BYTES, DeviceNode, ImageRoot, Signal, TaskSpec, Tmpfs};
use floe_tasks::env::TaskEnv;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::mpsc;

/// The default `image_pull_timeout`.
const DEFAULT_PULL_TIMEOUT: Duration = Duration::from_secs(300);
/// The highest permitted tmpfs mode, which is also the default.
pub(super) const MAX_TMPFS_MODE: u32 = 0o1777;
/// The stop signal if neither the job nor the image sets one.
const DEFAULT_STOP_SIGNAL: &str = "SIGTERM";

/// The image-related `config` keys of the `wasm` driver, and the path where its tasks see the image.
const MODULE_KEYS: [&str; 4] = ["image", "auth", "force_pull", "image_pull_timeout"];
const MODULE_DIR: &str = "/module";

/// The parsed `config` of an image task.
#[derive(Debug, Default, PartialEq)]
struct Config {
    image: String,
    run: Overrides,
    work_dir: Option<String>,
    hostname: Option<String>,
    read_only: bool,

    confinement: Confinement,
    shm_bytes: Option<u64>,
    sysctls: BTreeMap<String, String>,
    tmpfs: Vec<String>,
    volumes: Vec<String>,
    mounts: Vec<MountBlock>,
    devices: Vec<DeviceNode>,
    pids: Option<u64>,
    /// The memory limit in MiB, which may exceed the reservation.
    memory_hard_limit_mb: Option<u64>,
    groups: Vec<String>,
    dns: DnsConfig,
    extra_hosts: Vec<String>,
    ports: Vec<String>,
    credentials: Option<Credentials>,
    /// The `server_address` of the credentials.
    auth_server: Option<String>,
    /// Retry without credentials if the registry refuses them.
    auth_soft_fail: bool,
    pull_timeout: Option<Duration>,
    force_pull: bool,
    privileged: bool,
    /// Whether floe's init process runs the command.
    init: Option<bool>,
}

/// The container's labels, which are attached to its forwarded logs.
pub(crate) fn labels(task: &floe_model::Task, env: &TaskEnv) -> BTreeMap<String, String> {
    task.config.get("labels").and_then(|labels| string_map(labels, env).ok()).unwrap_or_default()
}

/// Pulls a task's image and returns its complete spec. Progress is reported as task events.
pub(super) async fn prepare(
    shared: &Arc<Shared>,
    alloc: &Allocation,
    draft: Draft,
    events: &mpsc::Sender<Event>,
) -> Result<TaskSpec, LaunchError> {
    let fatal = |message: String| LaunchError { message, fatal: true };
    let images = shared.images.as_ref().map_err(|reason| fatal(format!("this node cannot run images: {reason}")))?;
    let mut config = Config::read(&draft.task.config, &draft.env).map_err(fatal)?;
    let archive = super::image_archive::stage(shared, &draft).await?;
    if let Some(archive) = &archive {
        config.image = archive.reference();
    }
    let task = draft.task.name.clone();
    config.check(shared, alloc, &task).map_err(fatal)?;
    let image = config.acquire(images, &alloc.id, &task, events).await?;
    if image.config.is_wasm {
        return Err(fatal(format!("{} is WebAssembly: run it with driver \"wasm\"", image.name)));
    }
    let signal = image.config.stop_signal.trim();
    if let Some(error) = signal.parse::<Signal>().err().filter(|_| !signal.is_empty() && draft.task.kill_signal.is_empty()) {
        send(events, Event::DriverMessage(task, format!("Using {DEFAULT_STOP_SIGNAL} instead of the image's STOPSIGNAL: {error}"))).await;
    }
    config.build_spec(draft, &image, shared, alloc).map_err(fatal)
}

/// Pulls a WebAssembly module from a registry and returns the task's complete spec, with the module's layer mounted at [`MODULE_DIR`].
pub(super) async fn prepare_module(
    shared: &Arc<Shared>,
    alloc: &AllocId,
    mut draft: Draft,
    events: &mpsc::Sender<Event>,
) -> Result<TaskSpec, LaunchError> {
    let fatal = |message: String| LaunchError { message, fatal: true };
    let images = shared.images.as_ref().map_err(|reason| fatal(format!("this node cannot pull images: {reason}")))?;
    let image_keys = draft.task.config.iter().filter(|(key, _)| MODULE_KEYS.contains(&key.as_str()));
    let config = Config::read(&image_keys.map(|(k, v)| (k.clone(), v.clone())).collect(), &draft.env).map_err(fatal)?;
    let task = draft.task.name.clone();
    let image = config.acquire(images, alloc, &task, events).await?;
    let [layer] = image.layers.as_slice() else {
        let reason = "a WebAssembly image with several layers; build it from scratch with one COPY";
        return Err(fatal(format!("{}: not supported yet: {reason}", image.name)));
    };
    if !image.config.is_wasm {
        return Err(fatal(format!("{} is not WebAssembly: run it with driver \"docker\"", image.name)));
    }
    let named = image.config.entrypoint.first().or(image.config.cmd.first());
    let module = Path::new(MODULE_DIR).join(named.map_or(floe_images::WASM_MODULE_FILE, |path| path.trim_start_matches('/')));
    draft.spec.binds.push(Bind { source: layer.clone(), destination: MODULE_DIR.into(), read_only: true, ..Bind::default() });
    draft.task.config.insert("module".to_owned(), module.display().to_string().into());
    draft.complete().map_err(fatal)
}

/// Pulls a task's image ahead of its start, so that configuration errors surface while the predecessor still runs. Errors in a `config`
/// with variables are deferred to the start, because addresses and template output are not known yet.
pub(super) async fn prefetch(
    shared: &Shared,
    alloc: &Allocation,
    resolved: &ResolvedTask<'_>,
    events: &mpsc::Sender<Event>,
) -> Result<(), LaunchError> {
    let task = &resolved.task.name;
    let validated = Config::read(&resolved.task.config, &resolved.env).and_then(|config| {
        config.check(shared, alloc, task)?;
        config.pull(&alloc.id, task).map(|_| config)
    });
    let config = match validated {
        Ok(config) => config,
        Err(_) if resolved.task.config.values().any(|value| value.to_string().contains("${")) => return Ok(()),
        Err(message) => return Err(LaunchError { message, fatal: true }),
    };
    // An archive for `load` exists only after the artifacts are downloaded.
    let (Ok(images), None) = (&shared.images, setting(resolved.task, "load")) else { return Ok(()) };
    config.acquire(images, &alloc.id, task, events).await.map(drop)
}

async fn acquire(images: &Images, pull: &PullRequest, task: &str, events: &mpsc::Sender<Event>) -> Result<Image, ImageError> {
    let (progress_tx, progress_rx) = tokio::sync::watch::channel(None::<Progress>);
    let acquired = images.acquire(pull, |progress| {
        progress_tx.send_replace(Some(progress));
        crash::point("start: the image is on its way");
    });
    let start_message = format!("Downloading image {}", pull.source);
    let image = with_progress(acquired, progress_rx, (events, task), (&start_message, "Image pull progress")).await;
    let was_pulled = progress_tx.borrow().is_some();
    crash::point("start: the image is there");
    let image = image?;
    let report = |message| send(events, Event::DriverMessage(task.to_owned(), message));
    if let Some(warning) = &image.warning {
        report(warning.clone()).await;
    } else if was_pulled {
        report(format!("Image pulled: {} ({})", image.name, image.digest)).await;
    }
    Ok(image)
}

/// Removes the writable layers of an allocation's finished tasks, and releases their images for garbage collection.
pub(super) async fn release(shared: &Arc<Shared>, alloc: &AllocId, tasks: &[String]) {
    let (shared, alloc, tasks) = (shared.clone(), alloc.clone(), tasks.to_vec());
    let released = tokio::task::spawn_blocking(move || {
        remove_scratch(&shared.paths, &alloc, &tasks);
        if let Ok(images) = &shared.images {
            tasks.iter().for_each(|task| images.release(&shim_id(&alloc, task)));
        }
    });
    if let Err(error) = released.await {
        tracing::warn!(%error, "failed to release images");
    }
}

/// Removes the tasks' writable layers.
pub(crate) fn remove_scratch(paths: &NodePaths, alloc: &AllocId, tasks: &[String]) {
    for task in tasks {
        let path = scratch(paths, alloc, task);
        match std::fs::remove_dir_all(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(path = %path.display(), %error, "failed to remove a task's writable layer");
            }
            _ => {}
        }
    }
}

fn scratch(paths: &NodePaths, alloc: &AllocId, task: &str) -> PathBuf {
    paths.alloc(alloc).task(task).join("image")
}

/// Checks that the `ports` exist in the group's network, which already maps them.
fn check_ports(config: &Config, alloc: &Allocation) -> Result<(), String> {
    let known: Vec<&str> = alloc.allocated_resources.shared.ports.iter().map(|p| p.label.as_str()).collect();
    match config.ports.iter().find(|label| !known.contains(&label.as_str())) {
        Some(label) => Err(format!("config: ports: the group's network has no port {label:?}")),
        None => Ok(()),
    }
}

impl Config {
    fn read(config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<Self, String> {
        let mut parsed = Self { confinement: Confinement::read(config, env)?, ..Self::default() };
        for (key, value) in config.iter().filter(|(_, v)| !v.is_null()) {
            parsed.set_field(key, value, env).map_err(|reason| format!("config: {key}: {reason}"))?;
        }
        Ok(parsed)
    }

    fn set_field(&mut self, key: &str, value: &Value, env: &TaskEnv) -> Result<(), String> {
        let text = || value.as_str().map(|s| env.interpolate(s)).ok_or("it must be text".to_owned());
        let strings = || strings(value, env);
        let non_empty = |s: String| Some(s).filter(|s| !s.is_empty());
        match key {
            "image" => self.image = text()?,
            "command" => self.run.command = non_empty(text()?),
            "args" => self.run.args = Some(strings()?).filter(|args| !args.is_empty()),
            "entrypoint" => self.run.entrypoint = Some(strings()?),
            "work_dir" | "working_dir" => self.work_dir = non_empty(text()?),
            "hostname" => self.hostname = non_empty(text()?),
            "readonly_rootfs" => self.read_only = *value == Value::Bool(true),

            "shm_size" => self.shm_bytes = Some(size(value).ok_or("it must be a number of bytes, or a string such as \"64m\"")?),
            "sysctl" => self.sysctls = string_map(value, env)?,
            "tmpfs" => self.tmpfs = strings()?,
            "volumes" => self.volumes = strings()?,
            "mount" | "mounts" => {
                self.mounts.extend(blocks(value).map(|fields| mounts::mount(fields, env)).collect::<Result<Vec<_>, _>>()?)
            }
            "devices" => self.devices = blocks(value).map(|fields| mounts::device(fields, env)).collect::<Result<_, _>>()?,
            // Other engines treat zero or less as unlimited. Here every task has a limit.
            "pids_limit" => self.pids = value.as_u64().filter(|n| *n > 0),
            "memory_hard_limit" => self.memory_hard_limit_mb = value.as_u64().filter(|mb| *mb > 0),
            "group_add" => self.groups = strings()?,
            "dns_servers" | "dns" => self.dns.servers = strings()?,
            "dns_search_domains" => self.dns.searches = strings()?,
            "dns_options" => self.dns.options = strings()?,
            "extra_hosts" => self.extra_hosts = strings()?,
            "ports" => self.ports = strings()?,
            "auth" => (self.credentials, self.auth_server) = credentials(value, env)?,
            "auth_soft_fail" => self.auth_soft_fail = *value == Value::Bool(true),
            "image_pull_timeout" => self.pull_timeout = Some(Nanos::parse(&text()?).map_err(|e| e.to_string())?.to_std()),
            "force_pull" => self.force_pull = *value == Value::Bool(true),
            "privileged" => self.privileged = *value == Value::Bool(true),
            "init" => self.init = value.as_bool(),
            // Read by [`labels`] for forwarded logs.
            "labels" => {}
            // These are handled in `container`, `engine_mounts`, the network or placement.
            key if VERSION_13_KEYS.contains(&key) => {}
            "cap_add" | "cap_drop" | "interactive" | "tty" | "network_mode" | "healthchecks" | "cgroupns" | "security_opt" => {}
            key if Confinement::KEYS.contains(&key) => {}
            _ => return Err("not supported yet".to_owned()),
        }
        Ok(())
    }

    /// Validates everything that can be checked without the image.
    fn check(&self, shared: &Shared, alloc: &Allocation, task: &str) -> Result<(), String> {
        let images = &shared.config.images;
        if let Some(device) = self.devices.first().filter(|_| !images.host_paths) {
            let path = device.host_path.display();
            return Err(format!("config: devices: {path} is a host path, which client.images.host_paths does not allow on this node"));
        }
        if self.privileged && !images.privileged {
            return Err("config: privileged: client.images.privileged does not allow that on this node".to_owned());
        }
        check_ports(self, alloc)?;

        self.binds(&shared.paths, alloc, task, images.host_paths)?;
        hosts(&self.extra_hosts, "")?;
        self.tmpfs.iter().try_for_each(|text| tmpfs(text).map(drop))?;
        self.confinement.check(shared.config.host_namespaces)
    }

    async fn acquire(&self, images: &Images, alloc: &AllocId, task: &str, events: &mpsc::Sender<Event>) -> Result<Image, LaunchError> {
        let pull = self.pull(alloc, task).map_err(|message| LaunchError { message, fatal: true })?;
        let image = match acquire(images, &pull, task, events).await {
            Err(error) if self.auth_soft_fail && pull.credentials.is_some() && matches!(error.inner(), ImageError::Denied { .. }) => {
                send(events, Event::DriverMessage(task.to_owned(), format!("{error}; retrying without credentials"))).await;
                acquire(images, &PullRequest { credentials: None, ..pull }, task, events).await
            }
            image => image,
        };
        image.map_err(|e| LaunchError { message: floe_runtime::chain(&e), fatal: e.is_fatal() })
    }

    fn pull(&self, alloc: &AllocId, task: &str) -> Result<PullRequest, String> {
        let source = self.image.parse::<Source>().map_err(|e| e.to_string())?;
        if let (Some(server), Source::Registry(reference)) = (&self.auth_server, &source) {
            let host = server.split_once("://").map_or(server.as_str(), |(_, rest)| rest).split('/').next().unwrap_or_default();
            if host != reference.registry && !(host.ends_with("docker.io") && reference.registry == "docker.io") {
                return Err(format!("config: auth: server_address is {server:?}, but the image's registry is {:?}", reference.registry));
            }
        }
        Ok(PullRequest {
            source,
            credentials: self.credentials.clone(),
            force: self.force_pull,
            timeout: self.pull_timeout.unwrap_or(DEFAULT_PULL_TIMEOUT),
            user: shim_id(alloc, task),
        })
    }

    /// Builds the runtime's task spec.
    fn build_spec(self, mut draft: Draft, image: &Image, shared: &Shared, alloc: &Allocation) -> Result<TaskSpec, String> {
        let image_config = &image.config;
        let command = image_config.command(&self.run).ok_or("neither the image nor the job specifies what to run: set command")?;
        let spec = &mut draft.spec;
        spec.command = command.program;
        spec.args = command.args;
        spec.env = environment(image_config, &draft.env, draft.task.env.contains_key("PATH"));
        spec.work_dir = self
            .work_dir
            .clone()
            .or_else(|| Some(image_config.work_dir.clone()).filter(|d| !d.is_empty()))
            .map(|dir| Path::new("/").join(dir));
        spec.user = spec.user.take().or_else(|| Some(image_config.user.clone()).filter(|u| !u.is_empty()));
        spec.hostname.clone_from(&self.hostname);

        spec.kill_signal = stop_signal(&draft.task.kill_signal, image_config);
        spec.binds = self.binds(&shared.paths, alloc, &draft.task.name, shared.config.images.host_paths)?;
        spec.no_new_privs = !self.privileged;
        spec.devices.nodes.clone_from(&self.devices);
        spec.resources.pids = self.pids.unwrap_or(spec.resources.pids);
        if let Some(mb) = self.memory_hard_limit_mb {
            spec.resources.memory_max_bytes = Some(mb.saturating_mul(1 << 20));
        }
        draft.dns = Some(self.dns.clone()).filter(|dns| *dns != DnsConfig::default());
        spec.hosts = hosts(&self.extra_hosts, &node_address(shared))?;
        spec.image = Some(ImageRoot {
            layers: image.layers.clone(),
            scratch: scratch(&shared.paths, &alloc.id, &draft.task.name),
            read_only: self.read_only,
            shm_bytes: self.shm_bytes.unwrap_or(DEFAULT_SHM_BYTES),
            tmpfs: self.tmpfs.iter().map(|text| tmpfs(text)).chain(self.tmpfs_mounts().map(Ok)).collect::<Result<_, _>>()?,
            sysctls: self.sysctls.clone(),
            groups: self.groups.clone(),
            volumes: image_config.volumes.iter().map(|volume| Path::new("/").join(volume)).collect(),
            privileged: self.privileged,
            // The `/init` of s6-overlay refuses to run unless it is PID 1.
            is_init: self.init.map_or_else(|| spec.command == "/init", |init| !init),
        });
        super::engine_mounts::apply(spec, &draft.task, &draft.env, &shared.paths.named_volumes(alloc.namespace.as_str()))?;
        Ok(draft.with_network())
    }

    /// The tmpfs mounts from `mount` blocks.
    fn tmpfs_mounts(&self) -> impl Iterator<Item = Tmpfs> {
        self.mounts.iter().filter_map(|entry| match entry {
            MountBlock::Tmpfs(tmpfs) => Some(tmpfs.clone()),
            MountBlock::Bind(_) | MountBlock::Volume => None,
        })
    }

    /// The bind mounts from `volumes` (`source:destination[:ro]`) and `mount` blocks. Host paths require `host_paths`.
    fn binds(&self, paths: &NodePaths, alloc: &Allocation, task: &str, host_paths: bool) -> Result<Vec<Bind>, String> {
        let mut binds = Vec::new();
        let bind = |mount: &BindMount| mounts::bind(mount, &paths.alloc(&alloc.id), task, host_paths);
        for text in &self.volumes {
            let found = BindMount::parse(text).and_then(|mount| bind(&mount)).map_err(|reason| format!("config: volumes: {reason}"))?;
            // Docker creates a missing host directory for `volumes`, but not for `mount`.
            binds.push(Bind { create: found.below.is_none(), ..found });
        }
        for entry in &self.mounts {
            if let MountBlock::Bind(mount) = entry {
                binds.push(bind(mount).map_err(|reason| format!("config: mount: {reason}"))?);
            }
        }
        Ok(binds)
    }
}

/// Unwraps a single block, which may be encoded as a list of one.
pub(super) fn block(value: &Value) -> Result<Option<&Value>, String> {
    match value {
        Value::Array(items) if items.len() > 1 => Err("it must be one block".to_owned()),
        Value::Array(items) => Ok(items.first()),
        other => Ok(Some(other)),
    }
}

pub(super) fn strings(value: &Value, env: &TaskEnv) -> Result<Vec<String>, String> {
    let items = value.as_array().ok_or("it must be a list of strings")?;
    items.iter().map(|item| item.as_str().map(|s| env.interpolate(s)).ok_or("it must be a list of strings".to_owned())).collect()
}

pub(super) fn string_map(value: &Value, env: &TaskEnv) -> Result<BTreeMap<String, String>, String> {
    let Some(block) = block(value)? else { return Ok(BTreeMap::new()) };
    let fields = block.as_object().ok_or("it must be one block")?;
    fields.iter().map(|(k, v)| v.as_str().map(|s| (k.clone(), env.interpolate(s))).ok_or(format!("{k} must be text"))).collect()
}

/// Parses an `auth` block into credentials and their `server_address`.
fn credentials(value: &Value, env: &TaskEnv) -> Result<(Option<Credentials>, Option<String>), String> {
    let fields = string_map(value, env)?;
    if let Some(key) = fields.keys().find(|key| !["username", "password", "server_address", "email"].contains(&key.as_str())) {
        return Err(format!("not supported yet: {key}; the credentials are for the registry that the image names"));
    }
    let field_of = |name: &str| fields.get(name).cloned().unwrap_or_default();
    let credentials = Credentials { username: field_of("username"), password: field_of("password") };
    let credentials = Some(credentials).filter(|c| !c.username.is_empty() || !c.password.is_empty());
    Ok((credentials, Some(field_of("server_address")).filter(|registry| !registry.is_empty())))
}

/// Parses a byte count with an optional binary unit: `b`, `k`, `m` or `g`.
pub(super) fn size(value: &Value) -> Option<u64> {
    let Value::String(text) = value else { return value.as_u64() };
    let text = text.trim().to_ascii_lowercase();
    let digits = text.trim_end_matches(['b', 'k', 'm', 'g']);
    let unit = match text.get(digits.len()..)? {
        "" | "b" => 1,
        "k" | "kb" => 1 << 10,
        "m" | "mb" => 1 << 20,
        "g" | "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}

/// The image's environment, overridden by the task's. `PATH` stays the image's unless the job sets it.
fn environment(image: &ImageConfig, task: &TaskEnv, has_path: bool) -> BTreeMap<String, String> {
    let mut env = image.env.clone();
    for (key, value) in task.vars() {
        if key == "PATH" && !has_path && value == spec::EXEC_PATH && env.contains_key(key) {
            continue;
        }
        env.insert(key.clone(), value.clone());
    }
    env
}

fn stop_signal(job: &str, image: &ImageConfig) -> Signal {
    let image = image.stop_signal.trim();
    let named = [job, image, DEFAULT_STOP_SIGNAL].into_iter().filter(|name| !name.is_empty());
    named.into_iter().find_map(|name| name.parse().ok()).unwrap_or_else(spec::default_kill_signal)
}

/// Builds `/etc/hosts` lines from `name:address` entries. The address `host-gateway` means the node's.
fn hosts(extra: &[String], node: &str) -> Result<Option<String>, String> {
    let line = |text: &String| {
        let (name, address) = text.split_once(':').unwrap_or((text, ""));
        let address = address.trim_start_matches('[').trim_end_matches(']');
        let address = if address == "host-gateway" { Some(node).filter(|node| !node.is_empty()).unwrap_or("127.0.0.1") } else { address };
        let plain = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        match address.parse::<std::net::IpAddr>() {
            Ok(ip) if plain => Ok(format!("{ip} {name}\n")),
            _ => Err(format!("config: extra_hosts: {text:?} must be name:address")),
        }
    };
    let lines: String = extra.iter().map(line).collect::<Result<_, _>>()?;
    Ok(Some(lines).filter(|lines| !lines.is_empty()))
}

/// Parses `path` or `path:size=64m,mode=1777`.
fn tmpfs(text: &str) -> Result<Tmpfs, String> {
    let (path, options) = text.split_once(':').unwrap_or((text, ""));
    let mut tmpfs = Tmpfs { destination: PathBuf::from(path), bytes: None, mode: MAX_TMPFS_MODE };
    let bad = |option: &str| format!("config: tmpfs: {option:?} of {path} is not supported; use size or mode");
    for option in options.split(',').filter(|o| !o.is_empty()) {
        match option.split_once('=') {
            Some(("size", value)) => {
                tmpfs.bytes = Some(size(&Value::String(value.to_owned())).filter(|n| *n > 0).ok_or_else(|| bad(option))?)
            }
            Some(("mode", value)) => {
                tmpfs.mode = u32::from_str_radix(value, 8).ok().filter(|m| *m <= MAX_TMPFS_MODE).ok_or_else(|| bad(option))?
            }
            // These are always in effect.
            None if ["rw", "nosuid", "nodev", "noexec"].contains(&option) => {}
            _ => return Err(bad(option)),
        }
    }
    Ok(tmpfs)
}

#[cfg(test)]
#[path = "image_tests.rs"]
mod tests;
