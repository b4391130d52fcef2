//! Snapshots compact the log, and a damaged snapshot loses no data.

use crate::support::{
    net::{Cluster, address, id},
    *,
};
use floe_consensus::{Config, Consensus, OpenError, Rpc, Start};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

fn short_log_config(dir: &Path) -> Config {
    Config { snapshot_entries: 20, log_entries_kept: 40, ..config(dir) }
}

fn snapshot_files(dir: &Path) -> Vec<PathBuf> {
    let mut found: Vec<(u64, PathBuf)> = std::fs::read_dir(dir.join("server/snapshots"))
        .unwrap()
        .map(|e| e.unwrap().path())
        .filter(|p| p.extension().is_some_and(|e| e == "snap"))
        .map(|p| (p.file_stem().unwrap().to_str().unwrap().split('-').next().unwrap().parse().unwrap(), p))
        .collect();
    found.sort();
    found.into_iter().map(|(_, path)| path).collect()
}

/// Proposes until the log has been purged, and returns the state's hash and index before shutdown.
async fn write_until_purged(dir: &Path) -> (Vec<u8>, u64) {
    let server = Consensus::open(short_log_config(dir)).await.unwrap();
    let mut n = 0;
    while server.status().purged.is_none_or(|p| p.index < 50) || snapshot_files(dir).len() < 2 {
        server.propose(register_node(&format!("n{n}"))).await.unwrap();
        n += 1;
        assert!(n < 2000, "the log was never purged");
    }
    let view = server.view();
    server.shutdown().await;
    (hash(&view), view.index())
}

/// Restarts the server and returns its node count and index. A restart adds entries that change only the index.
async fn restart_and_count(dir: &Path) -> (usize, u64) {
    let server = Consensus::open(short_log_config(dir)).await.unwrap();
    let view = server.view();
    server.shutdown().await;
    (view.nodes().count(), view.index())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_short_and_two_snapshots_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (_, index) = write_until_purged(dir.path()).await;
    assert_eq!(snapshot_files(dir.path()).len(), 2);
    let records = read_log(dir.path());
    assert!(records[0].index() > 50);
    let (count, new_index) = restart_and_count(dir.path()).await;
    assert!(new_index >= index && count > 50, "{count} nodes at {new_index}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requested_snapshot_covers_all_entries() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let done = server.propose(register_node("n")).await.unwrap();
    let id = server.snapshot().await.unwrap().unwrap();
    assert_eq!(id.index, done.index);
    assert_eq!(server.snapshot().await.unwrap().unwrap().index, done.index, "without new entries the same snapshot is returned");
    server.shutdown().await;
    drop(server);
    let server = open(dir.path()).await;
    assert!(server.view().node(&"n".into()).is_some());
    assert_eq!(server.status().snapshot.unwrap().index, done.index);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_snapshot_falls_back_to_previous_one_and_log() {
    let dir = tempfile::tempdir().unwrap();
    let (_, index) = write_until_purged(dir.path()).await;
    let (expected, _) = restart_and_count(dir.path()).await;
    let newest = snapshot_files(dir.path()).pop().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    let (count, new_index) = restart_and_count(dir.path()).await;
    assert!(new_index >= index);
    assert_eq!(count, expected, "no entry is missing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purged_log_without_intact_snapshot_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    write_until_purged(dir.path()).await;
    for file in snapshot_files(dir.path()) {
        std::fs::write(file, b"rubbish").unwrap();
    }
    let error = Consensus::open(short_log_config(dir.path())).await.err().unwrap();
    assert!(matches!(error, OpenError::LogGap { snapshot: 0, .. }), "{error:?}");
    assert!(error.to_string().contains("floe operator reset"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_server_counts_its_missed_entries_until_it_has_the_snapshot() {
    let (mut cluster, names) = (Cluster::empty(), ["a", "b", "c"]);
    for name in names {
        let start = Start::Bootstrap { voters: names.map(|n| (id(n), address(n))).into() };
        cluster.add_with(name, start, |config| (config.snapshot_entries, config.log_entries_kept) = (20, 20)).await;
    }
    cluster.write_via(&names, "first").await;
    cluster.converge(&names).await;
    let left_at = cluster.get("c").view().log_index();
    cluster.crash("c").await;
    for n in 0.. {
        cluster.write_via(&["a", "b"], &format!("n{n}")).await;
        if cluster.running().iter().all(|(_, server)| server.status().purged.is_some_and(|p| p.index > left_at + 20)) {
            break;
        }
        assert!(n < 2000, "the log was never purged");
    }
    cluster.net.faults(|f| f.extra_delay = [(("c".to_owned(), Rpc::Snapshot.name()), Duration::from_secs(60))].into());
    cluster.start("c").await;
    let returned = cluster.get("c");
    wait_for("c knows the leader", || returned.status().leader).await;
    assert!(returned.missed_entries() > 20, "{}", returned.missed_entries());
    cluster.net.faults(|f| f.extra_delay.clear());
    wait_for("c has caught up", || (returned.missed_entries() == 0).then_some(())).await;
    assert!(returned.view().node(&"n20".into()).is_some());
    cluster.close().await;
}

#[tokio::test]
async fn log_retention_below_snapshot_interval_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let short = Config { snapshot_entries: 20, log_entries_kept: 19, ..config(dir.path()) };
    let error = Consensus::open(short).await.err().unwrap();
    assert!(matches!(error, OpenError::Config(_)), "{error:?}");
    Consensus::open(Config { snapshot_entries: 20, log_entries_kept: 20, ..config(dir.path()) }).await.unwrap().shutdown().await;
}
