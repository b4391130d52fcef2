//! Recovery from permanent loss of quorum, when one of three or two of five servers survive. All of the survivors' data is kept, and
//! returning servers of the old cluster cause no disruption.

use crate::support::{
    net::{Cluster, address, id, stable_timings},
    *,
};
use floe_consensus::{LogSummary, RecoverError, Start, recover};
use floe_state::Stamp;
use std::{collections::BTreeSet, time::Duration};

fn stamp(seed: u64) -> Stamp {
    Stamp { seed: (seed, seed), ..Stamp::default() }
}

/// Summarizes a stopped server's log.
async fn summary(cluster: &Cluster, name: &str) -> LogSummary {
    let data = cluster.hosts[name].config.data.clone();
    tokio::task::spawn_blocking(move || LogSummary::read(&data)).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_three_recovers_and_old_servers_cannot_disrupt_it() {
    let mut cluster = Cluster::with_timings(&["a", "b", "c"], stable_timings()).await;
    let leader = cluster.leader().await;
    cluster.get(&leader).propose(register_node("before")).await.unwrap();
    cluster.converge(&["a", "b", "c"]).await;
    for name in ["a", "b", "c"] {
        cluster.crash(name).await;
    }
    let before = summary(&cluster, "a").await;
    assert_eq!(before.members.len(), 3);
    let after = recover(cluster.hosts["a"].config.data.clone(), BTreeSet::new(), stamp(1)).await.unwrap();
    assert!(after.last > before.last && after.last.term > before.term);
    assert_ne!(after.cluster, before.cluster);
    assert_eq!(after.members.iter().map(|m| m.id.clone()).collect::<Vec<_>>(), [id("a")]);
    let again = recover(cluster.hosts["a"].config.data.clone(), BTreeSet::new(), stamp(2)).await;
    assert!(matches!(again, Err(RecoverError::SoleVoter)));
    cluster.start("a").await;
    let recovered = cluster.get("a");
    assert!(recovered.view().node(&"before".into()).is_some(), "acknowledged writes survive");
    recovered.propose(register_node("after")).await.unwrap();
    assert!(recovered.view().is_agent_revoked("id-b") && recovered.view().is_agent_revoked("id-c"));
    // The other two return and form a majority of the old cluster.
    cluster.start("b").await;
    cluster.start("c").await;
    cluster.leader_among(&["b", "c"]).await;
    let term = recovered.leadership().borrow().term;
    tokio::time::sleep(Duration::from_secs(2)).await;
    recovered.propose(register_node("still")).await.unwrap();
    assert_eq!(recovered.leadership().borrow().term, term, "the recovered leader was not deposed");
    assert!(cluster.get("b").view().node(&"after".into()).is_none(), "nothing was replicated to the old cluster");
    // Once told that they were removed, the old servers stop participating.
    cluster.get("b").suspend_as_removed();
    cluster.get("c").suspend_as_removed();
    for name in ["b", "c"] {
        let server = cluster.get(name);
        wait_for("the removed server to step down", || (!server.leadership().borrow().is_leader).then_some(())).await;
        assert!(server.propose_within(register_node("second"), Duration::from_secs(1)).await.is_err());
    }
    // The new cluster can grow.
    cluster.add("d", Start::Join).await;
    recovered.add_learner(id("d"), address("d")).await.unwrap();
    let added = cluster.get("d");
    wait_for("the learner to catch up", || added.view().node(&"still".into()).is_some().then_some(())).await;
    promote(&recovered, "d").await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_five_recover_and_the_second_rejoins_under_its_id() {
    let five = ["a", "b", "c", "d", "e"];
    let mut cluster = Cluster::with_timings(&five, stable_timings()).await;
    let leader = cluster.leader().await;
    cluster.get(&leader).propose(register_node("all-have-it")).await.unwrap();
    cluster.converge(&five).await;
    // One server lags and misses a write that is acknowledged while it is down.
    let behind = cluster.others(&leader)[0].clone();
    cluster.crash(&behind).await;
    cluster.get(&leader).propose(register_node("one-lacks-it")).await.unwrap();
    let running: Vec<String> = cluster.running().into_iter().map(|(n, _)| n).collect();
    cluster.converge(&running.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let survivor = cluster.others(&leader)[0].clone();
    for name in running {
        cluster.crash(&name).await;
    }
    let (newer, older) = (summary(&cluster, &survivor).await, summary(&cluster, &behind).await);
    assert!(newer.last > older.last, "the newer log is identifiable");
    recover(cluster.hosts[&survivor].config.data.clone(), BTreeSet::from([id(&behind)]), stamp(1)).await.unwrap();
    cluster.start(&survivor).await;
    let first = cluster.get(&survivor);
    assert!(first.view().node(&"one-lacks-it".into()).is_some());
    assert!(!first.view().is_agent_revoked(&format!("id-{behind}")));
    // With its old log, the lagging server still belongs to the old cluster. With an empty log it can join.
    cluster.start(&behind).await;
    first.add_learner(id(&behind), address(&behind)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(cluster.get(&behind).view().node(&"one-lacks-it".into()).is_none());
    cluster.stop(&behind).await;
    cluster.add(&behind, Start::Join).await;
    let second = cluster.get(&behind);
    wait_for("the learner to catch up", || second.view().node(&"one-lacks-it".into()).is_some().then_some(())).await;
    promote(&first, &behind).await;
    second.propose(register_node("both")).await.unwrap();
    cluster.converge(&[&survivor, &behind]).await;
    cluster.close().await;
}

/// The server that bootstrapped the cluster was once its sole voter. When it rejoins with an empty log, it must not assume that role again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initial_server_rejoins_only_as_a_learner() {
    let mut cluster = Cluster::with_timings(&["b"], stable_timings()).await;
    let initial = cluster.get("b");
    for name in ["a", "c"] {
        cluster.add(name, Start::Join).await;
        initial.add_learner(id(name), address(name)).await.unwrap();
        wait_for("the learner to catch up", || cluster.get(name).view().index().ge(&initial.view().index()).then_some(())).await;
        promote(&initial, name).await;
    }
    for n in 0..200 {
        initial.propose(register_node(&format!("n-{n}"))).await.unwrap();
    }
    cluster.converge(&["a", "b", "c"]).await;
    for name in ["a", "b", "c"] {
        cluster.crash(name).await;
    }
    let before = summary(&cluster, "a").await;
    recover(cluster.hosts["a"].config.data.clone(), BTreeSet::from([id("b")]), stamp(1)).await.unwrap();
    // Start twice: the second start finds the purge already done.
    cluster.start("a").await;
    cluster.crash("a").await;
    let first = first_log_index(&cluster, "a");
    assert!(first > before.last.index, "the old membership entries were purged: {first}");
    cluster.start("a").await;
    let recovered = cluster.get("a");
    let term = recovered.leadership().borrow().term;
    cluster.add("b", Start::Join).await;
    recovered.add_learner(id("b"), address("b")).await.unwrap();
    let rejoined = cluster.get("b");
    wait_for("the learner to catch up", || rejoined.view().node(&"n-199".into()).is_some().then_some(())).await;
    promote(&recovered, "b").await;
    rejoined.propose(register_node("after")).await.unwrap();
    assert_eq!(recovered.leadership().borrow().term, term, "no other server became leader");
    cluster.converge(&["a", "b"]).await;
    cluster.close().await;
}

/// Promotes a server, retrying until the leader has seen its replication progress.
async fn promote(leader: &floe_consensus::Consensus, name: &str) {
    let start = std::time::Instant::now();
    while let Err(error) = leader.promote(id(name)).await {
        assert!(start.elapsed() < Duration::from_secs(20), "{error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The index of the first entry in a stopped server's log.
fn first_log_index(cluster: &Cluster, name: &str) -> u64 {
    let log = floe_store::LogStore::open(&cluster.hosts[name].config.data).unwrap();
    let first = log.read(0..u64::MAX).unwrap().first().map(floe_store::LogRecord::index);
    let purged = log.bounds().purged.map(|p| p.index + 1);
    log.close();
    first.or(purged).unwrap_or(0)
}
