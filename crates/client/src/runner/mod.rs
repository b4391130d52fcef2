//! The allocation runner: an async task that owns an [`AllocMachine`], feeds it events and executes its actions.
//!
//! Slow work (networks, processes, disks) runs in spawned tasks that send their results back as events, so a runner always responds to a
//! stop. It finishes when only the allocation's directories are left.

mod artifacts;
mod checks;
mod confinement;
mod container;
mod control;
mod credentials;
mod dirs;
mod dns_files;
mod engine_mounts;
mod image;
mod image_archive;
mod launch;
mod limits;
mod mounts;
mod packages;
mod payload;
mod prefetch;
mod prepare;
mod render;
mod rolling;
mod script;
mod services;
mod spec;
mod stopping;
mod templates;
mod user_env;
mod watchers;

use crate::{
    clock,
    config::ClientConfig,
    cores::Cores,
    crash,
    db::{Change, Db},
    disk::Excess,
    link::Link,
    packages::Packages,
    paths::{NodePaths, fetcher_id},
    report::Reporter,
    secrets,
    values::Values,
    volumes::{Provisioner, VolumeSet},
};
use checks::Probes;
use floe_api::node::{ActError, ActRequest};
use floe_forward::Forwarders;
use floe_images::Images;
use floe_model::alloc::AllocUpdate;
use floe_model::{AllocId, Allocation, Nanos, Node, Timestamp, alloc::AllocNetworkStatus, endpoint::readdressed};
use floe_network::{Attachment, Network};
use floe_runtime::{Signal, TaskProcess};
use floe_tasks::{Action, AllocMachine, CheckResult, Exit, Input, Recovered};
use launch::Flush;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use watchers::{TemplateEvent, Watchers};

/// The capacity of a runner's inbox. Senders wait when it is full.
const INBOX_CAPACITY: usize = 64;

/// State shared by all runners on a node.
pub(crate) struct Shared {
    pub(crate) config: ClientConfig,
    /// The node as it is registered with the servers. It changes with fingerprints and configuration reloads.
    pub(crate) node: watch::Sender<Arc<Node>>,
    /// The host volumes that this node offers.
    pub(crate) host_volumes: watch::Sender<Arc<VolumeSet>>,
    /// Creates dynamic host volumes.
    pub(crate) volume_maker: Arc<Provisioner>,
    pub(crate) paths: NodePaths,
    pub(crate) db: Db,
    /// `None` when this machine cannot connect allocations to a bridge.
    pub(crate) network: Option<Network>,
    pub(crate) reporter: Reporter,
    /// RPC connection to the servers.
    pub(crate) link: Link,
    /// The image store, or why it is unavailable.
    pub(crate) images: Result<Images, String>,
    /// The Nix package store, or why it is unavailable.
    pub(crate) packages: Result<Packages, String>,
    /// Artifacts prefetched for tasks that have not started yet.
    pub(crate) prefetched: Prefetched,
    /// The data that templates read.
    pub(crate) values: Values,
    /// Held while allocation directories are moved or removed, so that a removal never continues inside a moved directory.
    pub(crate) dirs_lock: Mutex<()>,
    /// The log forwarders.
    pub(crate) forwarders: Forwarders,
    /// NVIDIA GPU state.
    pub(crate) nvidia: crate::devices::Nvidia,
    /// The tasks' core assignments.
    pub(crate) cores: Cores,
    /// Why directories of allocations were garbage-collected.
    pub(crate) collected: crate::disk_monitor::GcReasons,
    /// The process that the tasks' shims are forked from.
    pub(crate) zygote: floe_runtime::Zygote,
    /// CSI plugins and their volumes.
    pub(crate) csi: crate::csi::Csi,
    /// The node metadata.
    pub(crate) metadata: crate::metadata::Metadata,
    /// The node's DNS server.
    pub(crate) dns: crate::dns::Dns,
    /// The node's copy of the service catalog.
    pub(crate) catalog: watch::Receiver<floe_catalog::Catalog>,
    /// Why service addresses do not work, if they should.
    pub(crate) service_problem: Option<String>,
    /// Admits connections from other nodes.
    pub(crate) connect: crate::connect::Gate,
}

impl Shared {
    /// A snapshot of the node.
    pub(crate) fn node(&self) -> Arc<Node> {
        self.node.borrow().clone()
    }
}

/// A message to a runner.
#[derive(Debug)]
pub(crate) enum Event {
    /// The servers updated the allocation in place.
    Updated(Arc<Allocation>),
    /// Skip the shutdown delays of the stop that follows.
    SkipShutdownDelay,
    /// The servers have deregistered its services; a stop follows.
    Deregistered,
    /// Stop the allocation, for this reason.
    Stop(String),
    /// No server has been reachable for this long, the allocation's `stop_on_client_after`.
    Disconnected(Nanos),
    /// The allocation exceeds its disk limit.
    DiskExceeded(Excess),
    /// The node's disk is nearly full, and this allocation is furthest over its reservation.
    DiskPressure(Excess),
    /// Images, packages and artifacts have been prefetched.
    Prefetched,
    /// Prefetching for a task failed, and will be retried.
    PrefetchFailed {
        task: String,
        error: String,
        /// Whether an artifact download failed, rather than an image or package.
        is_artifact: bool,
    },
    /// Preparation succeeded, with the network attachment and an optional message for the task events.
    Prepared(Option<Attachment>, Option<String>),
    PrepareFailed(String),
    /// A service could not be registered in Consul.
    RegistrationFailed(String),
    /// A setup message for the events of all tasks.
    SetupMessage(String),
    /// A driver's progress message about a starting task.
    DriverMessage(String, String),
    /// An event from a task's templates.
    Templates(String, TemplateEvent),
    Started(String, Arc<TaskProcess>, Timestamp),
    /// The task started at this time and exited before the runner could attach to it.
    ExitedEarly(String, Timestamp, Exit),
    StartFailed {
        task: String,
        error: String,
        fatal: bool,
    },
    /// The artifacts of a task are being downloaded.
    Downloading(String),
    DownloadFailed {
        task: String,
        error: String,
        fatal: bool,
    },
    Exited(String, Exit),
    /// The result of the check with this ID.
    Checked(String, CheckResult),
    /// The API wants the latest results of the checks.
    GetChecks(oneshot::Sender<floe_api::node::AllocChecks>),
    /// A request to restart or signal running tasks.
    Act(ActRequest, oneshot::Sender<Result<(), ActError>>),
    /// A request for the processes of the running tasks.
    GetProcesses(oneshot::Sender<BTreeMap<String, Arc<TaskProcess>>>),
    Cleaned,
}

/// A handle to a runner.
#[derive(Clone, Debug)]
pub(crate) struct RunnerHandle {
    pub(crate) events: mpsc::Sender<Event>,
    /// True once the runner has finished.
    pub(crate) finished: watch::Receiver<bool>,
    /// True once the tasks have exited and cleanup has started.
    cleaning_up: watch::Receiver<bool>,
}

pub(crate) struct Runner {
    shared: Arc<Shared>,
    alloc: Arc<Allocation>,
    machine: AllocMachine,
    attachment: Option<Attachment>,
    running: BTreeMap<String, Arc<TaskProcess>>,
    dns_client: Option<crate::dns::DnsClient>,
    /// Closes the local ports of its upstreams when it is dropped.
    upstreams: Option<DropGuard>,
    stopping: stopping::Stopping,
    /// Cancels each task's latest launch, as long as its process has not started.
    starting: BTreeMap<String, CancellationToken>,
    /// The running checks.
    probes: Probes,
    services: services::ServiceEnv,
    /// By task: cancelled when its process exits, which a restart request waits for.
    awaited_exits: BTreeMap<String, CancellationToken>,
    watchers: Watchers,
    /// Whether the allocation is currently healthy.
    healthy: watch::Sender<bool>,
    /// Held while the allocation has a rolling change slot.
    rolling_slot: Option<DropGuard>,
    wake: Option<Timestamp>,
    events: mpsc::Sender<Event>,
    inbox: mpsc::Receiver<Event>,
    finished: watch::Sender<bool>,
    cleaning_up: watch::Sender<bool>,
    /// The allocations that must finish first, because this one needs their ports or data.
    blockers: Vec<watch::Receiver<bool>>,
    /// The allocations that this one replaces, newest first. Empty after an agent restart, when it already has their data.
    ancestors: Vec<AllocId>,
    /// Set during preparation. Cancels the wait for other allocations.
    preparing: Option<CancellationToken>,
    /// Cleanup is deferred until preparation ends, or the resources that it creates would leak.
    clean_up_due: bool,
}

/// An allocation's state as recovered after an agent restart.
pub(crate) struct RecoveredAlloc {
    pub(crate) recovered: BTreeMap<String, Recovered>,
    pub(crate) running: BTreeMap<String, Arc<TaskProcess>>,
    pub(crate) attachment: Option<Attachment>,
    pub(crate) saved: Option<AllocUpdate>,
    pub(crate) rendered: BTreeMap<String, RenderRecord>,
}

impl Runner {
    fn build(shared: Arc<Shared>, alloc: Arc<Allocation>, machine: AllocMachine) -> (Self, RunnerHandle) {
        let (events, inbox) = mpsc::channel(INBOX_CAPACITY);
        let (finished, finished_rx) = watch::channel(false);
        let (cleaning_up, cleaning_up_rx) = watch::channel(false);
        let handle = RunnerHandle { events: events.clone(), finished: finished_rx, cleaning_up: cleaning_up_rx };
        let alloc = readdressed(&alloc, &shared.node()).map_or(alloc, Arc::new);
        let runner = Runner {
            shared,
            alloc,
            machine,
            attachment: None,
            dns_client: None,
            upstreams: None,
            stopping: stopping::Stopping::default(),
            running: BTreeMap::new(),
            starting: BTreeMap::new(),
            probes: Probes::default(),
            services: services::ServiceEnv::default(),
            awaited_exits: BTreeMap::new(),
            watchers: Watchers::default(),
            healthy: watch::Sender::new(false),
            rolling_slot: None,
            wake: None,
            events,
            inbox,
            finished,
            cleaning_up,
            blockers: Vec::new(),
            ancestors: Vec::new(),
            preparing: None,
            clean_up_due: false,
        };
        (runner, handle)
    }

    /// Starts a new allocation once its `blockers` have finished.
    pub(crate) fn start(
        shared: Arc<Shared>,
        alloc: Arc<Allocation>,
        blockers: Vec<watch::Receiver<bool>>,
        ancestors: Vec<AllocId>,
    ) -> RunnerHandle {
        let machine = AllocMachine::new(&limits::cap_kill_timeouts(&alloc, shared.config.max_kill_timeout), clock::now());
        let (mut runner, handle) = Self::build(shared, alloc, machine);
        runner.blockers = blockers;
        runner.ancestors = ancestors;
        tokio::spawn(runner.run(Vec::new()));
        handle
    }

    /// Resumes an allocation that a previous agent ran.
    pub(crate) fn resume(shared: Arc<Shared>, alloc: Arc<Allocation>, state: RecoveredAlloc) -> RunnerHandle {
        let AllocUpdate { task_states: saved, checks, .. } = state.saved.unwrap_or_default();
        let limited = limits::cap_kill_timeouts(&alloc, shared.config.max_kill_timeout);
        let (machine, actions) = AllocMachine::recover(&limited, &saved, state.recovered, clock::now(), jitter());
        let (mut runner, handle) = Self::build(shared, alloc.clone(), machine);
        runner.attach(state.attachment);
        let had_slot = rolling::had_slot(&state.rendered);
        runner.watchers = Watchers::restore(state.rendered);
        for (task, process) in state.running {
            let reserved = alloc.allocated_resources.tasks.get(&task).map(|resources| resources.cpu.reserved_cores.clone());
            runner.shared.cores.restore(&alloc.id, &task, reserved.unwrap_or_default(), process.clone());
            runner.shared.cores.restrict(&alloc, &task);
            runner.watch_exit(task.clone(), process);
            runner.resume_watcher(task);
        }
        runner.interpolate_services();
        runner.machine.restore_checks(&checks);
        // The change that it applied may have stopped its tasks, while the servers still consider it healthy.
        if had_slot || runner.running.is_empty() {
            runner.hold_slot();
        }
        tokio::spawn(runner.run(actions));
        handle
    }

    async fn run(mut self, actions: Vec<Action>) {
        let mut node = self.shared.node.subscribe();
        self.interpolate_services();
        self.execute(actions);
        self.report();
        if self.machine.is_preparing() {
            self.prepare();
        }
        while !self.machine.is_finished() {
            let wake = futures::future::OptionFuture::from(self.wake.map(|at| tokio::time::sleep_until(clock::instant(at))));
            tokio::select! {
                // The runner holds a sender itself, so the channel never closes.
                Some(event) = self.inbox.recv() => self.handle_event(event),
                Ok(()) = node.changed() => self.node_changed(),
                Some(()) = wake => {
                    self.wake = None;
                    self.dispatch(Input::Tick);
                }
            }
        }
        crash::point("stop: over");
        self.finished.send_replace(true);
        if floe_model::disconnect::group_of(&self.alloc).is_some_and(floe_model::TaskGroup::has_csi_volumes) {
            self.shared.csi.allocation_ended();
        }
    }

    /// Services and checks follow the node's addresses, attributes and metadata.
    fn node_changed(&mut self) {
        if let Some(moved) = readdressed(&self.alloc, &self.shared.node()) {
            self.alloc = Arc::new(moved);
            self.probes = Probes::default();
        }
        if self.interpolate_services() {
            self.report();
        }
        self.sync_checks();
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Updated(alloc) => {
                let alloc = readdressed(&alloc, &self.shared.node()).map_or(alloc, Arc::new);
                if crate::disk::has_limit(&alloc) != crate::disk::has_limit(&self.alloc) {
                    let (root, owner) = (self.shared.paths.alloc(&alloc.id).root, alloc.clone());
                    tokio::task::spawn_blocking(move || crate::disk::quota::set_limit(&root, &owner));
                }
                self.alloc = alloc.clone();
                // A persisted allocation counts as prepared. If preparation persists the older version, the servers send this update again.
                if self.preparing.is_none() {
                    self.shared.db.write_deferred(vec![Change::Allocation(alloc.clone())]);
                }
                let limited = Box::new(limits::cap_kill_timeouts(&alloc, self.shared.config.max_kill_timeout));
                let actions = self.machine.handle(Input::Updated(limited), clock::now(), jitter());
                self.interpolate_services();
                self.execute(actions);
                self.report();
            }
            Event::SkipShutdownDelay => {
                self.stopping.skip_delay.cancel();
                self.dispatch(Input::SkipShutdownDelay);
            }
            Event::Deregistered => self.stopping.is_deregistered = true,
            Event::Stop(reason) => {
                if let Some(preparing) = &self.preparing {
                    preparing.cancel();
                }
                crash::point("stop: heard");
                self.dispatch(Input::Stop { reason });
            }
            Event::Disconnected(after) => {
                if let Some(preparing) = &self.preparing {
                    preparing.cancel();
                }
                self.dispatch(Input::Disconnected { after });
            }
            Event::DiskExceeded(Excess { used_mb, size_mb }) => self.dispatch(Input::DiskExceeded { used_mb, size_mb }),
            Event::DiskPressure(Excess { used_mb, size_mb }) => self.dispatch(Input::DiskPressure { used_mb, size_mb }),
            Event::Prefetched => self.dispatch(Input::Prefetched),
            Event::PrefetchFailed { task, error, is_artifact } => self.dispatch(Input::PrefetchFailed { task, error, is_artifact }),
            Event::Prepared(attachment, note) => {
                note.into_iter().for_each(|text| self.dispatch(Input::SetupMessage(text)));
                self.attach(attachment);
                crash::point("start: prepared");
                self.prepared(Input::Prepared);
            }
            Event::RegistrationFailed(message) => self.dispatch(Input::RegistrationFailed(message)),
            Event::SetupMessage(message) => self.dispatch(Input::SetupMessage(message)),
            Event::DriverMessage(task, message) => self.dispatch(Input::DriverMessage { task, message }),
            Event::Templates(task, news) => self.handle_template_event(task, news),
            Event::PrepareFailed(error) => {
                self.prepared(Input::PrepareFailed(error));
                // Persist it: its successor follows the chain through it to find the earlier data.
                self.shared.db.write_deferred(vec![Change::Allocation(self.alloc.clone())]);
            }
            Event::Started(task, process, at) => {
                self.watch_exit(task.clone(), process);
                self.reload_service_env(&task);
                crash::point("start: the task runs");
                self.dispatch(Input::Started { task, at });
                crash::point("start: that is told");
            }
            Event::ExitedEarly(task, at, exit) => {
                self.dispatch(Input::Started { task: task.clone(), at });
                self.dispatch(Input::Exited { task, exit });
            }
            Event::StartFailed { task, error, fatal } => self.dispatch(Input::StartFailed { task, error, fatal }),
            Event::Downloading(task) => self.dispatch(Input::Downloading { task }),
            Event::DownloadFailed { task, error, fatal } => self.dispatch(Input::DownloadFailed { task, error, fatal }),
            Event::Exited(task, exit) => {
                self.running.remove(&task);
                self.stopping.delays.remove(&task);
                self.awaited_exits.remove(&task).iter().for_each(CancellationToken::cancel);
                self.watchers.stop(&task);
                if self.shared.cores.remove(&self.alloc.id, &task) {
                    let shared = self.shared.clone();
                    tokio::task::spawn_blocking(move || shared.cores.rebalance());
                }
                crash::point("stop: the end is heard");
                self.dispatch(Input::Exited { task, exit });
                crash::point("stop: the end is told");
            }
            Event::Checked(check, result) => self.handle_check_result(check, result),
            Event::GetChecks(reply) => drop(reply.send(self.check_results())),
            Event::Act(request, reply) => self.handle_request(request, reply),
            // The caller may have stopped waiting.
            Event::GetProcesses(reply) => drop(reply.send(self.running.clone())),
            Event::Cleaned => {
                crash::point("stop: tidied up");
                self.dispatch(Input::Cleaned);
            }
        }
    }

    /// Handles the result of preparation.
    fn prepared(&mut self, result: Input) {
        self.preparing = None;
        self.dispatch(result);
        if std::mem::take(&mut self.clean_up_due) {
            self.clean_up();
        }
    }

    fn dispatch(&mut self, input: Input) {
        let actions = self.machine.handle(input, clock::now(), jitter());
        self.execute(actions);
    }

    fn execute(&mut self, actions: Vec<Action>) {
        // Report first, so that the saved state does not lag behind the actions.
        if actions.contains(&Action::Report) {
            self.report();
        }
        self.sync_checks();
        self.healthy.send_replace(self.machine.is_healthy());
        for action in actions {
            match action {
                Action::Start(task) => self.launch(task, Flush::NotNeeded),
                Action::StartPoststop(task) => self.launch(task, Flush::BeforeStart),
                Action::Signal(task) => self.signal(&task),
                Action::Kill(task) => self.kill(&task),
                Action::CleanUp if self.preparing.is_some() => self.clean_up_due = true,
                Action::CleanUp => self.clean_up(),
                Action::Report => {}
                Action::WakeAt(at) => self.wake = Some(self.wake.map_or(at, |w| w.min(at))),
            }
        }
    }

    /// Stores the allocation's network attachment, and registers its address with the DNS server.
    fn attach(&mut self, attachment: Option<Attachment>) {
        let address = attachment.as_ref().and_then(|attachment| attachment.link.as_ref()).map(|link| link.address.into());
        self.dns_client = None;
        self.dns_client = Some(self.shared.dns.add_client(address, &self.alloc.namespace));
        self.upstreams = None;
        match attachment.as_ref().map(|attachment| crate::connect::listen(&self.shared, &self.alloc, &attachment.netns)) {
            Some(Err(reason)) => self.dispatch(Input::SetupMessage(reason)),
            opened => self.upstreams = opened.and_then(Result::ok),
        }
        self.attachment = attachment;
    }

    /// The allocation's network as tasks and servers see it.
    fn network_status(&self) -> Option<AllocNetworkStatus> {
        crate::networking::status(&self.shared.config.network, self.attachment.as_ref()?)
    }

    /// Saves the status and reports it to the servers.
    fn report(&self) {
        let (client_status, client_description) = self.machine.status();
        let report = AllocUpdate {
            id: self.alloc.id.clone(),
            node_id: self.shared.node().id.clone(),
            client_status,
            client_description,
            task_states: self.machine.task_states(),
            deployment_status: self.machine.health(),
            network_status: self.network_status(),
            service_values: self.services.values.clone(),
            checks: self.machine.check_states(),
        };
        self.shared.db.write_deferred(vec![Change::Status(report.clone())]);
        self.shared.reporter.report(report);
    }

    /// Releases the network, shim records, images, packages, prefetched artifacts and secrets.
    fn clean_up(&mut self) {
        let (shared, id, events) = (self.shared.clone(), self.alloc.id.clone(), self.events.clone());
        let tasks = task_names(&self.alloc);
        (self.attachment, self.dns_client, self.upstreams) = (None, None, None);
        self.cleaning_up.send_replace(true);
        tokio::spawn(async move {
            crash::point("stop: before it is tidied up");
            crate::networking::cni::detach(&shared, &id).await;
            if let Some(network) = &shared.network
                && let Err(error) = network.detach(id.as_str()).await
            {
                tracing::warn!(alloc = %id, error = %floe_errors::chain(&error), "failed to release the network; it will be removed when the agent \
                    restarts");
            }
            crash::point("stop: the network is given back");
            let fetchers = tasks.iter().map(|t| shared.paths.shims().join(fetcher_id(&id, t)));
            // Until the final status is durable, only the shim records hold the exit statuses. The next agent removes any that are kept.
            let is_written = shared.db.flush().await.is_ok();
            let dirs: Vec<_> = tasks.iter().filter(|_| is_written).map(|t| shared.paths.shim(&id, t)).chain(fetchers).collect();
            let destroyed = tokio::task::spawn_blocking(move || dirs.iter().try_for_each(|d| floe_runtime::destroy(d))).await;
            crash::point("stop: the shims' records are gone");
            image::release(&shared, &id, &tasks).await;
            crash::point("stop: images are given back");
            packages::release(&shared, &id, &tasks).await;
            crash::point("stop: packages are given back");
            artifacts::release(&shared, &id, &tasks).await;
            crash::point("stop: what it ran is released");
            secrets::unmount_many(&shared.paths, vec![id.clone()]).await;
            crash::point("stop: secrets are gone");
            if let Ok(Err(error)) = destroyed {
                tracing::warn!(alloc = %id, error = %floe_errors::chain(&error), "failed to remove a task's records");
            }
            if let Err(error) = shared.db.write(vec![Change::RemoveNetwork(id.clone())]).await {
                tracing::error!(alloc = %id, %error, "failed to write the client state");
            }
            crash::point("stop: that is remembered");
            // The runner may have gone if the agent is stopping.
            let _ = events.send(Event::Cleaned).await;
        });
    }
}

/// The names of an allocation's tasks.
pub(crate) fn task_names(alloc: &Allocation) -> Vec<String> {
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group));
    group.map(|g| g.tasks.iter().map(|t| t.name.clone()).collect()).unwrap_or_default()
}

/// Converts a runtime exit status for the state machine.
pub(crate) fn to_exit(status: &floe_runtime::ExitStatus) -> Exit {
    let at = i64::try_from(status.finished_at_ns).ok().filter(|n| *n > 0).map_or_else(clock::now, Timestamp);
    // The shell convention.
    let code = if status.signal == 0 { status.exit_code } else { 128 + status.signal };
    Exit { code, signal: status.signal, oom_killed: status.oom_killed, at, error: status.error.clone() }
}

/// A random number from 0 to 1000. It only has to keep many tasks from starting in lockstep.
pub(crate) fn jitter() -> u16 {
    let (_, low) = uuid::Uuid::new_v4().as_u64_pair();
    u16::try_from(low % 1001).unwrap_or(0)
}

/// Sends an event to a runner, unless it has finished.
async fn send(events: &mpsc::Sender<Event>, event: Event) {
    let _ = events.send(event).await;
}

impl RunnerHandle {
    /// A handle for an allocation that has already finished, of which only directories are left.
    pub(crate) fn already_finished() -> Self {
        let (events, _) = mpsc::channel(1);
        let (_, finished) = watch::channel(true);
        RunnerHandle { events, cleaning_up: finished.clone(), finished }
    }
    /// Waits for the runner to finish if its cleanup has started. Otherwise returns at once.
    pub(crate) async fn wait_for_cleanup(&self) {
        let mut finished = self.finished.clone();
        if *self.cleaning_up.borrow() {
            // A closed channel also means that it has finished.
            let _ = finished.wait_for(|e| *e).await;
        }
    }
    /// A handle that counts as running until the returned sender publishes `true`.
    #[cfg(test)]
    pub(crate) fn for_tests() -> (watch::Sender<bool>, Self) {
        let (events, _) = mpsc::channel(1);
        let (finish_tx, finished) = watch::channel(false);
        (finish_tx, RunnerHandle { events, cleaning_up: finished.clone(), finished })
    }
    /// Whether the runner has finished.
    pub(crate) fn is_finished(&self) -> bool {
        *self.finished.borrow()
    }
    /// The processes of the running tasks; empty for a finished allocation.
    pub(crate) async fn processes(&self) -> BTreeMap<String, Arc<TaskProcess>> {
        let (reply, response) = oneshot::channel();
        send(&self.events, Event::GetProcesses(reply)).await;
        response.await.unwrap_or_default()
    }
    /// Asks the runner to stop. Does nothing if it has finished.
    pub(crate) async fn stop(&self, reason: String) {
        send(&self.events, Event::Stop(reason)).await;
    }
}

/// The allocation's ID in the network layer.
pub(crate) fn attachment_id(id: &AllocId) -> &str {
    id.as_str()
}

pub(crate) use artifacts::Prefetched;
pub(crate) use dns_files::node_resolvers;
pub(crate) use image::labels;
pub(crate) use image::remove_scratch;
pub(crate) use prepare::reconnect;
pub(crate) use render::RenderRecord;
pub(crate) use spec::{default_kill_signal, max_log_file_bytes};

impl Runner {
    /// Spawns a task that waits for the process to exit.
    fn watch_exit(&mut self, task: String, process: Arc<TaskProcess>) {
        self.running.insert(task.clone(), process.clone());
        let events = self.events.clone();
        let (shared, alloc) = (self.shared.clone(), self.alloc.clone());
        tokio::spawn(async move {
            let exit = crate::csi::supervise(&shared, &alloc, &task, &process, &events, launch::wait(process.clone())).await;
            let exit = crate::drivers::wasm_error::explain(exit, &alloc, &task, shared.paths.alloc(&alloc.id)).await;
            send(&events, Event::Exited(task, exit)).await;
        });
    }
}

/// Parses a signal name, falling back to the default kill signal.
pub(crate) fn parse_signal(name: &str) -> Signal {
    name.parse().unwrap_or_else(|_| default_kill_signal())
}
