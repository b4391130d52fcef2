//! Multi-server clusters as callers see them: bootstrap, replication, losing a server, and forwarding to the leader.

use crate::support::{
    net::{Cluster, address, id, stable_timings},
    *,
};
use floe_consensus::{Consensus, ProposeError, Rpc, ServerId, Start};
use floe_state::{Command, Digest, Outcome, command::CLUSTER_VERSION, requests::RequestId};
use std::{collections::BTreeMap, time::Duration};
use tempfile::TempDir;

const THREE: [&str; 3] = ["a", "b", "c"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_bootstrap_in_any_start_order() {
    for order in [["a", "b", "c"], ["a", "c", "b"], ["b", "a", "c"], ["b", "c", "a"], ["c", "a", "b"], ["c", "b", "a"]] {
        let cluster = Cluster::bootstrap(&order).await;
        let leader = cluster.leader().await;
        cluster.get(&leader).propose(register_node("n")).await.unwrap();
        cluster.converge(&THREE).await;
        for (name, server) in cluster.running() {
            assert!(server.view().node(&"n".into()).is_some());
            wait_for("the common cluster version", || (server.view().cluster_version() == CLUSTER_VERSION).then_some(())).await;
            assert_eq!(server.members().iter().filter(|m| m.is_voter).count(), 3, "{name}");
            assert_eq!(server.cluster(), cluster.get("a").cluster());
        }
        cluster.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_command_sets_the_version_on_any_leader() {
    let mut cluster = Cluster::with_timings(&THREE, stable_timings()).await;
    let writes = cluster.running().into_iter().map(|(name, server)| async move { server.propose(register_node(&name)).await });
    for written in futures::future::join_all(writes).await {
        written.unwrap();
    }
    for name in THREE {
        let server = cluster.get(name);
        wait_for("the common cluster version", || (server.view().cluster_version() == CLUSTER_VERSION).then_some(())).await;
    }
    cluster.converge(&THREE).await;
    for name in THREE {
        cluster.stop(name).await;
    }
    let dirs: Vec<TempDir> = cluster.hosts.into_values().map(|host| host.dir).collect();
    for dir in &dirs {
        let commands: Vec<Command> = read_log(dir.path()).iter().filter_map(command_of).map(|e| e.command).collect();
        let (versions, others): (Vec<_>, Vec<_>) = commands.iter().partition(|c| matches!(c, Command::SetClusterVersion { .. }));
        assert_eq!(others.len(), 3);
        assert!(matches!(commands[0], Command::SetClusterVersion { .. }), "{commands:?}");
        assert_eq!(versions.last(), Some(&&Command::SetClusterVersion { version: CLUSTER_VERSION }));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_only_proposals_are_not_forwarded() {
    let cluster = Cluster::with_timings(&THREE, stable_timings()).await;
    let leader = cluster.leader().await;
    // Wait for the cluster version with an ordinary write, because no command is accepted until the version is in the log.
    cluster.get(&leader).propose(register_node("first")).await.unwrap();
    cluster.get(&leader).propose_as_leader(register_node("by-the-leader")).await.unwrap();
    for name in cluster.others(&leader) {
        let refused = cluster.get(&name).propose_as_leader(register_node("by-another")).await.unwrap_err();
        assert!(matches!(refused, ProposeError::NotLeading { .. }), "{refused:?}");
    }
    cluster.converge(&THREE).await;
    let nodes: Vec<String> = cluster.get("a").view().nodes().map(|n| n.name.clone()).collect();
    assert_eq!(nodes, ["by-the-leader", "first"]);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_forwards_writes_and_reads_them_back() {
    let cluster = Cluster::with_timings(&THREE, stable_timings()).await;
    let leader = cluster.leader().await;
    for name in cluster.others(&leader) {
        let server = cluster.get(&name);
        for n in 0..20 {
            let node = format!("{name}-{n}");
            let done = server.propose(register_node(&node)).await.unwrap();
            let view = server.view();
            assert!(view.index() >= done.index && view.node(&node.as_str().into()).is_some(), "{name} does not read its own write");
        }
    }
    assert!(cluster.net.call_count(&leader, Rpc::Propose) >= 40);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_read_sees_earlier_acknowledged_writes() {
    let cluster = Cluster::with_timings(&THREE, stable_timings()).await;
    let leader = cluster.leader().await;
    // Delay replication to the reader.
    cluster.net.faults(|f| f.delay = Duration::from_millis(5));
    let reader = cluster.get(&cluster.others(&leader)[0]);
    for n in 0..30 {
        let node = format!("n{n}");
        cluster.get(&leader).propose(register_node(&node)).await.unwrap();
        let read = reader.linearizable().await.unwrap();
        assert!(read.node(&node.as_str().into()).is_some(), "{node} was acknowledged before the read");
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_write_with_lost_response_is_applied_once() {
    let cluster = Cluster::with_timings(&THREE, stable_timings()).await;
    let leader = cluster.leader().await;
    let other = cluster.get(&cluster.others(&leader)[0]);
    other.propose(register_node("before")).await.unwrap();
    wait_for("the common cluster version", || (other.view().cluster_version() == CLUSTER_VERSION).then_some(())).await;
    cluster.net.faults(|f| f.drop_response.extend([(leader.clone(), Rpc::Propose.name())]));
    let before = cluster.get(&leader).view().index();
    let lost = other.propose_within(register_node("once"), Duration::from_millis(700)).await.unwrap_err();
    assert!(matches!(lost, ProposeError::OutcomeUnknown { .. }) && lost.to_string().contains("check before retrying"), "{lost}");
    cluster.net.heal();
    assert_eq!(cluster.get(&leader).view().index(), before + 1, "applied exactly once");
    // A duplicated RPC is not applied twice either.
    cluster.net.faults(|f| f.duplicate.extend([Rpc::Propose.name()]));
    let twice = other.propose_within(register_node("twice"), Duration::from_millis(700)).await;
    assert!(matches!(twice, Err(ProposeError::OutcomeUnknown { .. })), "the duplicate is detected: {twice:?}");
    assert_eq!(cluster.get(&leader).view().index(), before + 2);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undelivered_write_is_retried_on_the_next_leader() {
    let mut cluster = Cluster::bootstrap(&THREE).await;
    let first = cluster.leader().await;
    let others = cluster.others(&first);
    cluster.crash(&first).await;
    // The followers still consider the crashed server the leader and find it unreachable.
    let done = cluster.get(&others[0]).propose(register_node("n")).await.unwrap();
    assert!(cluster.get(&others[0]).view().index() >= done.index);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rpcs_for_other_servers_or_clusters_are_rejected() {
    let cluster = Cluster::bootstrap(&["a"]).await;
    let mut foreign = Cluster::bootstrap(&["x"]).await;
    let server = cluster.get("a");
    let refused = server.handle(&id("other"), Rpc::Vote, b"").await.unwrap_err();
    assert!(refused.to_string().contains("it is for server id-other"), "{refused}");
    let refused = server.handle(server.id(), Rpc::Vote, b"\xc1 rubbish").await.unwrap_err();
    assert!(refused.to_string().contains("Vote"), "{refused}");
    // Make the foreign cluster treat "a" as one of its members.
    foreign.net.listen(&address("a").rpc, &server);
    foreign.get("x").add_learner(id("a"), address("a")).await.unwrap();
    let term = server.status().term;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(foreign.net.call_count("a", Rpc::Append) > 0);
    assert_eq!((server.members().len(), server.status().term), (1, term));
    let peer = foreign.get("x").status().peers.into_iter().find(|p| p.server.id == id("a")).unwrap();
    assert_eq!(peer.matched, None, "nothing was replicated");
    server.propose(register_node("n")).await.unwrap();
    foreign.net.unlisten(&server);
    foreign.stop("x").await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_restarts_after_all_addresses_changed() {
    let mut cluster = Cluster::bootstrap(&THREE).await;
    let leader = cluster.leader().await;
    cluster.get(&leader).propose(register_node("before")).await.unwrap();
    cluster.converge(&THREE).await;
    for name in THREE {
        cluster.crash(name).await;
    }
    let moved = |name: &str| floe_consensus::ServerAddress::new(name.to_owned(), format!("{name}.moved:4647"));
    for name in THREE {
        cluster.hosts.get_mut(name).unwrap().config.address = moved(name);
        cluster.start(name).await;
    }
    let refused = cluster.get("a").propose(register_node("after")).await.unwrap_err();
    assert!(refused.to_string().contains("b (b.test:4647)"), "{refused}");
    for (_, server) in cluster.running() {
        for name in THREE {
            server.learn_address(id(name), moved(name));
        }
    }
    cluster.leader().await;
    cluster.get("a").propose(register_node("after")).await.unwrap();
    let addresses: BTreeMap<ServerId, String> = THREE.iter().map(|n| (id(n), moved(n).rpc)).collect();
    for name in THREE {
        let server = cluster.get(name);
        wait_for("the membership to have the new addresses", || {
            (server.members().into_iter().map(|m| (m.id, m.address.rpc)).collect::<BTreeMap<_, _>>() == addresses).then_some(())
        })
        .await;
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_servers_log_is_rejected() {
    let mut cluster = Cluster::bootstrap(&["a"]).await;
    cluster.stop("a").await;
    let mut config = cluster.hosts["a"].config.clone();
    config.id = id("b");
    config.start = Start::Join;
    let refused = Consensus::open(config).await.err().unwrap();
    let text = refused.to_string();
    assert!(text.contains("belongs to server id-a, but this server's identity is id-b") && !text.contains("  "), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_without_self_is_rejected_unless_a_log_exists() {
    let mut cluster = Cluster::bootstrap(&["a"]).await;
    cluster.get("a").propose(register_node("n")).await.unwrap();
    cluster.stop("a").await;
    let others = Start::Bootstrap { voters: [(id("b"), address("b"))].into() };
    cluster.hosts.get_mut("a").unwrap().config.start = others.clone();
    cluster.start("a").await;
    assert!(cluster.get("a").view().node(&"n".into()).is_some(), "an existing log overrides the bootstrap settings");
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    config.start = others;
    let refused = Consensus::open(config).await.err().unwrap();
    assert!(refused.to_string().contains("is not among the initial voters"), "{refused}");
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_with_request_id_is_applied_once() {
    let mut cluster = Cluster::with_timings(&THREE, stable_timings()).await;
    let leader = cluster.leader().await;
    let other = cluster.get(&cluster.others(&leader)[0]);
    wait_for("the common cluster version", || (other.view().cluster_version() == CLUSTER_VERSION).then_some(())).await;
    let request = RequestId { id: "x".to_owned(), digest: Digest::default() };
    let write = Command::Once { request, command: Box::new(register_node("once")) };
    cluster.net.faults(|f| f.drop_response.extend([(leader.clone(), Rpc::Propose.name())]));
    let lost = other.propose_within(write.clone(), Duration::from_millis(700)).await.unwrap_err();
    assert!(matches!(lost, ProposeError::OutcomeUnknown { .. }), "{lost}");
    cluster.net.heal();
    // The request ID is still known after a leader change.
    wait_for("the request to replicate", || other.view().request("x").is_some().then_some(())).await;
    cluster.crash(&leader).await;
    let next = cluster.leader().await;
    let retried = cluster.get(&next).propose(write).await.unwrap();
    let Outcome::Repeated { index, .. } = retried.outcome else { panic!("applied twice: {:?}", retried.outcome) };
    assert!(index < retried.index);
    cluster.close().await;
}
