//! Snapshots over HTTP.

use crate::world::World;
use base64::{Engine, engine::general_purpose::STANDARD};
use floe_state::archive::{self, Origin};
use sha2::{Digest, Sha256};

#[tokio::test]
async fn snapshot_is_a_complete_archive_with_digest_and_index() {
    let world = World::populated().await;
    for path in ["/v1/operator/snapshot", "/v1/operator/snapshot?stale"] {
        let response = world.get(path).await;
        assert_eq!(
            (response.status.as_u16(), response.header("content-type")),
            (200, Some("application/octet-stream")),
            "{}",
            response.text()
        );
        let read = archive::decode(&response.body).unwrap();
        let view = world.server.view();
        assert_eq!((read.metadata.index, response.index()), (view.index(), view.index()));
        assert_eq!(read.metadata.cluster_id, world.server.consensus().cluster().unwrap().as_str());
        assert_eq!(read.metadata.digest, view.content_digest());
        assert!(read.has_same_digest() && read.metadata.created.0 > 0 && read.metadata.term > 0);
        let digest = format!("sha-256={}", STANDARD.encode(Sha256::digest(&response.body)));
        assert_eq!(response.header("digest"), Some(digest.as_str()));
    }
    world.stop().await;
}

/// Takes a snapshot.
async fn take_snapshot(world: &World) -> Vec<u8> {
    world.get("/v1/operator/snapshot").await.body.to_vec()
}

#[tokio::test]
async fn restore_recovers_state_and_wakes_blocking_queries() {
    let world = World::populated().await;
    let bytes = take_snapshot(&world).await;
    let before = archive::decode(&bytes).unwrap().state;
    let purged = world.delete("/v1/job/web?purge=true").await.ok();
    world.wait(&format!("/v1/evaluation/{}", purged["EvalID"].as_str().unwrap()), |e| e["Status"] == "complete").await;
    let seen = world.get("/v1/jobs").await;
    assert!(!seen.column("ID").contains(&"web".to_owned()));
    let (list, row) = (world.get("/v1/job/web").await.index(), world.get("/v1/node/n1").await.index());
    let (list, row) = (format!("/v1/jobs?index={}&wait=20s", list.max(seen.index())), format!("/v1/node/n1?index={row}&wait=20s"));
    let (listed, read, restored) = tokio::join!(world.get(&list), world.get(&row), world.put_bytes("/v1/operator/snapshot", bytes.clone()));
    let response = restored.ok();
    let view = world.server.view();
    assert_eq!(response["ContentDigest"], before.content_digest().to_string());
    assert_eq!((view.restored().digest, response["Index"].as_u64()), (before.content_digest(), Some(view.restored().index)));
    assert!(restored.index() > before.index());
    assert!(listed.column("ID").contains(&"web".to_owned()), "the blocked list query sees the restored job");
    assert!(listed.index() >= restored.index() && read.index() >= restored.index(), "a restore also wakes queries on unchanged rows");
    assert_eq!(
        world.get("/v1/job/web").await.ok()["ModifyIndex"],
        before.job(&floe_model::JobKey::new("default", "web")).unwrap().modify_index
    );
    // With no further change, a query from that index blocks.
    let again = world.get(&format!("/v1/node/n1?index={}&wait=100ms", read.index())).await;
    assert_eq!(again.index(), read.index());
    world.stop().await;
}

/// Re-encodes a snapshot as if another cluster had taken it.
fn as_foreign(bytes: &[u8]) -> Vec<u8> {
    let archive = archive::decode(bytes).unwrap();
    archive::encode(&archive.state, Origin { cluster_id: "elsewhere".to_owned(), ..archive.metadata.origin() }).unwrap()
}

#[tokio::test]
async fn rejected_restore_changes_nothing() {
    let world = World::populated().await;
    let bytes = take_snapshot(&world).await;
    let before = world.server.view().content_digest();
    let put = |bytes: Vec<u8>| world.put_bytes("/v1/operator/snapshot", bytes);
    put(Vec::new()).await.fails_with(400, "it is empty");
    put(bytes[..bytes.len() - 1].to_vec()).await.fails_with(400, "cut off or damaged");
    put(b"\x1f\x8bnomad".to_vec()).await.fails_with(400, "snapshots of Nomad cannot be restored");
    let foreign = as_foreign(&bytes);
    put(foreign.clone()).await.fails_with(400, "it is from cluster elsewhere");
    let view = world.server.view();
    assert_eq!((view.content_digest(), view.staged_bytes(), view.restored().index), (before, 0, 0));
    assert_eq!(world.put_bytes("/v1/operator/snapshot?force", foreign).await.status, 200);
    world.stop().await;
    // An empty cluster accepts a foreign snapshot without `force`.
    let (full, empty) = (World::populated().await, World::new().await);
    let bytes = as_foreign(&take_snapshot(&full).await);
    let response = empty.put_bytes("/v1/operator/snapshot", bytes.clone()).await.ok();
    assert_eq!(response["ContentDigest"], archive::decode(&bytes).unwrap().metadata.digest.to_string());
    assert_eq!(empty.get("/v1/jobs?namespace=*").await.column("ID"), full.get("/v1/jobs?namespace=*").await.column("ID"));
    full.stop().await;
    empty.stop().await;
}

#[test]
fn a_request_may_carry_the_largest_snapshot() {
    assert_eq!(floe_api::MAX_SNAPSHOT_BODY_BYTES, archive::MAX_ARCHIVE_BYTES);
}
