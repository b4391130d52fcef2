//! The problem monitor. On the leader, it runs the checks of `floe_problems`, stores the result, and delivers the queued notifications.
//!
//! Checking, probing, each receiver and the heartbeat run side by side, so that none of them can delay another.

mod declarations;
pub(crate) mod deliver;
pub(crate) mod heartbeat;
pub(crate) mod probe;
mod regions;

use super::{Controller, Pass, Term, blocking, idle_unless};
use crate::core::{
    Environment, Server,
    problems::{Shared, hostnames, tags::faults_tag},
};
use floe_admission::{VariableAccess, unusable_secrets};
use floe_errors::Backoff;
use floe_model::{Nanos, Timestamp, Variable};
use floe_problems::{ExpiredClient, Finding, Machine, Observations, Policy, ServerStatus, SnapshotTarget, Tick, Tracker, find};
use floe_state::{Command, State, Table, problems::ProblemChange};
use parking_lot::MutexGuard;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const TICK: Duration = Duration::from_secs(1);
/// While nothing changes, jobs are checked at the first interval if one has a problem or lacks instances, and at the second otherwise.
const RESCAN_INTERVAL: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(60));
/// The pause after checking the jobs, as a multiple of the time that it took, and its maximum.
const SCAN_PAUSE: (u32, Duration) = (100, Duration::from_secs(15));
/// The multiple that applies even beyond that maximum.
const MIN_SCAN_PAUSE: u32 = 10;
/// The tables that the checks of jobs read.
const JOB_TABLES: [Table; 9] = [
    Table::Jobs,
    Table::Allocs,
    Table::Evals,
    Table::Deployments,
    Table::Services,
    Table::Nodes,
    Table::PeriodicLaunches,
    Table::Variables,
    Table::AclPolicies,
];
/// How long messages wait for a receiver that this server is not configured with.
const UNKNOWN_RECEIVER_TTL: Nanos = Nanos::from_hours(24);

/// What a pass of the monitor's controllers works with.
struct Monitor<'a> {
    server: &'a Server,
    env: &'a Arc<dyn Environment>,
}

/// The latest check of the jobs.
struct JobScan {
    checks: find::JobChecks,
    found: Vec<Finding>,
    index: u64,
    finished: Instant,
    duration: Duration,
}

impl JobScan {
    fn index_of(state: &State) -> u64 {
        JOB_TABLES.iter().map(|table| state.table_index(*table)).max().unwrap_or(0)
    }

    fn is_outdated(&self, state: &State) -> bool {
        let interval = if self.found.is_empty() && !self.checks.lacks_instances { RESCAN_INTERVAL.1 } else { RESCAN_INTERVAL.0 };
        let age = self.finished.elapsed();
        let pause = (self.duration * SCAN_PAUSE.0).min(SCAN_PAUSE.1).max(self.duration * MIN_SCAN_PAUSE);
        age >= pause && (self.index != Self::index_of(state) || age >= interval)
    }

    async fn run(mut checks: find::JobChecks, state: State, now: Timestamp, server: Server, has_acls: bool) -> Self {
        blocking(move || {
            let started = Instant::now();
            let mut found = checks.run(&state, now);
            let keys = |row: &Variable| server.variable_keys(row);
            let variables = VariableAccess { has_acls, keys: Some(&keys), app: None };
            found.extend(state.jobs().filter_map(|job| find::secret_unusable(job, &unusable_secrets(job, &state, variables))));
            Self { checks, found, index: Self::index_of(&state), finished: Instant::now(), duration: started.elapsed() }
        })
        .await
    }
}

/// Runs the checks, and stores their result.
#[derive(Default)]
pub(crate) struct Checker {
    tracker: Tracker,
    jobs: Option<JobScan>,
    previous: Option<Instant>,
    hostnames: hostnames::Cache,
    ca_expiry: CaExpiry,
    declarations: declarations::Cache,
}

impl Controller for Checker {
    type Context = Term;
    const NAME: &str = "problems";
    const PERIOD: Duration = TICK;
    const BACKOFF: Backoff = Backoff::new(TICK, TICK);
    const DELAY: Duration = TICK;
    const DEADLINE: Duration = Duration::from_secs(120);

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let (monitor, state, now, config) = (Monitor { server, env }, server.view(), server.now(), server.notification_config());
        let elapsed = Nanos::from_std(self.previous.replace(Instant::now()).map_or(TICK, |previous| previous.elapsed()));
        let jobs = match self.jobs.take() {
            Some(scan) if !scan.is_outdated(&state) => scan,
            outdated => {
                let checks = outdated.map(|scan| scan.checks).unwrap_or_default();
                JobScan::run(checks, state.clone(), now, server.clone(), env.has_acls()).await
            }
        };
        let (hostnames, ca_expiry) = (self.hostnames.get(server, &state).await, self.ca_expiry.get(server, &state));
        let declarations = self.declarations.get(server, &state).await;
        let observed = Observations { hostnames, ca_expiry, declarations, ..monitor.observe(&state) };
        let found = [self.jobs.insert(jobs).found.clone(), find::in_cluster(&state, &observed, now)].concat();
        let policy = Policy { delay: config.delay, routes: config.receivers.iter().map(|receiver| receiver.route.clone()).collect() };
        let update = self.tracker.step(&state, &observed, found, &policy, Tick { now, elapsed }).map(ProblemChange::Update);
        let mut errors = Vec::new();
        for change in update.into_iter().chain(expired(&state, &policy, now)) {
            errors.extend(monitor.propose(change).await.err());
        }
        if errors.is_empty() {
            log_changes(&state, &server.view());
            monitor.shared().checked_at = Some(Instant::now());
        }
        idle_unless(&errors)
    }

    async fn end(term: &Term) {
        term.server.observed().monitor.lock().checked_at = None;
    }
}

impl Monitor<'_> {
    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.server.observed().monitor.lock()
    }

    fn observe(&self, state: &State) -> Observations {
        let (health, members) = (self.server.servers_health(), self.server.consensus().members());
        let servers = health.iter().flat_map(|health| &health.servers).filter_map(|server| {
            let name = members.iter().find(|member| member.id.as_str() == server.id)?.address.name.clone();
            Some(ServerStatus { id: server.id.clone(), name, is_voter: server.is_voter, is_healthy: server.healthy })
        });
        let interval = self.server.snapshot_interval();
        let snapshots = self.server.snapshots().into_iter();
        let snapshots = snapshots.map(|(label, status)| SnapshotTarget {
            label: label.to_owned(),
            interval,
            started: status.started,
            last: status.last,
            error: status.error,
        });
        let (servers, snapshots, floating_ip) = (servers.collect(), snapshots.collect(), self.server.observed().floating_ip.lock().clone());
        let expired_clients = (self.server.join_handler().into_iter().flat_map(crate::core::join::JoinHandler::expired_peers))
            .filter(|peer| peer.role == floe_pki::Role::Client)
            .map(|peer| (peer.id.to_string(), ExpiredClient { name: peer.name.to_string(), not_after: peer.not_after }))
            .collect();
        let (config, mut shared) = (self.server.notification_config(), self.shared());
        shared.receiver_errors.retain(|key, _| config.has_receiver_of(key));
        let mut machines = shared.machines.clone();
        machines.retain(|id, _| state.node(&id.as_str().into()).is_none_or(|node| !node.status.is_unreachable()));
        // The faulty controller may be the one that probes.
        for (tag, faults) in faults_tag(self.server) {
            let unprobed = Machine { name: self.server.config().name.clone(), ..Machine::default() };
            machines.entry(self.server.consensus().id().to_string()).or_insert(unprobed).tags.insert(tag, faults);
        }
        Observations {
            servers,
            failure_tolerance: health.as_ref().map_or(0, |health| health.failure_tolerance),
            machines,
            traffic: shared.traffic.clone(),
            snapshots,
            has_repository: self.server.backups().repository().is_some(),
            repository: self.server.backups().comparison(),
            floating_ip,
            scaling: self.server.observed().scaling_errors.lock().clone(),
            expired_clients,
            receiver_errors: shared.receiver_errors.clone(),
            revoked_callers: self.server.observed().revoked_callers.recent(),
            regions: regions::observe(self.server),
            replication_error: self.server.observed().replication_error.lock().clone(),
            ..Observations::default()
        }
    }

    async fn propose(&self, change: ProblemChange) -> Result<(), String> {
        let result = self.server.consensus().propose(Command::Problems(Box::new(change))).await;
        result.map(drop).map_err(|error| format!("failed to store problems or notifications: {error}"))
    }
}

/// The expiry of the signing CA, parsed again only when the CA state changes.
#[derive(Default)]
struct CaExpiry(Option<(Option<Arc<floe_state::ca::CaState>>, Option<Timestamp>)>);

impl CaExpiry {
    fn get(&mut self, server: &Server, state: &State) -> Option<Timestamp> {
        self.0.take_if(|(known, _)| known.as_ref() != state.ca_state());
        let parse = || Some(floe_pki::ca::describe(server.join_handler()?.ca_certificates(state).first()?).ok()?.1.not_after);
        self.0.get_or_insert_with(|| (state.ca_state().cloned(), parse())).1
    }
}

/// Removes expired silences, and the messages for receivers that are no longer configured.
fn expired(state: &State, policy: &Policy, now: Timestamp) -> Vec<ProblemChange> {
    let silences: Vec<_> = state.silences().filter(|silence| silence.end_time <= now).map(|silence| silence.id.clone()).collect();
    let is_configured = |name: &str| policy.routes.iter().any(|route| route.receiver == name);
    let orphan = state.notifications().find(|queued| !is_configured(&queued.receiver) && queued.time.plus(UNKNOWN_RECEIVER_TTL) < now);
    let dequeue = orphan.map(|queued| {
        tracing::warn!(receiver = queued.receiver, "dropping a notification for a receiver that is not configured");
        ProblemChange::Dequeue { receiver: queued.receiver.clone(), id: queued.id.clone() }
    });
    (!silences.is_empty()).then_some(ProblemChange::Unsilence(silences)).into_iter().chain(dequeue).collect()
}

/// Logs the problems that opened or ended, so that the journal has their history.
fn log_changes(before: &State, after: &State) {
    let is_open_in = |state: &State, id: &str| state.problem(id).is_some_and(|problem| problem.is_open());
    for problem in after.problems().filter(|problem| problem.is_open() && !is_open_in(before, &problem.id)) {
        tracing::info!(problem = ?problem.id, severity = %problem.severity, "problem opened: {}", problem.summary);
    }
    for problem in before.problems().filter(|problem| problem.is_open() && !is_open_in(after, &problem.id)) {
        tracing::info!(problem = ?problem.id, "problem ended: {}", problem.summary);
    }
}
