//! An exited leader is detected before its lease expires, and a leader that only some followers cannot reach stays in place.

use crate::support::{
    net::{Cluster, fast_timings, id},
    *,
};
use floe_consensus::{Rpc, Timings};
use std::time::{Duration, Instant};

const LEASE: Duration = Duration::from_secs(6);

/// Timings under which no election timeout fires before [`LEASE`] plus five seconds.
fn long_lease_timings() -> Timings {
    let heartbeat = Duration::from_millis(100);
    let wait = LEASE + Duration::from_secs(1);
    Timings {
        heartbeat,
        election_min: Duration::from_secs(5),
        election_max: LEASE,
        leader_wait: wait,
        deadline: 2 * wait,
        ..fast_timings()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exited_leader_is_replaced_before_its_lease_expires() {
    let mut cluster = Cluster::with_timings(&["a", "b", "c", "d", "e"], long_lease_timings()).await;
    for _ in 0..2 {
        let leader = cluster.leader().await;
        cluster.get(&leader).propose(register_node("before")).await.unwrap();
        cluster.crash(&leader).await;
        let crashed = Instant::now();
        let running = cluster.running();
        let names: Vec<&str> = running.iter().map(|(name, _)| name.as_str()).filter(|name| *name != leader).collect();
        let next = cluster.leader_among(&names).await;
        assert!(crashed.elapsed() < LEASE, "the election waited for the lease to expire");
        cluster.get(&next).propose(register_node("after")).await.unwrap();
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_target_waits_for_the_last_entry() {
    // Use a long heartbeat interval, so that a transfer is much faster than the 1.5 intervals after which followers suspect the leader.
    let heartbeat = Duration::from_secs(1);
    let cluster = Cluster::with_timings(&["a", "b", "c"], Timings { heartbeat, ..long_lease_timings() }).await;
    let leader = cluster.leader().await;
    cluster.converge(&["a", "b", "c"]).await;
    let next = cluster.others(&leader)[0].clone();
    cluster.net.faults(|f| f.extra_delay.extend([((next.clone(), Rpc::Append.name()), Duration::from_millis(200))]));
    cluster.get(&leader).propose(register_node("last")).await.unwrap();
    let start = Instant::now();
    cluster.get(&leader).transfer_leadership(Some(id(&next))).await.unwrap();
    assert!(start.elapsed() < heartbeat, "the target was elected only after the leader missed a heartbeat");
    cluster.net.heal();
    assert_eq!(cluster.leader().await, next);
    cluster.get(&next).propose(register_node("next")).await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_unreachable_from_one_follower_stays_leader() {
    let mut cluster = Cluster::with_timings(&["a", "b", "c"], long_lease_timings()).await;
    let leader = cluster.leader().await;
    let term = cluster.get(&leader).status().term;
    for isolated in cluster.others(&leader) {
        cluster.net.cut(&leader, &isolated);
        // The isolated follower considers the leader exited and campaigns repeatedly.
        tokio::time::sleep(30 * long_lease_timings().heartbeat).await;
        cluster.get(&leader).propose(register_node("meanwhile")).await.unwrap();
        assert_eq!(cluster.get(&leader).status().term, term);
        cluster.net.heal();
        cluster.converge(&["a", "b", "c"]).await;
    }
    cluster.crash(&leader).await;
    let crashed = Instant::now();
    let others = cluster.others(&leader);
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    cluster.leader_among(&others).await;
    assert!(crashed.elapsed() < LEASE, "the election waited for the lease to expire");
    cluster.close().await;
}
