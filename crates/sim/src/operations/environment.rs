//! Starts a server with all its controllers, and carries their calls to the fakes.

use super::POOL;
use crate::{
    executor::Owner,
    invariant::Invariant,
    world::{World, current},
};
use bytes::Bytes;
use floe_api::{
    NodeApi,
    rpc::{AskVolume, VolumeAnswer},
};
use floe_consensus::{Consensus, Peer, ServerId};
use floe_keyring::Keks;
use floe_model::{
    Nanos, Node, NodeId, StringMap,
    scaling::{Check, Policy, PoolMetric, PoolPolicy, Query, Selector, Strategy, Target},
};
use floe_notify::{Attempt, Delivery, Endpoint, Format, Transport, Url};
use floe_problems::{Route, message::Message};
use floe_restic::{Repository, Settings};
use floe_server::{AutoscalerConfig, Environment, NotificationConfig, Receiver, Server, ServerConfig, simulation};
use futures::future::{BoxFuture, ready};
use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::{Arc, LazyLock},
};

static KEKS: LazyLock<Arc<Keks>> = LazyLock::new(|| Arc::new(Keks::ephemeral().expect("generate a key")));

/// Runs `work` outside the calling server, so that it outlasts a crash.
fn outside<T: Send + 'static>(work: impl AsyncFnOnce(Rc<World>) -> Result<T, String> + 'static) -> BoxFuture<'static, Result<T, String>> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    current().executor.spawn(Owner::WORLD, async move { drop(sender.send(work(current()).await)) });
    Box::pin(async move { receiver.await.map_err(|error| error.to_string())? })
}

/// Calls a service that responds at once.
fn service<T: Send + 'static>(name: String, handle: impl Fn(&Rc<World>) -> T + 'static) -> BoxFuture<'static, Result<T, String>> {
    outside(async move |world| {
        world.call(name, async |fails| if fails { Err("it is unavailable".to_owned()) } else { Ok(handle(&world)) }).await
    })
}

pub(super) struct Fakes;

impl Environment for Fakes {
    fn call_node<'a>(&'a self, node: &'a Node, request: AskVolume) -> BoxFuture<'a, Result<VolumeAnswer, String>> {
        let id = node.id.clone();
        outside(async move |world| world.call_node(&id, &request).await)
    }

    fn read_node<'a>(&'a self, _: &'a Node, _: &'a str, _: usize) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(ready(Err("simulated nodes have no HTTP API".to_owned())))
    }

    fn local_node(&self, _: &NodeId) -> Option<&dyn NodeApi> {
        None
    }

    fn server_tags<'a>(&'a self, _: &'a [Peer], _: &'a ServerId) -> BoxFuture<'a, BTreeMap<ServerId, StringMap>> {
        Box::pin(ready(BTreeMap::new()))
    }

    fn has_acls(&self) -> bool {
        false
    }

    fn federation_router(&self, _: &Server) -> axum::Router {
        axum::Router::new()
    }

    fn deliver<'a>(&'a self, _: &'a Transport, message: &'a Message, _: &'a Attempt) -> BoxFuture<'a, Delivery> {
        let message = message.clone();
        let sent = service(format!("deliver {}", message.title), move |world| world.receive(&message));
        Box::pin(async { Delivery { failures: sent.await.err().map(|e| (String::new(), e.into())).into_iter().collect(), refusal: None } })
    }

    /// The token is its own hash.
    fn join_token(&self, _: &Server) -> Result<(String, String), String> {
        let token = format!("{:064x}", current().executor.next_u64());
        Ok((token.clone(), token))
    }

    fn simulate_target(&self, operation: &str, machine: &str, input: &str) -> Option<BoxFuture<'static, Result<String, String>>> {
        let [operation, machine, input] = [operation, machine, input].map(str::to_owned);
        Some(service(format!("provider {operation}"), move |world| world.run_provider(&operation, &machine, &input)))
    }
}

fn restic(args: Vec<String>) -> BoxFuture<'static, Result<String, String>> {
    service(format!("restic {}", args.join(" ")), move |world| world.run_restic(&args))
}

/// As many machines as the pool's jobs need.
fn pool_policy() -> PoolPolicy {
    let (interval, query) = (Nanos::from_secs(2), Query::Pool(PoolMetric::NodesNeeded));
    let check =
        Check { name: "needed".to_owned(), group: String::new(), query, window: interval, strategy: Strategy::PassThrough, schedule: None };
    PoolPolicy {
        pool: POOL.to_owned(),
        min: 0,
        max: 6,
        policy: Policy { cooldown: interval, interval, needs_all_checks: false, checks: vec![check], schedule: None },
        target: Target::Exec { command: "/simulated".to_owned(), args: Vec::new() },
        dry_run: false,
        selector: Selector::LeastBusy,
        drain_deadline: Nanos::from_secs(5),
        ignore_system_jobs: false,
        purge: true,
        join_timeout: Nanos::from_secs(15),
        down_timeout: Nanos::from_secs(60),
    }
}

impl World {
    /// Call this in a task of the server.
    pub(crate) fn start_agent(&self, consensus: Consensus) -> Server {
        let keks = self.scenario.has_operations().then(|| Arc::clone(&KEKS));
        let server = Server::start(ServerConfig { workers: 2, keks, ..ServerConfig::default() }, consensus, None);
        let mut scaling = AutoscalerConfig::default();
        if self.scenario.has_operations() {
            let settings = Settings { repository: "/simulated".to_owned(), password_file: "/simulated".into(), ..Settings::default() };
            server.configure_backups(Some(Repository::new(settings, "/simulated".as_ref()).expect("valid settings").with_stand_in(restic)));
            let endpoint = Endpoint { url: Url::File("/simulated".into()), token_file: None, ca_file: None };
            let route = Route { receiver: "pager".to_owned(), ..Route::default() };
            let receivers = vec![Receiver { route, transport: Transport::Webhook(endpoint, Format::Json), includes_output: false }];
            server.configure_notifications(NotificationConfig { delay: Nanos::from_secs(2), receivers, ..NotificationConfig::default() });
            if !matches!(&self.scenario, super::Scenario::Case(case) if case.operation != super::Operation::Machines) {
                scaling.pools.push(pool_policy());
            }
        }
        server.start_controllers(Arc::new(Fakes), Some(scaling), None);
        server
    }

    /// Counts the controllers that made a pass, before their server ends. Their driver catches panics, so the executor does not see them.
    pub(crate) fn check_controllers(&self, server: &Server) {
        for (name, successes, panics) in simulation::controllers(server) {
            if successes > 0 {
                self.trace.count(name);
            }
            if panics > 0 {
                self.violated(Invariant::NothingPanics, format!("controller {name} panicked"));
            }
        }
    }
}
