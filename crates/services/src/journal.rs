//! The catalog on disk, for the DNS standby and for an agent that starts while the servers are unreachable.
//!
//! The file is a snapshot followed by updates, as MessagePack frames of the feed. It is a cache: it is not synced, and is read up to the
//! first corrupt frame. It is rewritten when the updates outgrow the snapshot, so the amortized cost of a change is independent of catalog
//! size.

use floe_catalog::{AddressRange, Catalog};
use floe_model::{msgpack, service::feed::CatalogFrame};
use floe_network::Subnet;
use floe_os::Durability;
use serde::Deserialize;
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

const FILE: &str = "journal";
/// The minimum append budget after a snapshot, however small the snapshot is.
const MIN_UPDATE_BYTES: usize = 64 << 10;

pub(crate) struct Journal {
    dir: PathBuf,
    /// How many bytes may still be appended. It starts at zero, so that nothing is appended to a damaged file.
    budget: usize,
}

impl Journal {
    pub(crate) fn new(dir: PathBuf) -> Self {
        Self { dir, budget: 0 }
    }

    /// Appends an encoded update, or replaces the file with a snapshot that includes it.
    pub(crate) async fn record(&mut self, update: Vec<u8>, snapshot: impl FnOnce() -> Vec<CatalogFrame>) {
        let (dir, remaining) = (self.dir.clone(), self.budget.checked_sub(update.len()));
        let written = match remaining {
            Some(remaining) => floe_node::spawn_blocking(move || append(&dir, &update).map(|()| remaining)),
            None => {
                let frames = snapshot();
                floe_node::spawn_blocking(move || {
                    let bytes = encode(&frames);
                    replace(&dir, FILE, &bytes).map(|()| bytes.len().max(MIN_UPDATE_BYTES))
                })
            }
        };
        self.budget = written.await.map_err(io::Error::other).flatten().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to save the service catalog; DNS may be out of date during an agent restart");
            0
        });
    }
}

pub(crate) fn encode(frames: &[CatalogFrame]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frames.iter().for_each(|frame| msgpack::pack(frame, &mut bytes));
    bytes
}

fn append(dir: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::OpenOptions::new().append(true).open(dir.join(FILE))?.write_all(bytes)
}

/// Replaces a file in the catalog's directory atomically. After a power loss, the servers send the catalog again.
pub(crate) fn replace(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    floe_os::create_private_dir(dir)?;
    floe_os::write_atomic(&dir.join(name), bytes, 0o666, Durability::Unsynced)
}

/// Loads the catalog as of the last complete update in the file.
pub(crate) fn load(dir: &Path, service_subnet: Option<Subnet>) -> Catalog {
    let range = service_subnet.map(|subnet| AddressRange::new(subnet.network(), subnet.prefix_len()));
    let bytes = fs::read(dir.join(FILE)).unwrap_or_default();
    let (mut reader, mut catalog, mut update) = (msgpack::Reader::new(&bytes), Catalog::new(range), Vec::new());
    while let Ok(frame) = CatalogFrame::deserialize(&mut reader) {
        let is_last = frame.version.is_some();
        update.push(frame);
        if is_last {
            catalog.apply(update.drain(..));
        }
    }
    catalog
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::service::feed::Instance;

    #[tokio::test]
    async fn the_file_stays_small_and_a_torn_update_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, mut catalog) = (Journal::new(dir.path().to_owned()), Catalog::default());
        for n in 0..100 {
            let put = vec![Instance { port: n, tags: vec!["x".repeat(2_000)], ..Instance::default() }];
            let update = [CatalogFrame { put, version: Some((n.into(), 0)), ..CatalogFrame::default() }];
            assert_eq!(encode(&update), rmp_serde::to_vec_named(&update[0]).unwrap(), "releases write the file with rmp-serde");
            catalog.apply(update.clone());
            journal.record(encode(&update), || catalog.snapshot()).await;
        }
        assert!(fs::read(dir.path().join(FILE)).unwrap().len() < MIN_UPDATE_BYTES + 3_000);
        let next = encode(&Catalog::default().snapshot());
        append(dir.path(), next.split_last().unwrap().1).unwrap();
        assert_eq!(load(dir.path(), None), catalog);
    }
}
