//! Finds signs that an image task relies on setuid programs, because the kernel ignores their bit without an error.

use crate::{
    events::{Event, send},
    fingerprint::IMAGE_DRIVERS,
    host::Host,
};
use floe_model::{Allocation, disconnect::group_of};
use floe_runtime::TaskSpec;
use std::{collections::VecDeque, fs, os::unix::fs::MetadataExt, path::PathBuf};
use tokio::sync::mpsc;

/// How many entries of a writable layer are examined. The search delays the exit event.
const MAX_ENTRIES: usize = 2_000;
const SETUID_BIT: u32 = 0o4000;

/// Whether the task starts as another user than root, in an image whose `sudo` cannot work. Base images lack `sudo`, so an image that has
/// it usually relies on it. Blocks.
pub(crate) fn has_ineffective_sudo(spec: &TaskSpec) -> bool {
    let is_root = spec.user.as_deref().is_none_or(|user| matches!(user.split(':').next(), Some("" | "0" | "root")));
    let layers = spec.image.iter().flat_map(|image| image.layers.iter().rev());
    let mut versions = layers.filter_map(|layer| layer.join("usr/bin/sudo").symlink_metadata().ok());
    spec.no_new_privs && !is_root && versions.next().is_some_and(|file| file.is_file())
}

/// Adds a task event if an exited task has created a setuid file, on a node that does not allow such programs.
pub(crate) async fn report_created(host: &Host, alloc: &Allocation, task: &str, events: &mpsc::Sender<Event>) {
    let settings = group_of(alloc).filter(|group| group.nomad_defaults).and_then(|group| group.task(task));
    if host.config.containers.setuid || !settings.is_some_and(|t| IMAGE_DRIVERS.contains(&t.driver.as_str()) && !t.is_privileged()) {
        return;
    }
    let layer = host.paths.alloc(&alloc.id).task(task).join("image/upper");
    if floe_node::spawn_blocking(move || has_setuid_file(layer)).await.unwrap_or(false) {
        let message =
            format!("Task {task:?} created a setuid file, but the bit has no effect without client.images.allow_setuid on the node");
        send(events, Event::SetupMessage(message)).await;
    }
}

/// Searches breadth first, and follows no links.
fn has_setuid_file(root: PathBuf) -> bool {
    let (mut dirs, mut remaining) = (VecDeque::from([root]), MAX_ENTRIES);
    while let Some(dir) = dirs.pop_front().filter(|_| remaining > 0) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten().take(remaining) {
            remaining -= 1;
            match entry.metadata() {
                Ok(found) if found.is_dir() => dirs.push_back(entry.path()),
                Ok(found) if found.is_file() && found.mode() & SETUID_BIT != 0 => return true,
                _ => {}
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn the_search_is_bounded_and_follows_no_links() {
        let (layer, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let program = layer.path().join("bin/program");
        fs::create_dir(layer.path().join("bin")).unwrap();
        fs::write(&program, "").unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).unwrap();
        symlink(&program, other.path().join("file")).unwrap();
        symlink(layer.path(), other.path().join("dir")).unwrap();
        assert!(!has_setuid_file(other.path().into()));
        (2..MAX_ENTRIES).for_each(|n| fs::write(layer.path().join(n.to_string()), "").unwrap());
        assert!(has_setuid_file(layer.path().into()));
        fs::write(layer.path().join("one-more"), "").unwrap();
        assert!(!has_setuid_file(layer.path().into()));
    }
}
