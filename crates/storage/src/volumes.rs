//! Host volumes: the static ones in the node's configuration and the dynamic ones created through the cluster. They are advertised to the
//! servers while their directories exist, and mounted into tasks.
//!
//! A missing directory affects only its own volume. Directories are rescanned, so a disk that is mounted late needs no agent restart.

pub(crate) mod databases;
mod dirs;
mod ledger;
mod manifest;
pub(crate) mod mark;
mod mkdir;
mod plugin;
mod provision;
mod shares;

pub use databases::{database_in_container, server_directory};
pub use dirs::VolumeDirs;
pub(crate) use ledger::FormerMark;
pub use ledger::{Ledger, VolumeUse};
pub use manifest::Manifest;
pub use plugin::fingerprint as fingerprint_plugins;
pub use provision::{Provisioner, VolumeStore, create, remove};
pub use shares::choose_user_ids;

use floe_model::{
    Allocation, Node, Task, TaskGroup, VolumeId,
    data_volume::LOCAL_ATTRIBUTE,
    node::HostVolumeInfo,
    validate::mount_path,
    volume::{HOST_TO_TASK, HOST_VOLUME, VolumeMount, VolumeRequest},
};
use floe_node::clock;
use floe_runtime::{MountTable, Volume, open_volume, open_volume_source};
use floe_tasks::env::TaskEnv;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often the volume directories are scanned.
pub const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// The node attribute that lists unavailable volumes and the reasons. It is `unique.`, so it does not affect the computed node class.
const PROBLEMS_ATTRIBUTE: &str = "unique.volumes.problems";
/// Maximum length of that attribute in bytes.
const MAX_PROBLEMS_BYTES: usize = 4_096;

/// A host directory that tasks can mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostVolume {
    /// The absolute path, without symbolic links.
    pub path: PathBuf,
    /// Whether all mounts are read-only.
    pub read_only: bool,
    /// Whether other nodes have the same data under this name. By default, the file system type decides.
    pub shared: Option<bool>,
}

/// The host volumes that this node offers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VolumeSet {
    /// Static volumes from the configuration.
    pub configured: BTreeMap<String, HostVolume>,
    /// Dynamic volumes, created or registered through the cluster.
    pub dynamic: BTreeMap<VolumeId, DynamicVolume>,
}

/// A dynamic host volume that was created or registered on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DynamicVolume {
    /// The volume's ID in the cluster.
    pub id: VolumeId,
    /// The name that jobs mount it by.
    pub name: String,
    /// Its directory.
    pub path: PathBuf,
}

/// The volume that a name refers to.
#[derive(Clone, Copy)]
struct VolumeRef<'a> {
    path: &'a Path,
    read_only: bool,
    /// Whether other nodes have the same data, if the configuration says so.
    shared: Option<bool>,
    /// Empty for a static volume.
    id: &'a str,
}

impl VolumeSet {
    /// All volumes by name. A static volume takes precedence, because the operator configured it.
    fn by_name(&self) -> BTreeMap<&str, VolumeRef<'_>> {
        let dynamic = self
            .dynamic
            .values()
            .map(|v| (v.name.as_str(), VolumeRef { path: &v.path, read_only: false, shared: None, id: v.id.as_str() }));
        let configured = self
            .configured
            .iter()
            .map(|(name, v)| (name.as_str(), VolumeRef { path: &v.path, read_only: v.read_only, shared: v.shared, id: "" }));
        dynamic.chain(configured).collect()
    }

    fn is_empty(&self) -> bool {
        self.configured.is_empty() && self.dynamic.is_empty()
    }
}

/// The result of a volume scan.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Fingerprint {
    volumes: BTreeMap<String, HostVolumeInfo>,
    /// For each volume, whether it holds data that only this node has.
    local: BTreeMap<String, bool>,
    problems: String,
}

impl Fingerprint {
    /// Checks each volume's directory.
    pub fn read(volume_set: &VolumeSet, dirs: &VolumeDirs) -> Fingerprint {
        let mut found = Fingerprint::default();
        let mut problems = Vec::new();
        let mounts = MountTable::read().unwrap_or_else(|error| {
            problems.push(floe_errors::chain(&error));
            MountTable::default()
        });
        for (name, VolumeRef { path, read_only, shared, id }) in volume_set.by_name() {
            match dirs.open(path, if id.is_empty() { open_volume_source } else { open_volume }) {
                Ok(file) => {
                    found.local.insert(name.to_owned(), shared.map_or_else(|| mounts.holds_local_data(file), |shared| !shared));
                    let info = HostVolumeInfo { path: path.display().to_string(), read_only, id: id.to_owned() };
                    found.volumes.insert(name.to_owned(), info);
                }
                Err(reason) => problems.push(format!("{name}: {reason}")),
            }
        }
        found.problems = problems.join("; ");
        let end = found.problems.floor_char_boundary(MAX_PROBLEMS_BYTES);
        found.problems.truncate(end);
        found
    }

    /// Writes the volumes and problems into the node.
    fn update_node(&self, node: &mut Node) {
        node.host_volumes.clone_from(&self.volumes);
        node.attributes.retain(|name, _| name != PROBLEMS_ATTRIBUTE && !name.starts_with(LOCAL_ATTRIBUTE));
        node.attributes.extend(self.local.iter().map(|(name, is_local)| (format!("{LOCAL_ATTRIBUTE}{name}"), is_local.to_string())));
        if !self.problems.is_empty() {
            node.attributes.insert(PROBLEMS_ATTRIBUTE.to_owned(), self.problems.clone());
        }
    }

    fn log(&self) {
        if !self.problems.is_empty() {
            tracing::warn!(problems = %self.problems, "some volumes are unavailable to tasks");
        }
    }
}

/// Fingerprints the volumes before the node registers. Returns the baseline for [`monitor`].
pub async fn initial_scan(volume_set: &VolumeSet, dirs: &VolumeDirs, node: &mut Node) -> Fingerprint {
    let found = scan(volume_set, dirs).await.unwrap_or_default();
    found.update_node(node);
    found.log();
    found
}

/// Rescans periodically and whenever the set of volumes changes, and publishes the updated node if the result differs.
pub async fn monitor(
    mut volume_set: watch::Receiver<Arc<VolumeSet>>,
    dirs: VolumeDirs,
    mut known: Fingerprint,
    node: watch::Sender<Arc<Node>>,
    stop: CancellationToken,
) {
    loop {
        let pause = if volume_set.borrow().is_empty() { Duration::MAX } else { floe_os::until_tick(SCAN_INTERVAL) };
        let waited = stop.run_until_cancelled(tokio::time::timeout(pause, volume_set.changed())).await;
        // A dropped sender means that the node has shut down.
        if matches!(waited, None | Some(Ok(Err(_)))) {
            return;
        }
        let current = volume_set.borrow_and_update().clone();
        let Some(found) = scan(&current, &dirs).await.filter(|found| *found != known) else { continue };
        tracing::info!(at = %clock::now(), "the volumes of this node have changed");
        found.log();
        node.send_modify(|node| found.update_node(Arc::make_mut(node)));
        known = found;
    }
}

/// Fingerprints the volumes on a blocking thread. Returns `None` if the scan itself failed, in which case their state is unknown.
async fn scan(volume_set: &VolumeSet, dirs: &VolumeDirs) -> Option<Fingerprint> {
    let (volume_set, dirs) = (volume_set.clone(), dirs.clone());
    let result = floe_node::spawn_blocking(move || Fingerprint::read(&volume_set, &dirs)).await;
    result.inspect_err(|error| tracing::error!(error = %floe_errors::chain(error), "failed to scan host volumes")).ok()
}

/// Resolves a task's host volume mounts on this node, with outer mounts first.
///
/// # Errors
/// If the node does not have a volume as the job requests it. A retry would fail the same way.
pub fn task_volumes(
    volume_set: &VolumeSet,
    alloc: &Allocation,
    (group, task): (&TaskGroup, &Task),
    env: &TaskEnv,
) -> Result<Vec<Volume>, String> {
    let mut volumes = Vec::new();
    for mount in &task.volume_mounts {
        let request =
            group.volumes.get(&mount.volume).ok_or_else(|| format!("volume_mount {:?}: the group has no such volume", mount.volume))?;
        if request.volume_type == floe_model::csi::CSI {
            continue;
        }
        let volume = resolve_mount(volume_set, alloc, request, mount, &env.substitute(&mount.destination));
        volumes.push(volume.map_err(|reason| format!("volume_mount {:?}: {reason}", mount.volume))?);
    }
    volumes.sort_by(|a, b| a.destination.cmp(&b.destination));
    Ok(volumes)
}

fn resolve_mount(
    volume_set: &VolumeSet,
    alloc: &Allocation,
    request: &VolumeRequest,
    mount: &VolumeMount,
    destination: &str,
) -> Result<Volume, String> {
    if request.volume_type != HOST_VOLUME {
        return Err(format!("not supported yet: type {:?}", request.volume_type));
    }
    let source = request.source_of(alloc.index());
    let entry = volume_set.by_name().get(source.as_str()).copied().ok_or_else(|| format!("this node has no host volume {source:?}"))?;
    if entry.read_only && !request.read_only {
        return Err(format!("host volume {source:?} is read-only on this node: set read_only"));
    }
    let read_only = request.read_only || mount.read_only == Some(true);
    let follows_node = mount.propagation_mode == HOST_TO_TASK || mount.propagation_mode == "bidirectional";
    if read_only && follows_node {
        return Err("later submounts would be writable: use propagation_mode \"private\"".to_owned());
    }
    let destination = mount_path(destination).map_err(|reason| format!("destination {destination:?} {reason}"))?;
    Ok(Volume { source: entry.path.to_owned(), destination, read_only, follows_node })
}

/// Checks that each volume's source currently exists.
///
/// # Errors
/// Names the unavailable volume, which may come back later.
pub fn check(volumes: &[Volume]) -> Result<(), String> {
    volumes.iter().try_for_each(|v| open_volume_source(&v.source).map(drop)).map_err(|e| format!("host volume: {}", floe_errors::chain(&e)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn configured(volumes: &[(&str, &Path, bool)]) -> VolumeSet {
        let volume = |path: &Path, read_only| HostVolume { path: path.to_owned(), read_only, shared: None };
        let configured = volumes.iter().map(|(name, path, read_only)| ((*name).to_owned(), volume(path, *read_only))).collect();
        VolumeSet { configured, dynamic: BTreeMap::new() }
    }

    fn dynamic_volume(id: &str, name: &str, path: &Path) -> DynamicVolume {
        DynamicVolume { id: id.into(), name: name.to_owned(), path: path.to_owned() }
    }

    #[test]
    fn dynamic_volumes_have_ids_and_static_ones_take_precedence() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let dirs = VolumeDirs::new(&root.join("state"), None, None);
        let inside = dirs.volumes.join("1");
        std::fs::create_dir_all(&inside).unwrap();
        std::fs::create_dir_all(root.join("state/client")).unwrap();
        let mut volume_set = configured(&[("both", &root.join("elsewhere"), true)]);
        std::fs::create_dir(root.join("elsewhere")).unwrap();
        for volume in [
            dynamic_volume("1", "own", &inside),
            dynamic_volume("2", "both", &inside),
            dynamic_volume("3", "keys", &root.join("state/client")),
        ] {
            volume_set.dynamic.insert(volume.id.clone(), volume);
        }
        let found = Fingerprint::read(&volume_set, &dirs);
        let ids: Vec<_> = found.volumes.iter().map(|(name, info)| (name.as_str(), info.id.as_str(), info.read_only)).collect();
        assert_eq!(ids, [("both", "", true), ("own", "1", false)]);
        assert!(found.problems.starts_with("keys: ") && found.problems.contains("the agent's data directory"), "{}", found.problems);
    }

    #[test]
    fn only_existing_dirs_outside_the_data_dir_are_advertised() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let (data, state) = (root.join("data"), root.join("state"));
        for path in [&data, &state] {
            std::fs::create_dir(path).unwrap();
        }
        let late = root.join("late");
        let volume_set = configured(&[
            ("data", &data, true),
            ("inside", &state.join("client"), false),
            ("late", &late, false),
            ("state", &state, false),
            ("above", &root, false),
        ]);
        let dirs = VolumeDirs::new(&state, None, None);
        let found = Fingerprint::read(&volume_set, &dirs);
        assert_eq!(found.volumes.keys().collect::<Vec<_>>(), ["data"]);
        assert!(found.volumes.values().all(|v| v.read_only && v.path == data.display().to_string()));
        for name in ["above: ", "inside: ", "late: ", "state: "] {
            assert!(found.problems.contains(name), "{name} {}", found.problems);
        }
        let mut node = Node::default();
        found.update_node(&mut node);
        assert!(node.attributes.contains_key(PROBLEMS_ATTRIBUTE) && node.host_volumes.len() == 1);
        std::fs::create_dir(&late).unwrap();
        let found = Fingerprint::read(&configured(&[("late", &late, false)]), &dirs);
        found.update_node(&mut node);
        assert!(!node.attributes.contains_key(PROBLEMS_ATTRIBUTE) && node.host_volumes.contains_key("late"));
    }

    #[test]
    fn problems_attribute_is_truncated() {
        let path = Path::new("/nowhere/öööööööööööööööö");
        let many = (0..500).map(|i| (format!("v{i}"), HostVolume { path: path.to_owned(), read_only: false, shared: None })).collect();
        let volume_set = VolumeSet { configured: many, dynamic: BTreeMap::new() };
        let problems = Fingerprint::read(&volume_set, &VolumeDirs::new(Path::new("/var/lib/floe"), None, None)).problems;
        assert!(problems.len() <= MAX_PROBLEMS_BYTES && problems.len() > MAX_PROBLEMS_BYTES - 4);
    }

    fn resolve(request: VolumeRequest, mount: VolumeMount, destination: &str) -> Result<Volume, String> {
        let volume_set = configured(&[
            ("data", Path::new("/srv/data"), false),
            ("data[1]", Path::new("/srv/one"), false),
            ("ro", Path::new("/srv/ro"), true),
        ]);
        let alloc = Allocation { name: "web.front[1]".to_owned(), ..Allocation::default() };
        let request = VolumeRequest { volume_type: HOST_VOLUME.to_owned(), ..request };
        resolve_mount(&volume_set, &alloc, &request, &mount, destination)
    }

    #[test]
    fn mount_respects_node_group_and_mount_settings() {
        let request = |source: &str, read_only| VolumeRequest { source: source.to_owned(), read_only, ..VolumeRequest::default() };
        let mount = |read_only, mode: &str| VolumeMount { read_only, propagation_mode: mode.to_owned(), ..VolumeMount::default() };
        let plain = |r: VolumeRequest| resolve(r, mount(None, "private"), "data");
        let got = plain(request("data", false)).unwrap();
        assert_eq!((got.source.as_path(), got.destination.as_path(), got.read_only), (Path::new("/srv/data"), Path::new("/data"), false));
        assert_eq!(plain(VolumeRequest { per_alloc: true, ..request("data", false) }).unwrap().source, Path::new("/srv/one"));
        assert!(plain(request("data", true)).unwrap().read_only && plain(request("ro", true)).unwrap().read_only);
        assert!(resolve(request("data", false), mount(Some(true), ""), "/x").unwrap().read_only);
        assert!(resolve(request("data", false), mount(None, HOST_TO_TASK), "/x").unwrap().follows_node);
        let error_for = |r: VolumeRequest, m: VolumeMount, d: &str| resolve(r, m, d).unwrap_err();
        assert!(error_for(request("ro", false), mount(None, ""), "/x").contains("is read-only on this node"));
        assert!(error_for(request("other", false), mount(None, ""), "/x").contains("no host volume \"other\""));
        assert!(error_for(request("data", true), mount(None, HOST_TO_TASK), "/x").contains("submounts would be writable"));
        assert!(error_for(request("data", false), mount(None, ""), "/a/../../etc").contains("\"..\""));
    }
}
