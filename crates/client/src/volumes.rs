//! Host volumes: the static ones in the node's configuration and the dynamic ones created through the cluster. They are advertised to the
//! servers
//! while their directories exist, and mounted into tasks.
//!
//! A missing directory affects only its own volume. Directories are rescanned, so a disk that is mounted late needs no agent restart.

mod folders;
mod make;
mod manifest;
mod mkdir;
mod plugin;
mod shares;

pub(crate) use folders::Folders;
pub(crate) use make::{Maker, make, remove};
pub(crate) use manifest::Manifest;
pub(crate) use plugin::first_look as first_look_at_plugins;
pub(crate) use shares::choose_user_ids;

use crate::{clock, config::HostVolume};
use floe_model::{
    Allocation, Node, Task, TaskGroup, VolumeId,
    data_volume::LOCAL_ATTRIBUTE,
    node::HostVolumeInfo,
    validate::mount_place,
    volume::{HOST_TO_TASK, HOST_VOLUME, VolumeMount, VolumeRequest},
};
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
pub(crate) const PERIOD: Duration = Duration::from_secs(10);
/// The node attribute that lists unavailable volumes and the reasons. It is `unique.`, so it does not affect the computed node class.
const PROBLEMS_ATTRIBUTE: &str = "unique.volumes.problems";
/// Maximum length of that attribute in bytes.
const MAX_PROBLEMS_BYTES: usize = 4_096;

/// The host volumes that this node offers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Offered {
    /// Static volumes from the configuration.
    pub(crate) configured: BTreeMap<String, HostVolume>,
    /// Dynamic volumes, created or registered through the cluster.
    pub(crate) made: BTreeMap<VolumeId, MadeVolume>,
}

/// A dynamic host volume that was created or registered on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MadeVolume {
    pub(crate) id: VolumeId,
    pub(crate) name: String,
    pub(crate) path: PathBuf,
}

/// The volume that a name refers to.
#[derive(Clone, Copy)]
struct Offer<'a> {
    path: &'a Path,
    read_only: bool,
    /// Whether other nodes have the same data, if the configuration says so.
    shared: Option<bool>,
    /// Empty for a static volume.
    id: &'a str,
}

impl Offered {
    /// All volumes by name. A static volume takes precedence, because the operator configured it.
    fn all(&self) -> BTreeMap<&str, Offer<'_>> {
        let made =
            self.made.values().map(|v| (v.name.as_str(), Offer { path: &v.path, read_only: false, shared: None, id: v.id.as_str() }));
        let configured = self
            .configured
            .iter()
            .map(|(name, v)| (name.as_str(), Offer { path: &v.path, read_only: v.read_only, shared: v.shared, id: "" }));
        made.chain(configured).collect()
    }

    fn is_empty(&self) -> bool {
        self.configured.is_empty() && self.made.is_empty()
    }
}

/// The result of a volume scan.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Fingerprint {
    volumes: BTreeMap<String, HostVolumeInfo>,
    /// For each volume, whether it holds data that only this node has.
    local: BTreeMap<String, bool>,
    problems: String,
}

impl Fingerprint {
    /// Checks each volume's directory.
    pub(crate) fn read(offered: &Offered, folders: &Folders) -> Fingerprint {
        let mut found = Fingerprint::default();
        let mut problems = Vec::new();
        let mounts = MountTable::read().unwrap_or_else(|error| {
            problems.push(floe_errors::chain(&error));
            MountTable::default()
        });
        for (name, Offer { path, read_only, shared, id }) in offered.all() {
            match folders.open(path, if id.is_empty() { open_volume_source } else { open_volume }) {
                Ok(file) => {
                    found.local.insert(name.to_owned(), shared.map_or_else(|| mounts.holds_local_data(file), |shared| !shared));
                    let info = HostVolumeInfo { path: path.display().to_string(), read_only, id: id.to_owned() };
                    found.volumes.insert(name.to_owned(), info);
                }
                Err(why) => problems.push(format!("{name}: {why}")),
            }
        }
        found.problems = problems.join("; ");
        let end = found.problems.floor_char_boundary(MAX_PROBLEMS_BYTES);
        found.problems.truncate(end);
        found
    }

    /// Writes the volumes and problems into the node.
    fn describe(&self, node: &mut Node) {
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
pub(crate) async fn first_look(offered: &Offered, folders: &Folders, node: &mut Node) -> Fingerprint {
    let found = look(offered, folders).await.unwrap_or_default();
    found.describe(node);
    found.log();
    found
}

/// Rescans periodically and whenever the set of volumes changes, and publishes the updated node if the result differs.
pub(crate) async fn keep_looking(
    mut offered: watch::Receiver<Arc<Offered>>,
    folders: Folders,
    mut known: Fingerprint,
    node: watch::Sender<Arc<Node>>,
    stop: CancellationToken,
) {
    loop {
        let pause = if offered.borrow().is_empty() { Duration::MAX } else { PERIOD };
        let waited = stop.run_until_cancelled(tokio::time::timeout(pause, offered.changed())).await;
        // A dropped sender means that the node has shut down.
        if matches!(waited, None | Some(Ok(Err(_)))) {
            return;
        }
        let wanted = offered.borrow_and_update().clone();
        let Some(found) = look(&wanted, &folders).await.filter(|found| *found != known) else { continue };
        tracing::info!(at = %clock::now(), "the volumes of this node have changed");
        found.log();
        node.send_modify(|node| {
            let mut changed = (**node).clone();
            found.describe(&mut changed);
            *node = Arc::new(changed);
        });
        known = found;
    }
}

/// Returns `None` if the scan itself failed, which says nothing about the volumes.
async fn look(offered: &Offered, folders: &Folders) -> Option<Fingerprint> {
    let (offered, folders) = (offered.clone(), folders.clone());
    let looked = tokio::task::spawn_blocking(move || Fingerprint::read(&offered, &folders)).await;
    looked.inspect_err(|error| tracing::error!(error = %floe_errors::chain(error), "failed to scan host volumes")).ok()
}

/// Resolves a task's host volume mounts on this node, with outer mounts first.
///
/// # Errors
/// If the node does not have a volume as the job requests it. A retry would fail the same way.
pub(crate) fn of_task(
    offered: &Offered,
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
        let volume = volume(offered, alloc, request, mount, &env.substitute(&mount.destination));
        volumes.push(volume.map_err(|why| format!("volume_mount {:?}: {why}", mount.volume))?);
    }
    volumes.sort_by(|a, b| a.destination.cmp(&b.destination));
    Ok(volumes)
}

fn volume(
    offered: &Offered,
    alloc: &Allocation,
    request: &VolumeRequest,
    mount: &VolumeMount,
    destination: &str,
) -> Result<Volume, String> {
    if request.volume_type != HOST_VOLUME {
        return Err(format!("not supported yet: type {:?}", request.volume_type));
    }
    let source = request.source_of(alloc.index());
    let known = offered.all().get(source.as_str()).copied().ok_or_else(|| format!("this node has no host volume {source:?}"))?;
    if known.read_only && !request.read_only {
        return Err(format!("host volume {source:?} is read-only on this node: set read_only"));
    }
    let read_only = request.read_only || mount.read_only == Some(true);
    let follows_node = mount.propagation_mode == HOST_TO_TASK || mount.propagation_mode == "bidirectional";
    if read_only && follows_node {
        return Err("later submounts would be writable: use propagation_mode \"private\"".to_owned());
    }
    let destination = mount_place(destination).map_err(|why| format!("destination {destination:?} {why}"))?;
    Ok(Volume { source: known.path.to_owned(), destination, read_only, follows_node })
}

/// Checks that each volume's source currently exists.
///
/// # Errors
/// Names the unavailable volume, which may come back later.
pub(crate) fn check(volumes: &[Volume]) -> Result<(), String> {
    volumes.iter().try_for_each(|v| open_volume_source(&v.source).map(drop)).map_err(|e| format!("host volume: {}", floe_errors::chain(&e)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn configured(volumes: &[(&str, &Path, bool)]) -> Offered {
        let volume = |path: &Path, read_only| HostVolume { path: path.to_owned(), read_only, shared: None };
        let configured = volumes.iter().map(|(name, path, read_only)| ((*name).to_owned(), volume(path, *read_only))).collect();
        Offered { configured, made: BTreeMap::new() }
    }

    fn made(id: &str, name: &str, path: &Path) -> MadeVolume {
        MadeVolume { id: id.into(), name: name.to_owned(), path: path.to_owned() }
    }

    #[test]
    fn what_was_made_is_offered_by_its_id_and_the_configuration_counts_more() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let folders = Folders::new(&root.join("state"), None, None);
        let inside = folders.volumes.join("1");
        std::fs::create_dir_all(&inside).unwrap();
        std::fs::create_dir_all(root.join("state/client")).unwrap();
        let mut offered = configured(&[("both", &root.join("elsewhere"), true)]);
        std::fs::create_dir(root.join("elsewhere")).unwrap();
        for volume in [made("1", "own", &inside), made("2", "both", &inside), made("3", "keys", &root.join("state/client"))] {
            offered.made.insert(volume.id.clone(), volume);
        }
        let found = Fingerprint::read(&offered, &folders);
        let ids: Vec<_> = found.volumes.iter().map(|(name, info)| (name.as_str(), info.id.as_str(), info.read_only)).collect();
        assert_eq!(ids, [("both", "", true), ("own", "1", false)]);
        assert!(found.problems.starts_with("keys: ") && found.problems.contains("the agent's data directory"), "{}", found.problems);
    }

    #[test]
    fn folders_are_shown_while_they_are_there_and_never_those_of_the_agent() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let (data, state) = (root.join("data"), root.join("state"));
        for folder in [&data, &state] {
            std::fs::create_dir(folder).unwrap();
        }
        let late = root.join("late");
        let all = configured(&[
            ("data", &data, true),
            ("inside", &state.join("client"), false),
            ("late", &late, false),
            ("state", &state, false),
            ("above", &root, false),
        ]);
        let folders = Folders::new(&state, None, None);
        let found = Fingerprint::read(&all, &folders);
        assert_eq!(found.volumes.keys().collect::<Vec<_>>(), ["data"]);
        assert!(found.volumes.values().all(|v| v.read_only && v.path == data.display().to_string()));
        for name in ["above: ", "inside: ", "late: ", "state: "] {
            assert!(found.problems.contains(name), "{name} {}", found.problems);
        }
        let mut node = Node::default();
        found.describe(&mut node);
        assert!(node.attributes.contains_key(PROBLEMS_ATTRIBUTE) && node.host_volumes.len() == 1);
        std::fs::create_dir(&late).unwrap();
        let found = Fingerprint::read(&configured(&[("late", &late, false)]), &folders);
        found.describe(&mut node);
        assert!(!node.attributes.contains_key(PROBLEMS_ATTRIBUTE) && node.host_volumes.contains_key("late"));
    }

    #[test]
    fn what_is_said_of_missing_volumes_has_a_bound() {
        let path = Path::new("/nowhere/öööööööööööööööö");
        let many = (0..500).map(|i| (format!("v{i}"), HostVolume { path: path.to_owned(), read_only: false, shared: None })).collect();
        let offered = Offered { configured: many, made: BTreeMap::new() };
        let problems = Fingerprint::read(&offered, &Folders::new(Path::new("/var/lib/floe"), None, None)).problems;
        assert!(problems.len() <= MAX_PROBLEMS_BYTES && problems.len() > MAX_PROBLEMS_BYTES - 4);
    }

    fn asked(request: VolumeRequest, mount: VolumeMount, destination: &str) -> Result<Volume, String> {
        let known = configured(&[
            ("data", Path::new("/srv/data"), false),
            ("data[1]", Path::new("/srv/one"), false),
            ("ro", Path::new("/srv/ro"), true),
        ]);
        let alloc = Allocation { name: "web.front[1]".to_owned(), ..Allocation::default() };
        let request = VolumeRequest { volume_type: HOST_VOLUME.to_owned(), ..request };
        volume(&known, &alloc, &request, &mount, destination)
    }

    #[test]
    fn a_task_gets_what_node_group_and_mount_allow() {
        let request = |source: &str, read_only| VolumeRequest { source: source.to_owned(), read_only, ..VolumeRequest::default() };
        let mount = |read_only, mode: &str| VolumeMount { read_only, propagation_mode: mode.to_owned(), ..VolumeMount::default() };
        let plain = |r: VolumeRequest| asked(r, mount(None, "private"), "data");
        let got = plain(request("data", false)).unwrap();
        assert_eq!((got.source.as_path(), got.destination.as_path(), got.read_only), (Path::new("/srv/data"), Path::new("/data"), false));
        assert_eq!(plain(VolumeRequest { per_alloc: true, ..request("data", false) }).unwrap().source, Path::new("/srv/one"));
        assert!(plain(request("data", true)).unwrap().read_only && plain(request("ro", true)).unwrap().read_only);
        assert!(asked(request("data", false), mount(Some(true), ""), "/x").unwrap().read_only);
        assert!(asked(request("data", false), mount(None, HOST_TO_TASK), "/x").unwrap().follows_node);
        let why = |r: VolumeRequest, m: VolumeMount, d: &str| asked(r, m, d).unwrap_err();
        assert!(why(request("ro", false), mount(None, ""), "/x").contains("is read-only on this node"));
        assert!(why(request("other", false), mount(None, ""), "/x").contains("no host volume \"other\""));
        assert!(why(request("data", true), mount(None, HOST_TO_TASK), "/x").contains("submounts would be writable"));
        assert!(why(request("data", false), mount(None, ""), "/a/../../etc").contains("\"..\""));
    }
}
