//! A single server as callers see it.

use crate::support::*;
use floe_consensus::{
    Config, Consensus, DataDir, NoTransport, OpenError, ProposeError, ReadError, Rpc, ServerAddress, ServerId, Start, StopReason,
    Transport, TransportError, config::MAX_ENTRY_BYTES, status::Role,
};
use floe_model::Node;
use floe_state::{
    Change, Command, Outcome,
    command::{CLUSTER_VERSION, Refusal},
};
use floe_store::{LogError, LogRecord, LogStore, Position};
use futures::future::BoxFuture;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_command_sets_the_cluster_version() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    assert_eq!(server.view().cluster_version(), CLUSTER_VERSION);
    server.shutdown().await;
    drop(server);
    open(dir.path()).await.shutdown().await;
    let commands: Vec<Command> = read_log(dir.path()).iter().filter_map(command_of).map(|e| e.command).collect();
    assert_eq!(commands, [Command::SetClusterVersion { version: CLUSTER_VERSION }], "once, and not again at the next start");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_visible_immediately_and_after_restart() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let id = server.id().clone();
    let mut last = 0;
    for n in 0..20 {
        let done = server.propose(register_node(&format!("n{n}"))).await.unwrap();
        assert!(done.index > last);
        last = done.index;
        let node = server.view().node(&format!("n{n}").as_str().into()).cloned().unwrap();
        assert_eq!(node.modify_index, done.index);
    }
    let (before, hashed) = (server.view().index(), hash(&server.view()));
    server.shutdown().await;
    assert!(matches!(server.propose(register_node("late")).await, Err(ProposeError::Stopped { reason: StopReason::Closed, .. })));
    drop(server);

    let server = open(dir.path()).await;
    assert_eq!(server.id(), &id);
    assert!(server.view().index() >= before, "open returns with the whole log applied");
    assert_eq!(server.view().nodes().count(), 20);
    server.shutdown().await;
    drop(server);
    let records: Vec<_> = read_log(dir.path()).into_iter().filter(|r| r.index() <= before).collect();
    assert_eq!(hash(&replay(&records)), hashed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_command_returns_an_outcome() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let done = server.propose(Command::StopAlloc { id: "nope".into(), no_shutdown_delay: false }).await.unwrap();
    assert_eq!(done.outcome, Outcome::Refused(Refusal::AllocNotFound("nope".into())));
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_proposals_share_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let before = server.status().log.commits;
    let proposals: Vec<_> = (0..500)
        .map(|n| {
            let server = server.clone();
            tokio::spawn(async move { server.propose(register_node(&format!("n{n}"))).await.unwrap() })
        })
        .collect();
    for proposal in proposals {
        proposal.await.unwrap();
    }
    let commits = server.status().log.commits - before;
    assert!(commits < 250, "500 proposals took {commits} syncs");
    assert_eq!(server.view().nodes().count(), 500);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_see_every_entry_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let mut events = server.events();
    let mut watch = server.watch();
    let mut indexes = Vec::new();
    for n in 0..30 {
        indexes.push(server.propose(register_node(&format!("n{n}"))).await.unwrap().index);
    }
    for (n, index) in indexes.iter().enumerate() {
        let event = events.next().await.unwrap();
        assert_eq!(event.index, *index);
        assert_eq!(event.state.index(), *index);
        assert_eq!(event.state.nodes().count(), n + 1, "the state is the one right after the entry");
        assert!(event.effects.changes.contains(&Change::Node(format!("n{n}").as_str().into())));
    }
    assert_eq!(watch.wait_for(|s| s.index() >= indexes[29]).await.unwrap().nodes().count(), 30);
    server.shutdown().await;
    drop(server);
    assert!(events.next().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_server_leads_and_reads_linearizably() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let leadership = server.leadership().borrow().clone();
    assert!(leadership.is_leader);
    assert_eq!(leadership.leader.unwrap().id, *server.id());
    let done = server.propose(register_node("n")).await.unwrap();
    assert!(server.linearizable().await.unwrap().index() >= done.index);
    let status = server.status();
    assert_eq!((status.role, status.peers.len(), status.stopped.clone()), (Role::Leader, 1, None));
    assert_eq!(status.applied_index, done.index);
    assert_eq!(status.peers[0].server.address.name, "one");
    let mut watched = server.leadership();
    server.shutdown().await;
    watched.wait_for(|l| !l.is_leader).await.unwrap();
    assert!(matches!(server.linearizable().await, Err(ReadError::Stopped { .. })));
    assert_eq!(server.stopped().await, StopReason::Closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unjoined_server_returns_advice() {
    let dir = tempfile::tempdir().unwrap();
    let server = Consensus::open(Config { start: Start::Join, ..config(dir.path()) }).await.unwrap();
    let refused = server.propose(register_node("n")).await.unwrap_err();
    assert!(matches!(refused, ProposeError::Unavailable { .. }), "{refused:?}");
    assert!(refused.to_string().contains("bootstrap a new cluster with it"), "{refused}");
    assert!(matches!(server.linearizable().await, Err(ReadError::Unavailable { .. })));
    assert_eq!(server.status().role, Role::Learner);
    server.shutdown().await;
}

/// A transport that reaches no server and reports a diagnosis.
struct FailingTransport;

impl Transport for FailingTransport {
    fn call<'a>(
        &'a self,
        target: &'a ServerId,
        address: &'a ServerAddress,
        rpc: Rpc,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, TransportError>> {
        NoTransport.call(target, address, rpc, body, deadline)
    }

    fn diagnosis(&self) -> Option<String> {
        Some("Its clock is wrong".to_owned())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_leader_errors_include_the_transport_diagnosis() {
    let dir = tempfile::tempdir().unwrap();
    let own = config(dir.path());
    let voters = [own.id.clone(), ServerId::from("other".to_owned())].map(|id| (id, own.address.clone()));
    let config = Config { start: Start::Bootstrap { voters: voters.into() }, transport: Arc::new(FailingTransport), ..own };
    let server = Consensus::open(config).await.unwrap();
    let refused = server.propose(register_node("n")).await.unwrap_err().to_string();
    assert!(refused.contains("does not respond; 1 of 2 is reachable") && refused.ends_with(". Its clock is wrong"), "{refused}");
    let refused = server.linearizable().await.unwrap_err().to_string();
    assert!(refused.ends_with(". Its clock is wrong"), "{refused}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entry_size_limit_is_enforced() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let padded =
        |bytes: usize| Command::RegisterNode { node: Box::new(Node { id: "n".into(), name: "x".repeat(bytes), ..Node::default() }) };
    let error = server.propose(padded(MAX_ENTRY_BYTES)).await.unwrap_err();
    let ProposeError::TooLarge { bytes, limit: MAX_ENTRY_BYTES, .. } = error else { panic!("{error:?}") };
    // The stamp's encoded size varies by a few bytes, so leave some slack around the limit.
    let overhead = bytes - MAX_ENTRY_BYTES;
    const STAMP_SLACK: usize = 32;
    server.propose(padded(MAX_ENTRY_BYTES - overhead - STAMP_SLACK)).await.unwrap();
    let too_large = server.propose(padded(MAX_ENTRY_BYTES - overhead + STAMP_SLACK)).await.unwrap_err();
    assert!(matches!(too_large, ProposeError::TooLarge { .. }) && too_large.to_string().contains("split it"), "{too_large}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_times_out_at_its_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    // Force a timeout by holding a borrow of the state. That blocks its update, which a proposal waits for.
    let watch = server.watch();
    let held = watch.borrow();
    let error = server.propose_within(register_node("n"), Duration::from_millis(20)).await.unwrap_err();
    drop(held);
    assert!(matches!(error, ProposeError::Timeout { .. }) && error.to_string().contains("may still be applied"), "{error}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_address_is_announced() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).await.shutdown().await;
    let address = ServerAddress::new("two".to_owned(), "10.0.0.2:4647".to_owned());
    let moved = Consensus::open(Config { address: address.clone(), ..config(dir.path()) }).await.unwrap();
    assert_eq!(moved.status().peers[0].server.address, address);
    moved.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_server_writes_nothing_and_stops_quickly() {
    let dir = tempfile::tempdir().unwrap();
    let server = open(dir.path()).await;
    let before = server.status().log.commits;
    // Sleep for more than three maximum election timeouts, so that every timer has fired.
    tokio::time::sleep(Duration::from_millis(2700)).await;
    // The log may write one final deferred commit.
    let commits = server.status().log.commits - before;
    assert!(commits <= 1, "{commits} commits");
    let started = Instant::now();
    server.shutdown().await;
    let elapsed = started.elapsed();
    // The target is 100 ms. The margin is for a loaded machine with a slow disk.
    assert!(elapsed < Duration::from_secs(1), "shutting down took {elapsed:?}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_server_on_the_same_files_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let server = Consensus::open(config.clone()).await.unwrap();
    assert!(DataDir::open(dir.path()).is_err());
    let error = Consensus::open(config.clone()).await.err().unwrap();
    assert!(matches!(error, OpenError::Log(LogError::InUse { .. })), "{error:?}");
    server.shutdown().await;
    Consensus::open(config).await.unwrap().shutdown().await;
}

/// A server that finds an unknown command in its log refuses to start rather than run with a wrong state, and tells the operator to
/// upgrade.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entry_from_newer_build_stops_the_server() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).await.shutdown().await;
    let last = read_log(dir.path()).last().unwrap().position;
    {
        let log = LogStore::open(&DataDir::open(dir.path()).unwrap()).unwrap();
        // {"stamp": {"now": 0, "seed": [0, 0]}, "command": {"Teleport": nil}}
        let body = b"\x82\xa5stamp\x82\xa3now\x00\xa4seed\x92\x00\x00\xa7command\x81\xa8Teleport\xc0";
        let payload = [&[1_u8], body.as_slice()].concat();
        let record = LogRecord { position: Position { term: last.term, index: last.index + 1 }, payload: payload.into() };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        log.append(vec![record], Box::new(move |r| sender.send(r).unwrap())).await.unwrap();
        receiver.await.unwrap().unwrap();
        log.close();
    }
    let error = Consensus::open(config(dir.path())).await.err().unwrap();
    let text = error.to_string();
    assert!(
        text.contains("newer version") && text.contains("upgrade floe") && text.contains(&format!("entry {}", last.index + 1)),
        "{text}"
    );
}
