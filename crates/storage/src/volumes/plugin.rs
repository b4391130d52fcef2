//! Host volume plugins: executables that the operator installs. They get the operation as an argument and its inputs in the environment,
//! and respond in JSON.
//!
//! | operation | inputs besides DHV_OPERATION, DHV_PLUGIN_DIR and DHV_VOLUMES_DIR | output |
//! |---|---|---|
//! | fingerprint | none | `{"version": "1.2.3"}` |
//! | create | DHV_NAMESPACE, DHV_VOLUME_NAME, DHV_VOLUME_ID, DHV_NODE_ID, DHV_NODE_POOL, DHV_CAPACITY_MIN_BYTES, DHV_CAPACITY_MAX_BYTES, DHV_PARAMETERS | `{"path": "/...", "bytes": 1024}` |
//! | delete | the same, and DHV_CREATED_PATH | none |
//!
//! A plugin inherits only PATH from the agent's environment.

use super::VolumeDirs;
use floe_model::{
    HostVolume, Node, Value,
    host_volume::{MKDIR, is_plugin_name, plugin_attribute},
    wire,
};
use floe_node::subprocess::{self, RunOptions};
use nix::sys::signal::Signal;
use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, time::Duration};
use tokio::process::Command;

/// The timeout for creating or deleting a volume.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for fingerprinting a plugin, which delays the agent's startup.
const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of plugins per node.
const MAX_PLUGINS: usize = 32;
/// The version of the built-in `mkdir` plugin.
const MKDIR_VERSION: &str = "1.0.0";
/// Maximum length of quoted plugin output, in characters.
const MAX_MESSAGE_CHARS: usize = 1_000;
/// The output limit and kill signal for plugins.
const RUN_OPTIONS: RunOptions = RunOptions { max_stdout_bytes: 64 << 10, kill_signal: Signal::SIGKILL };
/// The search path if the agent has no PATH.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

wire! {
    /// The output of `fingerprint`.
    struct Version {
        "version" version: String,
    }

    /// The output of `create`.
    pub(super) struct Created {
        "path" path: String,
        "bytes" bytes: i64,
    }
}

/// Creates a volume, or updates an existing one.
pub(super) async fn create(dirs: &VolumeDirs, volume: &HostVolume) -> Result<Created, String> {
    let output = run(dirs, &volume.plugin_id, "create", &volume_env(volume), OPERATION_TIMEOUT).await?;
    let created = wire::from_slice::<Created>(output.as_bytes());
    let created =
        created.map_err(|e| format!("plugin {:?} did not return {{\"path\": ..., \"bytes\": ...}}: {e}", volume.plugin_id))?.value;
    if created.path.starts_with('/') {
        Ok(created)
    } else {
        Err(format!("plugin {:?} returned {:?}, which is not an absolute path", volume.plugin_id, created.path))
    }
}

/// Removes a volume.
pub(super) async fn delete(dirs: &VolumeDirs, volume: &HostVolume) -> Result<(), String> {
    let mut env = volume_env(volume);
    env.push(("DHV_CREATED_PATH", volume.host_path.clone()));
    run(dirs, &volume.plugin_id, "delete", &env, OPERATION_TIMEOUT).await.map(drop)
}

fn volume_env(volume: &HostVolume) -> Vec<(&'static str, String)> {
    let parameters: Value = volume.parameters.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    vec![
        ("DHV_NAMESPACE", volume.namespace.to_string()),
        ("DHV_VOLUME_NAME", volume.name.clone()),
        ("DHV_VOLUME_ID", volume.id.to_string()),
        ("DHV_NODE_ID", volume.node_id.to_string()),
        ("DHV_NODE_POOL", volume.node_pool.clone()),
        ("DHV_CAPACITY_MIN_BYTES", volume.min_bytes.to_string()),
        ("DHV_CAPACITY_MAX_BYTES", volume.max_bytes.to_string()),
        ("DHV_PARAMETERS", parameters.to_string()),
    ]
}

/// Runs a plugin and returns its stdout. On timeout, its whole process group is killed.
async fn run(dirs: &VolumeDirs, plugin: &str, operation: &str, env: &[(&str, String)], timeout: Duration) -> Result<String, String> {
    if !is_plugin_name(plugin) {
        return Err(format!("{plugin:?} is not a valid plugin name"));
    }
    let executable = dirs.plugins.join(plugin);
    if !executable.is_file() {
        return Err(format!("this node has no plugin {plugin:?}: install it in {} and restart the agent", dirs.plugins.display()));
    }
    let mut command = Command::new(&executable);
    command.arg(operation).current_dir("/").env_clear().envs(env.iter().map(|(name, value)| (name, value)));
    command.env("PATH", std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into()));
    command.env("DHV_OPERATION", operation).env("DHV_PLUGIN_DIR", &dirs.plugins).env("DHV_VOLUMES_DIR", &dirs.volumes);
    let failed = |reason: String| format!("plugin {plugin:?} failed to {operation}: {reason}");
    let Ok(finished) = tokio::time::timeout(timeout, subprocess::run(command, RUN_OPTIONS, |_| {})).await else {
        return Err(failed(format!("it took longer than {} s and was killed", timeout.as_secs())));
    };
    let finished = finished.map_err(|e| failed(format!("run {}: {e}", executable.display())))?;
    match finished.stdout {
        None => Err(failed(format!("it returned more than {} bytes", RUN_OPTIONS.max_stdout_bytes))),
        Some(output) if finished.success => Ok(output),
        Some(_) => {
            let chars: Vec<char> = finished.stderr.trim().chars().collect();
            let last: String = chars.iter().skip(chars.len().saturating_sub(MAX_MESSAGE_CHARS)).collect();
            Err(failed(if last.is_empty() { "no error message".to_owned() } else { last }))
        }
    }
}

/// Records the available plugins and their versions in the node's attributes.
pub async fn fingerprint(dirs: &VolumeDirs, node: &mut Node) {
    node.attributes.insert(plugin_attribute(MKDIR), MKDIR_VERSION.to_owned());
    let (list_dirs, run_dirs) = (dirs.clone(), dirs.clone());
    let names = floe_node::spawn_blocking(move || plugin_names(&list_dirs.plugins)).await.unwrap_or_default();
    let versions = names.into_iter().map(async |name| {
        let output = run(&run_dirs, &name, "fingerprint", &[], FINGERPRINT_TIMEOUT).await;
        let version = output.and_then(|a| wire::from_slice::<Version>(a.as_bytes()).map_err(|e| e.to_string())).map(|v| v.value.version);
        (name, version.and_then(|v| if v.is_empty() { Err("it reported no version".to_owned()) } else { Ok(v) }))
    });
    for (name, version) in futures::future::join_all(versions).await {
        match version {
            Ok(version) => _ = node.attributes.insert(plugin_attribute(&name), version),
            Err(error) => tracing::warn!(plugin = %name, %error, "a host volume plugin is unusable"),
        }
    }
}

/// The names of the executables in the plugin directory, if it exists.
fn plugin_names(plugins: &PathBuf) -> Vec<String> {
    let is_executable = |path: PathBuf| fs::metadata(path).is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0);
    let entries = fs::read_dir(plugins).into_iter().flatten().flatten();
    let executables = entries.filter(|e| is_executable(e.path())).filter_map(|e| e.file_name().into_string().ok());
    let mut plugin_names: Vec<String> = executables.filter(|name| is_plugin_name(name) && name != MKDIR).collect();
    plugin_names.sort();
    if plugin_names.len() > MAX_PLUGINS {
        tracing::warn!(folder = %plugins.display(), most = MAX_PLUGINS, "too many host volume plugins; some are ignored");
        plugin_names.truncate(MAX_PLUGINS);
    }
    plugin_names
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::path::Path;

    fn install_plugin(dirs: &VolumeDirs, name: &str, script: &str) {
        let path = dirs.plugins.join(name);
        fs::create_dir_all(&dirs.plugins).unwrap();
        // Rename into place: a file that another thread's child holds open for writing cannot be executed.
        fs::write(path.with_extension("new"), format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(path.with_extension("new"), fs::Permissions::from_mode(0o755)).unwrap();
        fs::rename(path.with_extension("new"), path).unwrap();
    }

    fn volume(plugin_id: &str) -> HostVolume {
        let mut volume =
            HostVolume { id: "7".into(), name: "data".to_owned(), plugin_id: plugin_id.to_owned(), min_bytes: 5, ..HostVolume::default() };
        volume.parameters.insert("a".to_owned(), "\"b\"".to_owned());
        volume
    }

    #[tokio::test]
    async fn plugin_gets_its_inputs_but_not_the_agents_environment() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = VolumeDirs::new(dir.path(), None, None);
        install_plugin(
            &dirs,
            "good",
            "env >&2; echo \"{\\\"path\\\": \\\"/srv/$DHV_VOLUME_ID$1\\\", \\\"bytes\\\": $DHV_CAPACITY_MIN_BYTES}\"; [ $1 = create ]",
        );
        let created = create(&dirs, &volume("good")).await.unwrap();
        assert_eq!((created.path.as_str(), created.bytes), ("/srv/7create", 5));
        let error = delete(&dirs, &HostVolume { host_path: "/srv/7".to_owned(), ..volume("good") }).await.unwrap_err();
        for line in ["DHV_OPERATION=delete", "DHV_CREATED_PATH=/srv/7", "DHV_PARAMETERS={\"a\":\"\\\"b\\\"\"}", "DHV_VOLUME_NAME=data"] {
            assert!(error.contains(line), "{line}: {error}");
        }
        assert!(!error.contains("CARGO") && !error.contains("HOME="), "{error}");
    }

    #[tokio::test]
    async fn failures_oversized_output_and_timeouts_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = VolumeDirs::new(dir.path(), None, None);
        let error_for = async |script: &str| {
            install_plugin(&dirs, "odd", script);
            create(&dirs, &volume("odd")).await.unwrap_err()
        };
        assert_eq!(error_for("echo no room >&2; exit 3").await, "plugin \"odd\" failed to create: no room");
        assert!(error_for("head -c 70000 /dev/zero").await.ends_with("returned more than 65536 bytes"));
        assert!(error_for("echo hello").await.contains("did not return {\"path\""));
        assert!(error_for("echo '{\"path\": \"x\"}'").await.contains("is not an absolute path"));
        let pid = dir.path().join("pid");
        install_plugin(&dirs, "hangs", &format!("trap '' TERM; sleep 1000 & echo $! > {}; wait", pid.display()));
        let hung = run(&dirs, "hangs", "create", &[], Duration::from_secs(1)).await.unwrap_err();
        assert_eq!(hung, "plugin \"hangs\" failed to create: it took longer than 1 s and was killed");
        let child = fs::read_to_string(&pid).unwrap();
        let gone = || fs::read_to_string(format!("/proc/{}/stat", child.trim())).map_or(true, |stat| stat.contains(") Z "));
        while !gone() {
            tokio::task::yield_now().await;
        }
        assert!(create(&dirs, &volume("none")).await.unwrap_err().contains("has no plugin \"none\""));
    }

    #[tokio::test]
    async fn node_advertises_only_working_plugins() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = VolumeDirs::new(dir.path(), None, None);
        install_plugin(&dirs, "good", "echo '{\"version\": \"0.3\"}'");
        install_plugin(&dirs, "bad", "exit 1");
        fs::write(dirs.plugins.join("README"), "").unwrap();
        let mut node = Node::default();
        fingerprint(&dirs, &mut node).await;
        let found: Vec<_> = node.attributes.iter().map(|(k, v)| format!("{k}={v}")).collect();
        assert_eq!(found, ["plugins.host_volume.good.version=0.3", "plugins.host_volume.mkdir.version=1.0.0"]);
        fingerprint(&VolumeDirs::new(Path::new("/nowhere"), None, None), &mut node).await;
    }
}
