//! Unsupported `config` keys and values of the image drivers. A key that belongs to one driver is rejected for the others.

use super::task::quoted_key;
use crate::{
    Task, TaskGroup, Value,
    bind_mount::BindMount,
    container::{
        SecurityOption, blocks,
        compose::{Compose, is_subpath, volume_option},
        is_valid_name,
        logging::Logging,
        network_volume::{NetworkVolume, is_network_volume},
        requirements::{is_volume, propagation},
    },
    container_network::cni_network_of,
    network::NetworkMode,
    report::{Report, quoted},
    upload::UploadRef,
};

/// Checks one key and its value.
pub(super) fn key(r: &mut Report, group: &TaskGroup, task: &Task, (key, value): (&str, &Value)) {
    let driver = task.driver.as_str();
    match key {
        "image" | "command" | "args" | "entrypoint" | "hostname" | "readonly_rootfs" | "cap_drop" | "ulimit" | "shm_size" | "sysctl"
        | "tmpfs" | "dns_servers" | "dns_search_domains" | "dns_options" | "extra_hosts" | "image_pull_timeout" | "force_pull"
        | "pids_limit" | "cpu_hard_limit" | "cpu_cfs_period" | "memory_hard_limit" | "group_add" | "labels" | "init" | "privileged"
        | "oom_score_adj" | "auth_soft_fail" => {}
        "cap_add" | "ports" | "interactive" | "tty" | "load" | "memory_reservation" | "arch" | "container_exists_attempts" => {}
        // Validation refuses it, with better advice.
        crate::container::BUILD_KEY => {}
        "auth" => blocks(value)
            .for_each(|block| r.within(key, |r| refuse_unknown_keys(r, block, &["username", "password", "server_address", "email"]))),
        "volumes" => {
            let literal = blocks(value).filter_map(Value::as_str).filter(|text| !text.contains("${"));
            literal.filter_map(|text| BindMount::parse(text).err()).for_each(|error| r.refuse_if(true, key, &error));
        }
        "work_dir" if driver != "podman" => {}
        "working_dir" if driver != "docker" => {}
        "dns" if driver != "docker" => {}
        "work_dir" => r.refuse_if(true, key, "driver podman calls it working_dir"),
        "working_dir" => r.refuse_if(true, key, "driver docker calls it work_dir"),
        "dns" => r.refuse_if(true, key, "driver docker calls it dns_servers"),
        "mount" | "mounts" => blocks(value).for_each(|block| r.within(key, |r| mount(r, block))),
        "devices" => blocks(value)
            .filter(|block| !block.is_string())
            .for_each(|block| r.within(key, |r| refuse_unknown_keys(r, block, &["host_path", "container_path", "cgroup_permissions"]))),
        "network_mode" => network_mode(r, group, value.as_str().unwrap_or_default()),
        "ipv4_address" | "ipv6_address" | "static_ips" | "mac_address" | "static_mac" | "network_aliases" => {
            let is_set = blocks(value).any(|item| item != "");
            r.refuse_if(
                is_set && cni_network_of(group, task).is_none(),
                key,
                "it needs a CNI network; set network_mode to the name of one",
            );
        }
        "cpuset_cpus" => r.refuse_if(task.resources().cores() > 0, key, "resources.cores already selects cores; keep one of them"),
        "pid_mode" | "ipc_mode" | "uts_mode" => {
            r.refuse_if(value != "private" && value != "host", key, "use \"private\" or, where the node allows it, \"host\"");
        }
        "userns" | "userns_mode" => {
            let is_known = ["private", "auto", "host"].iter().any(|mode| value == mode);
            r.refuse_if(!is_known, key, "each task has its own user namespace; remove it, or use \"host\" where the node allows it");
        }

        "healthchecks" => {
            let is_disabled = blocks(value).all(|block| block.get("disable") == Some(&Value::Bool(true)));
            r.refuse_if(!is_disabled, key, "image health checks are not run; use a service check");
        }
        "compose" => Compose::parse(value).err().iter().for_each(|error| r.refuse_if(true, key, error)),
        "logging" => Logging::parse(value).err().iter().for_each(|error| r.refuse_if(true, key, error)),
        "security_opt" => r.refuse_if(
            !blocks(value).all(|option| option.as_str().and_then(SecurityOption::parse).is_some()),
            key,
            "use no-new-privileges, seccomp=unconfined, systempaths=unconfined, apparmor=unconfined or label=disable",
        ),
        "port_map" => r.refuse_if(true, key, "each entry needs a declared port and a port number; set \"to\" on the group's ports instead"),
        "advertise_ipv6_address" => r.refuse_if(*value != Value::Bool(false), key, "set the address_mode of the service"),
        "storage_opt" => r.refuse_if(true, key, "the writable layer is part of the group's ephemeral_disk; set its size"),
        "memory_swap" | "memory_swappiness" => r.refuse_if(true, key, "tasks do not swap; use resources.memory_max"),
        key => restricted_value(r, key, value),
    }
}

/// Checks keys of which only some values are supported.
fn restricted_value(r: &mut Report, key: &str, value: &Value) {
    let supported: &[&str] = match key {
        "apparmor_profile" => &["unconfined"],
        "cgroupns" => &["private", "host"],
        "isolation" => &["default"],
        "os" => &["linux"],
        "runtime" => &["runc", "crun", "nvidia"],
        "selinux_opts" => &["disable"],
        "volume_driver" => &["local"],
        _ => return r.refuse_if(true, &quoted_key(key), "remove it"),
    };
    let is_supported = blocks(value).all(|item| item == "" || supported.iter().any(|allowed| item == allowed));
    r.refuse_if(!is_supported, key, &format!("remove it, or use: {}", supported.join(", ")));
}

fn network_mode(r: &mut Report, group: &TaskGroup, mode: &str) {
    let group_mode = group.network().map_or(NetworkMode::Host, |n| n.network_mode());
    let is_supported = match mode {
        "host" => true,
        "none" => group_mode == NetworkMode::None,
        "bridge" => matches!(group_mode, NetworkMode::Host | NetworkMode::Bridge),
        name => is_valid_name(name) && group_mode != NetworkMode::None,
    };
    r.refuse_if(!is_supported, "network_mode", "use \"host\", the mode of the group's network, or the name of a CNI network");
}

/// Checks the `mount` blocks of a task without an image, which can only have whole named volumes.
pub(super) fn named_volumes(r: &mut Report, mounts: &Value) {
    for block in blocks(mounts) {
        r.within("mount", |r| {
            let is_named = is_volume(block) && block.get("source").and_then(Value::as_str).is_some_and(is_valid_name);
            r.refuse_if(!is_named, "source", "name a volume, with type = \"volume\"; for a path, use the group's volume and volume_mount");
            for options in block.get("volume_options").into_iter().flat_map(blocks) {
                r.within("volume_options", |r| refuse_unknown_keys(r, options, &["access_mode", "chown"]));
            }
            mount(r, block);
        });
    }
}

fn volume(r: &mut Report, block: &Value) {
    let source = block.get("source").and_then(Value::as_str).unwrap_or_default();
    let is_valid = source.is_empty() || source.contains("${") || is_valid_name(source);
    r.refuse_if(!is_valid, "source", "a volume name has letters, digits, '_', '.' and '-'; for a path, set type to \"bind\"");
    for options in block.get("volume_options").into_iter().flat_map(blocks) {
        r.within("volume_options", |r| {
            refuse_unknown_keys(r, options, &["no_copy", "driver_config", "subpath", "files", "access_mode", "chown"])
        });
        let is_unset_or = |key: &str, is_valid: &dyn Fn(&str) -> bool| {
            options.get(key).is_none_or(|value| value.is_null() || value.as_str().is_some_and(is_valid))
        };
        let is_named = !source.is_empty() && !is_network_volume(block);
        r.refuse_if(
            !is_unset_or("subpath", &|path| is_named && is_subpath(path)),
            "subpath",
            "write a relative path in a named volume of the node",
        );
        r.refuse_if(
            !is_unset_or("access_mode", &|_| is_named && !source.contains("${") && crate::data_volume::is_shared_mount(block)),
            "access_mode",
            "only \"single-node-multi-writer\" can be set, for a named volume of the node with a fixed name",
        );
        r.refuse_if(
            options.get("chown").is_some_and(|value| !(value.is_null() || value.is_boolean() && is_named)),
            "chown",
            "write true or false, for a named volume of the node",
        );
        let is_usable = |image: &str| UploadRef::image(image).is_some() && volume_option(block, "subpath").is_some();
        r.refuse_if(!is_unset_or("files", &is_usable), "files", "name an image from floe image push files:PATH, and set subpath");
        let mut driver = options.get("driver_config").into_iter().flat_map(blocks).filter_map(Value::as_object).flatten();
        let is_local = driver.all(|(key, value)| {
            value.is_null() || (key == "name" && value == "local") || (key == "options" && blocks(value).all(Value::is_object))
        });
        r.refuse_if(
            !is_local,
            "driver_config",
            "only the driver \"local\" and its options are supported; for other storage, use a CSI volume",
        );
    }
    if is_network_volume(block) {
        r.within("driver_config", |r| NetworkVolume::of(block).err().iter().for_each(|error| r.refuse_if(true, "options", error)));
    }
}

fn refuse_unknown_keys(r: &mut Report, block: &Value, keys: &[&str]) {
    let fields = block.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    fields.filter(|(key, _)| !keys.contains(&key.as_str())).for_each(|(key, _)| r.refuse_if(true, &quoted_key(key), "remove it"));
}

fn mount(r: &mut Report, block: &Value) {
    let allowed_keys: &[&str] = match block.get("type").and_then(Value::as_str) {
        Some("bind") => &["type", "source", "target", "readonly", "bind_options"],
        Some("tmpfs") => &["type", "target", "readonly", "tmpfs_options"],
        None | Some("" | "volume") => {
            volume(r, block);
            &["type", "source", "target", "readonly", "volume_options"]
        }
        Some(other) => return r.refuse_if(true, &format!("type {}", quoted(other)), "use \"bind\", \"volume\" or \"tmpfs\""),
    };
    refuse_unknown_keys(r, block, allowed_keys);
    let is_empty = block.get("type") == Some(&Value::from("tmpfs")) && block.get("readonly") == Some(&Value::Bool(true));
    r.refuse_if(is_empty, "readonly", "a read-only tmpfs would always be empty; remove it");
    for options in block.get("bind_options").into_iter().flat_map(blocks) {
        r.within("bind_options", |r| refuse_unknown_keys(r, options, &["propagation"]));
        let is_host_path = block.get("source").and_then(Value::as_str).is_some_and(|source| source.starts_with(['/', '$']));
        let is_supported = match propagation(block) {
            "shared" | "rshared" => is_host_path,
            other => ["", "private", "rprivate", "slave", "rslave"].contains(&other),
        };
        r.refuse_if(!is_supported, "propagation", "use rprivate, rslave or, for a host path, rshared");
    }
    for options in block.get("tmpfs_options").into_iter().flat_map(blocks) {
        r.within("tmpfs_options", |r| refuse_unknown_keys(r, options, &["size", "mode"]));
    }
}
