//! The node's unpacked store paths, and the leases that protect them. All functions block.
//!
//! ```text
//! <data>/client/closures/
//!   blobs/NAMESPACE.HEX/content   a manifest, or an unpacked NAR
//!   leases/ALLOCATION.TASK        the names of the blobs that a task uses, one per line
//!   tmp/                          downloads and removals in progress
//! ```

use floe_errors::IfExists;
use floe_model::upload::digest_hex;
use floe_node::paths::file_name;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// The name of the content within a blob's directory.
pub(super) const CONTENT: &str = "content";

#[derive(Debug)]
pub(super) struct Cache {
    pub(super) dir: PathBuf,
    /// When each blob was first found without a lease. The lock orders new leases against removals.
    unused_since: Mutex<BTreeMap<String, Instant>>,
}

/// The name of a blob's directory. It has the namespace, so that knowing a digest gives no access to another namespace's content.
pub(super) fn blob_name(namespace: &str, digest: &str) -> io::Result<String> {
    let hex = digest_hex(digest).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "a digest is not sha256:HEX"))?;
    Ok(format!("{}.{hex}", file_name(namespace)))
}

fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
    }
}

/// A directory in `tmp`, which is removed with this value.
pub(super) struct Staging(pub(super) PathBuf);

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = floe_os::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "failed to remove a temporary directory; retrying when the agent restarts");
        }
    }
}

impl Cache {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, unused_since: Mutex::default() }
    }

    /// Removes what a previous agent left: temporary files, and the leases of all but `owners`.
    pub(super) fn clean(&self, owners: &BTreeSet<String>) -> io::Result<()> {
        floe_os::remove_dir_all(self.dir.join("tmp"))?;
        names_in(&self.dir.join("leases"))?.iter().filter(|owner| !owners.contains(*owner)).try_for_each(|owner| self.release(owner))
    }

    pub(super) fn content(&self, name: &str) -> PathBuf {
        self.dir.join("blobs").join(name).join(CONTENT)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.content(name).symlink_metadata().is_ok()
    }

    /// Adds blobs to a task's lease. A lease is only appended to, so that a crash cannot shorten it.
    pub(super) fn lease(&self, owner: &str, names: &BTreeSet<String>) -> io::Result<()> {
        let _guard = self.unused_since.lock();
        floe_os::create_private_dir(self.dir.join("leases"))?;
        let mut file = fs::OpenOptions::new().read(true).append(true).create(true).open(self.dir.join("leases").join(owner))?;
        let leased = io::read_to_string(&mut file)?;
        let leased: BTreeSet<&str> = leased.lines().collect();
        let added = names.iter().filter(|name| !leased.contains(name.as_str())).fold(String::new(), |text, name| text + "\n" + name);
        io::Write::write_all(&mut file, added.as_bytes())
    }

    pub(super) fn release(&self, owner: &str) -> io::Result<()> {
        floe_os::remove_file(self.dir.join("leases").join(owner))
    }

    pub(super) fn stage(&self) -> io::Result<Staging> {
        let path = self.dir.join("tmp").join(uuid::Uuid::new_v4().to_string());
        floe_os::create_private_dir(&path).map(|()| Staging(path))
    }

    /// Makes verified blobs available, once they are on disk.
    pub(super) fn commit(&self, staged: Vec<(String, Staging)>) -> io::Result<()> {
        floe_os::create_private_dir(self.dir.join("blobs"))?;
        nix::unistd::syncfs(fs::File::open(&self.dir)?)?;
        for (name, staging) in staged {
            // Another task may have fetched the same blob meanwhile.
            fs::rename(&staging.0, self.dir.join("blobs").join(&name))
                .or_else(|error| if self.contains(&name) { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Removes the blobs that have had no lease for `delay`.
    pub(super) fn collect(&self, delay: Duration) -> io::Result<()> {
        let mut unused_since = self.unused_since.lock();
        let mut unused: BTreeSet<String> = names_in(&self.dir.join("blobs"))?.into_iter().collect();
        for owner in names_in(&self.dir.join("leases"))? {
            let lease = fs::read_to_string(self.dir.join("leases").join(owner));
            lease.if_exists()?.unwrap_or_default().lines().for_each(|name| _ = unused.remove(name));
        }
        unused_since.retain(|name, _| unused.contains(name));
        unused.retain(|name| unused_since.entry(name.clone()).or_insert_with(Instant::now).elapsed() >= delay);
        if unused.is_empty() {
            return Ok(());
        }
        // Moving them first keeps a half-removed blob from being used, and the slow part out of the lock.
        let trash = self.stage()?;
        let moved = unused.iter().try_for_each(|name| fs::rename(self.dir.join("blobs").join(name), trash.0.join(name)));
        drop(unused_since);
        moved
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_blob_stays_while_it_is_leased_and_for_the_delay() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache::new(dir.path().to_owned());
        for (owner, name) in [("live", "a"), ("live", "b"), ("ended", "c")] {
            let staging = cache.stage().unwrap();
            fs::write(staging.0.join(CONTENT), name).unwrap();
            cache.lease(owner, &BTreeSet::from([name.to_owned()])).unwrap();
            cache.commit(vec![(name.to_owned(), staging)]).unwrap();
        }
        let kept_after = |delay| cache.collect(delay).map(|()| ["a", "b", "c"].map(|name| cache.contains(name))).unwrap();
        assert_eq!(kept_after(Duration::ZERO), [true; 3]);
        cache.clean(&BTreeSet::from(["live".to_owned()])).unwrap();
        assert_eq!(kept_after(Duration::from_secs(3600)), [true; 3]);
        assert_eq!(kept_after(Duration::ZERO), [true, true, false]);
        assert_eq!(names_in(&dir.path().join("tmp")).unwrap(), [""; 0]);
    }
}
