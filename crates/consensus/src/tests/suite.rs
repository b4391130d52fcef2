//! Runs openraft's storage test suite against this crate's log and state machine.

use crate::{
    ServerId,
    log::Log,
    machine::{LoadedSnapshot, Machine},
    publish,
    raft_types::TypeConfig,
    stop::StopCell,
};
use floe_store::{
    LogStore, SnapshotStore,
    fake_disk::{Dir, Disk, Fault},
};
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use std::sync::Arc;

/// The suite uses numeric server IDs.
impl From<u64> for ServerId {
    fn from(number: u64) -> Self {
        Self::from(format!("server-{number}"))
    }
}

/// In-memory stores. The suite tests contents, not durability.
struct InMemory;

impl StoreBuilder<TypeConfig, Log, Machine> for InMemory {
    async fn build(&self) -> Result<((), Log, Machine), StorageError<TypeConfig>> {
        let stop = StopCell::new();
        let log = Log::new(LogStore::open_on(Disk::new(Fault::None), 0).unwrap(), stop.clone());
        let snapshots = SnapshotStore::open_in(Arc::new(Dir::new(Fault::None))).unwrap();
        let restored = LoadedSnapshot::load(&snapshots).unwrap();
        let (publisher, _) = publish::channel(restored.state().clone());
        Ok((
            (),
            log,
            Machine::new(restored, snapshots, publisher, stop, crate::divergence::DigestCheck::new("one".to_owned().into(), 1000)),
        ))
    }
}

/// The suite sleeps for seconds to let background storage work finish. The paused clock skips those sleeps.
#[tokio::test(start_paused = true)]
async fn storage_passes_openraft_suite() {
    Suite::test_all(InMemory).await.unwrap();
}
