//! `memory.low` of the cgroup that contains all tasks.
//!
//! The kernel caps a cgroup's protection at its parent's, so the parent gets the sum of its children's. It must not get more: with
//! `memory_recursiveprot`, which systemd enables, the surplus would protect memory that no task reserved.

use std::fs::{self, File};
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};

use crate::error::{Context, SystemError};

const FILE: &str = "memory.low";

/// A cgroup's `memory.low`, or 0 if the cgroup is gone.
pub(super) fn protected_bytes(dir: &Path) -> u64 {
    fs::read_to_string(dir.join(FILE)).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// Sets a cgroup's protection to the sum of its children's.
pub(super) fn update(parent: &Path) -> Result<(), SystemError> {
    let operation = || format!("update {}", parent.join(FILE).display());
    // Shims do this concurrently, and an older sum must not be written last. No other user can open this write-only file to hold the lock.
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
