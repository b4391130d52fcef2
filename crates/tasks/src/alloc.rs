//! The allocation state machine.
//!
//! | phase | on | goes to | actions |
//! |---|---|---|---|
//! | preparing | prepared | running | start each task whose gate is open |
//! | preparing | prepare failed | cleaning up (failed) | |
//! | running | anything that opens a gate | running | start that task |
//! | any but finished | all tasks dead | cleaning up | clean up |
//! | cleaning up | cleaned | finished | |
//!
//! A task's gate ([`order`]) opens once; later starts are up to its restart policy. Tasks wait for their gates again only after
//! [`Input::RestartAll`], or when a restarted agent finds none of them running (a reboot).
//!
//! | hook | starts when | its exit | shutdown stage |
//! |---|---|---|---|
//! | prestart | prepared | must succeed, or the group fails | 2 |
//! | prestart, sidecar | prepared | leads to a restart | 3 |
//! | none (main) | prestart tasks have succeeded, prestart sidecars run | success (batch): done; else restart | 2, the leader 1 |
//! | poststart | each main task runs or has succeeded | must succeed, or the group fails | 2 |
//! | poststart, sidecar | as above | leads to a restart | 3 |
//! | poststop | all others are dead, and one of them ran | must succeed, or the group fails | never signalled |
//!
//! `after` adds conditions on other tasks. `started`: it runs or has succeeded. `healthy`: it has been running with passing checks for the
//! update's `min_healthy_time` without interruption, or has succeeded. `exited`: it has succeeded.
//!
//! The group's shutdown starts once, with the first of these causes. Its tasks then stop in stages, each after the previous one has
//! finished:
//!
//! | cause | event for the other tasks | allocation status |
//! |---|---|---|
//! | the servers stop it, or the agent shuts down | the reason | complete, unless a task had failed |
//! | its leader exited | Leader Task Dead | complete, or failed if the leader failed |
//! | a task failed permanently | Sibling Task Failed | failed |
//! | it ran for `max_run_duration` | Not Restarting | complete |
//! | it exceeds its `ephemeral_disk` | Disk Resources Exceeded | failed |
//! | its node reached no server for `stop_on_client_after` | Not Restarting | failed |
//! | only sidecars are left | Main Tasks Dead | complete |
//!
//! From then on, no exit counts as a failure and nothing restarts, except for poststop tasks, which run after the last stage. If a main
//! task is running, the group's `shutdown_delay` passes before the first stage. The allocation becomes failed or complete only when its
//! last task is dead.

mod end;
mod health;
mod order;
mod recover;

use crate::{
    checks::{Check, CheckResult, Checks},
    events,
    task::{Exit, RestartScope, TaskMachine, TaskStep},
};
use end::{Cause, End};
use floe_model::{
    AllocClientStatus, Allocation, Nanos, TaskEvent, TaskState, Timestamp,
    alloc::{AllocDeploymentStatus, INTERRUPTED, TIMED_OUT, TaskPhase, event},
    service::CheckStates,
};
use health::{Sight, Watch};
use order::{Gate, Order, Tasks};
use std::{collections::BTreeMap, sync::Arc};

/// An event for the state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Directories, network and files are ready.
    Prepared,
    /// Preparation failed.
    PrepareFailed(String),
    /// A message from preparation, for the events of all tasks.
    Noted(String),
    /// A service could not be registered in Consul. It is retried.
    RegistrationFailed(String),
    /// Images, packages and artifacts are prefetched, so the allocation that this one replaces may stop.
    Fetched,
    /// Prefetching for a task failed, and will be retried.
    NotFetched {
        /// The task.
        task: String,
        /// The error message.
        error: String,
        /// Whether an artifact download failed, rather than an image or package.
        downloads: bool,
    },
    /// A task's process has started.
    Started {
        /// The task.
        task: String,
        /// The start time.
        at: Timestamp,
    },
    /// A driver's progress message about a starting task.
    Told {
        /// The task.
        task: String,
        /// The message.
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
    /// A request to restart a task.
    Restart {
        /// The task.
        task: String,
        /// The reason, for the task's events.
        reason: String,
    },
    /// As [`Input::Restart`], without early deregistration or shutdown delay. It is for a task whose templates read services: tasks that list
    /// each other would otherwise restart each other without end.
    RestartAtOnce {
        /// The task.
        task: String,
        /// The reason, for the task's events.
        reason: String,
    },
    /// An operator restarts these tasks. If that leaves no main task running, the group's services are deregistered meanwhile.
    RestartTasks {
        /// The tasks.
        tasks: Vec<String>,
        /// The reason, for the task's events.
        reason: String,
    },
    /// A request to restart the whole group, including dead tasks, with the reason.
    RestartAll(String),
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
    ScriptEnded {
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
    CutOff {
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
        /// Its reservation.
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
pub enum Step {
    /// Start a task: render its templates, then run it.
    Start(String),
    /// Start a poststop task. The status must be persisted first, so that a restarted agent does not start the other tasks again.
    StartAfterAll(String),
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
    Ending,
    Gone,
}

/// The state machine of one allocation.
#[derive(Clone, Debug)]
pub struct AllocMachine {
    phase: Phase,
    tasks: Tasks,
    order: Order,
    end: Option<End>,
    shutdown_delay: Nanos,
    is_batch: bool,
    max_run: Option<Nanos>,
    /// When its first task started.
    began: Option<Timestamp>,
    watch: Option<Watch>,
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
            end: None,
            shutdown_delay: group.and_then(|g| g.shutdown_delay).unwrap_or_default(),
            max_run: group.and_then(|g| g.max_run_duration).filter(|m| *m > Nanos::ZERO),
            is_batch: alloc.job.as_ref().is_some_and(|job| job.job_type.is_batch()),
            began: None,
            watch: Watch::over(alloc, now),
            checks: Checks::of(group),
            description: String::new(),
        }
    }

    /// Whether the runner still has to create directories and network, and then send [`Input::Prepared`].
    pub fn is_preparing(&self) -> bool {
        self.phase == Phase::Preparing
    }
    /// Whether the allocation is cleaned up and nothing is left to do.
    pub fn is_gone(&self) -> bool {
        self.phase == Phase::Gone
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
    /// order.
    pub fn can_begin_again(&self) -> bool {
        self.end.is_none() && self.tasks.values().all(|task| task.is_running() || !task.may_have_process())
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
        self.watch.as_ref()?.verdict()
    }

    /// Takes the checks from a copy of the group whose services are interpolated. Unchanged checks keep their results.
    pub fn set_checks(&mut self, group: &floe_model::TaskGroup) {
        self.checks = self.checks.retuned(group);
    }
    /// Continues from the check statuses that an earlier agent reported.
    pub fn restore_checks(&mut self, saved: &CheckStates) {
        self.checks.restore(saved);
    }
    /// The statuses of the checks, after thresholds.
    pub fn check_states(&self) -> CheckStates {
        self.checks.states()
    }
    /// The checks that the runner should currently be running.
    pub fn checks_to_make(&self) -> Vec<Arc<Check>> {
        self.checks.results().map(|(check, _)| check).filter(|check| is_made(check, &self.order, &self.tasks)).cloned().collect()
    }
    /// All checks with their latest results; `None` for a check that has not run since its task started.
    pub fn check_results(&self) -> impl Iterator<Item = (&Arc<Check>, Option<&CheckResult>)> {
        self.checks.results()
    }

    /// The client status and its description. The status is terminal only once the last task is dead: until then its resources are in use,
    /// and the outcome of its poststop tasks is unknown.
    pub fn status(&self) -> (AllocClientStatus, String) {
        let any = |f: fn(&TaskMachine) -> bool| self.tasks.values().any(f);
        if any(|t| !t.is_dead()) {
            let stopping = self.end.as_ref().map(|e| format!("Tasks are stopping: {}", e.cause.why()));
            if any(|t| t.state().state == TaskPhase::Running) {
                return (AllocClientStatus::Running, stopping.unwrap_or_else(|| "Tasks are running".to_owned()));
            }
            // The allocation counts as running while a task awaits its restart, and between two of its tasks.
            if any(|t| t.state().restarts > 0 || t.has_run()) {
                let waiting = if any(|t| t.state().restarts > 0) { "Tasks are restarting" } else { "Tasks are starting" };
                return (AllocClientStatus::Running, stopping.unwrap_or_else(|| waiting.to_owned()));
            }
            return (AllocClientStatus::Pending, stopping.unwrap_or_else(|| "No tasks have started".to_owned()));
        }
        if any(|t| t.state().events.iter().any(|e| e.details.contains_key(events::TIMEOUT_DETAIL))) {
            return (AllocClientStatus::Complete, TIMED_OUT.to_owned());
        }
        match (self.failure(), self.end.as_ref().map(|end| &end.cause)) {
            (Some(words), _) => (AllocClientStatus::Failed, words),
            (None, Some(Cause::Stopped(why))) if self.is_batch && self.is_work_killed() => {
                (AllocClientStatus::Complete, format!("{INTERRUPTED}: {why}"))
            }
            (None, _) => (AllocClientStatus::Complete, "All tasks have completed".to_owned()),
        }
    }

    /// Whether a main task was killed, other than because the group's leader exited. After an agent restart, only the events show that.
    fn is_work_killed(&self) -> bool {
        let has = |task: &TaskMachine, kind: &str| task.state().events.iter().any(|e| e.event_type == kind);
        self.order.work(&self.tasks).any(|(_, task)| has(task, event::KILLED) && !has(task, event::LEADER_DEAD))
    }

    /// Describes the first failure.
    fn failure(&self) -> Option<String> {
        let failed = self.tasks.iter().filter(|(_, t)| t.has_failed());
        let (name, task) = failed.min_by_key(|(_, t)| t.state().finished_at)?;
        if !self.description.is_empty() {
            return Some(self.description.clone());
        }
        let events = &task.state().events;
        let kept_it = |e: &&TaskEvent| matches!(e.event_type.as_str(), event::DRIVER_FAILURE | event::ARTIFACT_DOWNLOAD_FAILED);
        let last = events.iter().rev().find(|e| e.fails_task).or_else(|| events.iter().rev().find(kept_it));
        let why = last.map(|e| format!(" ({})", e.display_message)).unwrap_or_default();
        Some(format!("Failed tasks: {name}{why}"))
    }

    /// Handles an event and returns the resulting actions. `jitter` is a random number from 0 to 1000.
    pub fn handle(&mut self, input: Input, now: Timestamp, jitter: u16) -> Vec<Step> {
        let before = (self.status(), self.task_states(), self.health(), self.check_states());
        let mut steps = self.take(input, now, jitter);
        steps.extend(self.settle(now));
        if (self.status(), self.task_states(), self.health(), self.check_states()) != before {
            steps.push(Step::Report);
        }
        steps
    }

    fn take(&mut self, input: Input, now: Timestamp, jitter: u16) -> Vec<Step> {
        match input {
            Input::Prepared if self.phase == Phase::Preparing => {
                self.phase = Phase::Running;
                for (name, task) in &mut self.tasks {
                    let waits = self.order.waits_for(name).map(|what| format!("; waiting for {what}")).unwrap_or_default();
                    task.note(events::setup(now, &format!("Directories and network are ready{waits}")));
                }
            }
            Input::Prepared => {}
            Input::Noted(words) => self.tasks.values_mut().for_each(|task| task.note(events::setup(now, &words))),
            Input::RegistrationFailed(message) => {
                let running = self.tasks.values_mut().filter(|task| task.is_running());
                running.for_each(|task| task.note(events::script_failed(now, &message, false)));
            }
            Input::Fetched => self.tasks.values_mut().for_each(|task| task.note(events::fetched(now))),
            Input::NotFetched { task, error, downloads: true } => self.note(&task, events::download_failed(now, &error)),
            Input::NotFetched { task, error, downloads: false } => self.note(&task, events::driver_failed(now, &error)),
            Input::PrepareFailed(error) => {
                for task in self.tasks.values_mut() {
                    task.setup_failed(&error, now);
                }
                self.description = error;
            }
            Input::Started { task, at } => {
                self.began = self.began.or(Some(at));
                return self.one(&task, |t| t.started(at));
            }
            Input::Told { task, message } => return self.one(&task, |t| t.told(&message, now)),
            Input::StartFailed { task, error, fatal } => {
                return self.ended(&task, now, |t| t.start_failed(events::driver_failed(now, &error), fatal, now, jitter));
            }
            Input::Downloading { task } => self.note(&task, events::downloading_artifacts(now)),
            Input::DownloadFailed { task, error, fatal } => {
                return self.ended(&task, now, |t| t.start_failed(events::download_failed(now, &error), fatal, now, jitter));
            }
            Input::Exited { task, exit } => return self.ended(&task, now, |t| t.exited(&exit, now, jitter)),
            Input::Restart { task, reason } if self.end.is_none() => {
                return self.one(&task, |t| t.restart(&reason, RestartScope::Task, now));
            }
            Input::RestartAtOnce { task, reason } if self.end.is_none() => {
                return self.one(&task, |t| t.restart(&reason, RestartScope::Process, now));
            }
            Input::RestartTasks { tasks, reason } if self.end.is_none() => {
                let scope = self.restart_scope(&tasks);
                return tasks.iter().flat_map(|name| self.one(name, |t| t.restart(&reason, scope, now))).collect();
            }
            Input::RestartAll(reason) if self.can_begin_again() => {
                let names: Vec<String> = self.tasks.keys().cloned().collect();
                let scope = self.restart_scope(&names);
                return names.iter().flat_map(|name| self.one(name, |t| t.restart_in_order(&reason, scope, now))).collect();
            }
            Input::Restart { .. } | Input::RestartAtOnce { .. } | Input::RestartTasks { .. } | Input::RestartAll(_) => {}
            Input::Checked { check, result } => return self.checked(&check, result, now),
            Input::Signaled { task, signal, reason } => self.note(&task, events::signaling(now, &signal, &reason)),
            Input::Token { task, message } => self.note(&task, events::token(now, &message)),
            Input::Template { task, message } => self.note(&task, events::template(now, &message)),
            Input::ScriptEnded { task, message } => self.note(&task, events::script_ended(now, &message)),
            Input::ScriptFailed { task, message, fatal: true } => {
                let why = events::script_failed(now, &message, true);
                return self.one(&task, |t| t.stop("a change_script failed", Some(why), now));
            }
            Input::ScriptFailed { task, message, fatal: false } => self.note(&task, events::script_failed(now, &message, false)),
            Input::Stop { reason } => self.begin_end(Cause::Stopped(reason), now),
            Input::SkipShutdownDelay => return self.skip_shutdown_delay(now),
            Input::CutOff { after } => self.begin_end(Cause::CutOff(after), now),
            Input::DiskExceeded { used_mb, size_mb } => self.begin_end(Cause::DiskExceeded { used_mb, size_mb }, now),
            Input::DiskPressure { used_mb, size_mb } => self.begin_end(Cause::DiskPressure { used_mb, size_mb }, now),
            Input::Updated(alloc) => self.update(&alloc, now),
            Input::Cleaned if self.phase == Phase::Ending => self.phase = Phase::Gone,
            Input::Cleaned => {}
            Input::Tick => {
                // Check the time limit first, so that a timed-out task does not restart.
                let mut steps = self.end_in_time(now);
                for (name, task) in &mut self.tasks {
                    steps.extend(task.tick(now).into_iter().map(|s| lift(name, s)));
                }
                return steps;
            }
        }
        Vec::new()
    }

    /// Whether all tasks that should be running are running, and the service checks pass.
    pub fn is_well(&self) -> bool {
        self.sight() == Sight::Well
    }

    fn checked(&mut self, id: &str, result: CheckResult, now: Timestamp) -> Vec<Step> {
        let Some(check) = self.checks_to_make().into_iter().find(|c| c.id == id) else { return Vec::new() };
        let checked: Vec<String> = match &check.task {
            Some(task) => vec![task.clone()],
            None => self.order.work(&self.tasks).map(|(name, _)| name.clone()).collect(),
        };
        let runs_since = checked.iter().filter_map(|name| self.tasks.get(name)).map(|t| t.state().started_at).max();
        match self.checks.take(id, result, runs_since) {
            Some(why) if self.end.is_none() => checked.iter().flat_map(|name| self.one(name, |t| t.restart_unhealthy(&why, now))).collect(),
            _ => Vec::new(),
        }
    }

    fn restart_scope(&self, restarted: &[String]) -> RestartScope {
        let mut serving = self.order.work(&self.tasks).filter(|(_, task)| task.is_running()).peekable();
        let is_whole = serving.peek().is_some() && serving.all(|(name, _)| restarted.contains(name));
        if is_whole { RestartScope::Group(self.shutdown_delay) } else { RestartScope::Task }
    }

    fn note(&mut self, task: &str, event: TaskEvent) {
        if let Some(task) = self.tasks.get_mut(task).filter(|t| !t.is_dead()) {
            task.note(event);
        }
    }

    /// Applies an in-place update of the job.
    fn update(&mut self, alloc: &Allocation, now: Timestamp) {
        if self.watch.as_ref().is_none_or(|w| !w.is_of(alloc)) {
            self.watch = Watch::over(alloc, now);
        }
        let Some((_, group)) = job_and_group(alloc) else { return };
        self.order = Order::of(Some(group));
        self.checks = self.checks.retuned(group);
        self.shutdown_delay = group.shutdown_delay.unwrap_or_default();
        self.max_run = group.max_run_duration.filter(|m| *m > Nanos::ZERO);
        for task in &group.tasks {
            if let Some(machine) = self.tasks.get_mut(&task.name) {
                machine.retune(task);
            }
        }
    }

    /// Applies `f` to a task whose process exited or failed to start. During shutdown, that counts as a requested stop.
    fn ended(&mut self, name: &str, now: Timestamp, f: impl FnOnce(&mut TaskMachine) -> Vec<TaskStep>) -> Vec<Step> {
        let why = self.end.as_ref().filter(|_| !self.order.is_poststop(name)).map(|e| e.cause.why());
        self.one(name, |task| {
            task.was_asked(why.as_deref(), now);
            f(task)
        })
    }

    /// Derives the next actions from the current task states.
    fn settle(&mut self, now: Timestamp) -> Vec<Step> {
        let mut steps = Vec::new();
        self.checks.look(|check| is_made(check, &self.order, &self.tasks));
        if !matches!(self.phase, Phase::Ending | Phase::Gone) {
            if let Some(cause) = self.cause().or_else(|| self.too_long(now)) {
                self.begin_end(cause, now);
            }
            steps.extend(if self.end.is_some() { self.go_on_ending(now) } else { self.open_gates(now) });
        }
        let sight = self.sight();
        let was_open = self.health().is_none();
        steps.extend(self.watch.as_mut().and_then(|w| w.look(sight, now)).map(Step::WakeAt));
        if was_open && sight == Sight::NotYet && self.health().is_some_and(|health| health.healthy == Some(false)) {
            self.say_unhealthy(now);
        }
        if self.tasks.values().all(TaskMachine::is_dead) && !matches!(self.phase, Phase::Ending | Phase::Gone) {
            self.phase = Phase::Ending;
            steps.push(Step::CleanUp);
        }
        steps
    }

    /// Records in the task events why the allocation was not healthy by its deadline. Nothing else reports the reason.
    fn say_unhealthy(&mut self, now: Timestamp) {
        let waits = self
            .tasks
            .iter()
            .find(|(_, task)| !task.is_running() && !task.is_dead())
            .map(|(name, _)| format!("task {name:?} is not running"));
        let checks = if self.ignores_checks() { None } else { self.checks.failing() };
        let why = waits.or(checks).unwrap_or_else(|| "it did not stay healthy for min_healthy_time".to_owned());
        let words = format!("Not healthy by the healthy_deadline: {why}");
        self.tasks.values_mut().filter(|task| !task.is_dead()).for_each(|task| task.note(events::unhealthy(now, &words)));
    }

    fn sight(&self) -> Sight {
        match self.end.as_ref().map(|e| &e.cause) {
            Some(Cause::Stopped(_)) => Sight::Unwanted,
            Some(_) => Sight::Failed,
            None if self.order.is_well(&self.tasks) && (self.ignores_checks() || self.checks.all_pass()) => Sight::Well,
            None => Sight::NotYet,
        }
    }

    fn ignores_checks(&self) -> bool {
        self.watch.as_ref().is_some_and(|w| !w.asks_checks())
    }

    /// Starts the tasks whose gates are open.
    fn open_gates(&mut self, now: Timestamp) -> Vec<Step> {
        if self.phase != Phase::Running {
            return Vec::new();
        }
        let deadline = self.max_run.and_then(|most| Some(self.began?.plus(most)));
        let mut steps: Vec<Step> = deadline.map(Step::WakeAt).into_iter().collect();
        if self.tasks.values().any(TaskMachine::makes_way) {
            return steps;
        }
        let waiting: Vec<String> = self.tasks.iter().filter(|(_, t)| t.is_waiting()).map(|(n, _)| n.clone()).collect();
        for name in waiting {
            match self.order.gate(&name, &self.tasks, &self.checks, now) {
                Gate::Open => steps.extend(self.one(&name, TaskMachine::begin)),
                Gate::Until(moment) => steps.push(Step::WakeAt(moment)),
                Gate::Closed => {}
            }
        }
        steps
    }

    fn one(&mut self, name: &str, f: impl FnOnce(&mut TaskMachine) -> Vec<TaskStep>) -> Vec<Step> {
        self.tasks.get_mut(name).map(f).unwrap_or_default().into_iter().map(|s| lift(name, s)).collect()
    }
}

/// Whether a check should be running; see [`crate::checks`].
fn is_made(check: &Check, order: &Order, tasks: &Tasks) -> bool {
    match &check.task {
        Some(task) => tasks.get(task).is_some_and(TaskMachine::is_running),
        None => order.is_all_work_running(tasks),
    }
}

fn lift(task: &str, step: TaskStep) -> Step {
    match step {
        TaskStep::Start => Step::Start(task.to_owned()),
        TaskStep::Signal => Step::Signal(task.to_owned()),
        TaskStep::Kill => Step::Kill(task.to_owned()),
        TaskStep::WakeAt(t) => Step::WakeAt(t),
    }
}

fn job_and_group(alloc: &Allocation) -> Option<(&floe_model::Job, &floe_model::TaskGroup)> {
    let job = alloc.job.as_deref()?;
    Some((job, job.group(&alloc.task_group)?))
}
