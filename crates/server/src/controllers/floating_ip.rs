//! Keeps a Hetzner floating IP on a healthy ingress node. Only the leader assigns it; `floe_control::floating_ip` decides where.

mod preflight;
mod probe;

pub(crate) use preflight::Preflight;
pub(crate) use probe::Probe;

use super::{
    Controller, Next, Pass, Term,
    hcloud::{Api, HcloudConfig},
};
use crate::core::Server;
use bytes::Bytes;
use floe_control::floating_ip::{Decision, Failover, Health, ServerId, impair_unresponsive};
use floe_errors::Backoff;
use floe_model::Node;
use floe_state::State;
use hyper::Method;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// How often the nodes' health is read from the state.
const TICK: Duration = Duration::from_millis(250);
/// How often the floating IP's current assignment is read from Hetzner's API while no move is needed.
const READ_INTERVAL: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ACTION_TIMEOUT: Duration = Duration::from_secs(30);
const ACTION_POLL: Duration = Duration::from_secs(1);
/// Minimum and maximum of the exponential backoff after an error, which protects the API's rate limit.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// A floating IP, and the servers that may hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloatingIpConfig {
    /// The floating IP's ID at Hetzner.
    pub id: u64,
    /// The expected address. A floating IP with a different address is not touched.
    pub address: Ipv4Addr,
    /// Hetzner's server IDs, by node name.
    pub servers: BTreeMap<String, ServerId>,
    /// Hetzner API access.
    pub hcloud: HcloudConfig,
}

/// What the floating IP's controllers share.
pub(crate) struct Shared {
    config: FloatingIpConfig,
    /// The servers whose proxy fails the probe.
    pub(crate) unresponsive: watch::Sender<BTreeSet<ServerId>>,
}

impl Shared {
    pub(crate) fn new(config: FloatingIpConfig) -> Arc<Self> {
        Arc::new(Self { config, unresponsive: watch::Sender::default() })
    }
}

/// Returns the healthiest node with this name. Nodes that are not allowed to be ingress nodes get no certificates, and are skipped.
pub(crate) fn ingress_node<'a>(server: &Server, state: &'a State, name: &str) -> Option<&'a Node> {
    let named = state.nodes().filter(|node| node.name == name && server.check_ingress_node(state, node).is_ok());
    named.map(|node| &**node).max_by_key(|node| Health::of(node))
}

/// Formats the warning that `floe doctor` shows.
fn warning(config: &FloatingIpConfig, problem: &str) -> String {
    let (problem, fix) = problem.split_once("; ").unwrap_or((problem, "check the floating_ip block of the servers, and Hetzner's status"));
    format!("the leader cannot keep the floating IP {} on a healthy node: {problem}; {fix}", config.address).replace(char::is_control, " ")
}

pub(crate) struct Assigner {
    server: Server,
    config: FloatingIpConfig,
    /// The last problem that was not an error.
    logged: Option<String>,
    pub(crate) unresponsive: watch::Receiver<BTreeSet<ServerId>>,
    failover: Failover,
    /// The Hetzner server that last held the address (`None` if unassigned), and the time of that observation.
    holder: Option<(Option<ServerId>, Instant)>,
    /// Unlike `holder`, this is kept when a request fails.
    last_known_holder: Option<Option<ServerId>>,
}

impl Controller for Assigner {
    type Context = Term;
    const NAME: &str = "floating-ip";
    const PERIOD: Duration = TICK;
    const BACKOFF: Backoff = RETRY_BACKOFF;
    const HAS_OWN_PROBLEM: bool = true;

    async fn pass(&mut self, _: &Term) -> Pass {
        let result = self.step().await;
        self.report(result.clone().unwrap_or_else(Some).as_deref());
        let problem = result.map_err(|error| format!("cannot keep the floating IP on a healthy ingress node: {error}"))?;
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.logged) {
            tracing::warn!(address = %self.config.address, problem, "cannot keep the floating IP on a healthy ingress node");
        }
        self.logged = problem;
        Ok(Next::Idle)
    }

    async fn end(term: &Term) {
        let mut status = term.server.observed().floating_ip.lock();
        (status.error, status.is_down) = (None, false);
    }
}

impl Assigner {
    pub(crate) fn new(term: &Term, shared: &Shared) -> Self {
        let (server, config, unresponsive) = (term.server.clone(), shared.config.clone(), shared.unresponsive.subscribe());
        Self { server, config, unresponsive, logged: None, failover: Failover::default(), holder: None, last_known_holder: None }
    }

    /// Returns a persistent problem to report, if there is one.
    async fn step(&mut self) -> Result<Option<String>, String> {
        let known = self.holder.filter(|(_, at)| at.elapsed() < READ_INTERVAL);
        let mut decision = known.map(|(holder, _)| self.decide(&self.server.view(), holder));
        if matches!(decision, None | Some(Decision::Assign(_))) {
            decision = Some(self.reconcile().await?);
        }
        Ok(match decision {
            Some(Decision::NoCandidate) => {
                Some("no node in floating_ip.servers is a ready ingress node with a working proxy; see floe node status".to_owned())
            }
            Some(Decision::Foreign(id)) => {
                Some(format!("it is assigned to server {id}, which is not in floating_ip.servers; unassign it at Hetzner"))
            }
            _ => None,
        })
    }

    fn report(&self, problem: Option<&str>) {
        let is_failing = |holder| self.health(&self.server.view()).iter().any(|(id, health)| *id == holder && *health < Health::Draining);
        let is_down = problem.is_some() && self.last_known_holder.is_some_and(|holder| holder.is_none_or(is_failing));
        let mut status = self.server.observed().floating_ip.lock();
        (status.error, status.is_down) = (problem.map(|problem| warning(&self.config, problem)), is_down);
    }

    fn health(&self, state: &State) -> Vec<(ServerId, Health)> {
        let health = |name: &str| ingress_node(&self.server, state, name).map_or(Health::Down, Health::of);
        let mut servers: Vec<_> = self.config.servers.iter().map(|(name, id)| (*id, health(name))).collect();
        impair_unresponsive(&mut servers, &self.unresponsive.borrow());
        servers
    }

    fn decide(&mut self, state: &State, holder: Option<ServerId>) -> Decision {
        self.failover.observe(self.health(state), self.server.now());
        self.failover.decide(holder, self.server.now())
    }

    /// Decides from fresh data, and moves the address if necessary.
    async fn reconcile(&mut self) -> Result<Decision, String> {
        self.holder = None;
        let api = Api::new(&self.config.hcloud, "floating_ip.hcloud", REQUEST_TIMEOUT)?;
        let holder = read_holder(&api, &self.config).await?;
        self.last_known_holder = Some(holder);
        // A deposed leader fails here, instead of competing with its successor.
        let state = self.server.consensus().linearizable().await.map_err(|error| error.to_string())?;
        let decision = self.decide(&state, holder);
        let (Decision::Assign(target), true) = (decision, self.server.is_leader()) else {
            self.holder = Some((holder, Instant::now()));
            return Ok(decision);
        };
        let node = self.config.servers.iter().find(|(_, id)| **id == target).map_or("", |(name, _)| name.as_str());
        if let Err(reason) = self.assign(&api, target).await {
            self.failover.record_failure(target, self.server.now());
            return Err(format!("assign it to {node} (server {target}): {reason}"));
        }
        tracing::info!(address = %self.config.address, node, server = target, "assigned the floating IP");
        self.failover.record_move(self.server.now());
        self.last_known_holder = Some(Some(target));
        self.holder = Some((Some(target), Instant::now()));
        Ok(decision)
    }

    async fn assign(&self, api: &Api, server: ServerId) -> Result<(), String> {
        let path = format!("/floating_ips/{}/actions/assign", self.config.id);
        let body = api.call(Method::POST, &path, json!({ "server": server }).to_string().into()).await.map_err(|f| f.message)?;
        let action = body.pointer("/action/id").and_then(Value::as_u64).ok_or("the response has no action")?;
        let finished = async {
            loop {
                match api.action_result(action).await {
                    Some(result) => return result,
                    None => sleep(ACTION_POLL).await,
                }
            }
        };
        let timed_out = |_| Err(format!("action {action} did not finish within {} s", ACTION_TIMEOUT.as_secs()));
        timeout(ACTION_TIMEOUT, finished).await.unwrap_or_else(timed_out)
    }
}

async fn read_holder(api: &Api, config: &FloatingIpConfig) -> Result<Option<ServerId>, String> {
    let FloatingIpConfig { id, address, .. } = config;
    let body = api.call(Method::GET, &format!("/floating_ips/{id}"), Bytes::new()).await;
    let body = body.map_err(|failure| format!("read floating IP {id}: {}", failure.message))?;
    let found = body.pointer("/floating_ip/ip").and_then(Value::as_str).unwrap_or_default();
    if found != address.to_string() {
        return Err(format!("floating IP {id} has the address {found:?}; correct floating_ip.id or floating_ip.address"));
    }
    Ok(body.pointer("/floating_ip/server").and_then(Value::as_u64))
}
