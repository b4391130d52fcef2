//! Validates the `config` block of the built-in drivers. External drivers validate their own.

mod coerce;
mod keys;

use super::{MAX_ARGUMENT_BYTES, MAX_LIST};
use crate::{
    Task, Value,
    container::{blocks, capabilities, logging::Logging},
    report::{Report, quoted},
    resources::{DEFAULT_MEMORY_MB, Resources},
    wire::nearest,
};
use keys::{ACCELERATORS, DRIVE_INTERFACES, IMAGE_DRIVERS, Kind};
use std::collections::BTreeMap;

impl Task {
    /// Converts the values of `config` to the types that the driver expects.
    pub(crate) fn coerce_config(&mut self) {
        coerce::coerce_config(self);
    }

    /// Whether the node must fetch an image or Nix packages before the task can run.
    pub fn needs_fetch(&self) -> bool {
        runs_images(&self.driver) || self.driver == "nix"
    }
}

/// Maximum `oom_score_adj`, which makes a task the OOM killer's first choice.
const MAX_OOM_SCORE_ADJ: i64 = 1_000;

/// The built-in drivers. Any other name refers to an external driver.
pub const BUILTIN_DRIVERS: &[&str] = &["exec", "raw_exec", "nix", "java", "qemu", "wasm", "wasm.spin", "docker", "podman", "oci"];

/// Whether a driver runs container images.
pub fn runs_images(driver: &str) -> bool {
    IMAGE_DRIVERS.contains(&driver)
}

/// Whether a driver's tasks can mount named volumes.
pub fn has_named_volumes(driver: &str) -> bool {
    runs_images(driver) || driver == "nix"
}

/// Warns if the driver name looks like a typo of a built-in driver. This is not an error, since an external driver may have any name.
pub fn name(report: &mut Report, driver: &str) {
    // Names of up to three letters are within edit distance of any three-letter driver name, so skip them.
    if driver.len() > 3
        && !BUILTIN_DRIVERS.contains(&driver)
        && let Some(suggestion) = nearest(driver, BUILTIN_DRIVERS)
    {
        report.warn(format_args!(
            "driver {} is not built in; did you mean {suggestion:?}? The task will only be placed on nodes with a driver of that name",
            quoted(driver)
        ));
    }
}

pub fn config(report: &mut Report, driver: &str, config: &BTreeMap<String, Value>) {
    let Some(known) = keys::for_driver(driver) else { return };
    report.within("config", |r| {
        if runs_images(driver) && config.contains_key(crate::container::BUILD_KEY) {
            return r.error("only floe deploy builds images; use that, or replace build with an image from floe image push or, in a flake, from dockerTools");
        }
        for (key, value) in config {
            match known.iter().find(|(name, _)| name == key) {
                Some((_, kind)) => check_type(r, key, *kind, value),
                None => unknown_key(r, driver, key, known),
            }
        }
        if let Some(score) = config.get("oom_score_adj").and_then(Value::as_i64)
            && !(0..=MAX_OOM_SCORE_ADJ).contains(&score)
        {
            r.error(format_args!("oom_score_adj ({score}) must be 0 to {MAX_OOM_SCORE_ADJ}; the node's own processes come first"));
        }
        container(r, config);
        match driver {
            "java" => java(r, config),
            "qemu" => return qemu(r, config),
            "wasm" => return wasm(r, config),
            "wasm.spin" if is_missing(config.get("app")) => {
                return r.error("app is missing; name a manifest, for example \"local/spin.toml\", or a registry reference");
            }
            "wasm.spin" => return,
            driver if runs_images(driver) => return image(r, config.get("image")),
            _ => command(r, config.get("command")),
        }
        if driver == "nix" {
            packages(r, config.get("packages"));
        }
        for (field, allowed) in [("pid_mode", &["private", "host"]), ("ipc_mode", &["private", "host"])] {
            if let Some(Value::String(text)) = config.get(field).filter(|_| driver != "raw_exec") {
                r.one_of(field, text, allowed);
            }
        }
    });
}

/// Checks container settings for values that no node could accept, and for settings without effect.
fn container(report: &mut Report, config: &BTreeMap<String, Value>) {
    let added = config.get("cap_add").into_iter().flat_map(blocks).filter_map(Value::as_str);
    for name in added.filter(|name| !name.contains("${") && !capabilities::is_known(name)) {
        report.error(format_args!("cap_add: {} is not a Linux capability; use a name such as \"NET_ADMIN\"", quoted(name)));
    }
    let addresses = ["ipv4_address", "ipv6_address", "static_ips"].into_iter().filter_map(|key| config.get(key)).flat_map(blocks);
    for text in addresses.filter_map(Value::as_str).filter(|text| !text.is_empty() && !text.contains("${")) {
        if text.parse::<std::net::IpAddr>().is_err() {
            report.error(format_args!("{} is not an IP address; write for example \"192.0.2.9\"", quoted(text)));
        }
    }
    if let Some(list) = config.get("cpuset_cpus").and_then(Value::as_str).filter(|list| crate::node::parse_core_list(list).is_err()) {
        report.error(format_args!("cpuset_cpus {} is not a list of cores; write for example \"0,2-3\"", quoted(list)));
    }
    for option in config.get("logging").and_then(|block| Logging::parse(block).ok()).into_iter().flat_map(|(_, unused)| unused) {
        report.warn(format_args!("logging: option {} has no effect; remove it", quoted(&option)));
    }
    if config.contains_key("container_exists_attempts") {
        report.warn("container_exists_attempts has no effect, because there is no container engine; remove it");
    }
    if config.contains_key("network_aliases") {
        report.warn("network_aliases resolve in other allocations only if the CNI network has a DNS plugin; prefer a service");
    }
}

fn unknown_key(report: &mut Report, driver: &str, key: &str, known: &[(&str, Kind)]) {
    let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
    match nearest(key, &names) {
        Some(suggestion) => report.error(format_args!("{} is unknown to driver {driver:?}; did you mean {suggestion:?}?", quoted(key))),
        None => report.error(format_args!("{} is unknown to driver {driver:?}; use one of: {}", quoted(key), names.join(", "))),
    }
}

fn command(report: &mut Report, value: Option<&Value>) {
    match value {
        None | Some(Value::Null) => report.error("command is missing; name the program to run, for example \"/bin/sleep\""),
        Some(Value::String(s)) if s.is_empty() => report.error("command is empty; name the program to run, for example \"/bin/sleep\""),
        Some(_) => {}
    }
}

/// Checks `memory_hard_limit` of container tasks. Rejecting it here avoids a failure on the node after the old allocation has stopped.
pub fn memory(report: &mut Report, task: &Task) {
    let limit = task.config.get("memory_hard_limit").and_then(Value::as_i64).filter(|mb| runs_images(&task.driver) && *mb != 0);
    let reserved = task.resources.as_ref().map_or(DEFAULT_MEMORY_MB, Resources::memory_mb);
    if let Some(limit) = limit.filter(|mb| *mb < reserved) {
        report.error(format_args!("config: memory_hard_limit ({limit} MB) must be at least memory ({reserved} MB); raise it or remove it"));
    }
}

/// Whether a value is absent, `null` or the empty string.
fn is_missing(value: Option<&Value>) -> bool {
    matches!(value, None | Some(Value::Null)) || value.and_then(Value::as_str) == Some("")
}

fn java(report: &mut Report, config: &BTreeMap<String, Value>) {
    if is_missing(config.get("jar_path")) && is_missing(config.get("class")) {
        report.error("jar_path is missing; name a jar, for example \"local/app.jar\", or a class and its class_path");
    }
}

fn qemu(report: &mut Report, config: &BTreeMap<String, Value>) {
    if is_missing(config.get("image_path")) {
        report.error("image_path is missing; name the image of a disk, for example \"local/disk.qcow2\"");
    }
    for (field, allowed) in [("accelerator", ACCELERATORS), ("drive_interface", DRIVE_INTERFACES)] {
        if let Some(Value::String(text)) = config.get(field).filter(|value| !is_missing(Some(value))) {
            report.one_of(field, text, allowed);
        }
    }
    let emulator = config.get("emulator").and_then(Value::as_str).filter(|name| !name.is_empty());
    if let Some(name) = emulator.filter(|name| !is_emulator(name)) {
        report.error(format_args!("emulator {} must be one of qemu's programs, for example \"qemu-system-x86_64\"", quoted(name)));
    }
}

fn wasm(report: &mut Report, config: &BTreeMap<String, Value>) {
    if !is_missing(config.get("http_port")) && config.get("args").and_then(Value::as_array).is_some_and(|args| !args.is_empty()) {
        report.error("args and http_port are mutually exclusive: a wasi:http component takes no arguments; use env");
    }
    match (is_missing(config.get("module")), is_missing(config.get("image"))) {
        (true, true) => report.error("module is missing; name a module or component, for example \"local/app.wasm\", or an image of one"),
        (false, false) => report.error("module and image are mutually exclusive; remove one of them"),
        _ => {}
    }
}

/// Whether `name` is a `qemu-system-*` binary name, so that it cannot select a path or another program on the node.
fn is_emulator(name: &str) -> bool {
    let machine = name.strip_prefix("qemu-system-").unwrap_or_default();
    !machine.is_empty() && machine.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-')
}

/// Checks that each Nix package is a store path or an installable (a flake reference with a package name).
fn packages(report: &mut Report, value: Option<&Value>) {
    for package in value.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str) {
        let names_flake = package.find([':', '#']).is_some_and(|at| at > 0) && !package.starts_with(['.', '-']);
        // Accept a leading variable, which is only resolved on the node.
        if !names_flake && !package.starts_with('/') && !package.starts_with("${") {
            report.error(format_args!(
                "packages: {} must be a store path, or a flake with one of its packages, for example \"nixpkgs#hello\"",
                quoted(package)
            ));
        }
    }
}

fn image(report: &mut Report, value: Option<&Value>) {
    match value {
        None | Some(Value::Null) => report.error("image is missing; name one, for example \"docker.io/library/nginx:1.29\""),
        Some(Value::String(s)) if s.is_empty() => report.error("image is empty; name one, for example \"docker.io/library/nginx:1.29\""),
        Some(_) => {}
    }
}

/// Checks that a value has its key's type. `null` is the same as absent.
fn check_type(report: &mut Report, key: &str, kind: Kind, value: &Value) {
    match (kind, value) {
        (_, Value::Null) => {}
        (Kind::Text, Value::String(s)) => argument(report, key, s),
        (Kind::TextList, Value::Array(items)) if items.len() > MAX_LIST => {
            report.error(format_args!("{key} may have at most {MAX_LIST} items (there are {}); pass a file instead", items.len()));
        }
        (Kind::TextList, Value::Array(items)) => {
            for (i, item) in items.iter().enumerate() {
                match item {
                    Value::String(s) => argument(report, key, s),
                    other => report.error(format_args!("{key}: item {} must be text ({}); put it in quotes", i + 1, describe_type(other))),
                }
            }
        }
        (Kind::Integer, Value::Number(n)) if n.is_i64() => {}
        (Kind::Flag, Value::Bool(_)) | (Kind::Blocks, Value::Object(_)) => {}
        (Kind::Size, Value::Number(n)) if n.is_u64() => {}
        (Kind::Size, Value::String(s)) => argument(report, key, s),
        (Kind::Blocks, Value::Array(items)) if items.len() <= MAX_LIST && items.iter().all(Value::is_object) => {}
        (Kind::Devices, Value::Array(items)) if items.iter().all(Value::is_string) => check_type(report, key, Kind::TextList, value),
        (Kind::Devices, _) => check_type(report, key, Kind::Blocks, value),
        (Kind::TextMap, Value::Object(map)) => text_map(report, key, map),
        (Kind::Ports, Value::Object(map)) => ports(report, key, map),
        // A single block may arrive as a list of one.
        (Kind::TextMap, Value::Array(items)) if items.len() == 1 && items.iter().all(Value::is_object) => {
            items.iter().filter_map(Value::as_object).for_each(|map| text_map(report, key, map));
        }
        (Kind::Ports, Value::Array(items)) if items.len() <= 1 && items.iter().all(Value::is_object) => {
            items.iter().filter_map(Value::as_object).for_each(|map| ports(report, key, map));
        }
        (kind, other) => {
            let expected = match kind {
                Kind::Text => "text",
                Kind::TextList => "a list of strings",
                Kind::Integer => "a whole number",
                Kind::Flag => "true or false",
                Kind::Size => "a number of bytes, or a string such as \"64m\"",
                Kind::TextMap => "a map of strings",
                Kind::Ports => "a map of port numbers",
                Kind::Blocks | Kind::Devices => "a block, or at most 1000 of them",
            };
            report.error(format_args!("{key} must be {expected} ({}); rewrite it", describe_type(other)));
        }
    }
}

fn text_map(report: &mut Report, key: &str, map: &serde_json::Map<String, Value>) {
    for (k, item) in map.iter().filter(|(_, v)| !v.is_string()) {
        report.error(format_args!("{key}: {} must be text ({}); put it in quotes", quoted(k), describe_type(item)));
    }
}

fn ports(report: &mut Report, key: &str, map: &serde_json::Map<String, Value>) {
    for (label, port) in map.iter().filter(|(_, port)| port_number(port).is_none()) {
        report.error(format_args!("{key}: {} must be a port number, 1 to 65535 ({}); rewrite it", quoted(label), describe_type(port)));
    }
}

/// Parses a port given as a number or a string.
pub fn port_number(value: &Value) -> Option<u16> {
    let mut value = value.clone();
    coerce::restore_integers(&mut value);
    let number = match value {
        Value::String(text) => text.parse().ok(),
        other => other.as_u64().and_then(|n| u16::try_from(n).ok()),
    };
    number.filter(|port| *port > 0)
}

fn argument(report: &mut Report, key: &str, text: &str) {
    if text.contains('\0') {
        report.error(format_args!("{key}: {} must not contain NUL; remove it", quoted(text)));
    }
    if text.len() > MAX_ARGUMENT_BYTES {
        report.error(format_args!("{key} must be at most {MAX_ARGUMENT_BYTES} bytes per item (it is {}); pass a file instead", text.len()));
    }
}

fn describe_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "it is null",
        Value::Bool(_) => "it is true or false",
        Value::Number(_) => "it is a number",
        Value::String(_) => "it is text",
        Value::Array(_) => "it is a list",
        Value::Object(_) => "it is a block",
    }
}
