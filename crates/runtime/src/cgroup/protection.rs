//! Maintains `memory.low` (protection from memory reclaim) on the parent cgroup of all tasks.
//!
//! The kernel caps a cgroup's `memory.low` at its parent's, so the parent is set to the sum of its children's values. It must not be
//! higher: with `memory_recursiveprot`, which systemd enables, the surplus would protect memory that no task reserved.

use std::fs::{self, File};
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};

use crate::error::{Context, SystemError};

const FILE: &str = "memory.low";

/// A cgroup's `memory.low`, or 0 if the cgroup is gone.
pub(super) fn protected_bytes(dir: &Path) -> u64 {
    fs::read_to_string(dir.join(FILE)).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// Sets the `memory.low` of `parent` to the sum of its children's values.
pub(super) fn update(parent: &Path) -> Result<(), SystemError> {
    let operation = || format!("update {}", parent.join(FILE).display());
    // Take a lock, because shims update the value concurrently and a stale sum must not be written last. `cgroup.kill` serves as the lock
    // file: it is write-only, so no other user can open it and hold the lock.
    let file = File::options().write(true).open(parent.join("cgroup.kill")).ok();
    let _lock = file.and_then(|file| Flock::lock(file, FlockArg::LockExclusive).ok());
    let sum = super::child_dirs(parent).iter().map(|child| protected_bytes(child)).fold(0, u64::saturating_add);
    fs::write(parent.join(FILE), sum.to_string()).context(operation)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_parent_protects_the_sum_of_its_children() {
        let parent = tempfile::tempdir().unwrap();
        for (name, low) in [("a", "4096\n"), ("b", "8192\n"), ("shims", "0\n")] {
            fs::create_dir(parent.path().join(name)).unwrap();
            fs::write(parent.path().join(name).join(FILE), low).unwrap();
        }
        update(parent.path()).unwrap();
        assert_eq!(protected_bytes(parent.path()), 12_288);
    }
}
