//! Node-side CSI: plugin tasks and the volumes that they mount.
//!
//! ```text
//! <task>/csi/csi.sock                        a plugin's socket; the task sees the directory as its mount_dir
//! <run>/mounts/<plugin>/<volume>             the staging directory; the plugin sees the parent as its stage_publish_base_dir
//! <run>/mounts/<plugin>/<volume>.<alloc>     the mount that tasks get
//! <run>/claims/<volume>.<alloc>              a granted claim, written before the plugin is called
//! ```
//!
//! `<run>` is `csi/<node>` next to the network namespace directory, so the records disappear with the mounts on reboot, and removing
//! the data directory cannot delete a volume's contents.

mod claims;
mod controller;
mod grpc;
mod mount;
mod plugins;
mod proto;

use floe_api::rpc::CsiError;
use floe_model::{
    AllocId, Node,
    csi::{CsiInfo, CsiKey},
};
use floe_node::{
    link::Link,
    paths::{NodePaths, file_name},
};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};
use tokio::sync::{Notify, OwnedMutexGuard, watch};

/// Operation locks, keyed by CSI service and volume.
type Locks = BTreeMap<(&'static str, CsiKey), Weak<tokio::sync::Mutex<()>>>;

/// Adds a message to a task's events.
pub type EventSink<'a> = &'a (dyn Fn(String) -> BoxFuture<'static, ()> + Sync);

/// The node's plugins and volumes.
pub struct Csi {
    link: Link,
    node: watch::Sender<Arc<Node>>,
    paths: NodePaths,
    root: PathBuf,
    /// The running plugins, keyed by allocation and task.
    plugins: Mutex<BTreeMap<(AllocId, String), Plugin>>,
    locks: Mutex<Locks>,
    /// Wakes [`Csi::release_terminated`].
    changed: Notify,
}

/// A running plugin task.
#[derive(Clone)]
struct Plugin {
    info: CsiInfo,
    plugin_type: String,
    socket: PathBuf,
    /// The path of its mounts directory inside the plugin task.
    base_dir: PathBuf,
}

impl Csi {
    /// Creates the CSI state. Mounts and records are kept next to `netns_dir`, and plugins are advertised in `node`.
    pub fn new(netns_dir: &Path, link: Link, node: watch::Sender<Arc<Node>>, paths: NodePaths) -> Self {
        Self {
            root: netns_dir.with_file_name("csi").join(link.node_id().as_str()),
            link,
            node,
            paths,
            plugins: Mutex::default(),
            locks: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Signals that an allocation has terminated, so that its volumes are released.
    pub fn notify_alloc_terminated(&self) {
        self.changed.notify_one();
    }

    fn plugins(&self) -> MutexGuard<'_, BTreeMap<(AllocId, String), Plugin>> {
        self.plugins.lock()
    }

    fn healthy_plugin(&self, id: &str, has_role: fn(&CsiInfo) -> bool) -> Result<Plugin, CsiError> {
        let found = self.plugins().values().find(|p| p.info.plugin_id == id && p.info.healthy && has_role(&p.info)).cloned();
        found.ok_or_else(|| CsiError::refused(format!("plugin {id:?} is not running or not healthy on this node")))
    }

    /// Locks a volume for one CSI service. The specification allows one call at a time per volume and service.
    async fn lock(&self, service: &'static str, volume: &CsiKey) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let entry = locks.entry((service, volume.clone())).or_default();
            let lock = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&lock);
            lock
        };
        lock.lock_owned().await
    }

    fn mounts_dir(&self, plugin: &str) -> PathBuf {
        self.root.join("mounts").join(file_name(plugin))
    }
}

/// The name of a volume's staging directory. Always a digest, because the input contains a slash.
fn staging_name((namespace, id): &CsiKey) -> String {
    file_name(&format!("{namespace}/{id}"))
}

/// The name of an allocation's mount, and of its record.
fn target_name(volume: &CsiKey, alloc: &AllocId) -> String {
    format!("{}.{alloc}", staging_name(volume))
}

impl Plugin {
    /// An entry of the mounts directory, as the plugin sees it.
    fn path(&self, name: &str) -> String {
        self.base_dir.join(name).to_string_lossy().into_owned()
    }

    /// The staging path, or an empty string if the plugin does not stage.
    fn staging_path(&self, volume: &CsiKey) -> String {
        if self.info.node.as_ref().is_some_and(|node| node.stages) { self.path(&staging_name(volume)) } else { String::new() }
    }
}
