//! A second copy of the node's ID and dynamic host volumes, outside the client database, so that the volumes are found again when the
//! database is lost. The database is authoritative: the copy is read only when the database is empty.

use super::DynamicVolume;
use floe_model::NodeId;
use floe_os::Durability;
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

const FILE_NAME: &str = "host_volumes.json";
/// Size limit, large enough for a node's maximum number of volumes with the longest paths.
const MAX_BYTES: u64 = 16 << 20;

/// The contents of the manifest file.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The node that the volumes belong to.
    pub node_id: NodeId,
    /// Its dynamic volumes.
    pub volumes: Vec<DynamicVolume>,
}

impl Manifest {
    /// Loads the manifest from a data directory. An unreadable one is logged and treated as absent.
    pub fn load(data: &Path) -> Option<Self> {
        let path = data.join(FILE_NAME);
        let read = File::open(&path).and_then(|file| Ok(serde_json::from_reader(io::BufReader::new(file.take(MAX_BYTES)))?));
        if let Err(error) = &read
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "ignoring the unreadable host volume manifest");
        }
        read.ok()
    }

    /// Replaces the copy atomically. A failure is only logged: the node works without it.
    pub fn save(&self, data: &Path) {
        if Self::load(data).as_ref() != Some(self)
            && let Err(error) = self.write(data)
        {
            tracing::warn!(path = %data.join(FILE_NAME).display(), %error, "failed to write the host volume manifest");
        }
    }

    fn write(&self, data: &Path) -> io::Result<()> {
        floe_os::write_atomic(&data.join(FILE_NAME), &serde_json::to_vec_pretty(self)?, 0o600, Durability::SyncFileAndDir)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use std::fs;

    #[test]
    fn a_truncated_manifest_is_ignored_and_rewritten() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = vec![DynamicVolume { id: "1".into(), name: "données".to_owned(), path: "1".into() }];
        let manifest = Manifest { node_id: "n".into(), volumes };
        manifest.save(dir.path());
        let whole = fs::read(dir.path().join(FILE_NAME)).unwrap();
        for length in 0..whole.len() {
            fs::write(dir.path().join(FILE_NAME), &whole[..length]).unwrap();
            assert_eq!(Manifest::load(dir.path()), None);
        }
        manifest.save(dir.path());
        assert_eq!(Manifest::load(dir.path()), Some(manifest));
    }
}
