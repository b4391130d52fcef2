//! The node attributes that container settings require, and the settings that older agents do not support.

pub use crate::deprecated::container_requirements::*;

use super::{
    SecurityOption, blocks,
    capabilities::Request,
    compose::{COMPOSE_ATTRIBUTE, has_compose_settings, volume_mounts},
    config_strings, image_setting,
    logging::Logging,
    network_volume::{is_writable, network_mounts},
    uses_unreserved_gpus,
};
use crate::{
    Task, TaskGroup, Value,
    bind_mount::BindMount,
    container_network::{cni_networks, has_bridged_tasks, is_isolated},
    network::NetworkMode,
    node::HOST_NAMESPACES,
    validate::{BUILTIN_DRIVERS, runs_images},
};

/// Node attribute set by clients that support every feature that [`version_13_feature`] can return.
pub const EXTENDED_CONFIG: &str = "driver.docker.extended_config";
/// Node attribute: whether `security_opt` may weaken the sandbox.
pub const UNCONFINED: &str = "driver.docker.unconfined.enabled";
/// Node attribute: whether `runtime = "nvidia"` may use GPUs without reserving them.
pub const NVIDIA_RUNTIME: &str = "driver.docker.nvidia.enabled";
/// Node attribute: whether tasks may mount NFS and CIFS shares.
pub const NETWORK_VOLUMES: &str = "driver.docker.network_volumes.enabled";
/// Node attribute: whether journald runs on the node.
pub const JOURNALD: &str = "driver.docker.journald";
/// Node attribute set by clients that support what [`has_owned_volumes`] finds.
pub const OWNED_VOLUMES: &str = "floe.owned_volumes";

/// Whether a mount gives its new named volume to the task's user.
pub fn is_chowned(mount: &Value) -> bool {
    mount.get("volume_options").into_iter().flat_map(blocks).any(|options| options.get("chown") == Some(&Value::Bool(true)))
}

/// Whether the task has a named volume with `chown`, or one without an image. Earlier clients would ignore the first, and earlier servers
/// would not claim the second.
pub fn has_owned_volumes(task: &Task) -> bool {
    volume_mounts(task).any(|mount| is_chowned(mount) || !runs_images(&task.driver))
}

/// The node attribute with a driver's capability allow-list, and the configuration key that sets it. The default list has no attribute.
pub fn allow_caps(driver: &str) -> (&'static str, &'static str) {
    if runs_images(driver) {
        ("driver.docker.allow_caps", "client.images.allow_caps")
    } else {
        ("driver.exec.allow_caps", "client.allow_caps")
    }
}

/// The capabilities that the task adds, as far as they are known before interpolation.
pub fn added_capabilities(task: &Task) -> Option<Request> {
    let mut names = config_strings(task, "cap_add");
    names.retain(|name| !name.contains("${"));
    let applies = !names.is_empty() && !task.is_privileged() && BUILTIN_DRIVERS.contains(&task.driver.as_str());
    applies.then(|| Request::new(&names, &[], task.wants_host_users()))
}

/// The node attributes that must be `true` for the task, each with a description.
pub fn required_attributes(task: &Task) -> Vec<(&'static str, &'static str)> {
    let is_confined = runs_images(&task.driver) && !task.is_privileged();
    let weakens_sandbox = [SecurityOption::NoSeccomp, SecurityOption::Unmasked].iter().any(|option| option.is_set(task));
    let all = [
        (has_compose_settings(task), COMPOSE_ATTRIBUTE, "support for Compose services (needs a newer floe)"),
        (has_owned_volumes(task), OWNED_VOLUMES, "support for chown, and for named volumes without an image (needs a newer floe)"),
        (is_confined && weakens_sandbox, UNCONFINED, "permission for an unconfined security_opt (client.images.allow_unconfined)"),
        (is_confined && image_setting(task, "cgroupns") == Some("host"), HOST_NAMESPACES, "host namespace access (client.host_namespaces)"),
        (uses_unreserved_gpus(task), NVIDIA_RUNTIME, "runtime \"nvidia\" for tasks without a device block (client.images.allow_runtimes)"),
        (matches!(Logging::of(task), Some(Logging::Journal(_))), JOURNALD, "journald for the task's logging block"),
        (network_mounts(task).next().is_some(), NETWORK_VOLUMES, "permission to mount shares (client.images.allow_network_volumes)"),
        // Shares cannot be ID-mapped.
        (
            is_confined && network_mounts(task).any(is_writable),
            HOST_NAMESPACES,
            "host user IDs for a writable share (client.host_namespaces)",
        ),
    ];
    all.into_iter().filter(|(needed, ..)| *needed).map(|(_, attribute, description)| (attribute, description)).collect()
}

/// The container `config` keys that cluster version 12 rejects, whatever their value.
pub const VERSION_13_KEYS: [&str; 19] = [
    "advertise_ipv6_address",
    "apparmor_profile",
    "arch",
    "container_exists_attempts",
    "cpuset_cpus",
    "ipv4_address",
    "ipv6_address",
    "isolation",
    "load",
    "logging",
    "mac_address",
    "memory_reservation",
    "network_aliases",
    "os",
    "runtime",
    "selinux_opts",
    "static_ips",
    "static_mac",
    "volume_driver",
];

/// Names the group's first network or container setting that needs cluster version 13, because version 12 agents would ignore it or fail on
/// it. A single CNI network does not count, because those agents never advertise one.
pub fn version_13_feature(group: &TaskGroup) -> Option<&str> {
    let network = group.network();
    let is_host = network.is_none_or(|n| n.network_mode() == NetworkMode::Host);
    let mut ports = group.networks.iter().flat_map(|n| n.ports());
    let features = [
        (group.networks.len() > 1, "several networks"),
        (group.uses_csi(), "CSI"),
        (is_host && network.is_some_and(|n| n.dns.is_some() || !n.hostname.is_empty()), "dns or hostname in host mode"),
        (is_host && !cni_networks(group).is_empty(), "network_mode"),
        (!is_host && group.tasks.iter().any(|task| !is_isolated(group, task)), "network_mode"),
        (has_bridged_tasks(group) && network.is_some_and(|n| n.ports().next().is_some()), "mapped ports in host mode"),
        (ports.any(|port| !port.protocol.is_empty()), "a port's protocol"),
    ];
    features.into_iter().find(|(used, _)| *used).map(|(_, name)| name).or_else(|| group.tasks.iter().find_map(task_feature))
}

fn task_feature(task: &Task) -> Option<&str> {
    if task
        .artifacts
        .iter()
        .any(|artifact| crate::task_path::unmounted_entry(&artifact.relative_dest).is_some_and(|entry| !entry.is_empty()))
    {
        return Some("an artifact outside local/");
    }
    if task.volume_mounts.iter().any(|mount| mount.propagation_mode == "bidirectional") {
        return Some("propagation_mode \"bidirectional\"");
    }
    let needs_version_13 = |key: &str, value: &Value| match key {
        "cap_add" => {
            BUILTIN_DRIVERS.contains(&task.driver.as_str()) && {
                let mut names = config_strings(task, key);
                names.retain(|name| !name.contains("${"));
                Request::new(&names, &[], task.wants_host_users()).first_denied(None).is_some()
            }
        }
        "denied_envvars" => task.driver == "raw_exec",
        _ if !runs_images(&task.driver) => false,
        "tty" | "interactive" => *value == Value::Bool(true),
        "cgroupns" => value == "host",
        "security_opt" => config_strings(task, key).iter().any(|option| !option.starts_with("no-new-privileges")),
        "volumes" => config_strings(task, key).into_iter().any(BindMount::is_shared),
        "mount" | "mounts" => blocks(value).any(|mount| is_volume(mount) || propagation(mount).ends_with("shared")),
        _ => VERSION_13_KEYS.contains(&key),
    };
    task.config.iter().find(|(key, value)| !value.is_null() && needs_version_13(key, value)).map(|(key, _)| key.as_str())
}

/// Whether a `mount` block is a named or anonymous volume.
pub fn is_volume(mount: &Value) -> bool {
    matches!(mount.get("type").and_then(Value::as_str), None | Some("" | "volume"))
}

/// The propagation of a `mount` block; empty if it has none.
pub fn propagation(mount: &Value) -> &str {
    mount.get("bind_options").into_iter().flat_map(blocks).find_map(|options| options.get("propagation")?.as_str()).unwrap_or_default()
}
