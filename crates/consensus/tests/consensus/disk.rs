//! A disk failure stops a running server with a reason, and its acknowledged writes survive.

use crate::support::*;
use floe_consensus::{Consensus, ProposeError, StopReason};
use floe_store::{
    LogStore, SnapshotStore,
    fake_disk::{Dir, Disk, Fault, SeededRng},
};
use std::sync::Arc;

async fn open_on_disk(disk: Disk, dir: &tempfile::TempDir) -> Result<Consensus, String> {
    let log = LogStore::open_on(disk, 0).map_err(|e| e.to_string())?;
    let snapshots = SnapshotStore::open_in(Arc::new(Dir::new(Fault::None))).unwrap();
    Consensus::open_with_stores(config(dir.path()), log, snapshots).await.map_err(|e| e.to_string())
}

/// Proposes from several tasks until the disk fails, and returns the acknowledged IDs.
async fn propose_until_disk_fails(server: &Consensus) -> Vec<String> {
    let proposers = (0..4).map(|proposer| {
        let server = server.clone();
        tokio::spawn(async move {
            let mut acknowledged = Vec::new();
            for n in 0..10_000 {
                let id = format!("{proposer}.{n}");
                match server.propose(register_node(&id)).await {
                    Ok(_) => acknowledged.push(id),
                    Err(error) => {
                        let (ProposeError::Stopped { reason, .. } | ProposeError::Interrupted { reason, .. }) = &error else {
                            panic!("{error:?}")
                        };
                        assert!(matches!(reason, StopReason::Failed(_)), "{error:?}");
                        return acknowledged;
                    }
                }
            }
            panic!("the disk never failed");
        })
    });
    futures::future::join_all(proposers).await.into_iter().flat_map(Result::unwrap).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_disk_stops_the_server_and_loses_nothing_acknowledged() {
    let mut runs = 0;
    for at in [60, 90, 150, 300] {
        for fault in [Fault::SyncFails { at }, Fault::Full { at }, Fault::PowerCut { at }] {
            let dir = tempfile::tempdir().unwrap();
            let disk = Disk::new(fault);
            let Ok(server) = open_on_disk(disk.clone(), &dir).await else { continue };
            runs += 1;
            let acknowledged = propose_until_disk_fails(&server).await;
            let StopReason::Failed(reason) = server.stopped().await else { panic!("the server did not fail") };
            assert!(reason.contains("the disk failed") && reason.contains("restart the server"), "{reason}");
            assert!(!server.leadership().borrow().is_leader || server.leadership().wait_for(|l| !l.is_leader).await.is_ok());
            server.shutdown().await;
            assert_eq!(server.stopped().await, StopReason::Failed(reason), "the first stop reason is kept");
            drop(server);
            let image = disk.after_crash(&mut SeededRng::new(at));
            let reopened = open_on_disk(Disk::with_content(image, Fault::None), &dir).await.unwrap();
            for id in &acknowledged {
                assert!(reopened.view().node(&id.as_str().into()).is_some(), "{fault:?}: {id} was acknowledged and is lost");
            }
            reopened.shutdown().await;
        }
    }
    assert!(runs > 5, "too many faults hit before the server opened: only {runs} cases ran");
}
