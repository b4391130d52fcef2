//! Tests the driver on a real server, with a controller whose passes the test ends.
#![allow(clippy::unwrap_used, clippy::panic)]

use super::{Context, Controller, NEVER, Next, Pass, driver};
use crate::{
    Reloads,
    core::{Server, ServerConfig},
    http,
};
use axum::{body::Body, http::Request};
use floe_consensus::{Config, Consensus, DataDir, ServerAddress};
use floe_rpc::{Channels, Security, Servers};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};
use tower::ServiceExt;

const PATIENCE: Duration = Duration::from_secs(60);

/// A running pass: its key, its number within the instance, and the sender of its result. Dropping the sender makes the pass panic.
type Call = (u64, u32, oneshot::Sender<Pass>);

#[derive(Clone)]
struct Rig {
    server: Server,
    calls: mpsc::UnboundedSender<Call>,
    key: Arc<AtomicU64>,
    has_own_problem: Arc<AtomicBool>,
}

impl Context for Rig {
    fn server(&self) -> &Server {
        &self.server
    }
    fn for_term(&self, term: u64) -> Self {
        Self { server: self.server.for_term(term), ..self.clone() }
    }
}

struct Scripted(u64, u32);

impl Controller for Scripted {
    type Context = Rig;
    const NAME: &str = "scripted";
    const PERIOD: Duration = NEVER;

    async fn pass(&mut self, rig: &Rig) -> Pass {
        let (sender, result) = oneshot::channel();
        self.1 += 1;
        rig.calls.send((self.0, self.1, sender)).unwrap();
        result.await.expect("a scripted panic")
    }

    fn has_own_problem(rig: &Rig) -> bool {
        rig.has_own_problem.load(Relaxed)
    }
}

async fn start() -> (Rig, impl AsyncFnMut() -> Call, tempfile::TempDir) {
    let (dir, address) = (tempfile::tempdir().unwrap(), ServerAddress::new("one".to_owned(), "127.0.0.1:1".to_owned()));
    let consensus = Consensus::open(Config::single("one".to_owned().into(), DataDir::open(dir.path()).unwrap(), address)).await.unwrap();
    let (calls, mut received) = mpsc::unbounded_channel();
    let rig = Rig {
        server: Server::start(ServerConfig::default(), consensus, None),
        calls,
        key: Arc::default(),
        has_own_problem: Arc::default(),
    };
    driver::each(&rig, |rig: &Rig| vec![rig.key.load(Relaxed)], |_, key| Scripted(key, 0));
    (rig, async move || timeout(PATIENCE, received.recv()).await.unwrap().unwrap(), dir)
}

fn fault_in(rig: &Rig, minutes: u64) -> Option<&'static str> {
    rig.server.supervisor().statuses.all().get(Scripted::NAME)?.fault(Instant::now() + Duration::from_secs(minutes * 60))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_restarts_the_controller_and_shows_without_the_problem_monitor() {
    let (rig, mut next, _dir) = start().await;
    drop(next().await);
    let (_, number, result) = next().await;
    assert!(number == 1 && result.send(Ok(Next::Idle)).is_ok());
    let agent = http::Agent {
        server: Some(rig.server.clone()),
        node: Arc::default(),
        servers: Servers::new(Channels::new(Security::Plain), Vec::new()),
        security: Security::Plain,
        config: Arc::default(),
        reloads: Reloads::default(),
        access: http::AccessControl::off(),
        version: "",
    };
    for (path, expected) in [
        ("/v1/problems", "controller-failed"),
        ("/v1/agent/health", "ok, but controller scripted panicked"),
        ("/v1/agent/self", "controller_faults"),
        ("/v1/metrics?format=prometheus", "floe_controller_healthy{controller=\"scripted\"} 0"),
    ] {
        let response = http::router(agent.clone()).oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(String::from_utf8_lossy(&body).contains(expected), "{path}: {body:?}");
    }
    rig.server.start_controllers(Arc::new(agent), None, None);
    let mut states = rig.server.consensus().watch();
    let stored = states.wait_for(|state| state.problems().any(|problem| problem.kind == "controller-failed"));
    assert!(timeout(PATIENCE, stored).await.unwrap().is_ok());
    rig.server.stop().await;
    assert_eq!(fault_in(&rig, 11), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn lasting_errors_and_long_passes_are_faults_until_they_end() {
    let (rig, mut next, _dir) = start().await;
    let (first, failed) = (next().await, Instant::now());
    assert!(first.2.send(Err("no".to_owned())).is_ok());
    let (_, number, result) = next().await;
    assert!(number == 2 && failed.elapsed() >= Duration::from_secs(1));
    assert_eq!([0, 6, 11].map(|minutes| fault_in(&rig, minutes)), [None, Some("keeps failing"), Some("is stuck")]);
    rig.has_own_problem.store(true, Relaxed);
    assert!(result.send(Err("reported elsewhere".to_owned())).is_ok());
    let (_, _, result) = next().await;
    assert_eq!(fault_in(&rig, 6), None);
    rig.has_own_problem.store(false, Relaxed);
    assert!(result.send(Ok(Next::Now)).is_ok());
    let (_, _, running) = next().await;
    assert_eq!(fault_in(&rig, 6), None);
    rig.server.stop().await;
    assert!(running.is_closed() && fault_in(&rig, 11).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_a_task_with_a_queue_is_a_lasting_fault() {
    let (rig, _next, _dir) = start().await;
    rig.server.supervisor().spawn("queue", async { panic!("a scripted panic") });
    rig.server.stop().await;
    let faults = rig.server.supervisor().statuses.faults(Instant::now() + super::DAY);
    assert_eq!(faults, ["controller queue panicked and needs a restart of its agent"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_cancels_the_pass_of_a_removed_key() {
    let (rig, mut next, _dir) = start().await;
    let (_, _, old) = next().await;
    rig.key.store(7, Relaxed);
    rig.server.supervisor().reloaded.send_replace(());
    let (key, _, new) = next().await;
    assert!(key == 7 && old.is_closed() && new.send(Ok(Next::Done)).is_ok());
    let again = next().await;
    assert_eq!((again.0, again.1), (7, 1), "a key that is still listed gets a new instance");
    rig.server.stop().await;
}
