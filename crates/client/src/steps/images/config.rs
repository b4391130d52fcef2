//! Parses the `config` of an image task, and combines it with the image into the runtime's spec.

use super::mounts::{self, MountBlock};
use crate::{
    host::Host,
    task::{
        config::{size, string_map, strings},
        confinement::Confinement,
        spec::{self, Draft},
    },
};
use floe_images::{Credentials, Image, ImageConfig, Overrides, PullRequest, Source};
use floe_model::{
    AllocId, Allocation, Nanos, Value,
    bind_mount::BindMount,
    container::{blocks, requirements::EXTENDED_KEYS},
    container_network::maps_all_ports,
    disconnect::group_of,
    network::DnsConfig,
};
use floe_node::paths::{NodePaths, shim_id};
use floe_runtime::{Bind, DEFAULT_SHM_BYTES, DeviceNode, ImageRoot, Signal, Tmpfs};
use floe_tasks::env::TaskEnv;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

/// The highest permitted tmpfs mode, which is also the default.
pub(super) const MAX_TMPFS_MODE: u32 = 0o1777;
/// The stop signal if neither the job nor the image sets one.
pub(super) const DEFAULT_STOP_SIGNAL: &str = "SIGTERM";

/// The parsed `config` of an image task.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Config {
    pub(super) image: String,
    overrides: Overrides,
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
    pub(super) auth_soft_fail: bool,
    pull_timeout: Option<Duration>,
    force_pull: bool,
    privileged: bool,
    /// Whether floe's init process runs the command.
    init: Option<bool>,
}

pub(super) fn scratch_dir(paths: &NodePaths, alloc: &AllocId, task: &str) -> PathBuf {
    paths.alloc(alloc).task(task).join("image")
}

/// Checks that the `ports` exist in the group's network, if they select what is mapped.
fn check_ports(config: &Config, alloc: &Allocation) -> Result<(), String> {
    if group_of(alloc).is_some_and(maps_all_ports) {
        return Ok(());
    }
    let known: Vec<&str> = alloc.allocated_resources.shared.ports.iter().map(|p| p.label.as_str()).collect();
    match config.ports.iter().find(|label| !known.contains(&label.as_str())) {
        Some(label) => Err(format!("config: ports: the group's network has no port {label:?}")),
        None => Ok(()),
    }
}

impl Config {
    pub(super) fn read(config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<Self, String> {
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
            "command" => self.overrides.command = non_empty(text()?),
            "args" => self.overrides.args = Some(strings()?).filter(|args| !args.is_empty()),
            "entrypoint" => self.overrides.entrypoint = Some(strings()?),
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
            // Keep the default limit for zero or less. Other container engines treat that as unlimited, but here every task has a limit.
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
            key if EXTENDED_KEYS.contains(&key) => {}
            "compose" | "cap_add" | "cap_drop" | "interactive" | "tty" | "network_mode" | "healthchecks" | "cgroupns" | "security_opt" => {}
            key if Confinement::KEYS.contains(&key) => {}
            _ => return Err("not supported yet".to_owned()),
        }
        Ok(())
    }

    /// Validates everything that can be checked without the image.
    pub(super) fn check(&self, host: &Host, alloc: &Allocation, task: &str) -> Result<(), String> {
        let images = &host.config.images;
        if let Some(device) = self.devices.first().filter(|_| !images.host_paths) {
            let path = device.host_path.display();
            return Err(format!("config: devices: {path} is a host path, which client.images.host_paths does not allow on this node"));
        }
        if self.privileged && !images.privileged {
            return Err("config: privileged: client.images.privileged does not allow that on this node".to_owned());
        }
        check_ports(self, alloc)?;

        self.binds(&host.paths, alloc, task, images.host_paths)?;
        hosts(&self.extra_hosts, "")?;
        self.tmpfs.iter().try_for_each(|text| tmpfs(text).map(drop))?;
        self.confinement.check(host.config.host_namespaces)
    }

    pub(super) fn pull_request(&self, alloc: &AllocId, task: &str) -> Result<PullRequest, String> {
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
            uploads: None,
            force: self.force_pull,
            timeout: self.pull_timeout,
            holder_id: shim_id(alloc, task),
        })
    }

    /// Writes the image and these settings into the spec.
    pub(super) fn build_spec(self, draft: &mut Draft, image: &Image, host: &Host, alloc: &Allocation) -> Result<(), String> {
        let image_config = &image.config;
        let command = image_config.command(&self.overrides).ok_or("neither the image nor the job specifies what to run: set command")?;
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
        spec.binds = self.binds(&host.paths, alloc, &draft.task.name, host.config.images.host_paths)?;
        spec.no_new_privs = !self.privileged;
        spec.devices.nodes.clone_from(&self.devices);
        spec.resources.pids = self.pids.unwrap_or(spec.resources.pids);
        if let Some(mb) = self.memory_hard_limit_mb {
            spec.resources.memory_max_bytes = Some(mb.saturating_mul(1 << 20));
        }
        draft.dns = Some(self.dns.clone()).filter(|dns| *dns != DnsConfig::default());
        spec.hosts = hosts(&self.extra_hosts, &host.address())?;
        for (path, options) in self.tmpfs.iter().filter_map(|text| text.split_once(':')) {
            for option in options.split(',').filter(|option| is_passed_on(option)) {
                spec.options.tmpfs.entry(path.into()).or_default().push(option.to_owned());
            }
        }
        spec.image = Some(ImageRoot {
            layers: image.layers.clone(),
            scratch: scratch_dir(&host.paths, &alloc.id, &draft.task.name),
            read_only: self.read_only,
            shm_bytes: self.shm_bytes.unwrap_or(DEFAULT_SHM_BYTES),
            tmpfs: self.tmpfs.iter().map(|text| tmpfs(text)).chain(self.tmpfs_mounts().map(Ok)).collect::<Result<_, _>>()?,
            sysctls: self.sysctls.clone(),
            groups: self.groups.clone(),
            volumes: image_config.volumes.iter().map(|volume| Path::new("/").join(volume)).collect(),
            privileged: self.privileged,
            // Run `/init` as PID 1 by default, because s6-overlay refuses to run otherwise.
            is_init: self.init.map_or_else(|| spec.command == "/init", |init| !init),
        });
        super::engine_mounts::apply(spec, &draft.task, &draft.env, &host.paths.named_volumes(alloc.namespace.as_str()))?;
        Ok(())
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
        let is_valid_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        match address.parse::<std::net::IpAddr>() {
            Ok(ip) if is_valid_name => Ok(format!("{ip} {name}\n")),
            _ => Err(format!("config: extra_hosts: {text:?} must be name:address")),
        }
    };
    let lines: String = extra.iter().map(line).collect::<Result<_, _>>()?;
    Ok(Some(lines).filter(|lines| !lines.is_empty()))
}

/// Whether an option of a tmpfs goes to the kernel as it is.
fn is_passed_on(option: &str) -> bool {
    option == "exec" || matches!(option.split_once('='), Some(("uid" | "gid", id)) if id.parse::<u32>().is_ok())
}

/// Parses `path` or `path:size=64m,mode=1777`.
fn tmpfs(text: &str) -> Result<Tmpfs, String> {
    let (path, options) = text.split_once(':').unwrap_or((text, ""));
    let mut tmpfs = Tmpfs { destination: PathBuf::from(path), bytes: None, mode: MAX_TMPFS_MODE };
    let bad = |option: &str| format!("config: tmpfs: {option:?} of {path} is not supported; use size, mode, uid, gid or exec");
    for option in options.split(',').filter(|o| !o.is_empty()) {
        match option.split_once('=') {
            Some(("size", value)) => {
                tmpfs.bytes = Some(size(&Value::String(value.to_owned())).filter(|n| *n > 0).ok_or_else(|| bad(option))?)
            }
            Some(("mode", value)) => {
                tmpfs.mode = u32::from_str_radix(value, 8).ok().filter(|m| *m <= MAX_TMPFS_MODE).ok_or_else(|| bad(option))?
            }
            _ if is_passed_on(option) => {}
            // These are the defaults.
            None if ["rw", "nosuid", "nodev", "noexec"].contains(&option) => {}
            _ => return Err(bad(option)),
        }
    }
    Ok(tmpfs)
}

#[cfg(test)]
mod tests;
