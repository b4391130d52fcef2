//! Finds the volume that has a database's data directory, as far as the job tells. The preset's script asks the server itself.

use crate::{
    Task, TaskGroup,
    app::mount_targets,
    backup_policy::{BackupPolicy, Database},
    container::config_strings,
    data_volume::DataVolume,
};
use std::path::Path;

/// Where the official image keeps the data up to PostgreSQL 17.
pub const POSTGRES_DIRECTORY: &str = "/var/lib/postgresql/data";
/// What it does so below from PostgreSQL 18 on, in a directory for each major version.
pub const POSTGRES_18_PARENT: &str = "/var/lib/postgresql";
const MYSQL_DIRECTORY: &str = "/var/lib/mysql";

/// The directories that may be the data directory. The job does not tell an image's version.
pub(crate) fn possible_directories(database: Database, task: &Task) -> Vec<&str> {
    match database {
        Database::Postgres => task.env.get("PGDATA").map_or(vec![POSTGRES_DIRECTORY, POSTGRES_18_PARENT], |path| vec![path.as_str()]),
        Database::Mariadb | Database::Mysql => {
            let argument = config_strings(task, "args").into_iter().rev().find_map(|word| word.strip_prefix("--datadir="));
            vec![argument.unwrap_or(MYSQL_DIRECTORY)]
        }
        Database::Sqlite => Vec::new(),
    }
}

/// The volume that the task mounts at `directory`, or nearest above it.
pub fn volume_at(group: &TaskGroup, task: &Task, directory: &str) -> Option<DataVolume> {
    let depth = |volume: &DataVolume| {
        let targets = mount_targets(group, task, volume).into_iter().map(|target| Path::new("/").join(target.path));
        targets.filter(|target| Path::new(directory).starts_with(target)).map(|target| target.components().count()).max()
    };
    DataVolume::with_csi(group, "").into_iter().filter(|volume| depth(volume).is_some()).max_by_key(depth)
}

/// The volume that has the data directory of the block's preset; `None` if there is none, or if that depends on the image's version.
pub fn holder(policy: &BackupPolicy, group: &TaskGroup) -> Option<DataVolume> {
    let task = group.task(&policy.task)?;
    let mut holders: Vec<_> = possible_directories(policy.database?, task).iter().filter_map(|path| volume_at(group, task, path)).collect();
    holders.dedup();
    holders.pop().filter(|_| holders.is_empty())
}

/// What `volumes` and `dump_volume` call a volume: the name of a named volume, or else the label of its block.
pub fn entry_for(group: &TaskGroup, volume: &DataVolume) -> String {
    let block = group.volumes.iter().find(|(_, request)| volume.is_requested_by(request, ""));
    block.map_or(&volume.name, |(label, _)| label).clone()
}

/// Sets `dump_volume` if the task writes several volumes. The job then says what was found, also to servers of earlier releases.
pub(crate) fn fill_dump_volume(group: &mut TaskGroup) {
    let unclear = group.backup.as_ref().filter(|policy| policy.dump_volume.is_empty() && policy.dumped(group, "").is_none());
    let found = unclear.and_then(|policy| holder(policy, group)).map(|volume| entry_for(group, &volume));
    if let Some((policy, entry)) = group.backup.as_mut().zip(found) {
        policy.dump_volume = entry;
    }
}
