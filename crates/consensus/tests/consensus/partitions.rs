//! Partitions, crashes and shutdowns: the remaining servers continue, and acknowledged writes survive.

use crate::support::{
    net::{Cluster, Writer, id},
    *,
};
use floe_consensus::ProposeError;
use std::time::{Duration, Instant};

const THREE: [&str; 3] = ["a", "b", "c"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_leader_crash() {
    let mut cluster = Cluster::bootstrap(&THREE).await;
    let first = cluster.leader().await;
    let others = cluster.others(&first);
    let writer = Writer::start("w", others.iter().map(|n| cluster.get(n)).collect());
    wait_for("some writes", || (cluster.get(&first).view().nodes().count() > 20).then_some(())).await;
    cluster.crash(&first).await;
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    let next = cluster.leader_among(&others).await;
    assert_ne!(next, first);
    let before = cluster.get(&next).view().nodes().count();
    wait_for("writes under the next leader", || (cluster.get(&next).view().nodes().count() > before + 20).then_some(())).await;
    let (acknowledged, _) = writer.finish().await;
    cluster.start(&first).await;
    cluster.leader().await;
    cluster.converge(&THREE).await;
    for id in &acknowledged {
        assert!(cluster.get(&first).view().node(&id.as_str().into()).is_some(), "{id} was acknowledged and is lost");
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_without_quorum_fails_fast_and_names_missing_servers() {
    let mut cluster = Cluster::bootstrap(&THREE).await;
    let leader = cluster.leader().await;
    cluster.get(&leader).propose(register_node("before")).await.unwrap();
    let others = cluster.others(&leader);
    for name in &others {
        cluster.crash(name).await;
    }
    let alone = cluster.get(&leader);
    let mut leadership = alone.leadership();
    let lost = Instant::now();
    leadership.wait_for(|l| !l.is_leader).await.unwrap();
    let elapsed = lost.elapsed();
    assert!(elapsed < Duration::from_millis(2 * 450 + 300), "it remained leader for {elapsed:?}");
    let started = Instant::now();
    let refused = alone.propose(register_node("after")).await.unwrap_err();
    let elapsed = started.elapsed();
    assert!(elapsed < Duration::from_secs(3), "it took {elapsed:?}");
    let text = refused.to_string();
    for name in &others {
        assert!(text.contains(&format!("{name} ({name}.test:4647)")), "{text}");
    }
    assert!(text.contains("1 of 3 is reachable, 2 are needed"), "{text}");
    // Later requests fail without waiting for a leader again.
    let started = Instant::now();
    assert!(alone.linearizable().await.unwrap_err().to_string().contains("2 are needed"));
    assert!(alone.propose(register_node("later")).await.unwrap_err().to_string().contains("2 are needed"));
    let elapsed = started.elapsed();
    assert!(elapsed < Duration::from_millis(500), "it took {elapsed:?}");
    assert!(alone.view().node(&"before".into()).is_some(), "stale reads still work");
    // One returning server restores the quorum.
    cluster.start(&others[0]).await;
    cluster.leader_among(&[&leader, &others[0]]).await;
    alone.propose(register_node("after")).await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_reports_time_since_leader_contact() {
    let cluster = Cluster::bootstrap(&THREE).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&leader);
    let follower = cluster.get(&others[0]);
    cluster.net.isolate(&others[0], &[&leader, &others[1]]);
    wait_for("loss of leader contact", || (follower.last_contact() > Duration::from_secs(1)).then_some(())).await;
    assert!(follower.leadership().borrow().leader.is_none());
    cluster.net.heal();
    wait_for("renewed leader contact", || (follower.last_contact() < Duration::from_secs(1)).then_some(())).await;
    cluster.close().await;
}

/// Isolates the leader and checks that only the majority accepts writes.
async fn check_isolated_leader(is_blackhole: bool) {
    let cluster = Cluster::bootstrap(&THREE).await;
    let isolated = cluster.leader().await;
    let rest: Vec<String> = cluster.others(&isolated);
    let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
    cluster.net.faults(|f| f.is_blackhole = is_blackhole);
    cluster.net.isolate(&isolated, &rest);
    cluster.leader_among(&rest).await;
    // Retry the write, because on a loaded machine a second election may follow the first.
    let majority = async { while cluster.get(rest[0]).propose(register_node("majority")).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(20), majority).await.unwrap();
    let refused = cluster.get(&isolated).propose(register_node("minority")).await.unwrap_err();
    assert!(matches!(refused, ProposeError::Unavailable { .. } | ProposeError::OutcomeUnknown { .. }), "{refused:?}");
    let refused = cluster.get(&isolated).propose(register_node("minority")).await.unwrap_err();
    assert!(refused.to_string().contains("do not respond; 1 of 3 is reachable"), "{refused}");
    assert!(!cluster.get(&isolated).leadership().borrow().is_leader);
    cluster.net.heal();
    cluster.leader().await;
    cluster.converge(&THREE).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_rejects_writes_and_converges_after_healing() {
    check_isolated_leader(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_rejects_writes_when_packets_are_silently_dropped() {
    check_isolated_leader(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_can_send_but_not_receive_is_replaced() {
    let cluster = Cluster::bootstrap(&THREE).await;
    let old = cluster.leader().await;
    let others = cluster.others(&old);
    // The leader's RPCs arrive, but responses and the other servers' RPCs do not reach it.
    cluster.net.faults(|f| f.cut.extend(others.iter().map(|other| (other.clone(), old.clone()))));
    let names: Vec<&str> = others.iter().map(String::as_str).collect();
    cluster.write_via(&names, "n").await;
    // A timer ends its leadership, possibly after the election. It must serve no read even before that.
    assert!(cluster.get(&old).linearizable().await.is_err());
    wait_for("the old leader to step down", || (!cluster.get(&old).leadership().borrow().is_leader).then_some(())).await;
    cluster.net.heal();
    cluster.leader().await;
    cluster.converge(&THREE).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoining_follower_does_not_depose_the_leader() {
    let cluster = Cluster::bootstrap(&THREE).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&leader);
    let term = cluster.get(&leader).status().term;
    cluster.net.isolate(&others[0], &[leader.as_str(), others[1].as_str()]);
    // The isolated server requests pre-votes repeatedly during this time.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(cluster.get(&others[0]).leadership().borrow().leader.is_none());
    cluster.net.heal();
    assert_eq!(cluster.leader().await, leader);
    cluster.get(&others[0]).propose(register_node("n")).await.unwrap();
    assert_eq!(cluster.get(&leader).status().term, term);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_transfers_leadership_on_shutdown() {
    let mut cluster = Cluster::bootstrap(&THREE).await;
    let leader = cluster.leader().await;
    let term = cluster.get(&leader).status().term;
    let started = Instant::now();
    cluster.stop(&leader).await;
    assert!(started.elapsed() < Duration::from_secs(2));
    let others: Vec<String> = cluster.others(&leader);
    let names: Vec<&str> = others.iter().map(String::as_str).collect();
    let next = cluster.leader_among(&names).await;
    assert!(started.elapsed() < Duration::from_millis(1500), "leadership moved by election timeout, not by transfer");
    assert_eq!(cluster.get(&next).status().term, term + 1);
    cluster.get(&next).propose(register_node("n")).await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_removal_is_completed_under_the_next_leader() {
    let cluster = Cluster::bootstrap(&["a", "b", "c", "d"]).await;
    let first = cluster.leader().await;
    let (server, others) = (cluster.get(&first), cluster.others(&first));
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    cluster.net.isolate(&first, &others);
    let heal = async {
        server.leadership().wait_for(|l| !l.is_leader).await.unwrap();
        cluster.net.heal();
    };
    let (removed, ()) = tokio::join!(server.remove_across_elections(id(others[0])), heal);
    removed.unwrap();
    wait_for("three members", || (server.members().len() == 3).then_some(())).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_for_one_term_writes_nothing_after_it() {
    let cluster = Cluster::bootstrap(&THREE).await;
    let leader = cluster.leader().await;
    let term = cluster.get(&leader).leadership().borrow().term;
    cluster.get(&leader).for_term(term).propose(register_node("now")).await.unwrap();
    for handle in [cluster.get(&leader).for_term(term - 1), cluster.get(&cluster.others(&leader)[0]).for_term(term)] {
        assert!(matches!(handle.propose(register_node("late")).await, Err(ProposeError::NotLeading { .. })));
        assert!(matches!(handle.propose_as_leader(register_node("late")).await, Err(ProposeError::NotLeading { .. })));
    }
    cluster.close().await;
}
