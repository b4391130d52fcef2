//! The allocation state machine.
//!
//! | phase | on | goes to | actions |
//! |---|---|---|---|
//! | preparing | prepared | running | start each task whose start condition is met |
//! | preparing | prepare failed | cleaning up (failed) | |
//! | running | anything that meets a start condition | running | start that task |
//! | any but finished | all tasks dead | cleaning up | clean up |
//! | cleaning up | cleaned | finished | |
//!
//! A task's start condition ([`order`]) is checked for its first start; later starts are up to its restart policy. Tasks wait for it
//! again only after [`Input::RestartAll`], a [`pause`], or when a restarted agent finds none of them running (a reboot).
//!
//! | hook | starts when | its exit | shutdown stage |
//! |---|---|---|---|
//! | prestart | prepared | must succeed, or the group fails | 2 |
//! | prestart, sidecar | prepared | leads to a restart | 3 |
//! | none (main) | prestart tasks have succeeded, prestart sidecars run | success (batch): done; else restart | 2 (1 for the leader task) |
//! | poststart | each main task runs or has succeeded | must succeed, or the group fails | 2 |
//! | poststart, sidecar | as above | leads to a restart | 3 |
//! | poststop | all others are dead, and one of them ran | must succeed, or the group fails | never signalled |
//!
//! A task's `after` blocks add conditions on other tasks. `started`: the other task runs or has succeeded. `healthy`: it has been running
//! with passing checks for the update's `min_healthy_time` without interruption, or has succeeded. `exited`: it has succeeded.
//!
//! The group's shutdown starts once, with the first of these causes. Its tasks then stop in stages, each after the previous one has
//! finished:
//!
//! | cause | event for the other tasks | allocation status |
//! |---|---|---|
//! | the servers stop it, or the agent shuts down | the reason | complete, unless a task had failed |
//! | its leader task exited | Leader Task Dead | complete, or failed if the leader failed |
//! | a task failed permanently | Sibling Task Failed | failed |
//! | it ran for `max_run_duration` | Not Restarting | complete |
//! | it exceeds its `ephemeral_disk` | Disk Resources Exceeded | failed |
//! | its node reached no server for `stop_on_client_after` | Not Restarting | failed |
//! | only sidecars are left | Main Tasks Dead | complete |
//!
//! From then on, no exit counts as a failure and nothing restarts, except for poststop tasks, which run after the last stage. If a main
//! task is running, the group's `shutdown_delay` passes before the first stage. The allocation becomes failed or complete only when its
//! last task is dead.
//!
//! A Compose service that may exit keeps its allocation after it has succeeded, so that the servers do not replace it.

mod health;
mod order;
mod pause;
mod recover;
mod shutdown;

use crate::{
    checks::{Check, CheckResult, Checks},
    events,
    task::{Exit, RestartScope, TaskAction, TaskMachine},
};
use floe_model::{
    AllocClientStatus, Allocation, Nanos, TaskEvent, TaskState, Timestamp,
    alloc::{AllocDeploymentStatus, INTERRUPTED, TIMED_OUT, TaskPhase, event},
    container::compose::may_exit,
    service::CheckStates,
    volume_operation::PAUSED_FOR,
};
use health::{HealthState, HealthTracker};
use order::{Order, StartCondition, Tasks};
use shutdown::{Cause, Shutdown};
use std::{collections::BTreeMap, sync::Arc};

/// An event for the state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Directories, network and files are ready.
    Prepared,
    /// Preparation failed.
    PrepareFailed(String),
    /// A message from preparation, for the events of all tasks.
    SetupMessage(String),
    /// A service could not be registered in Consul. It is retried.
    RegistrationFailed(String),
    /// Images, packages and artifacts are prefetched, so the allocation that this one replaces may stop.
    Prefetched,
    /// Prefetching for a task failed, and will be retried.
    PrefetchFailed {
        /// The task.
        task: String,
        /// The error message.
        error: String,
        /// Whether an artifact download failed, rather than an image or package.
        is_artifact: bool,
    },
    /// A task's process has started.
    Started {
        /// The task.
        task: String,
        /// The start time.
        at: Timestamp,
    },
    /// A driver's progress message about a starting task.
    DriverMessage {
        /// The task.
        task: String,
        /// The message.
        message: String,
    },
    /// A pull without a timeout is still running.
    Pulling {
        /// The task.
        task: String,
        /// Its progress.
        message: String,
    },
    /// A task could not be started.
    StartFailed {
        /// The task.
        task: String,
        /// The error message.
        error: String,
        /// Whether a retry would fail the same way.
        fatal: bool,
    },
    /// The artifacts of a starting task are being downloaded.
    Downloading {
        /// The task.
        task: String,
    },
    /// An artifact download failed, so the task could not be started.
    DownloadFailed {
        /// The task.
        task: String,
        /// The error message.
        error: String,
        /// Whether a retry would fail the same way.
        fatal: bool,
    },
    /// A task's process exited.
    Exited {
        /// The task.
        task: String,
        /// The exit status.
        exit: Exit,
    },
    /// The OOM killer has killed processes of a running task.
    OomKills {
        /// The task.
        task: String,
        /// How many since the task started.
        count: u64,
        /// Set if the last was killed for the node's memory.
        node_shortage: Option<crate::NodeShortage>,
    },
    /// A request to restart a task.
    Restart {
        /// The task.
        task: String,
        /// The reason, for the task's events.
        reason: String,
    },
    /// Like [`Input::Restart`], without early deregistration or shutdown delay. Used for a task whose templates read services: tasks whose
    /// templates list each other's services would otherwise restart each other forever.
    RestartImmediately {
        /// The task.
        task: String,
        /// The reason, for the task's events.
        reason: String,
    },
    /// An operator restarts these tasks. If the group's services cannot work without them, those are deregistered meanwhile.
    RestartTasks {
        /// The tasks.
        tasks: Vec<String>,
        /// The reason, for the task's events.
        reason: String,
    },
    /// A request to restart the whole group, including dead tasks, with the reason.
    RestartAll(String),
    /// The named pause is on disk, so the tasks may stop for it. An [`Input::Updated`] without a pause ends it.
    Pause(String),
    /// A check has a new result.
    Checked {
        /// The check ID.
        check: String,
        /// The result.
        result: CheckResult,
    },
    /// The runner is sending a task a signal. This only records the task event.
    Signaled {
        /// The task.
        task: String,
        /// The signal's name.
        signal: String,
        /// The reason, for the task's events.
        reason: String,
    },
    /// The current state of a task's condition. Only a change becomes an event.
    Condition {
        /// The task.
        task: String,
        /// The condition.
        condition: floe_model::condition::Condition,
        /// The cause, or `None` if the task does not have the condition.
        message: Option<String>,
    },
    /// A token of the task could not be obtained or renewed.
    Token {
        /// The task.
        task: String,
        /// The cause.
        message: String,
    },
    /// A message about a task's templates.
    Template {
        /// The task.
        task: String,
        /// The message.
        message: String,
    },
    /// A template's `change_script` succeeded.
    ScriptSucceeded {
        /// The task.
        task: String,
        /// A description of the outcome.
        message: String,
    },
    /// A template's `change_script` failed.
    ScriptFailed {
        /// The task.
        task: String,
        /// A description of the failure.
        message: String,
        /// Whether the task fails too.
        fatal: bool,
    },
    /// The servers, or the agent's shutdown, stop the allocation.
    Stop {
        /// The reason, for the task's events.
        reason: String,
    },
    /// Skip the shutdown delays, including the rest of one that has started.
    SkipShutdownDelay,
    /// No server has been reachable for the group's `stop_on_client_after`.
    Disconnected {
        /// The value of `stop_on_client_after`.
        after: Nanos,
    },
    /// The allocation exceeds its `ephemeral_disk`.
    DiskExceeded {
        /// Its usage in MiB; `None` when it cannot be measured.
        used_mb: Option<u64>,
        /// Its reservation in MiB.
        size_mb: u64,
    },
    /// The node's disk is nearly full, and this allocation is furthest over its reservation.
    DiskPressure {
        /// Its usage in mebibytes; `None` when it cannot be measured.
        used_mb: Option<u64>,
        /// Its reservation in MiB.
        size_mb: u64,
    },
    /// An in-place update of the allocation.
    Updated(Box<Allocation>),
    /// [`Action::CleanUp`] has completed.
    Cleaned,
    /// A timer tick, requested by [`Action::WakeAt`] or spurious.
    Tick,
}

/// An action for the runner to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start a task: render its templates, then run it.
    Start(String),
    /// Start a poststop task. The status must be persisted first, so that a restarted agent does not start the other tasks again.
    StartPoststop(String),
    /// Send a task its kill signal.
    Signal(String),
    /// Kill a task.
    Kill(String),
    /// Remove the network and mounts. The directories stay until the servers purge the allocation.
    CleanUp,
    /// Save and report the changed status.
    Report,
    /// Send [`Input::Tick`] at this time.
    WakeAt(Timestamp),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Preparing,
    Running,
    CleaningUp,
    Finished,
}

/// The state machine of one allocation.
#[derive(Clone, Debug)]
pub struct AllocMachine {
    phase: Phase,
    tasks: Tasks,
    order: Order,
    shutdown: Option<Shutdown>,
    /// The name of the pause that keeps the tasks stopped.
    pause: Option<String>,
    shutdown_delay: Nanos,
    is_batch: bool,
    /// Whether the allocation stays when its tasks have succeeded.
    outlives_tasks: bool,
    max_run: Option<Nanos>,
    /// When its first task started.
    started_at: Option<Timestamp>,
    health_tracker: Option<HealthTracker>,
    checks: Checks,
    description: String,
}

impl AllocMachine {
    /// Creates the machine for a newly received allocation. Its job must contain its group; without tasks it finishes at once.
    pub fn new(alloc: &Allocation, now: Timestamp) -> Self {
        let found = job_and_group(alloc);
        let group = found.map(|(_, group)| group);
        let task = |t: &floe_model::Task| Some((t.name.clone(), TaskMachine::new(t, found?.0.job_type, now)));
        AllocMachine {
            phase: Phase::Preparing,
            tasks: group.into_iter().flat_map(|g| &g.tasks).filter_map(task).collect(),
            order: Order::of(group),
            shutdown: None,
            pause: Some(alloc.desired_transition.pause.clone()).filter(|name| !name.is_empty()),
            shutdown_delay: group.and_then(|g| g.shutdown_delay).unwrap_or_default(),
            max_run: group.and_then(|g| g.max_run_duration).filter(|m| *m > Nanos::ZERO),
            is_batch: alloc.job.as_ref().is_some_and(|job| job.job_type.is_batch()),
            outlives_tasks: found.is_some_and(|(job, group)| !job.job_type.is_batch() && group.tasks.iter().any(may_exit)),
            started_at: None,
            health_tracker: HealthTracker::new(alloc, now),
            checks: Checks::of(group),
            description: String::new(),
        }
    }

    /// Whether the runner still has to create directories and network, and then send [`Input::Prepared`].
    pub fn is_preparing(&self) -> bool {
        self.phase == Phase::Preparing
    }
    /// Whether the allocation is cleaned up and nothing is left to do.
    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }
    /// Whether the group's shutdown has begun, for any cause.
    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.is_some()
    }
    /// Whether any task may have a process.
    pub fn may_have_processes(&self) -> bool {
        self.tasks.values().any(TaskMachine::may_have_process)
    }
    /// The tasks that are running and have not been asked to stop.
    pub fn running(&self) -> impl Iterator<Item = &str> {
        self.tasks.iter().filter(|(_, task)| task.is_running()).map(|(name, _)| name.as_str())
    }
    /// The tasks that are waiting out their restart delay.
    pub fn backing_off(&self) -> impl Iterator<Item = &str> {
        self.tasks.iter().filter(|(_, task)| task.is_backing_off()).map(|(name, _)| name.as_str())
    }
    /// Whether [`Input::RestartAll`] is accepted: not during shutdown, nor while a task is starting or stopping, which would break the
    /// lifecycle order.
    pub fn can_restart_all(&self) -> bool {
        self.pause.is_none() && self.shutdown.is_none() && self.tasks.values().all(|task| task.is_running() || !task.may_have_process())
    }
    /// A task's restart count, including a pending restart.
    pub fn restarts(&self, task: &str) -> u64 {
        self.tasks.get(task).map_or(0, |t| t.state().restarts)
    }
    /// Whether a task has ever had a process.
    pub fn has_run(&self, task: &str) -> bool {
        self.tasks.get(task).is_some_and(TaskMachine::has_run)
    }
    /// The state of each task.
    pub fn task_states(&self) -> BTreeMap<String, TaskState> {
        self.tasks.iter().map(|(n, t)| (n.clone(), t.state().clone())).collect()
    }
    /// The allocation's health verdict, once it is decided.
    pub fn health(&self) -> Option<AllocDeploymentStatus> {
        self.health_tracker.as_ref()?.verdict()
    }
    /// The verdict to save for [`AllocMachine::restore_health`]: this agent's, or else the restored one.
    pub fn last_health(&self) -> Option<AllocDeploymentStatus> {
        self.health_tracker.as_ref()?.last_verdict()
    }
    /// Keeps an allocation that an earlier agent found healthy from becoming unhealthy, however long its tasks take to start again.
    pub fn restore_health(&mut self, saved: Option<AllocDeploymentStatus>) {
        if let Some((tracker, saved)) = self.health_tracker.as_mut().zip(saved) {
            tracker.restore(saved);
        }
    }

    /// Takes the checks from a copy of the group whose services are interpolated. Unchanged checks keep their results.
    pub fn set_checks(&mut self, group: &floe_model::TaskGroup) {
        self.checks = self.checks.updated(group);
    }
    /// Restores the check statuses that the agent reported before it restarted.
    pub fn restore_checks(&mut self, saved: &CheckStates) {
        self.checks.restore(saved);
    }
    /// The statuses of the checks, after thresholds.
    pub fn check_states(&self) -> CheckStates {
        self.checks.states()
    }
    /// The checks that the runner should currently be running.
    pub fn active_checks(&self) -> Vec<Arc<Check>> {
        self.checks.results().map(|(check, _)| check).filter(|check| is_active(check, &self.order, &self.tasks)).cloned().collect()
    }
    /// All checks with their latest results; `None` for a check that has not run since its task started.
    pub fn check_results(&self) -> impl Iterator<Item = (&Arc<Check>, Option<&CheckResult>)> {
        self.checks.results()
    }

    /// The client status and its description. The status is terminal only once the last task is dead: until then its resources are in use,
    /// and the outcome of its poststop tasks is unknown.
    pub fn status(&self) -> (AllocClientStatus, String) {
        let any = |f: fn(&TaskMachine) -> bool| self.tasks.values().any(f);
        if any(|t| !t.is_dead()) || self.is_held_open() {
            let stopping = self.shutdown.as_ref().map(|e| format!("Tasks are stopping: {}", e.cause.reason()));
            if let Some(name) = self.pause.as_ref().filter(|_| stopping.is_none() && !self.may_have_processes()) {
                return (AllocClientStatus::Running, format!("{PAUSED_FOR}{name}"));
            }
            if !any(|t| !t.is_dead()) {
                return (AllocClientStatus::Running, "Exited with code 0".to_owned());
            }
            if any(|t| t.state().state == TaskPhase::Running) {
                return (AllocClientStatus::Running, stopping.unwrap_or_else(|| "Tasks are running".to_owned()));
            }
            // Once a task has run, the allocation counts as running while a task awaits its restart, and between one task's exit and the
            // next one's start. Failed attempts to start, such as image pulls, leave it pending.
            if any(TaskMachine::has_run) {
                let waiting = if any(|t| t.state().restarts > 0) { "Tasks are restarting" } else { "Tasks are starting" };
                return (AllocClientStatus::Running, stopping.unwrap_or_else(|| waiting.to_owned()));
            }
            return (AllocClientStatus::Pending, stopping.unwrap_or_else(|| "No tasks have started".to_owned()));
        }
        if any(|t| t.state().events.iter().any(|e| e.details.contains_key(events::TIMEOUT_DETAIL))) {
            return (AllocClientStatus::Complete, TIMED_OUT.to_owned());
        }
        match (self.failure(), self.shutdown.as_ref().map(|shutdown| &shutdown.cause)) {
            (Some(message), _) => (AllocClientStatus::Failed, message),
            (None, Some(Cause::Stopped(reason))) if self.is_batch && self.was_main_task_killed() => {
                (AllocClientStatus::Complete, format!("{INTERRUPTED}: {reason}"))
            }
            (None, _) => (AllocClientStatus::Complete, "All tasks have completed".to_owned()),
        }
    }

    fn is_held_open(&self) -> bool {
        self.outlives_tasks && self.shutdown.is_none()
    }

    /// Whether a main task was killed, other than because the group's leader exited. After an agent restart, only the events show that.
    fn was_main_task_killed(&self) -> bool {
        let has = |task: &TaskMachine, kind: &str| task.state().events.iter().any(|e| e.event_type == kind);
        self.order.main_tasks(&self.tasks).any(|(_, task)| has(task, event::KILLED) && !has(task, event::LEADER_DEAD))
    }

    /// Describes the first failure.
    fn failure(&self) -> Option<String> {
        let failed = self.tasks.iter().filter(|(_, t)| t.has_failed());
        let (name, task) = failed.min_by_key(|(_, t)| t.state().finished_at)?;
        if !self.description.is_empty() {
            return Some(self.description.clone());
        }
        let events = &task.state().events;
        let is_start_error = |e: &&TaskEvent| matches!(e.event_type.as_str(), event::DRIVER_FAILURE | event::ARTIFACT_DOWNLOAD_FAILED);
        let is_cause = |e: &&TaskEvent| e.fails_task && e.restart_reason != crate::events::UNRECOVERABLE;
        let last = events.iter().rev().find(is_cause).or_else(|| events.iter().rev().find(is_start_error));
        let reason = last.map(|e| format!(" ({})", e.display_message)).unwrap_or_default();
        Some(format!("Failed tasks: {name}{reason}"))
    }

    /// Handles an event and returns the resulting actions. `jitter` is a random number from 0 to 1000.
    pub fn handle(&mut self, input: Input, now: Timestamp, jitter: u16) -> Vec<Action> {
        let before = (self.status(), self.task_states(), self.health(), self.check_states());
        let mut actions = self.apply(input, now, jitter);
        actions.extend(self.advance(now));
        if (self.status(), self.task_states(), self.health(), self.check_states()) != before {
            actions.push(Action::Report);
        }
        actions
    }

    fn apply(&mut self, input: Input, now: Timestamp, jitter: u16) -> Vec<Action> {
        match input {
            Input::Prepared if self.phase == Phase::Preparing => {
                self.phase = Phase::Running;
                for (name, task) in &mut self.tasks {
                    let suffix = self.order.waits_for(name).map(|dependency| format!("; waiting for {dependency}")).unwrap_or_default();
                    task.add_event(events::setup(now, &format!("Directories and network are ready{suffix}")));
                }
            }
            Input::Prepared => {}
            Input::SetupMessage(text) => self.tasks.values_mut().for_each(|task| task.add_event(events::setup(now, &text))),
            Input::RegistrationFailed(message) => {
                let running = self.tasks.values_mut().filter(|task| task.is_running());
                running.for_each(|task| task.add_event(events::script_failed(now, &message, false)));
            }
            Input::Prefetched => self.tasks.values_mut().for_each(|task| task.add_event(events::prefetched(now))),
            Input::PrefetchFailed { task, error, is_artifact: true } => self.add_event(&task, events::download_failed(now, &error)),
            Input::PrefetchFailed { task, error, is_artifact: false } => {
                self.add_event(&task, events::driver_failed(now, &error));
                self.tasks.entry(task).and_modify(|task| task.has_failed_prefetch = true);
                if let Some(tracker) = self.health_tracker.as_mut().filter(|_| error.starts_with(floe_model::secret::UNUSABLE)) {
                    tracker.observe(HealthState::Failed, now);
                }
            }
            Input::PrepareFailed(error) => {
                for task in self.tasks.values_mut() {
                    task.setup_failed(&error, now);
                }
                self.description = error;
            }
            Input::Started { task, at } => {
                self.started_at = self.started_at.or(Some(at));
                return self.with_task(&task, |t| t.started(at));
            }
            Input::DriverMessage { task, message } => return self.with_task(&task, |t| t.driver_message(&message, now)),
            Input::Pulling { task, message } => self.record_pull(&task, &message, now),
            Input::StartFailed { task, error, fatal } => {
                return self.handle_exit(&task, now, |t| t.start_failed(events::driver_failed(now, &error), fatal, now, jitter));
            }
            Input::Downloading { task } => self.add_event(&task, events::downloading_artifacts(now)),
            Input::DownloadFailed { task, error, fatal } => {
                return self.handle_exit(&task, now, |t| t.start_failed(events::download_failed(now, &error), fatal, now, jitter));
            }
            Input::OomKills { task, count, node_shortage } => {
                self.tasks.get_mut(&task).into_iter().for_each(|t| t.record_oom_kills(count, node_shortage.as_ref(), now))
            }
            Input::Exited { task, exit } => return self.handle_exit(&task, now, |t| t.exited(&exit, now, jitter)),
            Input::Restart { task, reason } if self.shutdown.is_none() => {
                let scope = self.restart_scope(std::slice::from_ref(&task));
                return self.with_task(&task, |t| t.restart(&reason, scope, now));
            }
            Input::RestartImmediately { task, reason } if self.shutdown.is_none() => {
                return self.with_task(&task, |t| t.restart(&reason, RestartScope::Process, now));
            }
            Input::RestartTasks { tasks, reason } if self.shutdown.is_none() => {
                let scope = self.restart_scope(&tasks);
                return tasks.iter().flat_map(|name| self.with_task(name, |t| t.restart(&reason, scope, now))).collect();
            }
            Input::RestartAll(reason) if self.can_restart_all() => {
                let names: Vec<String> = self.tasks.keys().cloned().collect();
                let scope = self.restart_scope(&names);
                return names.iter().flat_map(|name| self.with_task(name, |t| t.restart_in_order(&reason, scope, now))).collect();
            }
            Input::Restart { .. } | Input::RestartImmediately { .. } | Input::RestartTasks { .. } | Input::RestartAll(_) => {}
            Input::Pause(name) => self.pause = Some(name),
            Input::Checked { check, result } => return self.handle_check_result(&check, result, now),
            Input::Signaled { task, signal, reason } => self.add_event(&task, events::signaling(now, &signal, &reason)),
            Input::Condition { task, condition, message } => {
                if self.tasks.get(&task).is_some_and(|t| t.state().condition(condition) != message.as_deref()) {
                    self.add_event(&task, events::condition(now, condition, message));
                }
            }
            Input::Token { task, message } => self.add_event(&task, events::token(now, &message)),
            Input::Template { task, message } => self.add_event(&task, events::template(now, &message)),
            Input::ScriptSucceeded { task, message } => self.add_event(&task, events::script_succeeded(now, &message)),
            Input::ScriptFailed { task, message, fatal: true } => {
                let event = events::script_failed(now, &message, true);
                return self.with_task(&task, |t| t.stop("a change_script failed", Some(event), now));
            }
            Input::ScriptFailed { task, message, fatal: false } => self.add_event(&task, events::script_failed(now, &message, false)),
            Input::Stop { reason } => self.start_shutdown(Cause::Stopped(reason), now),
            Input::SkipShutdownDelay => return self.skip_shutdown_delay(now),
            Input::Disconnected { after } => self.start_shutdown(Cause::Disconnected(after), now),
            Input::DiskExceeded { used_mb, size_mb } => self.start_shutdown(Cause::DiskExceeded { used_mb, size_mb }, now),
            Input::DiskPressure { used_mb, size_mb } => self.start_shutdown(Cause::DiskPressure { used_mb, size_mb }, now),
            Input::Updated(alloc) => self.update(&alloc, now),
            Input::Cleaned if self.phase == Phase::CleaningUp => self.phase = Phase::Finished,
            Input::Cleaned => {}
            Input::Tick => {
                // Check the time limit first, so that a timed-out task does not restart.
                let mut actions = self.enforce_max_run(now);
                for (name, task) in &mut self.tasks {
                    actions.extend(task.tick(now).into_iter().map(|s| to_alloc_action(name, s)));
                }
                return actions;
            }
        }
        Vec::new()
    }

    /// Whether all tasks that should be running are running, and the service checks pass.
    pub fn is_healthy(&self) -> bool {
        self.health_state() == HealthState::Healthy
    }

    fn handle_check_result(&mut self, id: &str, result: CheckResult, now: Timestamp) -> Vec<Action> {
        let Some(check) = self.active_checks().into_iter().find(|c| c.id == id) else { return Vec::new() };
        let affected: Vec<String> = match &check.task {
            Some(task) => vec![task.clone()],
            None => self.order.main_tasks(&self.tasks).map(|(name, _)| name.clone()).collect(),
        };
        let running_since = affected.iter().filter_map(|name| self.tasks.get(name)).map(|t| t.state().started_at).max();
        match self.checks.record(id, result, running_since) {
            Some(reason) if self.shutdown.is_none() => {
                affected.iter().flat_map(|name| self.with_task(name, |t| t.restart_unhealthy(&reason, now))).collect()
            }
            _ => Vec::new(),
        }
    }

    fn restart_scope(&self, restarted: &[String]) -> RestartScope {
        let mut serving = self.order.main_tasks(&self.tasks).filter(|(_, task)| task.is_running()).peekable();
        let is_whole_group = serving.peek().is_some() && serving.all(|(name, _)| restarted.contains(name));
        let ends_services = is_whole_group || restarted.iter().any(|name| self.order.backs_group_services(name));
        if ends_services { RestartScope::Group(self.shutdown_delay) } else { RestartScope::Task }
    }

    fn record_pull(&mut self, task: &str, message: &str, now: Timestamp) {
        let until = self.tasks.get_mut(task).and_then(|task| task.record_pull(message, now));
        if let Some((tracker, until)) = self.health_tracker.as_mut().zip(until) {
            tracker.restart_deadline(until);
        }
    }

    fn add_event(&mut self, task: &str, event: TaskEvent) {
        if let Some(task) = self.tasks.get_mut(task).filter(|t| !t.is_dead()) {
            task.add_event(event);
        }
    }

    /// Applies an in-place update of the job.
    fn update(&mut self, alloc: &Allocation, now: Timestamp) {
        if alloc.desired_transition.pause.is_empty() {
            self.end_pause(alloc, now);
        }
        if self.health_tracker.as_ref().is_none_or(|tracker| !tracker.is_for(alloc)) {
            self.health_tracker = HealthTracker::new(alloc, now);
        }
        let Some((_, group)) = job_and_group(alloc) else { return };
        self.order = Order::of(Some(group));
        self.checks = self.checks.updated(group);
        self.shutdown_delay = group.shutdown_delay.unwrap_or_default();
        self.max_run = group.max_run_duration.filter(|m| *m > Nanos::ZERO);
        for task in &group.tasks {
            if let Some(machine) = self.tasks.get_mut(&task.name) {
                machine.update(task);
            }
        }
    }

    /// Applies `f` to a task whose process exited or failed to start. During shutdown, that counts as a requested stop.
    fn handle_exit(&mut self, name: &str, now: Timestamp, f: impl FnOnce(&mut TaskMachine) -> Vec<TaskAction>) -> Vec<Action> {
        let reason = self.shutdown.as_ref().filter(|_| !self.order.is_poststop(name)).map(|e| e.cause.reason());
        self.with_task(name, |task| {
            task.mark_stop_requested(reason.as_deref(), now);
            f(task)
        })
    }

    /// Derives the next actions from the current task states.
    fn advance(&mut self, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        self.checks.sync_active(|check| is_active(check, &self.order, &self.tasks));
        if !matches!(self.phase, Phase::CleaningUp | Phase::Finished) {
            if let Some(cause) = self.cause().or_else(|| self.timeout_cause(now)) {
                self.start_shutdown(cause, now);
            }
            actions.extend(match self.pause.clone() {
                _ if self.shutdown.is_some() => self.continue_shutdown(now),
                Some(name) => self.continue_pause(&name, now),
                None => self.start_ready_tasks(now),
            });
        }
        let health_state = self.health_state();
        let was_undecided = self.health().is_none();
        actions.extend(self.health_tracker.as_mut().and_then(|tracker| tracker.observe(health_state, now)).map(Action::WakeAt));
        if was_undecided && health_state == HealthState::Pending && self.health().is_some_and(|health| health.healthy == Some(false)) {
            self.record_unhealthy_reason(now);
        }
        if self.tasks.values().all(TaskMachine::is_dead)
            && !self.is_held_open()
            && !matches!(self.phase, Phase::CleaningUp | Phase::Finished)
        {
            self.phase = Phase::CleaningUp;
            actions.push(Action::CleanUp);
        }
        actions
    }

    /// Records in the task events why the allocation was not healthy by its deadline. Nothing else reports the reason.
    fn record_unhealthy_reason(&mut self, now: Timestamp) {
        let pending = self
            .tasks
            .iter()
            .find(|(_, task)| !task.is_running() && !task.is_dead())
            .map(|(name, _)| format!("task {name:?} is not running"));
        let checks = if self.ignores_checks() { None } else { self.checks.failing() };
        let reason = pending.or(checks).unwrap_or_else(|| "it did not stay healthy for min_healthy_time".to_owned());
        let message = format!("Not healthy by the healthy_deadline: {reason}");
        self.tasks.values_mut().filter(|task| !task.is_dead()).for_each(|task| task.add_event(events::unhealthy(now, &message)));
    }

    fn health_state(&self) -> HealthState {
        match self.shutdown.as_ref().map(|e| &e.cause) {
            Some(Cause::Stopped(_)) => HealthState::Stopped,
            Some(_) => HealthState::Failed,
            None if self.pause.is_some() => HealthState::Stopped,
            None if self.order.is_healthy(&self.tasks) && (self.ignores_checks() || self.checks.all_pass()) => HealthState::Healthy,
            None => HealthState::Pending,
        }
    }

    fn ignores_checks(&self) -> bool {
        self.health_tracker.as_ref().is_some_and(|tracker| !tracker.uses_checks())
    }

    /// Starts the tasks whose start conditions are met.
    fn start_ready_tasks(&mut self, now: Timestamp) -> Vec<Action> {
        if self.phase != Phase::Running {
            return Vec::new();
        }
        let deadline = self.max_run.and_then(|max| Some(self.started_at?.plus(max)));
        let mut actions: Vec<Action> = deadline.map(Action::WakeAt).into_iter().collect();
        if self.tasks.values().any(TaskMachine::is_in_group_restart) {
            return actions;
        }
        let waiting: Vec<String> = self.tasks.iter().filter(|(_, t)| t.is_waiting()).map(|(n, _)| n.clone()).collect();
        for name in waiting {
            match self.order.start_condition(&name, &self.tasks, &self.checks, now) {
                StartCondition::Met => actions.extend(self.with_task(&name, TaskMachine::start)),
                StartCondition::MetAt(at) => actions.push(Action::WakeAt(at)),
                StartCondition::Unmet => {}
            }
        }
        actions
    }

    fn with_task(&mut self, name: &str, f: impl FnOnce(&mut TaskMachine) -> Vec<TaskAction>) -> Vec<Action> {
        self.tasks.get_mut(name).map(f).unwrap_or_default().into_iter().map(|s| to_alloc_action(name, s)).collect()
    }
}

/// Whether a check should be running; see [`crate::checks`].
fn is_active(check: &Check, order: &Order, tasks: &Tasks) -> bool {
    match &check.task {
        Some(task) => tasks.get(task).is_some_and(TaskMachine::is_running),
        None => order.all_main_running(tasks),
    }
}

fn to_alloc_action(task: &str, action: TaskAction) -> Action {
    match action {
        TaskAction::Start => Action::Start(task.to_owned()),
        TaskAction::Signal => Action::Signal(task.to_owned()),
        TaskAction::Kill => Action::Kill(task.to_owned()),
        TaskAction::WakeAt(t) => Action::WakeAt(t),
    }
}

fn job_and_group(alloc: &Allocation) -> Option<(&floe_model::Job, &floe_model::TaskGroup)> {
    let job = alloc.job.as_deref()?;
    Some((job, job.group(&alloc.task_group)?))
}
