//! Finds the task that works on a new database, among those that began together on its empty volume.

use floe_model::AllocId;
use floe_runtime::TaskProcess;
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// A script such as `initdb` starts its server several times, and nothing has the files open in between.
const TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The first of the `tasks` that has `directory` open. Blocks until there is one, or for [`TIMEOUT`].
pub(super) fn find(directory: &Path, tasks: &[(AllocId, Arc<TaskProcess>)]) -> Option<AllocId> {
    let started = Instant::now();
    loop {
        // PostgreSQL, MySQL and Redis work in the directory, and MongoDB keeps a file of it open.
        let files: BTreeSet<_> = identities(directory).chain(identity(directory)).collect();
        let uses_files = |pid: i32| {
            let process = Path::new("/proc").join(pid.to_string());
            identities(&process.join("fd")).chain(identity(&process.join("cwd"))).any(|open| files.contains(&open))
        };
        let owner = tasks.iter().find(|(_, task)| task.pids().into_iter().any(uses_files));
        if owner.is_some() || started.elapsed() >= TIMEOUT {
            return owner.map(|(id, _)| id.clone());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A path means nothing in another mount namespace. A file or a process that has just gone has no identity.
fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

fn identities(directory: &Path) -> impl Iterator<Item = (u64, u64)> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| identity(&entry.path()))
}
