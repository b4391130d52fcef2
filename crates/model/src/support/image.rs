//! What floe does with the `config` of images, key by key. Keys that only one of the drivers has are refused at the others.

use super::task::quoted_key;
use crate::{
    TaskGroup, Value,
    network::NetworkMode,
    report::{Report, quoted},
    task::refused_capability,
};

/// Looks at one key with its value.
pub(super) fn key(r: &mut Report, group: &TaskGroup, driver: &str, (key, value): (&str, &Value)) {
    match key {
        "image" | "command" | "args" | "entrypoint" | "hostname" | "readonly_rootfs" | "cap_drop" | "ulimit" | "shm_size" | "sysctl"
        | "tmpfs" | "dns_servers" | "dns_search_domains" | "dns_options" | "extra_hosts" | "auth" | "image_pull_timeout" | "force_pull"
        | "pids_limit" | "cpu_hard_limit" | "cpu_cfs_period" | "memory_hard_limit" | "group_add" | "labels" | "init" | "privileged"
        | "oom_score_adj" | "auth_soft_fail" => {}
        "cap_add" => capabilities(r, key, value, (false, "more are available with userns_mode = \"host\", if the node allows it")),
        "volumes" => {
            let literal = blocks(value).filter_map(Value::as_str).filter(|text| !text.contains("${"));
            literal.filter_map(|text| crate::bind_mount::BindMount::parse(text).err()).for_each(|why| r.refuse_if(true, key, &why));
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
            .for_each(|block| r.within(key, |r| known(r, block, &["host_path", "container_path", "cgroup_permissions"]))),
        "ports" => {
            let of_node = group.network().filter(|n| n.network_mode() == NetworkMode::Host).into_iter().flat_map(|n| n.ports());
            let mut named = of_node.filter(|port| blocks(value).any(|label| *label == port.label));
            let why = "ports cannot be mapped in host network mode; set the mode of the group's network to \"bridge\", or remove to";
            r.refuse_if(named.any(|port| port.to > 0 && port.to != port.value), key, why);
        }
        "network_mode" => {
            let mode = match group.network().map_or(NetworkMode::Host, |n| n.network_mode()) {
                NetworkMode::Host => "host",
                NetworkMode::Bridge => "bridge",
                NetworkMode::None => "none",
                NetworkMode::Cni(_) | NetworkMode::Unknown(_) => "",
            };
            // A single container of a host-mode group can be on the bridge as long as there are no ports to map.
            let is_bridged_alone = value == "bridge" && mode == "host" && group.network().is_none_or(|n| n.ports().next().is_none());
            r.refuse_if(value != mode && !is_bridged_alone, key, "the task is in the network of its group; set its mode there");
        }
        "interactive" | "tty" => r.refuse_if(*value != Value::Bool(false), key, "remove it"),
        "pid_mode" | "ipc_mode" | "uts_mode" => {
            r.refuse_if(value != "private" && value != "host", key, "use \"private\" or, where the node allows it, \"host\"");
        }
        "userns" | "userns_mode" => {
            let is_known = ["private", "auto", "host"].iter().any(|mode| value == mode);
            r.refuse_if(!is_known, key, "each task has its own user namespace; remove it, or use \"host\" where the node allows it");
        }
        "cgroupns" => r.refuse_if(value != "private", key, "each task has its own; set it to \"private\" or remove it"),
        "healthchecks" => {
            let is_off = blocks(value).all(|block| block.get("disable") == Some(&Value::Bool(true)));
            r.refuse_if(!is_off, key, "image health checks are not run; use a service check");
        }
        "logging" => r.refuse_if(
            true,
            key,
            "floe collects the output itself: set rotation in the task's logs block, and forwarding in the client configuration",
        ),
        "security_opt" => {
            let is_so =
                |option: &Value| ["no-new-privileges", "no-new-privileges:true", "no-new-privileges=true"].iter().any(|o| option == o);
            let all_are = value.as_array().is_some_and(|options| options.iter().all(is_so));
            r.refuse_if(!all_are, key, "the task sandbox is fixed; only \"no-new-privileges\" is accepted, and it is already the default");
        }
        "load" => r.refuse_if(true, key, "set image to \"docker-archive:\" and the file's path"),
        "port_map" => r.refuse_if(true, key, "set \"to\" on the ports of the group's network"),
        key => r.refuse_if(true, &quoted_key(key), "remove it"),
    }
}

/// Names of capabilities that a task may be given.
pub(super) fn capabilities(r: &mut Report, key: &str, value: &Value, (host_users, remedy): (bool, &str)) {
    let names = value.as_array().into_iter().flatten().filter_map(Value::as_str).filter(|name| !name.contains("${"));
    if let Some(why) = names.into_iter().find_map(|name| refused_capability(name, host_users)) {
        r.refuse_if(true, key, &format!("{why}; {remedy}"));
    }
}

/// A block, or each of a list of blocks.
fn blocks(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice).iter()
}

fn known(r: &mut Report, block: &Value, keys: &[&str]) {
    let fields = block.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    fields.filter(|(key, _)| !keys.contains(&key.as_str())).for_each(|(key, _)| r.refuse_if(true, &quoted_key(key), "remove it"));
}

fn mount(r: &mut Report, block: &Value) {
    let own: &[&str] = match block.get("type").and_then(Value::as_str) {
        Some("bind") => &["type", "source", "target", "readonly", "bind_options"],
        Some("tmpfs") => &["type", "target", "readonly", "tmpfs_options"],
        None | Some("" | "volume") => {
            return r.refuse_if(true, "type", "there are no container engine volumes; use the group's volume and a volume_mount");
        }
        Some(other) => return r.refuse_if(true, &format!("type {}", quoted(other)), "use \"bind\" or \"tmpfs\""),
    };
    known(r, block, own);
    let is_empty = block.get("type") == Some(&Value::from("tmpfs")) && block.get("readonly") == Some(&Value::Bool(true));
    r.refuse_if(is_empty, "readonly", "a read-only tmpfs would always be empty; remove it");
    for options in block.get("bind_options").into_iter().flat_map(blocks) {
        r.within("bind_options", |r| known(r, options, &["propagation"]));
        let propagation = options.get("propagation").and_then(Value::as_str).unwrap_or_default();
        r.refuse_if(
            !["", "private", "rprivate", "slave", "rslave"].contains(&propagation),
            "propagation",
            "use a volume_mount with propagation_mode",
        );
    }
    for options in block.get("tmpfs_options").into_iter().flat_map(blocks) {
        r.within("tmpfs_options", |r| known(r, options, &["size", "mode"]));
    }
}
