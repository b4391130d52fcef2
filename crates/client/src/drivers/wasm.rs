//! The `wasm` driver: runs a WebAssembly module or component with the host's wasmtime, in a container like that of `exec`.
//!
//! The module gets the container's environment and network, and access to the task's directories.

use super::{
    config_string, config_strings,
    executable::{self, Executable},
    wasm_file,
};
use floe_model::{StringMap, Value};
use floe_runtime::TaskSpec;
use floe_tasks::env::{TaskEnv, host_and_port};
use std::{collections::BTreeMap, path::Path};

/// The driver's name in jobs.
pub(crate) const NAME: &str = "wasm";
/// The argument that prints the version.
pub(super) const VERSION_ARG: &str = "--version";
/// The executable's name.
const WASMTIME: &str = "wasmtime";
/// wasmtime's memory allowance on top of the module's memory, in bytes. It is needed to compile the module.
const MEMORY_OVERHEAD_BYTES: u64 = 128 << 20;
/// WASI permissions beyond the defaults of `wasmtime run`: reading the environment and using the network.
const WASI_PERMISSIONS: [&str; 3] = ["inherit-env=y", "inherit-network=y", "allow-ip-name-lookup=y"];

/// Locates the host's wasmtime.
///
/// # Errors
/// Why tasks cannot use wasmtime, and how to fix that.
pub(super) fn find() -> Result<Executable, String> {
    let executable = Executable::find(WASMTIME).ok_or("there is no wasmtime on this node: install it, or put it into the agent's PATH")?;
    executable::require_visible(executable, WASMTIME)
}

/// Parses `wasmtime 48.0.8 (a0b1c2d3e 2026-10-29)`.
pub(super) fn attributes(output: &str) -> Option<StringMap> {
    let version = output.strip_prefix(WASMTIME)?.split_whitespace().find(|word| word.starts_with(|c: char| c.is_ascii_digit()))?;
    Some([("version".to_owned(), version.to_owned()), ("serve".to_owned(), "true".to_owned())].into())
}

/// Sets up the task to run the module that its `config` names.
///
/// # Errors
/// If the node no longer has wasmtime, or the module is unusable.
pub(crate) fn configure(spec: &mut TaskSpec, config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<(), String> {
    spec.command = find()?.host.to_string_lossy().into_owned();
    if let Some(module) = config_string(config, "module", env) {
        wasm_file::check(spec, &module, config_string(config, "http_port", env).is_some())?;
    }
    let task_dirs = spec.visible_dirs();
    let task_dirs = [task_dirs.alloc.as_path(), &task_dirs.local, &task_dirs.secrets, Path::new("/tmp")];
    let dirs: Vec<&Path> = task_dirs.into_iter().chain(spec.volumes.iter().map(|volume| volume.destination.as_path())).collect();
    let module_memory = spec.resources.memory_max_bytes.unwrap_or(spec.resources.memory_bytes);
    spec.args = arguments(config, env, &dirs, module_memory)?;
    spec.resources.memory_max_bytes = Some(module_memory.saturating_add(MEMORY_OVERHEAD_BYTES));
    Ok(())
}

/// The listen address for the `http_port` label: all addresses in the task's own network, or the allocated address in the host network.
pub(super) fn listen_address(config: &BTreeMap<String, Value>, env: &TaskEnv) -> Result<Option<String>, String> {
    let Some(label) = config_string(config, "http_port", env) else { return Ok(None) };
    let port = env.port(&label).and_then(|port| port.parse().ok());
    let port = port.ok_or_else(|| format!("config: http_port {label:?} is not a port of this allocation"))?;
    let var = |kind: &str| env.lookup(&format!("NOMAD_{kind}_{label}"));
    let host = var("IP").filter(|ip| !ip.is_empty() && var("ALLOC_IP").is_none());
    Ok(Some(host_and_port(host.unwrap_or("0.0.0.0"), port)))
}

fn arguments(config: &BTreeMap<String, Value>, env: &TaskEnv, dirs: &[&Path], memory_bytes: u64) -> Result<Vec<String>, String> {
    let module = config_string(config, "module", env).ok_or("config: module is missing")?;
    let mut args = match listen_address(config, env)? {
        // Without `cli`, a component gets neither its environment nor its directories.
        Some(address) => ["serve", "--addr", &address, "-S", "cli=y"].map(str::to_owned).to_vec(),
        None => vec!["run".to_owned()],
    };
    // Disable the compilation cache, which needs a home directory that tasks do not have.
    args.extend(["-W", &format!("max-memory-size={memory_bytes}"), "-C", "cache=n"].map(str::to_owned));
    args.extend(WASI_PERMISSIONS.iter().flat_map(|permission| ["-S".to_owned(), (*permission).to_owned()]));
    args.extend(dirs.iter().flat_map(|dir| ["--dir".to_owned(), dir.display().to_string()]));
    args.extend(config_strings(config, "options", env));
    args.push(module);
    args.extend(config_strings(config, "args", env));
    Ok(args)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn module_gets_its_dirs_and_arguments() {
        let config = serde_json::from_value(json!({ "module": "local/a.wasm", "args": ["-x"], "options": ["-S", "http"] })).unwrap();
        let args = arguments(&config, &TaskEnv::default(), &[Path::new("/local"), Path::new("/data")], 1 << 20).unwrap().join(" ");
        assert_eq!(
            args,
            "run -W max-memory-size=1048576 -C cache=n -S inherit-env=y -S inherit-network=y -S allow-ip-name-lookup=y --dir /local --dir /data -S http \
             local/a.wasm -x"
        );
    }

    #[test]
    fn old_and_new_version_formats_are_parsed() {
        let version = |output| attributes(output).and_then(|mut found| found.remove("version"));
        assert_eq!(version("wasmtime 48.0.8 (a0b1c2d3e 2026-10-29)\n").unwrap(), "48.0.8");
        assert_eq!(version("wasmtime-cli 13.0.0\n").unwrap(), "13.0.0");
        assert_eq!(version("command not found"), None);
    }
}
