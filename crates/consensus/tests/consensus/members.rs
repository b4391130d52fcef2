//! Membership changes: learners, promotions, removals, and snapshots for lagging servers.

use crate::support::{
    net::{Cluster, Writer, address, id, stable_timings},
    *,
};
use floe_consensus::{ChangeError, Config, Consensus, ProposeError, Rpc, Start, config::SNAPSHOT_CHUNK_BYTES, status::Role};
use floe_model::Node;
use floe_state::Command;
use std::time::{Duration, Instant};

/// Adds a server through `via`, waits until it has caught up and promotes it.
async fn add_voter(cluster: &mut Cluster, name: &str, via: &str) {
    cluster.add(name, Start::Join).await;
    cluster.get(via).add_learner(id(name), address(name)).await.unwrap();
    promote(cluster, name, via).await;
}

/// Promotes a learner once it has caught up.
async fn promote(cluster: &Cluster, name: &str, via: &str) {
    let started = Instant::now();
    loop {
        match cluster.get(via).promote(id(name)).await {
            Ok(()) => return,
            Err(ChangeError::Behind { .. } | ChangeError::Empty { .. } | ChangeError::Silent { .. })
                if started.elapsed() < Duration::from_secs(10) =>
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => panic!("promote {name}: {error}"),
        }
    }
}

fn voters(server: &Consensus) -> Vec<String> {
    server.members().into_iter().filter(|m| m.is_voter).map(|m| m.address.name).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_grows_to_five_and_shrinks_to_one_under_writes() {
    let mut cluster = Cluster::with_timings(&["a"], stable_timings()).await;
    let writers: Vec<Writer> = (0..3).map(|n| Writer::start(&format!("w{n}"), vec![cluster.get("a")])).collect();
    add_voter(&mut cluster, "b", "a").await;
    add_voter(&mut cluster, "c", "b").await;
    wait_for("three voters", || (voters(&cluster.get("a")) == ["a", "b", "c"]).then_some(())).await;
    let other = Writer::start("late", vec![cluster.get("c"), cluster.get("b")]);
    add_voter(&mut cluster, "d", "c").await;
    add_voter(&mut cluster, "e", "d").await;
    wait_for("five voters", || (voters(&cluster.get("e")).len() == 5).then_some(())).await;
    cluster.catch_up(&["a", "b", "c", "d", "e"]).await;
    cluster.get("e").remove(id("e")).await.unwrap();
    cluster.get("a").remove(id("d")).await.unwrap();
    let (late, _) = other.finish().await;
    cluster.get("a").remove(id("c")).await.unwrap();
    cluster.get("a").remove(id("b")).await.unwrap();
    assert_eq!(voters(&cluster.get("a")), ["a"]);
    let mut acknowledged = late;
    for writer in writers {
        let (written, failed) = writer.finish().await;
        assert_eq!(failed, 0, "a write failed while nothing but the membership changed");
        assert!(!written.is_empty());
        acknowledged.extend(written);
    }
    let view = cluster.get("a").linearizable().await.unwrap();
    for id in &acknowledged {
        assert!(view.node(&id.as_str().into()).is_some(), "{id} was acknowledged and is lost");
    }
    cluster.close().await;
}

/// Configures a server to purge its log early.
fn purge_log_early(config: &mut Config) {
    config.snapshot_entries = 20;
    config.log_entries_kept = 20;
}

/// Registers a node whose name is `bytes` long.
fn register_large_node(name: &str, bytes: usize) -> Command {
    let node = Node { id: name.into(), name: "x".repeat(bytes), ..Node::default() };
    Command::RegisterNode { node: Box::new(node) }
}

/// A cluster of server "a" with a purged log and a snapshot that spans several chunks.
async fn purged_cluster() -> Cluster {
    let mut cluster = Cluster::empty();
    let voters = [(id("a"), address("a"))].into();
    cluster.add_with("a", Start::Bootstrap { voters }, purge_log_early).await;
    let server = cluster.get("a");
    server.propose(register_large_node("large", 2 * SNAPSHOT_CHUNK_BYTES + 17)).await.unwrap();
    let mut n = 0;
    while server.status().purged.is_none_or(|p| p.index < 30) {
        server.propose(register_node(&format!("n{n}"))).await.unwrap();
        n += 1;
        assert!(n < 2000, "the log was never purged");
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_gets_purged_entries_from_a_snapshot() {
    let mut cluster = purged_cluster().await;
    cluster.add_with("b", Start::Join, purge_log_early).await;
    cluster.get("a").add_learner(id("b"), address("b")).await.unwrap();
    promote(&cluster, "b", "a").await;
    cluster.converge(&["a", "b"]).await;
    assert!(cluster.net.call_count("b", Rpc::Snapshot) >= 3, "the snapshot was sent in chunks");
    assert!(cluster.get("b").status().snapshot.is_some());
    // An installed snapshot is as durable as a locally built one.
    cluster.crash("b").await;
    cluster.start("b").await;
    cluster.leader().await;
    assert_eq!(cluster.get("b").view().node(&"large".into()).unwrap().name.len(), 2 * SNAPSHOT_CHUNK_BYTES + 17);
    cluster.close().await;
}

/// Simulates a crash right after the first snapshot install: the snapshot is durable, but the log has only the IDs and the vote.
async fn drop_log_entries(dir: &floe_store::DataDir) {
    let old = floe_store::LogStore::open(dir).unwrap();
    let (server, cluster, vote) = (old.server_id().unwrap(), old.cluster_id().unwrap(), old.vote().unwrap());
    old.close();
    std::fs::remove_file(dir.server().unwrap().join("raft.redb")).unwrap();
    let log = floe_store::LogStore::open(dir).unwrap();
    log.save_server_id(server, Box::new(drop)).await.unwrap();
    log.save_cluster_id(cluster, Box::new(drop)).await.unwrap();
    log.save_vote(vote, Box::new(drop)).await.unwrap();
    log.close();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_with_only_a_snapshot_keeps_its_cluster_id() {
    let mut cluster = purged_cluster().await;
    // Make the snapshot's voters differ from the initial voters.
    add_voter(&mut cluster, "c", "a").await;
    let leader = cluster.get("a");
    let promoted_index = leader.view().log_index();
    let mut n = 0;
    while leader.status().purged.is_none_or(|p| p.index <= promoted_index) {
        leader.propose(register_node(&format!("m{n}"))).await.unwrap();
        n += 1;
        assert!(n < 2000, "the log was never purged");
    }
    cluster.add_with("b", Start::Join, purge_log_early).await;
    leader.add_learner(id("b"), address("b")).await.unwrap();
    let learner = cluster.get("b");
    wait_for("the learner's snapshot", || learner.status().snapshot.map(drop)).await;
    cluster.crash("b").await;
    drop_log_entries(&cluster.hosts["b"].config.data).await;
    // Reopen the learner off the network. The leader knows that it had entries after the snapshot, which a real crash would not have lost.
    let reopened = Consensus::open(cluster.hosts["b"].config.clone()).await.unwrap();
    assert_eq!(reopened.cluster(), leader.cluster());
    reopened.shutdown().await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_snapshot_is_invisible_and_resent() {
    let mut cluster = purged_cluster().await;
    cluster.add_with("b", Start::Join, purge_log_early).await;
    // Chunks arrive, but the responses are lost.
    cluster.net.faults(|f| f.drop_response.extend([("b".to_owned(), Rpc::Snapshot.name())]));
    cluster.get("a").add_learner(id("b"), address("b")).await.unwrap();
    wait_for("a chunk", || (cluster.net.call_count("b", Rpc::Snapshot) > 0).then_some(())).await;
    let dir = cluster.hosts["b"].dir.path().join("server/snapshots");
    let files = || std::fs::read_dir(&dir).unwrap().map(|e| e.unwrap().file_name()).collect::<Vec<_>>();
    assert!(files().is_empty(), "{:?}", files());
    assert_eq!(cluster.get("b").view().nodes().count(), 0);
    cluster.crash("b").await;
    cluster.net.heal();
    cluster.start("b").await;
    assert!(files().is_empty(), "{:?}", files());
    promote(&cluster, "b", "a").await;
    cluster.converge(&["a", "b"]).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_lost_its_disk_rejoins_under_a_new_id() {
    let mut cluster = Cluster::with_timings(&["a", "b", "c"], stable_timings()).await;
    let leader = cluster.leader().await;
    cluster.get(&leader).propose(register_node("before")).await.unwrap();
    let lost = cluster.others(&leader)[0].clone();
    cluster.crash(&lost).await;
    // The server must not vote under its old ID, because it has lost its earlier votes and acknowledgements.
    let old = cluster.hosts.remove(&lost).unwrap();
    cluster.add(&lost, Start::Join).await;
    wait_for("an append RPC from the leader", || (cluster.net.call_count(&lost, Rpc::Append) > 0).then_some(())).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!((cluster.get(&lost).view().index(), cluster.get(&lost).members().len()), (0, 0));
    cluster.crash(&lost).await;
    cluster.hosts.remove(&lost);
    drop(old);
    // The server can join and vote under a new ID at the same address.
    cluster.add_with("new", Start::Join, |config| config.address = address(&lost)).await;
    cluster.get(&leader).add_learner(id("new"), address(&lost)).await.unwrap();
    promote(&cluster, "new", &leader).await;
    cluster.get(&leader).remove(id(&lost)).await.unwrap();
    let members: Vec<_> = cluster.get(&leader).members().into_iter().map(|m| m.id).collect();
    assert!(members.contains(&id("new")) && !members.contains(&id(&lost)) && members.len() == 3, "{members:?}");
    cluster.get("new").propose(register_node("after")).await.unwrap();
    assert!(cluster.get("new").view().node(&"before".into()).is_some());
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_can_remove_itself_and_is_notified() {
    let mut cluster = Cluster::bootstrap(&["a", "b", "c"]).await;
    let leader = cluster.leader().await;
    cluster.get(&leader).propose(register_node("before")).await.unwrap();
    cluster.get(&leader).remove(id(&leader)).await.unwrap();
    let removed = cluster.get(&leader);
    wait_for("the server to learn of its removal", || removed.status().is_removed.then_some(())).await;
    assert!(!removed.leadership().borrow().is_leader);
    let started = Instant::now();
    let refused = removed.propose(register_node("after")).await.unwrap_err();
    assert!(
        matches!(refused, ProposeError::Unavailable { .. }) && refused.to_string().contains("was removed from the cluster"),
        "{refused}"
    );
    assert!(started.elapsed() < Duration::from_secs(1), "a removed server must not wait for a leader");
    // The removed server does not disturb the others.
    let others = cluster.others(&leader);
    let names: Vec<&str> = others.iter().map(String::as_str).collect();
    let next = cluster.leader_among(&names).await;
    let term = cluster.get(&next).status().term;
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!((cluster.get(&next).status().term, cluster.leader_among(&names).await), (term, next.clone()));
    assert_eq!(voters(&cluster.get(&next)), names);
    cluster.stop(&leader).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_removed_while_down_finds_out_without_disruption() {
    let mut cluster = Cluster::bootstrap(&["a", "b", "c"]).await;
    let leader = cluster.leader().await;
    let offline = cluster.others(&leader)[0].clone();
    cluster.crash(&offline).await;
    tokio::time::sleep(Duration::from_millis(1000)).await;
    let leader = {
        let running: Vec<String> = cluster.running().into_iter().map(|(n, _)| n).collect();
        cluster.leader_among(&running.iter().map(String::as_str).collect::<Vec<_>>()).await
    };
    cluster.get(&leader).remove(id(&offline)).await.unwrap();
    let term = cluster.get(&leader).status().term;
    cluster.start(&offline).await;
    let removed = cluster.get(&offline);
    wait_for("the server to learn of its removal", || removed.status().is_removed.then_some(())).await;
    assert!(removed.linearizable().await.unwrap_err().to_string().contains("was removed from the cluster"));
    tokio::time::sleep(Duration::from_millis(800)).await;
    assert_eq!(cluster.get(&leader).status().term, term);
    assert!(cluster.get(&leader).leadership().borrow().is_leader);
    // The leader can add the removed server again as a regular member.
    cluster.get(&leader).add_learner(id(&offline), address(&offline)).await.unwrap();
    promote(&cluster, &offline, &leader).await;
    wait_for("the server to be a member again", || (!removed.status().is_removed).then_some(())).await;
    removed.propose(register_node("back")).await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_that_would_stop_the_cluster_are_refused() {
    let mut cluster = Cluster::bootstrap(&["a"]).await;
    let a = cluster.get("a");
    assert!(matches!(a.remove(id("a")).await, Err(ChangeError::LastVoter { .. })));
    assert!(matches!(a.promote(id("b")).await, Err(ChangeError::NotMember { .. })));
    assert!(matches!(a.remove(id("b")).await, Err(ChangeError::NotMember { .. })));
    a.add_learner(id("b"), address("b")).await.unwrap();
    let refused = a.promote(id("b")).await.unwrap_err();
    assert!(matches!(refused, ChangeError::Silent { .. }) && refused.to_string().contains("b (id-b at b.test:4647)"), "{refused}");
    cluster.add("b", Start::Join).await;
    promote(&cluster, "b", "a").await;
    add_voter(&mut cluster, "c", "b").await;
    cluster.converge(&["a", "b", "c"]).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&leader);
    cluster.crash(&others[0]).await;
    tokio::time::sleep(Duration::from_millis(1000)).await;
    let refused = cluster.get(&leader).remove(id(&others[1])).await.unwrap_err();
    assert!(matches!(refused, ChangeError::NoQuorum { voters: 2, here: 1, needed: 2, .. }), "{refused:?}");
    // Removing the dead server is allowed.
    cluster.get(&leader).remove(id(&others[0])).await.unwrap();
    cluster.get(&others[1]).propose(register_node("n")).await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_to_the_requested_server() {
    let cluster = Cluster::bootstrap(&["a", "b", "c"]).await;
    for to in ["a", "b", "c", "a"] {
        let leader = cluster.leader().await;
        let follower = cluster.others(&leader)[0].clone();
        // A follower forwards the request to the leader.
        cluster.get(&follower).transfer_leadership(Some(id(to))).await.unwrap();
        assert_eq!(cluster.leader_among(&["a", "b", "c"]).await, to);
        cluster.get(to).propose(register_node(to)).await.unwrap();
    }
    let before = cluster.leader().await;
    cluster.get(&before).transfer_leadership(None).await.unwrap();
    assert_ne!(cluster.leader().await, before);
    assert!(matches!(cluster.get("a").transfer_leadership(Some(id("x"))).await, Err(ChangeError::NotMember { .. })));
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_server_is_reachable_and_updates_its_own_address() {
    let mut cluster = Cluster::bootstrap(&["a", "b", "c"]).await;
    let leader = cluster.leader().await;
    let moved = cluster.others(&leader)[0].clone();
    cluster.crash(&moved).await;
    let new = floe_consensus::ServerAddress::new(moved.clone(), format!("{moved}.moved:4647"));
    cluster.hosts.get_mut(&moved).unwrap().config.address = new.clone();
    cluster.start(&moved).await;
    for (_, server) in cluster.running() {
        server.learn_address(id(&moved), new.clone());
    }
    let leader = cluster.leader().await;
    wait_for("the new address", || {
        let members = cluster.get(&leader).members();
        members.iter().any(|m| m.id == id(&moved) && m.address == new).then_some(())
    })
    .await;
    assert_eq!(cluster.get(&moved).status().role, if leader == moved { Role::Leader } else { Role::Follower });
    cluster.close().await;
}
