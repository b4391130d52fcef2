//! Where a job mounts the volumes that it writes. Apply records these, so changing the results requires a new cluster version.

use crate::{
    Job, JobId, Task, TaskGroup,
    bind_mount::BindMount,
    container::{
        compose::{FILES_ROOT, volume_mounts, volume_option},
        config_strings,
    },
    data_volume::DataVolume,
    host_volume::VolumeClaim,
    ids::alloc_name,
    service::requirements::group_services,
};
use serde::{Deserialize, Serialize};

/// A volume at one path of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Mount {
    /// The job.
    pub job: JobId,
    /// The volume's name, for the job's first instance.
    pub volume: String,
    /// Whether it is a container's named volume.
    pub is_named: bool,
    /// The path in the task; empty if the task uses the host's.
    pub path: String,
    /// Whether a deploy copies a Compose project's files into it.
    pub has_files: bool,
    /// The services of the group.
    pub services: Vec<String>,
}

impl Mount {
    /// Whether both have one volume, if they are in one namespace.
    pub fn has_volume_of(&self, other: &Self) -> bool {
        self.volume == other.volume && self.is_named == other.is_named
    }

    /// Whether one job has one volume at one path in both.
    pub fn is_same(&self, other: &Self) -> bool {
        self.has_volume_of(other) && self.job == other.job && self.path == other.path
    }

    /// Whether the claim is on a volume of this kind and name.
    pub fn matches(&self, claim: &VolumeClaim) -> bool {
        self.volume == claim.volume_name && self.is_named == claim.named_volume
    }
}

/// The mounts of the volumes that a canonical job writes.
pub fn mounts(job: &Job) -> Vec<Mount> {
    mounts_of(job, |group, name| DataVolume::written(group, name).into_iter().map(|(volume, _)| volume).collect())
}

/// The mounts of the CSI volumes that a canonical job writes. No app records these, and a host volume may have the same name.
pub fn csi_mounts(job: &Job) -> Vec<Mount> {
    mounts_of(job, |group, name| DataVolume::with_csi(group, name).into_iter().filter(|volume| volume.is_csi).collect())
}

fn mounts_of(job: &Job, written: fn(&TaskGroup, &str) -> Vec<DataVolume>) -> Vec<Mount> {
    let mut found = Vec::<Mount>::new();
    for group in &job.task_groups {
        for volume in written(group, &alloc_name(&job.id, &group.name, 0)) {
            for target in targets(group, &volume) {
                let mount = Mount {
                    job: job.id.clone(),
                    volume: volume.name.clone(),
                    is_named: volume.is_named,
                    path: target.path.trim_end_matches('/').to_owned(),
                    has_files: target.has_files,
                    services: group_services(group).map(|service| service.name.clone()).collect(),
                };
                if !found.iter().any(|other| other.is_same(&mount)) {
                    found.push(mount);
                }
            }
        }
    }
    found
}

/// Where a task mounts a volume.
#[derive(Default)]
#[non_exhaustive]
pub struct MountTarget {
    /// The path in the task.
    pub path: String,
    /// As in [`Mount`].
    pub has_files: bool,
    /// Whether the volume may have data that is not below the path.
    pub is_part: bool,
}

fn targets(group: &TaskGroup, volume: &DataVolume) -> Vec<MountTarget> {
    let found: Vec<_> = group.tasks.iter().flat_map(|task| mount_targets(group, task, volume)).collect();
    if found.is_empty() { vec![MountTarget::default()] } else { found }
}

/// Where a task of the group's first instance mounts the volume.
pub fn mount_targets(group: &TaskGroup, task: &Task, volume: &DataVolume) -> Vec<MountTarget> {
    let plain = |path| MountTarget { path, ..MountTarget::default() };
    let is_source = |source: &str| source == volume.name || source.replace("${NOMAD_ALLOC_INDEX}", "0") == volume.name;
    if !volume.is_named {
        let is_request = |label: &String| {
            group.volumes.get(label).is_some_and(|request| {
                (request.volume_type == crate::csi::CSI) == volume.is_csi && request.source_of(Some(0)) == volume.name
            })
        };
        return task.volume_mounts.iter().filter(|mount| is_request(&mount.volume)).map(|mount| plain(mount.destination.clone())).collect();
    }
    let short_form = config_strings(task, "volumes").into_iter().filter_map(|text| BindMount::parse(text).ok());
    let mut found: Vec<_> = short_form.filter(|mount| is_source(&mount.source)).map(|mount| plain(mount.destination)).collect();
    for mount in volume_mounts(task) {
        let text = |key: &str| mount.get(key).and_then(|value| value.as_str()).unwrap_or_default();
        if is_source(text("source")) {
            let is_part = volume_option(mount, "subpath").is_some_and(|path| path != FILES_ROOT);
            found.push(MountTarget { path: text("target").to_owned(), has_files: volume_option(mount, "files").is_some(), is_part });
        }
    }
    found
}
