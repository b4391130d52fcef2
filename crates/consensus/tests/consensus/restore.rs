//! Restoring a backup across leader changes, server outages and snapshots.

use crate::support::{net::*, *};
use floe_consensus::{Consensus, Start};
use floe_state::{
    Command, Outcome,
    archive::{self, Origin},
    restore::{ArchiveChunk, INDEX_GAP, Restore, StageRestore},
};

const THREE: [&str; 3] = ["a", "b", "c"];
const CHUNKS: usize = 6;

/// A backup of another cluster with the given number of nodes.
async fn backup(nodes: usize) -> Vec<u8> {
    let cluster = Cluster::bootstrap(&["old"]).await;
    for n in 0..nodes {
        cluster.get("old").propose(register_node(&format!("old-{n}"))).await.unwrap();
    }
    let bytes = archive::encode(&cluster.get("old").view(), Origin::default()).unwrap();
    cluster.close().await;
    bytes
}

fn restore_commands(bytes: &[u8]) -> (Vec<Command>, Command) {
    let size = bytes.len().div_ceil(CHUNKS);
    let stage = |(n, part): (usize, &[u8])| {
        let (total, at) = (bytes.len() as u64, (n * size) as u64);
        Command::StageRestore(StageRestore { id: "r".to_owned(), total, at, bytes: ArchiveChunk::from(part) })
    };
    let metadata = archive::decode(bytes).unwrap().metadata;
    let commit = Restore {
        keeps_tokens: false,
        id: "r".to_owned(),
        cluster_id: "new".to_owned(),
        cluster_version: metadata.cluster_version,
        digest: metadata.digest,
        force: false,
    };
    (bytes.chunks(size).enumerate().map(stage).collect(), Command::Restore(commit))
}

/// Waits until the cluster version supports restores.
async fn wait_for_restore_support(server: &Consensus) {
    wait_for("the cluster's version", || (server.view().cluster_version() >= 2).then_some(())).await;
}

/// Retries a command until it succeeds. The restore commands are safe to repeat.
async fn propose_with_retry(server: &Consensus, command: &Command) -> Outcome {
    loop {
        match server.propose(command.clone()).await {
            Ok(proposed) => return proposed.outcome,
            Err(error) => assert!(error.to_string().contains("leader"), "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_survives_a_leader_crash() {
    let bytes = backup(50).await;
    let (chunks, commit) = restore_commands(&bytes);
    let mut cluster = Cluster::bootstrap(&THREE).await;
    let first = cluster.leader().await;
    let other = cluster.others(&first)[0].clone();
    let server = cluster.get(&other);
    wait_for_restore_support(&server).await;
    for chunk in &chunks[..3] {
        assert_eq!(propose_with_retry(&server, chunk).await, Outcome::Done);
    }
    cluster.crash(&first).await;
    for chunk in &chunks[3..] {
        assert_eq!(propose_with_retry(&server, chunk).await, Outcome::Done);
    }
    assert_eq!(server.view().staged_bytes(), bytes.len() as u64, "the other servers also have the first chunks");
    let Outcome::Restored(restored) = propose_with_retry(&server, &commit).await else { panic!() };
    let view = server.linearizable().await.unwrap();
    assert_eq!((view.nodes().count(), view.content_digest()), (50, restored.digest));
    assert!(restored.index > INDEX_GAP && view.index() >= restored.index);
    // Raft log indexes are unaffected: the crashed server catches up, and reads wait for the right entry.
    cluster.start(&first).await;
    let done = cluster.get(&first).propose(register_node("later")).await.unwrap();
    assert!(done.index > restored.index && done.log_index < INDEX_GAP, "{done:?}");
    for name in THREE {
        assert!(cluster.get(name).linearizable().await.unwrap().node(&"later".into()).is_some());
    }
    assert!(cluster.get("a").status().applied_index < INDEX_GAP);
    cluster.converge(&THREE).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_include_staged_chunks_and_indexes() {
    let bytes = backup(20).await;
    let (chunks, commit) = restore_commands(&bytes);
    let mut cluster = Cluster::bootstrap(&["a"]).await;
    wait_for_restore_support(&cluster.get("a")).await;
    for chunk in &chunks[..3] {
        propose_with_retry(&cluster.get("a"), chunk).await;
    }
    cluster.get("a").snapshot().await.unwrap();
    cluster.stop("a").await;
    cluster.start("a").await;
    for chunk in &chunks[3..] {
        assert_eq!(propose_with_retry(&cluster.get("a"), chunk).await, Outcome::Done);
    }
    let Outcome::Restored(restored) = propose_with_retry(&cluster.get("a"), &commit).await else { panic!() };
    let id = cluster.get("a").snapshot().await.unwrap().unwrap();
    assert_eq!(id.index, cluster.get("a").view().log_index(), "a snapshot is identified by its log index");
    let bytes = cluster.get("a").view().encode();
    cluster.stop("a").await;
    cluster.start("a").await;
    let view = cluster.get("a").view();
    assert_eq!((view.content_digest(), view.restored().index), (restored.digest, restored.index));
    assert!(view.index() > restored.index && view.encode().len().abs_diff(bytes.len()) < 100);
    // A server that joins now gets everything from a snapshot or the log.
    cluster.add("b", Start::Join).await;
    cluster.get("a").add_learner(id_of("b"), address("b")).await.unwrap();
    cluster.catch_up(&["a", "b"]).await;
    assert_eq!(cluster.get("b").view().content_digest(), restored.digest);
    cluster.close().await;
}

fn id_of(name: &str) -> floe_consensus::ServerId {
    crate::support::net::id(name)
}
