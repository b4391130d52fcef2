//! Runs a node pool's scaling policy on the leader. Every machine is recorded in the Raft log before the target is asked to create it.

use super::{
    AutoscalerConfig, MetricSources,
    target::{CreateError, CreateRequest, Target},
};
use crate::{
    controllers::{Controller, DAY, Next, Pass, Term, blocking},
    core::Server,
};
use floe_consensus::fault_injection::{self, Bug};
use floe_control::autoscaler::{
    CheckResult,
    machines::{Listing, Round, Step},
    pools::{self, MAX_MACHINES_PER_ROUND, PoolScaler},
    schedule,
};
use floe_errors::Backoff;
use floe_model::{
    Nanos, Node, NodeId,
    scaling::{MachineState, Policy, PoolMetric, PoolPolicy, Query},
};
use floe_scheduler::capacity;
use floe_state::{
    Command, State, Table,
    machines::{MachineAction, MachineChange},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// How often the state is checked for blocked placements and for progress of the machines.
const TICK: Duration = Duration::from_millis(250);
/// Deadline for sending a create request, counted from the machine's reservation in the Raft log. A leader that stalled for longer may have
/// been replaced.
const SEND_DEADLINE: Nanos = Nanos::from_secs(30);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const MAX_MESSAGE_CHARS: usize = 1_000;

/// Doubles the wait after each consecutive failure.
struct Pace {
    until: Instant,
    failures: u32,
}

impl Pace {
    fn new() -> Self {
        Self { until: Instant::now(), failures: 0 }
    }

    fn fail(&mut self, min_wait: Duration) {
        let wait = Backoff::new(min_wait.min(MAX_BACKOFF), MAX_BACKOFF).after(self.failures);
        self.failures += 1;
        self.until = Instant::now() + wait;
    }

    fn has_elapsed(&self) -> bool {
        Instant::now() >= self.until
    }
}

struct Pool {
    server: Server,
    sources: MetricSources,
    policy: PoolPolicy,
    target: Target,
    scaler: Option<PoolScaler>,
    /// The target's latest server list; `None` after a failed request. No decisions are made without a listing.
    listing: Option<Listing>,
    next_list: Pace,
    next_create: Pace,
    /// The newest node among the pool's machines, used as the template for new ones.
    template: Option<Arc<Node>>,
    /// The results of Prometheus queries since the last listing.
    query_results: BTreeMap<String, CheckResult>,
    /// The servers whose deletion was requested since the last listing.
    deleted: BTreeSet<String>,
    /// IDs of unfinished Hetzner create actions, by machine name.
    actions: BTreeMap<String, Vec<u64>>,
    /// Topics already recorded as events, so that a lasting condition is reported only once.
    reported: BTreeSet<String>,
    /// The last recorded error of the target.
    last_error: String,
    /// The errors of the last listing and of the requests since, except create requests.
    errors: BTreeSet<String>,
    /// Why the last create request failed.
    create_error: Option<String>,
}

pub(crate) struct PoolAutoscaler {
    /// The error is the event that says why the target is unusable.
    pool: Result<Pool, MachineChange>,
    /// The indexes of the evaluations, nodes and machines at the last pass.
    indexes: [u64; 3],
    /// The modify indexes of the jobs that were blocked then.
    blocked: Vec<u64>,
}

impl PoolAutoscaler {
    pub(crate) fn new(term: &Term, config: &AutoscalerConfig, policy: &PoolPolicy) -> Self {
        let target = Target::new(policy, config.hcloud.as_ref(), term.env.clone());
        let pool = target.map_err(|reason| note(policy, format!("cannot use the target: {reason}"), true)).map(|target| Pool {
            server: term.server.clone(),
            sources: MetricSources::new(term, config),
            policy: policy.clone(),
            target,
            scaler: None,
            listing: None,
            next_list: Pace::new(),
            next_create: Pace::new(),
            template: None,
            query_results: BTreeMap::new(),
            deleted: BTreeSet::new(),
            actions: BTreeMap::new(),
            reported: BTreeSet::new(),
            last_error: String::new(),
            errors: BTreeSet::new(),
            create_error: None,
        });
        Self { pool, indexes: [0; 3], blocked: Vec::new() }
    }
}

impl Controller for PoolAutoscaler {
    type Context = Term;
    const NAME: &str = "node-autoscaler";
    const PERIOD: Duration = TICK;
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let pool = match &mut self.pool {
            Ok(pool) => pool,
            Err(event) => {
                server
                    .observed()
                    .scaling_errors
                    .lock()
                    .pools
                    .insert(event.pool.clone(), vec![format!("{}; correct it and restart the server", event.message)]);
                record(server, event.clone()).await;
                return Ok(Next::Done);
            }
        };
        let is_due = pool.next_list.has_elapsed();
        if is_due {
            pool.refresh().await;
        }
        let (view, policy) = (server.view(), &pool.policy);
        let [evals, nodes, machines] = [Table::Evals, Table::Nodes, Table::PoolScaling].map(|table| view.table_index(table));
        let [old_evals, old_nodes, old_machines] = std::mem::replace(&mut self.indexes, [evals, nodes, machines]);
        let is_changing = view.pool_scaling(&policy.pool).is_some_and(|row| row.count(&[MachineState::Ready]) < row.machines.len());
        let mut has_changed = machines != old_machines || (is_changing && nodes != old_nodes);
        if evals != old_evals {
            let jobs = capacity::blocked_jobs(&view, &policy.pool);
            let jobs: Vec<u64> = jobs.iter().filter_map(|key| view.job(key)).map(|job| job.job_modify_index).collect();
            has_changed |= jobs != self.blocked;
            self.blocked = jobs;
        }
        if is_due || has_changed {
            pool.run_round(view).await;
            pool.publish_errors();
        }
        Ok(Next::Idle)
    }

    async fn end(term: &Term) {
        term.server.observed().scaling_errors.lock().pools.clear();
    }
}

fn note(policy: &PoolPolicy, message: String, error: bool) -> MachineChange {
    MachineChange { pool: policy.pool.clone(), machine: String::new(), action: MachineAction::Note, message, error }
}

/// Proposes a change, and returns whether it was applied.
async fn record(server: &Server, mut change: MachineChange) -> bool {
    change.message = change.message.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect();
    let (pool, machine, event) = (change.pool.clone(), change.machine.clone(), change.message.clone());
    let is_error = change.error;
    let result = server.propose(Command::Machine(Box::new(change))).await;
    match &result {
        Ok(_) if is_error => tracing::warn!(pool, machine, event, "node autoscaler error"),
        Ok(_) => tracing::info!(pool, machine, event, "node autoscaler event"),
        Err(error) => tracing::info!(pool, machine, event, %error, "node autoscaler decision was not applied"),
    }
    result.is_ok()
}

impl Pool {
    fn interval(&self) -> Duration {
        self.policy.policy.interval.to_std()
    }

    async fn record_change(&self, machine: &str, action: MachineAction, message: String, error: bool) -> bool {
        record(&self.server, MachineChange { machine: machine.to_owned(), action, ..note(&self.policy, message, error) }).await
    }

    fn publish_errors(&mut self) {
        // A failure to create is over after a success, or when the retry turns out not to be needed.
        if self.next_create.failures == 0 || self.next_create.until.elapsed() > self.interval() * 2 {
            self.create_error = None;
        }
        let queries = self.query_results.values().filter_map(|result| result.error.as_ref());
        let errors = self.errors.iter().chain(&self.create_error).chain(queries).cloned().collect();
        self.server.observed().scaling_errors.lock().pools.insert(self.policy.pool.clone(), errors);
    }

    fn create_failed(&mut self, reason: &str) {
        self.next_create.fail(self.interval());
        self.create_error = Some(format!("cannot create a server: {reason}"));
    }

    async fn report_target_error(&mut self, message: String) {
        self.errors.insert(message.clone());
        if message != self.last_error && record(&self.server, note(&self.policy, message.clone(), true)).await {
            self.last_error = message;
        }
    }

    /// Refreshes the target's server list and polls unfinished Hetzner actions.
    async fn refresh(&mut self) {
        let at = self.server.now();
        self.query_results.clear();
        self.deleted.clear();
        self.errors.clear();
        match self.target.list().await {
            Ok(servers) => {
                if self.listing.replace(Listing { at, servers }).is_none() {
                    self.last_error.clear();
                }
                self.next_list = Pace { until: Instant::now() + self.interval(), failures: 0 };
                self.poll_actions().await;
            }
            Err(reason) => {
                self.listing = None;
                self.next_list.fail(self.interval());
                self.report_target_error(format!("cannot list servers: {reason}")).await;
            }
        }
    }

    async fn poll_actions(&mut self) {
        for (name, actions) in std::mem::take(&mut self.actions) {
            let Target::Hcloud(target) = &self.target else { return };
            let view = self.server.view();
            if view.pool_scaling(&self.policy.pool).and_then(|row| row.machines.get(&name)).is_none_or(|m| m.state != MachineState::Booting)
            {
                continue;
            }
            let (mut running, mut failure) = (Vec::new(), None);
            for action in actions {
                match target.api.action_result(action).await {
                    None => running.push(action),
                    Some(result) => failure = failure.or(result.err()),
                }
            }
            match failure {
                Some(reason) => self.abandon(&name, &reason, format!("deleting: Hetzner failed to create its server: {reason}")).await,
                None if running.is_empty() => self.next_create = Pace::new(),
                None => drop(self.actions.insert(name, running)),
            }
        }
    }

    async fn abandon(&mut self, name: &str, reason: &str, message: String) {
        self.create_failed(reason);
        self.record_change(name, MachineAction::Delete { timed_out: false }, message, true).await;
    }

    async fn run_round(&mut self, view: State) {
        let steps = self.plan(view).await.unwrap_or_default();
        let reported = if self.listing.is_some() { std::mem::take(&mut self.reported) } else { BTreeSet::new() };
        for step in steps {
            match step {
                _ if !self.server.is_leader() => return,
                Step::Change(change) => drop(record(&self.server, change).await),
                Step::Report { key, message, error } => {
                    if reported.contains(&key) || record(&self.server, note(&self.policy, message, error)).await {
                        self.reported.insert(key);
                    }
                }
                Step::Create { limit, reason } if self.next_create.has_elapsed() => self.create(limit, &reason).await,
                Step::Create { .. } => {}
                Step::Delete(id) => self.delete(id).await,
            }
        }
    }

    async fn plan(&mut self, view: State) -> Option<Vec<Step>> {
        let (listing, policy, now) = (self.listing.clone()?, self.policy.clone(), self.server.now());
        let record = view.pool_scaling(&policy.pool).cloned().unwrap_or_default();
        let nodes = record.machines.values().filter_map(|machine| view.node(&machine.node_id)).filter(|node| node.node_pool == policy.pool);
        self.template = nodes.max_by_key(|node| node.create_index).cloned().or(self.template.take());
        let active = schedule::in_effect(policy.policy.clone(), now);
        self.run_queries(&active).await;
        let (template, query_results) = (self.template.clone(), self.query_results.clone());
        let mut scaler = self.scaler.take().unwrap_or_else(|| PoolScaler::new(now));
        // Decide on a blocking thread, because simulated scheduler runs can be slow.
        let decide = move || {
            let limit = record.count(&[MachineState::Booting]) + MAX_MACHINES_PER_ROUND;
            let measure = |metric| {
                let is_needed = metric == PoolMetric::NodesNeeded;
                let extra = if is_needed { capacity::extra_nodes(&view, &policy.pool, template.as_deref(), limit, now) } else { 0 };
                pools::measure(&view, &policy.pool, metric, extra)
            };
            let value = |query: &Query| match query {
                Query::Pool(metric) => Ok(measure(*metric)).into(),
                Query::Prometheus(query) => query_results.get(query).cloned().unwrap_or_default(),
                Query::None | Query::Usage(..) => CheckResult::default(),
            };
            let results: Vec<CheckResult> = active.checks.iter().map(|check| value(&check.query)).collect();
            let round = Round { view: &view, policy: &policy, record: &record, listing: &listing, now };
            let steps = scaler.plan(round, &active, &results, &|nodes: &[NodeId]| capacity::fits_without(&view, nodes, now));
            (scaler, steps)
        };
        let (scaler, steps) = blocking(decide).await;
        self.scaler = Some(scaler);
        Some(steps)
    }

    async fn run_queries(&mut self, active: &Policy) {
        for check in &active.checks {
            if let Query::Prometheus(promql) = &check.query
                && !self.query_results.contains_key(promql)
            {
                let result = self.sources.query_prometheus(promql).await;
                self.query_results.insert(promql.clone(), result);
            }
        }
    }

    async fn create(&mut self, limit: usize, reason: &str) {
        let (server, started) = (&self.server.clone(), self.server.now());
        let (join_token, token_hash) = match self.sources.env.join_token(server) {
            Ok(generated) => generated,
            Err(reason) => return self.report_target_error(format!("cannot create a join token: {reason}")).await,
        };
        let suffix = server.consensus().random().0 >> 16;
        let name = format!("{}-{suffix:012x}", self.policy.pool.replace('_', "-").to_ascii_lowercase());
        let reserve = MachineAction::Reserve { limit, token_hash, expires: started.plus(self.policy.join_timeout) };
        if !self.record_change(&name, reserve, format!("creating: {reason}"), false).await {
            return;
        }
        let request = CreateRequest { name: name.clone(), join_token, servers: server.rpc_addresses() };
        let redact = |reason: String| reason.replace(&request.join_token, "***");
        match self.target.create(&request, || server.is_leader() && server.now().since(started) < SEND_DEADLINE).await {
            Ok(created) => {
                if created.actions.is_empty() {
                    self.next_create = Pace::new();
                } else {
                    self.actions.insert(name.clone(), created.actions);
                }
                let message = format!("created server {}{}", created.id, redact(created.detail));
                self.record_change(&name, MachineAction::Created { server_id: created.id }, message, false).await;
            }
            Err(CreateError::Failed(reason)) => {
                let reason = redact(reason);
                let message = format!("cannot create its server: {reason}");
                self.record_change(&name, MachineAction::Created { server_id: String::new() }, message, true).await;
                self.abandon(&name, &reason, "deleting: the create request failed".to_owned()).await;
            }
            Err(CreateError::Unknown(reason)) => {
                let reason = redact(reason);
                self.create_failed(&reason);
                self.record_change(&name, MachineAction::Note, format!("the create request may have failed: {reason}"), true).await;
            }
        }
    }

    async fn delete(&mut self, id: String) {
        let is_chosen = |other: &str| (other == id) != fault_injection::is_on(Bug::WrongMachineDeleted);
        let server = self.listing.iter().flat_map(|listing| &listing.servers).find(|server| is_chosen(&server.id)).cloned();
        let Some(server) = server.filter(|_| self.deleted.insert(id.clone())) else { return };
        if let Err(reason) = self.target.delete(&server).await {
            self.report_target_error(format!("cannot delete server {id} of {}: {reason}", server.machine)).await;
        }
    }
}
