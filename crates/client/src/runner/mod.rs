//! The allocation runner: an async task that owns an [`AllocMachine`], feeds it events and executes its actions.
//!
//! The [`Steps`] do the setup and cleanup. They run in spawned tasks that send their results back as events, so a runner always responds to
//! a stop. The runner finishes once everything except the allocation's directories is cleaned up.

mod changes;
mod checks;
mod control;
mod launch;
mod limits;
mod prefetch;
mod prepare;
mod script;
mod services;
mod stopping;
mod tasks;
mod turn;

pub(crate) use prepare::Predecessors;

use crate::{
    components::Components,
    db::Change,
    events::Event,
    networking,
    redactor::Redactor,
    registry::{Mailbox, RunnerHandle},
    rolling,
    steps::{Restoration, Steps},
    task::render::RenderRecord,
};
use checks::Probes;
use floe_model::{
    Allocation, Timestamp,
    alloc::{AllocNetworkStatus, AllocUpdate},
    endpoint::with_current_addresses,
};
use floe_network::Attachment;
use floe_node::{clock, crash, jitter};
use floe_runtime::TaskProcess;
use floe_storage::disk::Excess;
use floe_tasks::{Action, AllocMachine, Input, Recovered};
use launch::Flush;
use std::{collections::BTreeMap, sync::Arc};

pub(crate) struct Runner {
    components: Arc<Components>,
    alloc: Arc<Allocation>,
    machine: AllocMachine,
    steps: Steps,
    mailbox: Mailbox,
    redactor: Redactor,
    /// When the state machine next needs a tick.
    wake_at: Option<Timestamp>,
    preparing: Option<prepare::Preparing>,
    attachment: Option<Attachment>,
    tasks: tasks::Tasks,
    stopping: stopping::Stopping,
    /// The running checks.
    probes: Probes,
    services: services::ServiceEnv,
    rolling_slot: rolling::Slot,
}

/// An allocation's state as recovered after an agent restart.
pub(crate) struct RecoveredAlloc {
    pub(crate) recovered: BTreeMap<String, Recovered>,
    pub(crate) running: BTreeMap<String, Arc<TaskProcess>>,
    pub(crate) attachment: Option<Attachment>,
    pub(crate) lost_network: bool,
    pub(crate) saved: Option<AllocUpdate>,
    pub(crate) rendered: BTreeMap<String, RenderRecord>,
}

impl Runner {
    fn build(components: Arc<Components>, alloc: Arc<Allocation>, machine: AllocMachine, steps: Steps) -> (Self, RunnerHandle) {
        let (handle, mailbox) = RunnerHandle::new();
        components.writers.add(&components.host, &alloc);
        let runner = Runner {
            redactor: Redactor::new(&alloc),
            alloc: with_current_addresses(&alloc, &components.host.node()).map_or(alloc, Arc::new),
            components,
            machine,
            steps,
            mailbox,
            wake_at: None,
            preparing: None,
            attachment: None,
            tasks: tasks::Tasks::default(),
            stopping: stopping::Stopping::default(),
            probes: Probes::default(),
            services: services::ServiceEnv::default(),
            rolling_slot: rolling::Slot::default(),
        };
        (runner, handle)
    }

    /// Starts a new allocation once the conflicting allocations in `predecessors` have finished.
    pub(crate) fn start(components: Arc<Components>, alloc: Arc<Allocation>, predecessors: Predecessors) -> RunnerHandle {
        let machine = AllocMachine::new(&limits::cap_kill_timeouts(&alloc, components.host.config.max_kill_timeout), clock::now());
        let steps = Steps::new(&components);
        let (runner, handle) = Self::build(components, alloc, machine, steps);
        floe_node::spawn(runner.run(Vec::new(), predecessors));
        handle
    }

    /// Resumes an allocation that a previous agent ran.
    pub(crate) async fn resume(components: Arc<Components>, alloc: Arc<Allocation>, state: RecoveredAlloc) -> RunnerHandle {
        let RecoveredAlloc { recovered, running, attachment, lost_network, saved, rendered } = state;
        let (steps, had_slot) = (Steps::new(&components), rolling::had_slot(&rendered));
        let mut restoration = Restoration { alloc: alloc.clone(), attachment, lost_network, rendered, messages: Vec::new() };
        for step in steps.iter() {
            step.restore(&mut restoration).await;
        }
        let AllocUpdate { task_states, checks, deployment_status, .. } = saved.unwrap_or_default();
        let limited = limits::cap_kill_timeouts(&alloc, components.host.config.max_kill_timeout);
        let (mut machine, actions) = AllocMachine::recover(&limited, &task_states, recovered, clock::now(), jitter());
        machine.restore_health(deployment_status);
        let (mut runner, handle) = Self::build(components, alloc, machine, steps);
        runner.components.writers.mark_holder(&runner.alloc.id);
        runner.attachment = restoration.attachment;
        restoration.messages.into_iter().for_each(|message| runner.dispatch(Input::SetupMessage(message)));
        for (task, process) in running {
            if let Err(error) = runner.redactor.load(&task, &runner.components.host.paths.alloc(&runner.alloc.id).task(&task)) {
                tracing::warn!(alloc = %runner.alloc.id, %task, %error, "failed to read the values to redact");
            }
            runner.components.processes.restore(&runner.alloc, &task, process.clone());
            runner.watch_exit(task.clone(), process);
            runner.resume_task(task);
        }
        runner.interpolate_services();
        runner.machine.restore_checks(&checks);
        // Resume reporting health for the rolling change slot: an interrupted change may have stopped the tasks, while the servers still
        // consider the allocation healthy.
        if had_slot || runner.tasks.running.is_empty() {
            runner.hold_rolling_slot();
        }
        floe_node::spawn(runner.run(actions, Predecessors::default()));
        handle
    }

    async fn run(mut self, actions: Vec<Action>, predecessors: Predecessors) {
        let mut node = self.components.host.node.subscribe();
        self.interpolate_services();
        self.execute(actions);
        self.report();
        if self.machine.is_preparing() {
            self.prepare(predecessors);
        }
        while !self.machine.is_finished() {
            let timer = futures::future::OptionFuture::from(self.wake_at.map(|at| tokio::time::sleep_until(clock::instant(at))));
            tokio::select! {
                // The runner holds a sender itself, so the channel never closes.
                Some(event) = self.mailbox.inbox.recv() => self.handle_event(event),
                Ok(()) = node.changed() => self.node_changed(),
                Some(()) = timer => {
                    self.wake_at = None;
                    self.dispatch(Input::Tick);
                }
            }
        }
        crash::point("stop: over");
        self.components.writers.remove(&self.alloc.id);
        self.mailbox.finished.send_replace(true);
        self.steps.iter().for_each(|step| step.finished(&self.alloc));
    }

    /// Updates services and checks after a change to the node's addresses, attributes or metadata.
    fn node_changed(&mut self) {
        if let Some(moved) = with_current_addresses(&self.alloc, &self.components.host.node()) {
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
                let alloc = with_current_addresses(&alloc, &self.components.host.node()).map_or(alloc, Arc::new);
                self.steps.iter().for_each(|step| step.update(&self.alloc, &alloc));
                self.alloc = alloc.clone();
                // Do not persist the update during preparation, because a persisted allocation counts as prepared. If preparation persists
                // the older version, the servers send this update again.
                if self.preparing.is_none() {
                    self.components.db.write_deferred(vec![Change::Allocation(alloc.clone())]);
                }
                self.save_pause();
                let limited = Box::new(limits::cap_kill_timeouts(&alloc, self.components.host.config.max_kill_timeout));
                let actions = self.machine.handle(Input::Updated(limited), clock::now(), jitter());
                self.interpolate_services();
                self.execute(actions);
                self.report();
            }
            Event::PauseSaved(name) if name == self.alloc.desired_transition.pause => self.dispatch(Input::Pause(name)),
            Event::PauseSaved(_) => {}
            Event::SkipShutdownDelay => {
                self.stopping.skip_delay.cancel();
                self.dispatch(Input::SkipShutdownDelay);
            }
            Event::Deregistered => self.stopping.is_deregistered = true,
            Event::Stop(reason) => {
                self.preparing.iter().for_each(|preparing| preparing.stopped.cancel());
                crash::point("stop: heard");
                self.dispatch(Input::Stop { reason });
            }
            Event::Disconnected(after) => {
                self.preparing.iter().for_each(|preparing| preparing.stopped.cancel());
                self.dispatch(Input::Disconnected { after });
            }
            Event::DiskExceeded(Excess { used_mb, size_mb }) => self.dispatch(Input::DiskExceeded { used_mb, size_mb }),
            Event::DiskPressure(Excess { used_mb, size_mb }) => self.dispatch(Input::DiskPressure { used_mb, size_mb }),
            Event::Prefetched => self.dispatch(Input::Prefetched),
            Event::PrefetchFailed { task, error, is_artifact } => self.dispatch(Input::PrefetchFailed { task, error, is_artifact }),
            Event::Prepared(attachment, messages) => {
                messages.into_iter().for_each(|message| self.dispatch(Input::SetupMessage(message)));
                self.attachment = attachment;
                crash::point("start: prepared");
                self.finish_preparation(Input::Prepared);
            }
            Event::RegistrationFailed(message) => self.dispatch(Input::RegistrationFailed(message)),
            Event::SetupMessage(message) => self.dispatch(Input::SetupMessage(message)),
            Event::Pulling(task, message) => self.dispatch(Input::Pulling { task, message }),
            Event::DriverMessage(task, message) => self.dispatch(Input::DriverMessage { task, message }),
            Event::Templates(task, event) => self.handle_template_event(task, event),
            Event::PrepareFailed(error) => {
                self.finish_preparation(Input::PrepareFailed(error));
                // Persist the failed allocation: its replacement follows the chain of previous allocations to find the sticky disk's data.
                self.components.db.write_deferred(vec![Change::Allocation(self.alloc.clone())]);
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
                self.tasks.record_exit(&task);
                self.stopping.delays.remove(&task);
                self.components.processes.release(&self.alloc.id, &task);
                crash::point("stop: the end is heard");
                self.dispatch(Input::Exited { task, exit });
                crash::point("stop: the end is told");
            }
            Event::OomKills(task, count, node_shortage) => self.dispatch(Input::OomKills { task, count, node_shortage }),
            Event::CheckCompleted(check, result) => self.handle_check_result(check, result),
            Event::Redact(text, reply) => drop(reply.send(self.redactor.redact(&text))),
            Event::GetChecks(reply) => drop(reply.send(self.check_results())),
            Event::RestartOrSignal(request, reply) => self.handle_request(request, reply),
            // The caller may have stopped waiting.
            Event::GetProcesses(reply) => drop(reply.send(self.tasks.running.clone())),
            Event::CleanedUp => {
                crash::point("stop: tidied up");
                self.dispatch(Input::Cleaned);
            }
        }
    }

    /// All text of task events and check results passes through here.
    fn dispatch(&mut self, mut input: Input) {
        if let Some(text) = input.text_mut() {
            *text = self.redactor.redact(text);
        }
        let actions = self.machine.handle(input, clock::now(), jitter());
        self.execute(actions);
    }

    fn execute(&mut self, actions: Vec<Action>) {
        if self.machine.is_shutting_down() {
            self.components.writers.mark_stopping(&self.alloc.id);
        }
        // Report first, so that the saved state does not lag behind the actions.
        if actions.contains(&Action::Report) {
            self.report();
        }
        self.sync_checks();
        self.rolling_slot.set_healthy(self.machine.is_healthy());
        for action in actions {
            match action {
                Action::Start(task) => self.launch(task, Flush::NotNeeded),
                Action::StartPoststop(task) => self.launch(task, Flush::BeforeStart),
                Action::Signal(task) => self.signal(&task),
                Action::Kill(task) => self.kill(&task),

                Action::CleanUp => self.clean_up(),
                Action::Report => {}
                Action::WakeAt(at) => self.wake_at = Some(self.wake_at.map_or(at, |w| w.min(at))),
            }
        }
    }

    /// Begins a requested pause once it is on disk. Otherwise a restarted agent could start the tasks while their data is being replaced.
    fn save_pause(&self) {
        if self.alloc.desired_transition.pause.is_empty() {
            return;
        }
        let (db, events, alloc) = (self.components.db.clone(), self.mailbox.events.clone(), self.alloc.clone());
        floe_node::spawn(async move {
            match db.flush().await {
                Ok(()) => crate::events::send(&events, Event::PauseSaved(alloc.desired_transition.pause.clone())).await,
                Err(error) => tracing::error!(alloc = %alloc.id, %error, "failed to write the client state, so the tasks are not paused"),
            }
        });
    }

    fn hold_rolling_slot(&mut self) {
        self.rolling_slot.hold(&self.alloc, &self.components.link, &self.components.db);
    }

    /// The allocation's network as tasks and servers see it.
    fn network_status(&self) -> Option<AllocNetworkStatus> {
        networking::status(&self.components.host.config.network, self.attachment.as_ref()?)
    }

    /// Saves the status and reports it to the servers.
    fn report(&self) {
        let (client_status, client_description) = self.machine.status();
        let report = AllocUpdate {
            id: self.alloc.id.clone(),
            node_id: self.components.host.node().id.clone(),
            client_status,
            client_description,
            task_states: self.machine.task_states().into(),
            deployment_status: self.machine.health(),
            network_status: self.network_status(),
            service_values: self.services.values.clone(),
            checks: self.machine.check_states(),
        };
        let saved = AllocUpdate { deployment_status: self.machine.last_health(), ..report.clone() };
        self.components.db.write_deferred(vec![Change::Status(saved)]);
        self.components.reporter.report(report);
    }
}
