//! Finds what a task has written into the directories that its image declares with `VOLUME`.

use super::{MIB, Space, measure::walk};
use std::{
    collections::BTreeMap,
    io,
    ops::ControlFlow,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

/// How much is copied into a named volume. The copy is part of the task's start, which has a time limit.
const MAX_COPIED_BYTES: u64 = 1024 * MIB;
const MAX_COPIED_ENTRIES: u64 = 50_000;

/// The size of a volume's own files. It is counted only a little beyond what can be copied.
#[derive(Clone, Copy, Debug, Default)]
pub struct Written {
    bytes: u64,
    entries: u64,
}

impl Written {
    fn is_too_large(self) -> bool {
        self.bytes > MAX_COPIED_BYTES || self.entries > MAX_COPIED_ENTRIES
    }

    /// Why the files cannot be copied to the file system of `target`.
    pub fn obstacle(self, target: &Path) -> Option<String> {
        if self.is_too_large() {
            return Some(format!("they are more than {} MiB or {MAX_COPIED_ENTRIES} files", MAX_COPIED_BYTES / MIB));
        }
        (!Space::of(target).bytes.has_room_for(self.bytes)).then(|| "the node's disk has no room for a copy".to_owned())
    }

    fn add(&mut self, directory: &OwnedFd) -> io::Result<()> {
        let path = PathBuf::from(format!("/proc/self/fd/{}/.", directory.as_raw_fd()));
        // An image may declare a file as a volume.
        if !path.is_dir() {
            return Ok(());
        }
        let is_whole = walk(&path, |entry| {
            self.entries += 1;
            self.bytes = self.bytes.saturating_add(if entry.metadata.is_file() { entry.metadata.len() } else { 0 });
            if self.bytes > 0 && self.is_too_large() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if !is_whole {
            self.bytes = u64::MAX;
        }
        Ok(())
    }
}

/// The volumes in a task's scratch directory that have data, by path. Empty files are none: locks and mount points are such.
///
/// # Errors
/// If the disk cannot be read.
pub fn written(scratch: &Path) -> Result<BTreeMap<String, Written>, String> {
    let mut found = BTreeMap::<String, Written>::new();
    for (path, directory) in floe_runtime::image_volume_dirs(scratch).map_err(|error| floe_errors::chain(&error))? {
        let path = path.components().collect::<PathBuf>().display().to_string();
        found.entry(path.clone()).or_default().add(&directory).map_err(|error| format!("read the image's VOLUME {path}: {error}"))?;
    }
    found.retain(|_, written| written.bytes > 0);
    Ok(found)
}
