//! Moves blobs to and from a directory that is saved in the backup repository. It must be on the file system of the uploads.

use super::{StoreError, Uploads, maintenance::file_names};
use floe_state::State;
use std::{
    collections::{BTreeSet, HashMap},
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
};

fn listed(state: &State) -> BTreeSet<String> {
    state.uploads().flat_map(|upload| file_names(upload)).collect()
}

/// Calls `transfer` with each of the state's blob names. Returns how many blobs it did not find.
fn transfer_all(state: &State, transfer: impl Fn(&str) -> io::Result<()>) -> io::Result<usize> {
    listed(state).iter().try_fold(0, |missing, name| match transfer(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(missing + 1),
        result => result.map(|()| missing),
    })
}

impl Uploads {
    /// The path of `name` beside the directory of the uploads.
    pub(crate) fn sibling(&self, name: &str) -> PathBuf {
        self.files.dir.with_file_name(name)
    }

    /// Discards the damaged blobs of `state`, and copies them again from other servers or reports them as missing. Like restic, it skips
    /// the files whose modification time has not changed since the last snapshot.
    pub(crate) async fn verify(self: &Arc<Self>, state: &State) -> Result<(), StoreError> {
        let checked = state.clone();
        if self.on_disk(move |this| this.discard_damaged(&checked)).await? {
            self.copy_missing(state, &self.on_disk(|this| Ok(this.files.list()?)).await?).await;
        }
        Ok(())
    }

    /// Makes the next [`Self::verify`] read all blobs.
    pub(crate) fn forget_verified(&self) {
        self.verified.lock().clear();
    }

    /// Returns whether a blob was damaged. Blocks.
    fn discard_damaged(&self, state: &State) -> Result<bool, StoreError> {
        let (earlier, mut verified, mut has_damage) = (std::mem::take(&mut *self.verified.lock()), HashMap::new(), false);
        let blobs: BTreeSet<_> = state.uploads().flat_map(|u| u.blobs.iter().map(move |blob| (&u.namespace, &blob.digest))).collect();
        for (namespace, digest) in blobs {
            let path = self.files.path(namespace, digest)?;
            let check = || {
                let modified = fs::metadata(&path)?.modified()?;
                Ok((earlier.get(&path) == Some(&modified) || !self.files.discard_if_damaged(namespace, digest)?).then_some(modified))
            };
            match check() {
                Ok(Some(modified)) => verified.extend([(path, modified)]),
                Ok(None) => {
                    tracing::warn!(%namespace, digest, "discarded a damaged blob instead of saving it");
                    has_damage = true;
                }
                // `link_into` counts it.
                Err(StoreError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        *self.verified.lock() = verified;
        Ok(has_damage)
    }

    /// Creates `dir` with hard links to the blobs of `state`, which garbage collection then cannot take away. Returns how many blobs this
    /// server lacks. Blocks.
    pub(crate) fn link_into(&self, state: &State, dir: &Path) -> io::Result<usize> {
        fs::DirBuilder::new().mode(0o700).create(dir)?;
        transfer_all(state, |name| fs::hard_link(self.files.dir.join(name), dir.join(name)))
    }

    /// Moves the blobs of `state` from `dir` into the store. Returns how many were not there. Blocks.
    pub(crate) fn take_from(&self, state: &State, dir: &Path) -> io::Result<usize> {
        floe_os::create_private_dir(&self.files.dir)?;
        let missing = transfer_all(state, |name| {
            let path = dir.join(name);
            // A link would let the repository's writer publish any file of this server.
            if !fs::symlink_metadata(&path)?.is_file() {
                return Err(io::ErrorKind::NotFound.into());
            }
            floe_os::sync(&path)?;
            fs::rename(path, self.files.dir.join(name))
        })?;
        floe_os::sync(&self.files.dir).map(|()| missing)
    }
}
