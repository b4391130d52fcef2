//! Mixed-version clusters: only commands that all servers support are written, and outdated servers get a clear error.

use crate::support::{
    net::{Cluster, address, id, stable_timings},
    *,
};
use floe_consensus::{Consensus, OpenError, ProposeError, Start, StopReason};
use floe_state::{
    State,
    command::{CLUSTER_VERSION, PREVIOUS_VERSION},
};
use std::{collections::BTreeMap, time::Duration};

const THREE: [&str; 3] = ["a", "b", "c"];

async fn version(server: &Consensus, version: u32) {
    wait_for("the version", || (server.view().cluster_version() == version).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_cluster_takes_no_write_until_all_its_servers_are_upgraded() {
    let mut cluster = cluster_at(&THREE, PREVIOUS_VERSION - 1).await;
    for name in THREE {
        let refused = cluster.get(name).propose_within(register_node(name), Duration::from_millis(200)).await.unwrap_err();
        assert!(matches!(refused, ProposeError::NotYetSupported { needed: PREVIOUS_VERSION, .. }), "{refused}");
        assert!(refused.to_string().contains("stop floe on all servers"), "{refused}");
        cluster.stop(name).await;
        cluster.hosts.get_mut(name).unwrap().config.supported_version = CLUSTER_VERSION;
        cluster.start(name).await;
        cluster.leader().await;
    }
    for name in THREE {
        version(&cluster.get(name), PREVIOUS_VERSION).await;
        cluster.get(name).propose(register_node(name)).await.unwrap();
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn downgraded_server_cannot_start_and_outdated_one_cannot_join() {
    let mut cluster = Cluster::with_timings(&["a"], stable_timings()).await;
    let leader = cluster.get("a");
    assert_eq!(leader.view().cluster_version(), CLUSTER_VERSION);
    cluster.add_with("x", Start::Join, |config| config.supported_version = CLUSTER_VERSION - 1).await;
    let old = floe_consensus::ServerAddress { version: CLUSTER_VERSION - 1, ..address("x") };
    let refused = leader.add_learner(id("x"), old).await.unwrap_err();
    assert!(refused.to_string().contains("upgrade floe on that server first"), "{refused}");
    assert_eq!(leader.members().len(), 1);
    // A server that overstates its version stops at the first unsupported command and reports why.
    leader.add_learner(id("x"), address("x")).await.unwrap();
    let reason = tokio::time::timeout(Duration::from_secs(15), cluster.get("x").stopped()).await.unwrap();
    let StopReason::Failed(reason) = reason else { panic!("{reason}") };
    assert!(reason.contains("upgrade floe on this server"), "{reason}");
    assert_eq!(cluster.get("x").view().cluster_version(), State::default().cluster_version(), "the entry is not visible");
    cluster.stop("a").await;
    let mut config = cluster.hosts["a"].config.clone();
    config.supported_version = CLUSTER_VERSION - 1;
    let error = Consensus::open(config.clone()).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("upgrade floe on this server"), "{error}");
    // The same applies when starting from a snapshot.
    cluster.start("a").await;
    cluster.get("a").snapshot().await.unwrap();
    cluster.stop("a").await;
    let error = Consensus::open(config).await.map(drop).unwrap_err();
    assert!(matches!(error, OpenError::TooOld(_)), "{error}");
}

async fn restart_at(cluster: &mut Cluster, names: &[&str], supported: u32) {
    for name in names {
        cluster.stop(name).await;
        cluster.hosts.get_mut(*name).unwrap().config.supported_version = supported;
        cluster.start(name).await;
        let leader = cluster.get(&cluster.leader().await);
        let is_known = || leader.members().iter().any(|member| member.id == id(name) && member.address.version == supported);
        wait_for("the leader knows the server's version", || is_known().then_some(())).await;
        leader.propose(register_node(name)).await.unwrap();
    }
}

async fn cluster_at(names: &[&str], supported: u32) -> Cluster {
    let mut cluster = Cluster { timings: stable_timings(), ..Cluster::empty() };
    let voters: BTreeMap<_, _> = names.iter().map(|name| (id(name), address(name))).collect();
    for name in names {
        cluster.add_with(name, Start::Bootstrap { voters: voters.clone() }, |config| config.supported_version = supported).await;
    }
    for name in names {
        version(&cluster.get(name), supported).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_can_be_rolled_back_until_it_is_finalized() {
    for names in [&THREE[..1], &THREE] {
        let mut cluster = cluster_at(names, PREVIOUS_VERSION).await;
        restart_at(&mut cluster, names, CLUSTER_VERSION).await;
        restart_at(&mut cluster, &["a"], CLUSTER_VERSION - 1).await;
        let refused = cluster.get(&cluster.leader().await).finalize_upgrade(CLUSTER_VERSION).await.unwrap_err();
        assert!(refused.to_string().contains("server a runs an older floe"), "{refused}");

        restart_at(&mut cluster, &["a"], CLUSTER_VERSION).await;
        assert_eq!(cluster.get(&cluster.leader().await).view().cluster_version(), CLUSTER_VERSION - 1);
        let mut servers: Vec<_> = names.iter().map(|name| cluster.get(name)).collect();
        servers.sort_by_key(|server| server.leadership().borrow().is_leader);
        for server in servers {
            server.finalize_upgrade(CLUSTER_VERSION).await.unwrap();
            assert_eq!(server.view().cluster_version(), CLUSTER_VERSION);
        }
        cluster.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_becomes_final_after_the_delay() {
    let delay = Duration::from_secs(2);
    let mut cluster = cluster_at(&["a"], PREVIOUS_VERSION).await;
    cluster.hosts.get_mut("a").unwrap().config.finalize_delay = delay;
    let started = std::time::Instant::now();
    restart_at(&mut cluster, &["a"], CLUSTER_VERSION).await;
    version(&cluster.get("a"), CLUSTER_VERSION).await;
    assert!(started.elapsed() >= delay);
    cluster.close().await;
}
