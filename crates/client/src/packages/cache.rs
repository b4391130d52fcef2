//! Nix's download cache, shared by the flake evaluations of a node so that each allocation does not fetch nixpkgs again.
//!
//! Evaluations run as the user `nobody` and cannot enter the data directory, so the cache is a temporary directory. Its name is random and
//! its parent cannot be listed: a flake can read any path that it can name, and the cache holds the URLs of other jobs.

use super::evaluation::{NOBODY, remove};
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

/// The age at which a cache is replaced. Nix never prunes it, and systemd-tmpfiles would corrupt it by removing individual old files.
const MAX_AGE: Duration = Duration::from_secs(24 * 60 * 60);

/// Hands out the current cache directory.
#[derive(Debug)]
pub(super) struct Cache {
    parent: PathBuf,
    current: Mutex<Option<Arc<CacheDir>>>,
}

/// A cache directory, removed when its last user drops it.
#[derive(Debug)]
pub(super) struct CacheDir {
    pub(super) path: PathBuf,
    created: Instant,
    evaluated: Mutex<BTreeSet<(String, i64)>>,
}

impl CacheDir {
    /// The installables that were evaluated with this cache, each with the submit time of its job.
    pub(super) fn evaluated(&self) -> MutexGuard<'_, BTreeSet<(String, i64)>> {
        self.evaluated.lock()
    }
}

impl Cache {
    /// Opens the cache of the agent that keeps its packages in `packages`, and removes leftovers of that agent's earlier runs.
    pub(super) fn open(packages: &Path) -> Self {
        let digest = Sha256::digest(packages.as_os_str().as_encoded_bytes());
        let name = format!("floe-flake-cache-{:.16}", hex::encode(digest));
        let parent = std::env::temp_dir().join(name);
        remove(&parent);
        Self { parent, current: Mutex::default() }
    }

    /// The directory for the next evaluation. Blocks on the disk.
    pub(super) fn get(&self) -> io::Result<Arc<CacheDir>> {
        let mut current = self.current.lock();
        // Check that root owns the parent: any user can create a directory with this name while it does not exist.
        let is_ours = || self.parent.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == 0);
        if let Some(dir) = current.take().filter(|dir| dir.created.elapsed() < MAX_AGE && is_ours() && dir.path.is_dir()) {
            return Ok(current.insert(dir).clone());
        }
        if !is_ours() {
            remove(&self.parent);
            fs::DirBuilder::new().mode(0o700).create(&self.parent)?;
            fs::set_permissions(&self.parent, fs::Permissions::from_mode(0o711))?;
        }
        let dir =
            CacheDir { path: nix::unistd::mkdtemp(&self.parent.join("XXXXXX"))?, created: Instant::now(), evaluated: Mutex::default() };
        chown(&dir.path, Some(NOBODY), Some(NOBODY))?;
        Ok(current.insert(Arc::new(dir)).clone())
    }
}

impl Drop for CacheDir {
    fn drop(&mut self) {
        remove(&self.path);
        // Also remove the parent. This fails harmlessly while it contains a newer cache.
        drop(self.path.parent().map(fs::remove_dir));
    }
}
