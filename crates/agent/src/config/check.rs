//! Semantic validation of a decoded configuration.

use super::{AutopilotBlock, ClientBlock, ServerBlock};
use anyhow::bail;
use floe_consensus::Timings;
use floe_control::keyring::MIN_ROTATION_THRESHOLD;
use floe_model::{
    Nanos, network,
    node::{parse_core_list, parse_port_list},
};
use std::{collections::BTreeMap, path::PathBuf};

/// Maximum number of CDI spec directories. They are read every ten seconds.
pub(super) const MAX_CDI_DIRS: usize = 8;

/// Validates the `server` block.
pub(super) fn server(server: &ServerBlock) -> anyhow::Result<()> {
    if server.num_schedulers == Some(0) {
        bail!("server.num_schedulers is 0: nothing would be scheduled; omit it for one worker per core");
    }
    if let Some(short) = server.root_key_rotation_threshold.filter(|t| *t < MIN_ROTATION_THRESHOLD) {
        bail!("server.root_key_rotation_threshold {short} is too short: use at least {MIN_ROTATION_THRESHOLD}");
    }
    if let Some(invalid) = server.root_key_gc_threshold.filter(|t| *t < Nanos::ZERO) {
        bail!("server.root_key_gc_threshold {invalid} is negative: use 0s or more");
    }
    let max = u16::from(Timings::MAX_FACTOR);
    if let Some(factor) = server.raft_multiplier.filter(|factor| !(1..=max).contains(factor)) {
        bail!("server.raft_multiplier is {factor}: use 1 for a local network, and up to {max} for slower ones");
    }
    Ok(())
}

/// Rejects a contact threshold that no server could meet, given the Raft heartbeat interval.
pub(super) fn autopilot(autopilot: &AutopilotBlock, timings: &Timings) -> anyhow::Result<()> {
    let heartbeat = timings.heartbeat;
    if let Some(contact) = autopilot.last_contact_threshold.filter(|contact| contact.to_std() <= heartbeat) {
        bail!("autopilot.last_contact_threshold {contact} is too short: it must exceed the Raft heartbeat interval of {heartbeat:?}");
    }
    Ok(())
}

/// Maximum deadline for a drain at shutdown. systemd forces a power-off after 30 minutes.
const MAX_DRAIN_DEADLINE: Nanos = Nanos::from_mins(25);

/// Paths that are private to each task, so no host path can be mounted on them.
const PRIVATE_TASK_PATHS: [&str; 14] = [
    "/",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/resolv.conf",
    "/proc",
    "/sys",
    "/dev",
    "/run",
    "/var",
    "/var/tmp",
    "/tmp",
    "/alloc",
    "/local",
    "/secrets",
];

fn chroot_env(mounts: &BTreeMap<String, String>) -> anyhow::Result<()> {
    for path in mounts.iter().flat_map(|(source, target)| [source, target]) {
        if !path.starts_with('/') || path.split('/').any(|part| part == "..") {
            bail!("client.chroot_env: {path:?} must be an absolute path without \"..\"");
        }
    }
    let target = |path: &&String| Some(path.trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/").to_owned();
    if let Some(path) = mounts.values().find(|path| PRIVATE_TASK_PATHS.contains(&target(path).as_str())) {
        bail!("client.chroot_env: each task has its own {path:?}; list only the paths inside it that tasks need");
    }
    if mounts.values().any(|path| target(&path) == "/etc") {
        bail!(
            "client.chroot_env: \"/etc\" contains the machine's keys and passwords; list only the paths that tasks need, such as \
            \"/etc/ssl/certs\""
        );
    }
    Ok(())
}

/// Validates the `client` block.
pub(super) fn client(client: &ClientBlock) -> anyhow::Result<()> {
    if let Some(dir) = client.cdi_spec_dirs.iter().flatten().find(|f| !f.starts_with('/')) {
        bail!("client.cdi_spec_dirs: {dir:?} must be an absolute path");
    }
    if client.cdi_spec_dirs.as_ref().is_some_and(|dirs| dirs.len() > MAX_CDI_DIRS) {
        bail!("client.cdi_spec_dirs names more than {MAX_CDI_DIRS} directories: put the files into fewer");
    }
    chroot_env(&client.chroot_env)?;
    if let Some(percent) = client.gc_disk_usage_threshold.filter(|percent| *percent > 100) {
        bail!(
            "client.gc_disk_usage_threshold {percent}: use 0 to 100 percent; 100 keeps allocations until the servers garbage-collect them"
        );
    }
    if let Some(invalid) = client.max_kill_timeout.filter(|max| *max <= Nanos::ZERO) {
        bail!("client.max_kill_timeout {invalid}: use more than 0s so that tasks can shut down gracefully; the default is 30s");
    }
    let deadline = client.drain_on_shutdown.as_ref().and_then(|drain| drain.deadline);
    if let Some(deadline) = deadline.filter(|deadline| !(Nanos(1)..=MAX_DRAIN_DEADLINE).contains(deadline)) {
        bail!(
            "client.drain_on_shutdown.deadline {deadline}: use more than 0s and at most {MAX_DRAIN_DEADLINE}: systemd forces a power-off \
             after 30 minutes"
        );
    }
    let list = &client.reserved.reserved_ports;
    if let Err(reason) = parse_port_list(list) {
        bail!("client.reserved.reserved_ports: {reason}");
    }
    if let Err(reason) = parse_core_list(&client.reserved.cores) {
        bail!("client.reserved.cores: {reason}");
    }
    for (name, value) in [
        ("cpu_total_compute", client.cpu_total_compute),
        ("memory_total_mb", client.memory_total_mb),
        ("disk_total_mb", client.disk_total_mb),
    ] {
        if value.is_some_and(|v| v <= 0) {
            bail!("client.{name} must be more than 0; omit it to use the detected value");
        }
    }
    let first = client.min_dynamic_port.unwrap_or(network::DEFAULT_MIN_DYNAMIC_PORT);
    let last = client.max_dynamic_port.unwrap_or(network::DEFAULT_MAX_DYNAMIC_PORT);
    if first == 0 || first > last {
        bail!(
            "client.min_dynamic_port {first} and client.max_dynamic_port {last} are not a valid range: use 1 to 65535, with min at most \
            max"
        );
    }
    Ok(())
}

/// Parses an optional absolute path.
pub(super) fn path(option: &str, text: &str) -> anyhow::Result<Option<PathBuf>> {
    if text.is_empty() {
        return Ok(None);
    }
    let path = PathBuf::from(text);
    if !path.is_absolute() {
        bail!("{option} {text:?} must be absolute: start it with /");
    }
    Ok(Some(path))
}
