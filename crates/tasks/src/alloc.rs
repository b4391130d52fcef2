//! One allocation.
//!
//! | phase | on | goes to | steps |
//! |---|---|---|---|
//! | preparing | prepared | running | start of each task whose gate is open |
//! | preparing | prepare failed | ending (failed) | |
//! | running | anything that opens a gate | running | start of the task behind it |
//! | any but gone | all tasks dead | ending | clean up |
//! | ending | cleaned | gone | |
//!
//! A task's gate ([`order`]) opens once. What starts a task again later is its restart policy; only when a new agent finds none of them running (a reboot),
//! and after [`Input::RestartAll`], they wait for their gates again.
//!
//! | hook | starts when | its end | ends with the group in step |
//! |---|---|---|---|
//! | prestart | prepared | must be good, or the group fails | 2 |
//! | prestart, sidecar | prepared | is followed by a restart | 3 |
//! | none (main) | prestart tasks ended well, prestart sidecars run | well (batch): done; else restart | 2, the leader 1 |
//! | poststart | each main task runs, or ended well | must be good, or the group fails | 2 |
//! | poststart, sidecar | as above | is followed by a restart | 3 |
//! | poststop | all others have ended, and one of them ran | must be good, or the group failed | never asked to |
//!
//! A wait of `after` comes on top. `started`: it runs, or ended well; `healthy`: it has been running, and the checks of its services have passed, for
//! the update's `min_healthy_time` on end, or it ended well; `exited`: it ended well.
//!
//! The group's end begins once, with the first of these, and then its tasks end step by step, each step when the one before is over:
//!
//! | cause | the others are told | the allocation |
//! |---|---|---|
//! | the servers stop it, or the agent ends | the reason | complete, unless a task had failed |
//! | its leader ended | Leader Task Dead | complete, or failed with the leader |
//! | a task failed for good | Sibling Task Failed | failed |
//! | it ran for `max_run_duration` | Not Restarting | complete |
//! | it takes more of the disk than its `ephemeral_disk` | Disk Resources Exceeded | failed |
//! | its node had no servers for `stop_on_client_after` | Not Restarting | failed |
//! | nothing is left but sidecars | Main Tasks Dead | complete |
//!
//! From then on no end is a failure and nothing is started again; but for poststop tasks, which come after the last step. Before the first step the
//! group's `shutdown_delay` passes, where a main task runs. The allocation runs until its last task has ended, and only then is failed or complete.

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

/// Something that happened.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Folders, network and files are there.
    Prepared,
    /// They could not be made.
    PrepareFailed(String),
    /// Something that is worth knowing happened while they were made.
    Noted(String),
    /// A service could not be registered in Consul. It is retried.
    RegistrationFailed(String),
    /// What the tasks run is on the node, and the allocation that this one replaces may stop.
    Fetched,
    /// What a task runs could not be fetched yet.
    NotFetched {
        /// The task.
        task: String,
        /// Why, and what to do.
        error: String,
        /// It is artifacts.
        downloads: bool,
    },
    /// A task's process runs.
    Started {
        /// The task.
        task: String,
        /// Since when.
        at: Timestamp,
    },
    /// The driver has something to tell about a task that is starting.
    Told {
        /// The task.
        task: String,
        /// What.
        message: String,
    },
    /// A task could not be started.
    StartFailed {
        /// The task.
        task: String,
        /// Why, and what to do.
        error: String,
        /// Another try would fail alike.
        fatal: bool,
    },
    /// The artifacts of a task that is starting are being downloaded.
    Downloading {
        /// The task.
        task: String,
    },
    /// They could not be, and so the task could not be started.
    DownloadFailed {
        /// The task.
        task: String,
        /// Why, and what to do.
        error: String,
        /// Another try would fail alike.
        fatal: bool,
    },
    /// A task's process ended.
    Exited {
        /// The task.
        task: String,
        /// How.
        exit: Exit,
    },
    /// Somebody wants a task started anew.
    Restart {
        /// The task.
        task: String,
        /// Why, for the events.
        reason: String,
    },
    /// As [`Input::Restart`], without early deregistration or shutdown delay. It is for a task whose templates read services: tasks that list
    /// each other would otherwise restart each other without end.
    RestartAtOnce {
        /// The task.
        task: String,
        /// Why, for the events.
        reason: String,
    },
    /// An operator restarts these tasks. If that leaves no main task running, the group's services are deregistered meanwhile.
    RestartTasks {
        /// The tasks.
        tasks: Vec<String>,
        /// Why, for the events.
        reason: String,
    },
    /// Somebody wants the group to begin again, with the tasks that have ended; why, for the events.
    RestartAll(String),
    /// A check was made.
    Checked {
        /// Which.
        check: String,
        /// What came of it.
        result: CheckResult,
    },
    /// Somebody sends a task a signal: the driver does, this is for the events.
    Signaled {
        /// The task.
        task: String,
        /// The signal's name.
        signal: String,
        /// Why, for the events.
        reason: String,
    },
    /// A token of the task could not be obtained or renewed.
    Token {
        /// The task.
        task: String,
        /// The cause.
        message: String,
    },
    /// There is something to tell about the templates of a task.
    Template {
        /// The task.
        task: String,
        /// What.
        message: String,
    },
    /// A script that a changed template asked for ended in a task.
    ScriptEnded {
        /// The task.
        task: String,
        /// Which, and how.
        message: String,
    },
    /// It failed.
    ScriptFailed {
        /// The task.
        task: String,
        /// Which, and how.
        message: String,
        /// The task fails with it.
        fatal: bool,
    },
    /// The servers (or the agent's end) want it stopped.
    Stop {
        /// Why, for the events.
        reason: String,
    },
    /// It is to stop without its shutdown delays, and without the rest of one that has begun.
    SkipShutdownDelay,
    /// The node has had no servers for this long, and its job wants it ended then.
    CutOff {
        /// How long it may be without.
        after: Nanos,
    },
    /// The allocation takes more of the disk than its group asked for.
    DiskExceeded {
        /// What was found, in mebibytes; `None` when it cannot be measured.
        used_mb: Option<u64>,
        /// What the group asked for.
        size_mb: u64,
    },
    /// The node's disk is nearly full, and this allocation is furthest over its reservation.
    DiskPressure {
        /// Its usage in mebibytes; `None` when it cannot be measured.
        used_mb: Option<u64>,
        /// Its reservation.
        size_mb: u64,
    },
    /// A newer version of the allocation that needs no new processes.
    Updated(Box<Allocation>),
    /// What `CleanUp` asked for is done.
    Cleaned,
    /// A moment that was asked for came, or any other.
    Tick,
}

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Start a task: render its templates, then run it.
    Start(String),
    /// Start a task that must not run beside the others: the status is written down first, so that no agent starts them again.
    StartAfterAll(String),
    /// Send a task its kill signal.
    Signal(String),
    /// End a task by force.
    Kill(String),
    /// Remove its network and mounts; the folders stay until the servers forget it.
    CleanUp,
    /// Save and report the status: it changed.
    Report,
    /// Send `Tick` at this moment.
    WakeAt(Timestamp),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Preparing,
    Running,
    Ending,
    Gone,
}

/// See the module.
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
    /// An allocation that was just received. Its job must have its group; one without tasks ends at once.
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

    /// True while folders and network must still be made: the driver prepares and sends `Prepared`.
    pub fn is_preparing(&self) -> bool {
        self.phase == Phase::Preparing
    }
    /// True when nothing is left to do.
    pub fn is_gone(&self) -> bool {
        self.phase == Phase::Gone
    }
    /// True while a task may have a process.
    pub fn may_have_processes(&self) -> bool {
        self.tasks.values().any(TaskMachine::may_have_process)
    }
    /// The tasks whose processes run, and whom nobody has asked to stop.
    pub fn running(&self) -> impl Iterator<Item = &str> {
        self.tasks.iter().filter(|(_, task)| task.is_running()).map(|(name, _)| name.as_str())
    }
    /// The tasks that wait for the moment that their restart policy named.
    pub fn backing_off(&self) -> impl Iterator<Item = &str> {
        self.tasks.iter().filter(|(_, task)| task.is_backing_off()).map(|(name, _)| name.as_str())
    }
    /// Whether [`Input::RestartAll`] is acted on: not while the group ends, or a start is under way that would come out of its order.
    pub fn can_begin_again(&self) -> bool {
        self.end.is_none() && self.tasks.values().all(|task| task.is_running() || !task.may_have_process())
    }
    /// How often a task was started again, or is about to be.
    pub fn restarts(&self, task: &str) -> u64 {
        self.tasks.get(task).map_or(0, |t| t.state().restarts)
    }
    /// Whether a process of a task ran, in this start or in one before.
    pub fn has_run(&self, task: &str) -> bool {
        self.tasks.get(task).is_some_and(TaskMachine::has_run)
    }
    /// Where each task stands.
    pub fn task_states(&self) -> BTreeMap<String, TaskState> {
        self.tasks.iter().map(|(n, t)| (n.clone(), t.state().clone())).collect()
    }
    /// The health that was decided, if the allocation belongs to a deployment.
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
    /// The checks that are to be made at present, again and again.
    pub fn checks_to_make(&self) -> Vec<Arc<Check>> {
        self.checks.results().map(|(check, _)| check).filter(|check| is_made(check, &self.order, &self.tasks)).cloned().collect()
    }
    /// All checks, and what they came to last; nothing for one that was not made since its task runs.
    pub fn check_results(&self) -> impl Iterator<Item = (&Arc<Check>, Option<&CheckResult>)> {
        self.checks.results()
    }

    /// Where the allocation stands, and the same in words. It is over when its last task has ended, and not before: what its tasks hold is held
    /// until then, and what its poststop tasks come to is still to be heard.
    pub fn status(&self) -> (AllocClientStatus, String) {
        let any = |f: fn(&TaskMachine) -> bool| self.tasks.values().any(f);
        if any(|t| !t.is_dead()) {
            let stopping = self.end.as_ref().map(|e| format!("Tasks are stopping: {}", e.cause.why()));
            if any(|t| t.state().state == TaskPhase::Running) {
                return (AllocClientStatus::Running, stopping.unwrap_or_else(|| "Tasks are running".to_owned()));
            }
            // A task that waits for its restart ran before: the allocation runs. So does one between two of its tasks.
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

    /// Whether a main task was killed, other than for the end of the group's leader. After a restart of the agent, only the events tell.
    fn is_work_killed(&self) -> bool {
        let has = |task: &TaskMachine, kind: &str| task.state().events.iter().any(|e| e.event_type == kind);
        self.order.work(&self.tasks).any(|(_, task)| has(task, event::KILLED) && !has(task, event::LEADER_DEAD))
    }

    /// What failed first, and why.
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

    /// Something happened. `jitter` is drawn by the caller, from 0 to 1000.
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
                // Whose time is over must not start again first.
                let mut steps = self.end_in_time(now);
                for (name, task) in &mut self.tasks {
                    steps.extend(task.tick(now).into_iter().map(|s| lift(name, s)));
                }
                return steps;
            }
        }
        Vec::new()
    }

    /// A check of a task that does not run any more says nothing.
    /// True while all that should run runs, and the checks of its services pass.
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

    /// What a newer version of the job changes without new processes. Hooks and waits are not among it.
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

    /// A task's process is no more, or never came to be. Once the group ends that is what was asked for.
    fn ended(&mut self, name: &str, now: Timestamp, f: impl FnOnce(&mut TaskMachine) -> Vec<TaskStep>) -> Vec<Step> {
        let why = self.end.as_ref().filter(|_| !self.order.is_poststop(name)).map(|e| e.cause.why());
        self.one(name, |task| {
            task.was_asked(why.as_deref(), now);
            f(task)
        })
    }

    /// What follows from where the tasks are now.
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

    /// What kept the allocation from being healthy in time, for the events of its tasks: nothing else tells it.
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

    /// Starts what waits for nothing any more.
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

/// See [`crate::checks`].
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
