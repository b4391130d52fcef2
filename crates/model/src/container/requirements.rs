//! The node attributes that container settings require.

use super::{
    SecurityOption, blocks,
    capabilities::Request,
    compose::volume_mounts,
    config_strings, image_setting,
    logging::Logging,
    network_volume::{is_writable, network_mounts},
    uses_unreserved_gpus,
};
use crate::{
    Task, Value,
    node::HOST_NAMESPACES,
    validate::{BUILTIN_DRIVERS, runs_images},
};

/// Node attribute without which servers of 0.5.0 place no task with extended container settings.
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

/// The container `config` keys that are read apart from the main configuration.
pub const EXTENDED_KEYS: [&str; 19] = [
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

/// Whether a `mount` block is a named or anonymous volume.
pub fn is_volume(mount: &Value) -> bool {
    matches!(mount.get("type").and_then(Value::as_str), None | Some("" | "volume"))
}

/// The propagation of a `mount` block; empty if it has none.
pub fn propagation(mount: &Value) -> &str {
    mount.get("bind_options").into_iter().flat_map(blocks).find_map(|options| options.get("propagation")?.as_str()).unwrap_or_default()
}
