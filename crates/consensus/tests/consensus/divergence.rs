//! A server whose state diverges stops, and the others keep running.

use crate::support::{
    net::{Cluster, address, id, stable_timings},
    *,
};
use floe_consensus::{Consensus, Divergence, Start, StopReason};
use floe_state::{Applied, Command, Entry, State};
use std::{collections::BTreeMap, time::Duration};

const CHECK_INTERVAL: u64 = 20;

/// A faulty apply function that stores one node under the wrong name.
fn faulty_apply(state: &mut State, index: u64, entry: &Entry) -> Applied {
    let mut entry = entry.clone();
    if let Command::RegisterNode { node } = &mut entry.command
        && node.name == "n-3"
    {
        node.name = "m-3".to_owned();
    }
    state.apply(index, &entry)
}

/// Bootstraps a cluster in which the servers in `with_fault` use the faulty apply function.
async fn cluster(names: &[&str], with_fault: &[&str]) -> Cluster {
    let mut cluster = Cluster { timings: stable_timings(), ..Cluster::empty() };
    let voters: BTreeMap<_, _> = names.iter().map(|n| (id(n), address(n))).collect();
    for name in names {
        let start = Start::Bootstrap { voters: voters.clone() };
        let is_faulty = with_fault.contains(name);
        cluster
            .add_with(name, start, |config| {
                config.digest_check_interval = CHECK_INTERVAL;
                if is_faulty {
                    config.apply = faulty_apply;
                }
            })
            .await;
    }
    cluster
}

async fn register_nodes(server: &Consensus, from: u64, to: u64) {
    for n in from..to {
        // The leader may be the server that stops, so retry writes with an unknown outcome.
        while server.propose_within(register_node(&format!("n-{n}")), Duration::from_secs(3)).await.is_err() {}
    }
}

async fn wait_for_divergence(server: &Consensus) -> Divergence {
    match tokio::time::timeout(Duration::from_secs(15), server.stopped()).await.unwrap() {
        StopReason::Diverged(divergence) => divergence,
        other => panic!("it stopped for another reason: {other}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_server_stops_as_leader_or_follower() {
    for is_leader in [false, true] {
        let cluster = cluster(&["a", "b", "c"], &["a"]).await;
        let leader = cluster.leader().await;
        if (leader == "a") != is_leader {
            let next = if is_leader { "a" } else { "b" };
            cluster.get(&leader).transfer_leadership(Some(id(next))).await.unwrap();
            wait_for("the other leader", || cluster.get(next).leadership().borrow().is_leader.then_some(())).await;
        }
        let (diverged, healthy) = (cluster.get("a"), cluster.get("b"));
        register_nodes(&healthy, 0, 2 * CHECK_INTERVAL).await;
        let divergence = wait_for_divergence(&diverged).await;
        assert!(matches!(&divergence, Divergence::Minority { agreed: 2, voters: 3, tables, .. } if tables == "nodes"), "{divergence}");
        assert!(divergence.to_string().contains("`floe operator reset -data-dir DIR`"), "{divergence}");
        // The stopped server applies no later entries, while the others continue.
        let last_seen = diverged.view().index();
        register_nodes(&healthy, 100, 101 + CHECK_INTERVAL).await;
        assert_eq!(diverged.view().index(), last_seen);
        assert!(healthy.view().node(&"n-100".into()).is_some());
        cluster.catch_up(&["b", "c"]).await;
        assert_eq!(cluster.get("c").view().node(&"n-3".into()).unwrap().name, "n-3");
        for name in ["b", "c"] {
            assert!(tokio::time::timeout(Duration::from_millis(100), cluster.get(name).stopped()).await.is_err(), "{name} stopped");
        }
        cluster.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_diverged_servers_accept_no_writes() {
    let cluster = cluster(&["a", "b"], &["a"]).await;
    let name = cluster.leader().await;
    let leader = cluster.get(&name);
    for n in 0..CHECK_INTERVAL {
        // The last proposals may fail because the servers have stopped.
        let _ = leader.propose(register_node(&format!("n-{n}"))).await;
    }
    let divergence = wait_for_divergence(&leader).await;
    assert!(matches!(&divergence, Divergence::Undecided { voters: 2, .. }), "{divergence}");
    assert!(divergence.to_string().contains("in nodes"), "{divergence}");
    // The other server may not have seen the report, but it has no quorum and accepts no writes.
    let other = cluster.get(&cluster.others(&name)[0]);
    other.propose(register_node("late")).await.unwrap_err();
    assert!(other.view().node(&"late".into()).is_none());
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consistent_servers_add_few_reports_and_keep_running() {
    let mut cluster = cluster(&["a", "b", "c"], &[]).await;
    let leader = cluster.leader().await;
    register_nodes(&cluster.get(&leader), 0, 10 * CHECK_INTERVAL).await;
    // A restarted server resumes comparing its state.
    let restarted = cluster.others(&leader)[0].clone();
    cluster.crash(&restarted).await;
    cluster.start(&restarted).await;
    register_nodes(&cluster.get(&leader), 200, 200 + 2 * CHECK_INTERVAL).await;
    cluster.catch_up(&["a", "b", "c"]).await;
    let entries = cluster.get(&leader).view().index();
    let reports = entries - 12 * CHECK_INTERVAL;
    assert!((12..=12 * 4 + 10).contains(&reports), "{reports} entries in addition to the writes");
    cluster.close().await;
}
