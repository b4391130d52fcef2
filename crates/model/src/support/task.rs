//! Unsupported features of a task.

use super::{group::consul_block, image, service, volume};
use crate::{
    Nanos, Task, TaskGroup, Value,
    artifact::{self, SourceError},
    report::{Report, labelled, quoted},
    resources::Resources,
    task::{LogConfig, TaskArtifact, Template, Vault, WorkloadIdentity},
    validate::{BUILTIN_DRIVERS, runs_images},
};

pub(super) fn task(r: &mut Report, group: &TaskGroup, task: &Task) {
    let Task {
        // Supported.
        name: _,
        user: _,
        constraints: _,
        affinities: _,
        env: _,
        meta: _,
        kill_timeout: _,
        kill_signal: _,
        restart_policy: _,
        lifecycle: _,
        after: _,
        leader: _,
        shutdown_delay: _,
        actions: _,
        // Checked below.
        driver,
        config: _,
        services,
        resources: amounts,
        log_config,
        templates,
        artifacts,
        vault,
        consul,
        dispatch_payload: _,
        volume_mounts,
        csi_plugin_config,
        kind,
        scaling_policies,
        secrets,
        identity,
        identities,
        schedule,
    } = task;
    r.within("config", |r| driver_config(r, group, task));
    for (i, s) in services.iter().enumerate() {
        r.within(labelled("service", &s.name, i), |r| service::service(r, s));
    }
    amounts.iter().for_each(|a| r.within("resources", |r| resources(r, driver, a)));
    log_config.iter().for_each(|l| r.within("logs", |r| logs(r, l)));
    for (i, t) in templates.iter().enumerate() {
        r.within(labelled("template", &t.dest_path, i), |r| template(r, t));
    }
    for (i, a) in artifacts.iter().enumerate() {
        r.within(labelled("artifact", &a.getter_source, i), |r| artifact(r, a));
    }
    vault.iter().for_each(|v| r.within("vault", |r| vault_block(r, v)));
    consul_block(r, consul.as_ref());
    for (i, m) in volume_mounts.iter().enumerate() {
        let read_only = group.volumes.get(&m.volume).is_some_and(|v| v.read_only || v.access_mode.ends_with("reader-only"));
        r.within(labelled("volume_mount", &m.volume, i), |r| volume::mount(r, driver, read_only, m));
    }
    let has_mounts = runs_images(driver) || ["exec", "nix", "java"].contains(&driver.as_str());
    r.refuse_if(csi_plugin_config.is_some() && !has_mounts, "csi_plugin", "a plugin needs its own file system; use docker, nix or exec");
    r.refuse_if(!kind.is_empty(), "kind", "");
    r.ignore_if(!scaling_policies.is_empty(), "scaling", "floe does not recommend task sizes; set cpu and memory");
    for (i, s) in secrets.iter().enumerate() {
        let is_plugin = !["nomad", "vault"].contains(&s.provider.as_str());
        r.within(labelled("secret", &s.name, i), |r| r.refuse_if(is_plugin, "provider plugins", "use \"nomad\" or \"vault\""));
    }
    for (i, w) in identity.iter().chain(identities).enumerate() {
        r.within(labelled("identity", &w.name, i), |r| workload_identity(r, w));
    }
    r.refuse_if(schedule.is_some(), "schedule", "");
}

/// Whether a container in the host network adds `NET_BIND_SERVICE`, which is ineffective there outside the host's user namespace.
fn wants_host_low_ports(group: &TaskGroup, task: &Task, added: &Value) -> bool {
    let is_container = runs_images(&task.driver) || ["exec", "nix", "java"].contains(&task.driver.as_str());
    let mut names = added.as_array().into_iter().flatten().filter_map(Value::as_str);
    is_container
        && task.config.get("privileged") != Some(&Value::Bool(true))
        && !crate::container_network::is_isolated(group, task)
        && !group.network().is_some_and(|n| n.reserved_ports.iter().any(|port| port.value < 1024))
        && !names.clone().any(crate::container::capabilities::is_restricted)
        && names.any(|name| crate::task::capability_name(name) == "NET_BIND_SERVICE")
}

/// Checks the `config` keys of built-in drivers. For other drivers, placement reports when no node has them.
fn driver_config(r: &mut Report, group: &TaskGroup, task: &Task) {
    for (key, value) in task.config.iter().filter(|(_, v)| !v.is_null()) {
        match (task.driver.as_str(), key.as_str()) {
            (_, "cap_add") if task.wants_host_users() => {}
            (_, "cap_add") if wants_host_low_ports(group, task, value) => {
                let remedy = "declare the port as a static port of the group, or set the group's network mode to \"bridge\"";
                r.refuse_if(true, key, &format!("NET_BIND_SERVICE has no effect in host network mode; {remedy}"));
            }
            ("exec" | "raw_exec" | "nix", "command" | "args" | "work_dir") | ("nix", "packages" | "fetch_timeout" | "closure") => {}
            ("java", "jar_path" | "class" | "class_path" | "jvm_options" | "args" | "work_dir") => {}
            (
                "qemu",
                "image_path" | "accelerator" | "drive_interface" | "machine_type" | "emulator" | "args" | "port_map" | "graceful_shutdown",
            ) => {}
            ("wasm", "module" | "args" | "options" | "image" | "auth" | "force_pull" | "image_pull_timeout") => {}
            ("wasm" | "wasm.spin", "http_port") => {
                let label = value.as_str().unwrap_or_default();
                if !group.network().is_some_and(|network| network.ports().any(|port| port.label == label)) {
                    r.error(format_args!("http_port {} is not a port label; declare it in the group's network", quoted(label)));
                }
            }
            ("qemu", "guest_agent") => {}
            ("exec" | "nix" | "java", "pid_mode" | "ipc_mode" | "ulimit" | "cpu_hard_limit" | "cpu_cfs_period" | "oom_score_adj") => {}
            ("raw_exec", "oom_score_adj" | "denied_envvars") => {}
            ("exec" | "nix" | "java", "cap_add" | "cap_drop") => {}
            ("nix", "mount") => image::named_volumes(r, value),
            ("nix", "bind" | "bind_read_only") => r.refuse_if(true, key, "use the group's volume and the task's volume_mount"),
            ("nix", "nixpkgs") => r.refuse_if(true, key, "name the flake at each package, as in \"nixpkgs#hello\""),
            ("exec" | "raw_exec", _) => r.refuse_if(true, &quoted_key(key), "remove it"),
            (driver, key) if runs_images(driver) => image::key(r, group, task, (key, value)),
            _ => {}
        }
    }
}

/// Formats a key for a message: bare if it is a short identifier, otherwise quoted.
pub(super) fn quoted_key(key: &str) -> String {
    let is_identifier = key.len() <= 32 && key.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    if is_identifier { key.to_owned() } else { quoted(key) }
}

fn resources(r: &mut Report, driver: &str, resources: &Resources) {
    let Resources { cpu: _, memory_mb: _, memory_max_mb: _, cores, disk_mb, networks, devices, numa, secrets_mb: _, iops } = resources;
    let is_set = |n: &Option<i64>| n.is_some_and(|n| n != 0);
    r.ignore_if(is_set(disk_mb), "disk", "use the group's ephemeral_disk");
    r.refuse_if(!networks.is_empty(), "network", "put it into the group");
    // A `raw_exec` process has no isolated `/dev`, so devices can be neither granted to it nor hidden from it.
    for (i, d) in devices.iter().enumerate().filter(|_| driver == "raw_exec") {
        r.refuse_if(true, &labelled("device", &d.name, i), "driver raw_exec sees all devices of the node; use exec");
    }
    let is_builtin = BUILTIN_DRIVERS.contains(&driver);
    for (i, d) in devices.iter().enumerate().filter(|_| !is_builtin) {
        r.refuse_if(true, &labelled("device", &d.name, i), "only built-in drivers receive devices; list them in config");
    }
    r.refuse_if(is_set(cores) && !is_builtin, "cores", "only built-in drivers pin a task to cores; use cpu");
    r.refuse_if(numa.is_some(), "numa", "");
    r.ignore_if(is_set(iops), "iops", "disk operations are not limited; remove it");
}

fn logs(r: &mut Report, logs: &LogConfig) {
    let LogConfig { max_files: _, max_file_size_mb: _, disabled: _, enabled } = logs;
    r.refuse_if(enabled.is_some(), "enabled", "use disabled");
}

fn artifact(r: &mut Report, a: &TaskArtifact) {
    let TaskArtifact {
        // Supported.
        getter_headers: _,
        getter_mode: _,
        relative_dest: _,
        chown: _,
        // Checked below.
        getter_source,
        getter_options,
        getter_insecure,
    } = a;
    if let Err(SourceError::Unsupported { what, remedy }) = artifact::parse(getter_source, getter_options) {
        r.refuse_if(true, &what, remedy);
    }
    r.refuse_if(*getter_insecure == Some(true), "insecure", "the server's certificate is always verified; set a checksum and use http");
}

fn vault_block(r: &mut Report, vault: &Vault) {
    let Vault {
        // Supported.
        role: _,
        namespace: _,
        env: _,
        disable_file: _,
        change_mode: _,
        change_signal: _,
        allow_token_expiration: _,
        // Validation warns that it has no effect.
        policies: _,
        // Checked below.
        cluster,
    } = vault;
    r.refuse_if(!matches!(cluster.as_str(), "" | "default"), "cluster", "agents have one Vault; remove it");
}

fn workload_identity(r: &mut Report, identity: &WorkloadIdentity) {
    let WorkloadIdentity {
        // Supported.
        name: _,
        audience: _,
        change_mode: _,
        change_signal: _,
        env: _,
        file: _,
        filepath: _,
        ttl: _,
        // Checked below.
        service_name,
        extra_claims,
    } = identity;
    r.refuse_if(!service_name.is_empty(), "service_name", "identities belong to tasks; remove it");
    r.refuse_if(!extra_claims.is_empty(), "extra_claims", "namespaces define no claims; remove it");
}

fn template(r: &mut Report, t: &Template) {
    let Template {
        // Supported.
        source_path: _,
        dest_path: _,
        embedded_tmpl: _,
        perms: _,
        uid: _,
        gid: _,
        left_delim: _,
        right_delim: _,
        envvars: _,
        change_signal: _,
        once: _,
        splay: _,
        wait: _,
        err_missing_key: _,
        change_mode: _,
        change_script: _,
        // Checked below.
        vault_grace,
    } = t;
    r.ignore_if(vault_grace.is_some_and(|g| g != Nanos::ZERO), "vault_grace", "it is obsolete; remove it");
}
