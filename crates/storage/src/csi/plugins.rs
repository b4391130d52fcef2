//! CSI plugin tasks: their mounts and their health reporting.

use super::{Csi, EventSink, Plugin, grpc::call, proto};
use floe_api::rpc::CsiError;
use floe_errors::Backoff;
use floe_model::{
    AllocId, Node, Task,
    csi::{CsiControllerInfo, CsiInfo, CsiNodeInfo, Topology},
    validate::mount_path,
    volume::TaskCsiPluginConfig,
};
use floe_node::clock;
use floe_runtime::{TaskSpec, Volume};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

const SOCKET_DIR: &str = "csi";
const SOCKET: &str = "csi.sock";
/// Timeout for a plugin probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Probe interval for a healthy plugin. Each probe may cost a request to the storage provider.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

impl Csi {
    /// Mounts the socket directory into a plugin task. A node plugin also gets the shared mounts directory and the host's devices.
    pub fn prepare_plugin(&self, alloc: &AllocId, task: &Task, spec: &mut TaskSpec) -> Result<(), String> {
        let Some(config) = &task.csi_plugin_config else { return Ok(()) };
        let directory = |path: PathBuf, mode| {
            let created = floe_os::create_private_dir(&path);
            let created =
                created.and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(mode))).and_then(|()| path.canonicalize());
            created.map_err(|error| format!("csi_plugin: create {}: {error}", path.display()))
        };
        let source = directory(self.paths.alloc(alloc).task(&task.name).join(SOCKET_DIR), 0o777)?;
        // Remove a socket left by the previous run, which not every plugin does itself.
        drop(fs::remove_file(source.join(SOCKET)));
        let destination = mount_path(&config.mount_dir)?;
        spec.env.entry("CSI_ENDPOINT".to_owned()).or_insert_with(|| format!("unix://{}", destination.join(SOCKET).display()));
        spec.volumes.push(Volume { source, destination, read_only: false, follows_node: false });
        if task.is_csi_node_plugin() {
            let source = directory(self.mounts_dir(&config.id), 0o700)?;
            floe_runtime::make_shared_mount(&source).map_err(|error| floe_errors::chain(&error))?;
            let destination = mount_path(&config.stage_publish_base_dir)?;
            spec.options.shared_mounts.push(destination.clone());
            spec.volumes.push(Volume { source, destination, read_only: false, follows_node: true });
            spec.options.host_dev = true;
        }
        Ok(())
    }

    /// Keeps the plugin's advertised health current. Returns only if the plugin does not become healthy within its `health_timeout`.
    pub async fn monitor_plugin(&self, alloc: &AllocId, task: &str, config: &TaskCsiPluginConfig, emit: EventSink<'_>) {
        let registration = Registration { csi: self, key: (alloc.clone(), task.to_owned()) };
        let mut plugin = Plugin {
            info: CsiInfo { plugin_id: config.id.clone(), alloc_id: alloc.clone(), ..CsiInfo::default() },
            plugin_type: config.plugin_type.clone(),
            socket: self.paths.alloc(alloc).task(task).join(SOCKET_DIR).join(SOCKET),
            base_dir: mount_path(&config.stage_publish_base_dir).unwrap_or_default(),
        };
        let (deadline, mut was_healthy) = (Instant::now() + config.health_timeout.to_std(), false);
        let mut backoff = Duration::from_millis(25);
        loop {
            let result = probe(&mut plugin).await;
            let description = result.as_ref().map_or_else(ToString::to_string, |()| "healthy".to_owned());
            if description != plugin.info.health_description {
                (plugin.info.healthy, plugin.info.update_time) = (result.is_ok(), clock::now());
                plugin.info.health_description.clone_from(&description);
                registration.set(Some(plugin.clone()));
                if was_healthy || result.is_ok() {
                    let state = if result.is_ok() { description.clone() } else { format!("unhealthy: {description}") };
                    emit(format!("CSI plugin {:?} is {state}", config.id)).await;
                }
            }
            was_healthy |= result.is_ok();
            if !was_healthy && Instant::now() >= deadline {
                let message = format!("CSI plugin {:?} did not become healthy within {}: {description}", config.id, config.health_timeout);
                emit(message).await;
                return;
            }
            backoff = Backoff::new(backoff, Duration::from_secs(if was_healthy { 5 } else { 1 })).after(1);
            tokio::time::sleep(if result.is_ok() { PROBE_INTERVAL } else { backoff }).await;
        }
    }

    /// Whether any plugin task is running.
    pub(super) fn has_plugins(&self) -> bool {
        !self.plugins().is_empty()
    }
}

/// Advertises a plugin in the node's fingerprint until dropped.
struct Registration<'a> {
    csi: &'a Csi,
    key: (AllocId, String),
}

impl Registration<'_> {
    fn set(&self, plugin: Option<Plugin>) {
        let mut plugins = self.csi.plugins();
        match plugin {
            Some(plugin) => plugins.insert(self.key.clone(), plugin),
            None => plugins.remove(&self.key),
        };
        // Sort healthy plugins last, so that they win in the maps: during an update a node may run a plugin twice.
        let mut sorted: Vec<&Plugin> = plugins.values().collect();
        sorted.sort_by_key(|plugin| plugin.info.healthy);
        let all_but = |excluded: &str| -> BTreeMap<String, CsiInfo> {
            sorted.iter().filter(|p| p.plugin_type != excluded).map(|p| (p.info.plugin_id.clone(), p.info.clone())).collect()
        };
        let (csi_controller_plugins, csi_node_plugins) = (all_but("node"), all_but("controller"));
        self.csi.node.send_modify(|node| *node = Arc::new(Node { csi_controller_plugins, csi_node_plugins, ..(**node).clone() }));
        self.csi.changed.notify_one();
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.set(None);
    }
}

/// Checks the plugin's health, and reads its capabilities the first time.
async fn probe(plugin: &mut Plugin) -> Result<(), CsiError> {
    let socket = &plugin.socket;
    let response: proto::ProbeResponse = query(socket, "Identity/Probe").await?;
    if response.ready.is_some_and(|ready| !ready.value) {
        return Err(CsiError::refused("the plugin reports that it is not ready"));
    }
    if plugin.info.controller.is_some() || plugin.info.node.is_some() {
        return Ok(());
    }
    let identity: proto::PluginInfo = query(socket, "Identity/GetPluginInfo").await?;
    let mut info = CsiInfo { provider: identity.name, provider_version: identity.vendor_version, ..plugin.info.clone() };
    if plugin.plugin_type != "node" {
        let supported = capabilities(socket, "Controller/ControllerGetCapabilities").await?;
        let [creates, attaches, snapshots, lists_snapshots, clones, attaches_read_only, expands] =
            [1, 2, 5, 6, 7, 8, 9].map(|n| supported.contains(&n));
        info.controller = Some(CsiControllerInfo { creates, attaches, snapshots, lists_snapshots, clones, attaches_read_only, expands });
    }
    if plugin.plugin_type != "controller" {
        let supported = capabilities(socket, "Node/NodeGetCapabilities").await?;
        let [stages, expands] = [1, 3].map(|n| supported.contains(&n));
        let proto::NodeInfo { node_id, max_volumes, topology } = query(socket, "Node/NodeGetInfo").await?;
        let topology = Topology { segments: topology.unwrap_or_default().segments };
        info.node = Some(CsiNodeInfo { id: node_id, max_volumes, topology, stages, expands });
    }
    plugin.info = info;
    Ok(())
}

async fn query<R: prost::Message + Default>(socket: &Path, method: &'static str) -> Result<R, CsiError> {
    Ok(call(socket, method, &proto::Empty {}, PROBE_TIMEOUT).await?)
}

/// A CSI service's RPC capabilities, as the specification's enum values.
async fn capabilities(socket: &Path, method: &'static str) -> Result<Vec<i32>, CsiError> {
    let response: proto::Capabilities = query(socket, method).await?;
    Ok(response.capabilities.into_iter().filter_map(|capability| Some(capability.rpc?.value)).collect())
}
