//! Which allocations may write one volume at the same time.
//!
//! [`Writer::excludes`] is the rule, and the node enforces it. The scheduler and admission read it too, so that an update stops first and a
//! change that needs two writers is refused. Apply calls nothing here.

use crate::{
    AllocId, Allocation, Job, JobId, JobKey, Node, Task, TaskGroup,
    app::mount_targets,
    backup_policy::Database,
    container::{
        compose::{is_compose, volume_mounts, volume_option},
        image_setting,
    },
    data_directory::{possible_directories, volume_at},
    data_volume::{DataVolume, mounted_named_volumes},
    disconnect::group_of,
    host_volume::AccessMode,
};
use std::path::{Path, PathBuf};

/// The start of each [`files_attribute`].
pub const FILES_ATTRIBUTE: &str = "unique.volumes.database.";
/// Where the official image of MongoDB keeps the data.
const MONGODB_DIRECTORY: &str = "/data/db";

/// How an allocation writes a volume.
#[derive(Clone, Debug)]
pub struct Writer {
    /// The volume.
    pub volume: DataVolume,
    /// The access mode.
    pub mode: AccessMode,
    /// Whether the node has found a database server's files in the volume.
    pub has_server_files: bool,
    /// If the job shows that the group runs a database server on the volume: its data directory in the volume, as far as that is known.
    server: Option<PathBuf>,
    /// The job and the group. A console or a run counts as its parent.
    group: (JobKey, String),
    /// The repositories of the images that mount the volume.
    images: Vec<String>,
    /// Whether the job declares that other programs write the volume too. Compose services share volumes by design.
    shares: bool,
}

impl Writer {
    /// The volumes that the named allocation writes. A CSI volume counts only with a server, since its own access mode covers the rest.
    pub fn all(job: &Job, group: &TaskGroup, alloc_name: &str) -> Vec<Self> {
        let csi = DataVolume::with_csi(group, alloc_name).into_iter().filter(|volume| volume.is_csi);
        let mut written = DataVolume::written(group, alloc_name);
        written.extend(csi.map(|volume| (volume, AccessMode::Writer)));
        let servers = if written.is_empty() { Vec::new() } else { servers(group, alloc_name) };
        let id = if job.parent_id.is_empty() { job.id.clone() } else { JobId::new(&job.parent_id) };
        let describe = |(volume, mode): (DataVolume, AccessMode)| Self {
            server: servers.iter().find(|(own, _)| *own == volume).map(|(_, directory)| directory.clone()),
            images: users(group, alloc_name, &volume).filter_map(repository).map(str::to_owned).collect(),
            volume,
            mode,
            has_server_files: false,
            group: (JobKey::new(job.namespace.clone(), id.clone()), group.name.clone()),
            shares: mode == AccessMode::MultiWriter || is_compose(group),
        };
        written.into_iter().map(describe).filter(|writer| !writer.volume.is_csi || writer.is_server()).collect()
    }

    /// The same for an allocation, with what `node` has reported of its volumes.
    pub fn of_alloc(alloc: &Allocation, node: Option<&Node>) -> Vec<Self> {
        let Some((job, group)) = alloc.job.as_deref().zip(group_of(alloc)) else { return Vec::new() };
        let mut all = Self::all(job, group, &alloc.name);
        for (position, writer) in all.iter_mut().enumerate() {
            writer.has_server_files = node.is_some_and(|node| node.attributes.contains_key(&files_attribute(&alloc.id, position)));
        }
        all
    }

    /// Whether the job shows that the group runs a database server on the volume.
    pub fn is_server(&self) -> bool {
        self.server.is_some()
    }

    /// Whether the volume is known to hold a database server's data.
    pub fn has_database(&self) -> bool {
        self.is_server() || self.has_server_files
    }

    /// Whether no other allocation of the group may write the volume meanwhile.
    pub fn is_exclusive(&self) -> bool {
        self.excludes(self)
    }

    /// Whether the two must not write one directory at the same time.
    ///
    /// A server's lock file names a process ID, which means nothing in another container, so a second server starts and destroys the data.
    /// Two different programs may declare that they share the volume, as a database and its backup tool do. The short form and Compose
    /// declare that for every volume, so it never covers two instances of one group. Nor does it cover one image with an unknown server,
    /// whose entrypoint may start that server before any command, such as a migration.
    pub fn excludes(&self, other: &Self) -> bool {
        let has_same_image = !self.is_server() && !other.is_server() && self.images.iter().any(|image| other.images.contains(image));
        let is_same_server = self.group == other.group || has_same_image || (self.is_server() && self.server == other.server);
        let is_declared = self.shares && other.shares && !is_same_server;
        self.mode.conflicts_with(other.mode) || ((self.has_database() || other.has_database()) && !is_declared)
    }
}

/// The node attribute that reports a server's files in the volume at this position of [`Writer::all`]. It has no volume's name, which a
/// reader of nodes may not see.
pub fn files_attribute(alloc: &AllocId, position: usize) -> String {
    format!("{FILES_ATTRIBUTE}{alloc}.{position}")
}

/// The tasks of the named allocation that mount a volume.
fn users<'g>(group: &'g TaskGroup, alloc_name: &'g str, volume: &'g DataVolume) -> impl Iterator<Item = &'g Task> {
    group.tasks.iter().filter(move |task| match volume.is_named {
        true => mounted_named_volumes(task, alloc_name).contains(&volume.name),
        false => task
            .volume_mounts
            .iter()
            .filter_map(|mount| group.volumes.get(&mount.volume))
            .any(|own| volume.is_requested_by(own, alloc_name)),
    })
}

/// The task's image without its tag and digest.
fn repository(task: &Task) -> Option<&str> {
    let image = image_setting(task, "image")?.split('@').next()?;
    Some(image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(image, |(name, _)| name))
}

fn image_name(task: &Task) -> Option<&str> {
    repository(task)?.rsplit('/').next()
}

/// The preset for a task with the image of a well-known database, which starts as the official one does.
pub fn image_preset(task: &Task) -> Option<Database> {
    match image_name(task)? {
        "postgres" | "postgresql" | "postgis" | "pgvector" | "timescaledb" => Some(Database::Postgres),
        "mariadb" => Some(Database::Mariadb),
        "mysql" => Some(Database::Mysql),
        _ => None,
    }
}

/// Whether the task has the image of a well-known database server.
pub fn has_server_image(task: &Task) -> bool {
    !image_directories(task).is_empty()
}

fn image_directories(task: &Task) -> Vec<&str> {
    match image_preset(task) {
        Some(preset) => possible_directories(preset, task),
        None if matches!(image_name(task), Some("mongo" | "mongodb")) => vec![MONGODB_DIRECTORY],
        None => Vec::new(),
    }
}

/// Whether the job shows that the group runs a database server on a volume.
pub fn runs_server(group: &TaskGroup) -> bool {
    !servers(group, "").is_empty()
}

/// The volumes on which the named allocation runs a server, by its preset or its image, with the data directory in each. An image counts only
/// for its data directory, because a job may use it for its client, and write dumps to another volume.
fn servers(group: &TaskGroup, alloc_name: &str) -> Vec<(DataVolume, PathBuf)> {
    let mut found = Vec::new();
    for task in &group.tasks {
        let block = group.backup.as_ref().filter(|block| block.task == task.name);
        let preset = block.and_then(|block| block.database).filter(|preset| *preset != Database::Sqlite);
        let directories = preset.map_or_else(|| image_directories(task), |preset| possible_directories(preset, task));
        found.extend(directories.into_iter().find_map(|directory| locate(group, task, directory)));
        found.extend(preset.and(block).and_then(|block| block.dumped(group, "")).map(|volume| (volume, PathBuf::new())));
    }
    // Mounts are looked up by the names that the first instance has.
    let rename = |(volume, directory)| {
        let (_, own) =
            DataVolume::with_csi(group, "").into_iter().zip(DataVolume::with_csi(group, alloc_name)).find(|(v, _)| *v == volume)?;
        Some((DataVolume { is_sticky: false, ..own }, directory))
    };
    found.into_iter().filter_map(rename).collect()
}

/// The volume that has a directory of the task, and the directory's path in that volume.
fn locate(group: &TaskGroup, task: &Task, directory: &str) -> Option<(DataVolume, PathBuf)> {
    let volume = volume_at(group, task, directory)?;
    let inside = mount_targets(group, task, &volume).into_iter().find_map(|target| {
        let rest = Path::new(directory).strip_prefix(Path::new("/").join(&target.path)).ok()?;
        let mount = volume_mounts(task).find(|mount| mount.get("target").is_some_and(|path| *path == *target.path));
        Some(Path::new(mount.and_then(|mount| volume_option(mount, "subpath")).unwrap_or_default()).join(rest))
    })?;
    Some((volume, inside))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::{Value, json};

    /// The writer of the named volume `data` in a job with one task.
    fn writer(id: &str, image: &str, target: &str, options: Value) -> Writer {
        let mount = json!({ "type": "volume", "source": "data", "target": target, "volume_options": options });
        let task = json!({ "Name": "t", "Driver": "docker", "Config": { "image": image, "mount": [mount] } });
        let job: Job = crate::wire::from_value(json!({ "ID": id, "TaskGroups": [{ "Name": "g", "Tasks": [task] }] })).unwrap().value;
        Writer::all(&job, &job.task_groups[0], "").pop().unwrap()
    }

    fn shared(subpath: &str) -> Value {
        json!({ "access_mode": "single-node-multi-writer", "subpath": subpath })
    }

    #[test]
    fn a_server_is_known_by_its_image_only_on_its_data_directory() {
        assert!(writer("db", "postgres:17", "/var/lib/postgresql/data", json!({})).is_exclusive());
        assert!(writer("db", "ghcr.io/acme/mariadb@sha256:0", "/var/lib/mysql", shared("a")).is_exclusive());
        assert!(writer("db", "mongo", "/data", json!({})).is_exclusive());
        assert!(!writer("dump", "postgres:17", "/dumps", json!({})).is_exclusive());
        assert!(!writer("web", "shop", "/var/lib/mysql", json!({})).is_exclusive());
    }

    #[test]
    fn only_different_programs_that_both_declare_it_share_a_database() {
        let server = |id, subpath| writer(id, "postgres:17", "/var/lib/postgresql/data", shared(subpath));
        let (tool, plain) = (writer("tool", "shop", "/srv", shared("a")), writer("plain", "shop", "/srv", json!({})));
        let db = server("db", "a");
        for (other, excludes) in [(&tool, false), (&plain, true), (&server("renamed", "a"), true), (&server("other", "b"), false)] {
            assert_eq!([db.excludes(other), other.excludes(&db)], [excludes; 2], "{other:?}");
        }
        assert!(!tool.excludes(&plain) && !tool.is_exclusive());
        let embedded = Writer { has_server_files: true, ..tool.clone() };
        assert!(embedded.excludes(&tool) && embedded.excludes(&plain) && !embedded.excludes(&db));
        let others = ["shop:2", "restic:2"].map(|image| embedded.excludes(&writer("migrate", image, "/srv", shared("a"))));
        assert_eq!(others, [true, false]);
    }
}
