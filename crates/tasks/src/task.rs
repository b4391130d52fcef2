//! The task state machine.
//!
//! | phase | on | goes to | actions |
//! |---|---|---|---|
//! | waiting | `start` | starting | start |
//! | starting | started | running | |
//! | starting | start failed | backoff or dead (restart policy) | wake |
//! | running | exited | backoff or dead (restart policy) | wake |
//! | backoff | timer | starting | start |
//! | backoff or restarting, during a group restart | any event that would otherwise start it | waiting | |
//! | waiting, backoff | `stop` | dead | |
//! | running | `stop`, with a shutdown delay | delaying | wake at the delay's end |
//! | starting, running; delaying once the delay has elapsed or is skipped | `stop` | stopping | signal, wake at the kill timeout |
//! | stopping | timer | stopping (forced) | kill |
//! | running | `restart` | restarting | after the shutdown delay: signal, wake at the kill timeout |
//! | restarting | timer | restarting (forced) | kill |
//! | restarting | exited | starting, regardless of the restart policy | start |
//! | restarting | `stop` | stopping | wake at the kill timeout |
//! | backoff | `restart` | starting | start |
//! | delaying, stopping | exited, start failed | dead | |
//! | starting, running; backoff | `pause` | restarting, as in a group restart; waiting | signal, wake at the kill timeout |
//! | dead | `restart_in_order` | waiting | |
//! | dead | anything else | dead | |
//!
//! [`crate::alloc`] decides when a task starts and stops, from the states of all tasks in the group. A waiting task starts when its start
//! condition is met: its lifecycle hook and its `after` blocks.

mod oom;
mod pull;
mod recover;

use crate::{
    events,
    restart::{OnSuccess, Tracker, Verdict},
};
use floe_model::{
    JobType, Nanos, Task, TaskEvent, TaskState, Timestamp,
    alloc::{DEREGISTERS_DETAIL, GROUP_RESTART_DETAIL, TaskPhase},
};
pub use oom::{NodeShortage, OomKills};
pub use recover::Recovered;

/// The delay after a failed start that the restart policy does not cover.
const START_RETRY_DELAY: Nanos = Nanos::from_secs(10);

/// A task's exit status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exit {
    /// The exit code; 128 + signal if a signal killed it.
    pub code: i32,
    /// The signal, or zero.
    pub signal: i32,
    /// Whether the OOM killer killed any of its processes.
    pub oom_killed: bool,
    /// Set if the last such kill was for the node's memory, and not for the task's limit.
    pub node_shortage: Option<NodeShortage>,
    /// The exit time.
    pub at: Timestamp,
    /// An error that accompanied the exit.
    pub error: Option<String>,
}

impl Exit {
    /// Whether the task exited by itself with code zero.
    pub fn is_success(&self) -> bool {
        self.code == 0 && self.signal == 0 && self.error.is_none()
    }
}

/// An action for the runner to execute on a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskAction {
    /// Render templates and start it.
    Start,
    /// Send its kill signal.
    Signal,
    /// Kill it and all its child processes.
    Kill,
    /// Call `tick` again at this time.
    WakeAt(Timestamp),
}

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    Waiting,
    Starting,
    Running,
    Backoff {
        until: Timestamp,
    },
    Delaying {
        until: Timestamp,
        reason: String,
    },
    Stopping {
        kill_at: Timestamp,
        forced: bool,
    },
    /// Stopping in order to start again. With `is_counted`, the restart policy decides what follows the exit.
    Restarting {
        /// The end of the shutdown delay, while that is in progress.
        signal_at: Option<Timestamp>,
        kill_at: Timestamp,
        forced: bool,
        is_counted: bool,
    },
    Dead,
}

/// How much of its group a restart takes down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartScope {
    /// The task is signalled at once, and its services stay registered until it exits.
    Process,
    /// The task's services are deregistered, and its shutdown delay passes. The group's services stay registered.
    Task,
    /// The group's services are deregistered too, and this shutdown delay passes before the task's own.
    Group(Nanos),
}

/// The state machine of one task.
#[derive(Clone, Debug)]
pub struct TaskMachine {
    phase: Phase,
    state: TaskState,
    tracker: Tracker,
    kill_timeout: Nanos,
    shutdown_delay: Nanos,
    /// Whether the next start waits for the task's start condition, as the first one did, because the other tasks may have exited too.
    awaits_start_condition: bool,
    /// Whether it is a Compose service whose restart policy covers only its own exits, and not reboots or failed starts.
    pub(crate) may_exit: bool,
    pub(crate) has_failed_prefetch: bool,
    memory_limit: Option<(&'static str, i64)>,
}

impl TaskMachine {
    /// Creates the machine for a newly received task.
    pub fn new(task: &Task, job_type: JobType, now: Timestamp) -> Self {
        let mut state = TaskState::default();
        state.push_event(events::received(now));
        TaskMachine {
            phase: Phase::Waiting,
            state,
            tracker: Tracker::new(task.restart_policy.as_ref(), OnSuccess::of(task, job_type)),
            kill_timeout: task.kill_timeout(),
            shutdown_delay: task.shutdown_delay,
            awaits_start_condition: false,
            has_failed_prefetch: false,
            memory_limit: oom::memory_limit(task),
            may_exit: !job_type.is_batch() && floe_model::container::compose::may_exit(task),
        }
    }

    /// Applies a newer job version's restart policy, kill timeout and shutdown delay. The restart count is kept.
    pub fn update(&mut self, task: &Task) {
        self.tracker = self.tracker.with_policy(task.restart_policy.as_ref());
        self.kill_timeout = task.kill_timeout();
        self.shutdown_delay = task.shutdown_delay;
    }

    /// The task's state, as it is reported.
    pub fn state(&self) -> &TaskState {
        &self.state
    }
    /// Appends a task event.
    pub fn add_event(&mut self, event: TaskEvent) {
        self.state.push_event(event);
    }
    /// Whether it is waiting for its start condition.
    pub fn is_waiting(&self) -> bool {
        self.phase == Phase::Waiting
    }
    /// Whether it has ended permanently.
    pub fn is_dead(&self) -> bool {
        self.phase == Phase::Dead
    }
    /// Whether it is dead and has failed.
    pub fn has_failed(&self) -> bool {
        self.is_dead() && self.state.failed
    }
    /// Whether it ran, and is dead without having failed.
    pub fn has_succeeded(&self) -> bool {
        self.is_dead() && self.has_run() && !self.state.failed
    }
    /// Whether it has ever had a process.
    pub fn has_run(&self) -> bool {
        !self.state.started_at.is_never()
    }
    /// Whether it is running and has not been asked to stop.
    pub fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }
    /// Whether it is waiting out its restart delay.
    pub fn is_backing_off(&self) -> bool {
        matches!(self.phase, Phase::Backoff { .. })
    }
    /// Whether it is stopping as part of a group restart.
    pub fn is_in_group_restart(&self) -> bool {
        self.awaits_start_condition && matches!(self.phase, Phase::Restarting { .. })
    }
    /// Whether it has a shutdown delay.
    pub fn has_shutdown_delay(&self) -> bool {
        self.shutdown_delay > Nanos::ZERO
    }
    /// Whether it may have a process.
    pub fn may_have_process(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Running | Phase::Delaying { .. } | Phase::Stopping { .. } | Phase::Restarting { .. })
    }

    /// Starts a waiting task whose start condition is met.
    pub fn start(&mut self) -> Vec<TaskAction> {
        if self.phase != Phase::Waiting {
            return Vec::new();
        }
        self.phase = Phase::Starting;
        vec![TaskAction::Start]
    }

    /// Records that the process has started.
    pub fn started(&mut self, at: Timestamp) -> Vec<TaskAction> {
        match self.phase {
            Phase::Starting => {
                self.phase = Phase::Running;
                self.state.state = TaskPhase::Running;
                self.state.started_at = at;
                self.state.push_event(events::started(at));
                Vec::new()
            }
            // The stop came before the process existed, so the signal is sent (again) now. The task still counts as having run.
            Phase::Stopping { forced, .. } | Phase::Restarting { forced, .. } => {
                self.state.state = TaskPhase::Running;
                self.state.started_at = at;
                if forced { vec![TaskAction::Kill] } else { vec![TaskAction::Signal] }
            }
            _ => Vec::new(),
        }
    }

    /// Records a driver's progress message, if the task has not started yet.
    pub fn driver_message(&mut self, message: &str, now: Timestamp) -> Vec<TaskAction> {
        if matches!(self.phase, Phase::Waiting | Phase::Starting) {
            self.state.push_event(events::driver(now, message));
        }
        Vec::new()
    }

    /// Records a failed start with its task event. `fatal` means that a retry would fail the same way.
    pub fn start_failed(&mut self, event: TaskEvent, fatal: bool, now: Timestamp, jitter: u16) -> Vec<TaskAction> {
        match self.phase {
            Phase::Starting if fatal => {
                self.state.push_event(event);
                self.state.push_event(events::not_restarting(now, events::UNRECOVERABLE));
                self.fail(now);
                Vec::new()
            }
            Phase::Starting if self.may_exit && self.has_run() => {
                self.state.push_event(event);
                self.follow(Verdict::Restart { delay: START_RETRY_DELAY, reason: crate::restart::WITHIN_POLICY.to_owned() }, now)
            }
            Phase::Starting => {
                self.state.push_event(event);
                self.apply_restart_policy(false, now, jitter)
            }
            // A pause has cancelled the launch.
            Phase::Restarting { .. } => self.start_again(),
            Phase::Stopping { .. } => {
                self.mark_dead(now);
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// Fails a task that never ran because preparation failed.
    pub fn setup_failed(&mut self, error: &str, now: Timestamp) {
        if self.phase == Phase::Waiting {
            self.state.push_event(events::setup_failed(now, error));
            self.fail(now);
        }
    }

    /// Records that the process has exited.
    pub fn exited(&mut self, exit: &Exit, now: Timestamp, jitter: u16) -> Vec<TaskAction> {
        let exit = &self.attribute_oom_kill(exit);
        match self.phase {
            Phase::Running | Phase::Starting => {
                self.record_exit(exit);
                self.apply_restart_policy(exit.is_success(), now, jitter)
            }
            Phase::Restarting { is_counted: true, .. } => {
                self.record_exit(exit);
                self.apply_restart_policy(false, now, jitter)
            }
            Phase::Restarting { .. } => {
                self.record_exit(exit);
                self.restart_as_requested(now)
            }
            Phase::Delaying { .. } | Phase::Stopping { .. } => {
                self.record_exit(exit);
                self.state.push_event(events::killed(now));
                self.mark_dead(now);
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    fn apply_restart_policy(&mut self, success: bool, now: Timestamp, jitter: u16) -> Vec<TaskAction> {
        let verdict = self.tracker.record_exit(success, now, jitter);
        self.follow(verdict, now)
    }

    fn follow(&mut self, verdict: Verdict, now: Timestamp) -> Vec<TaskAction> {
        match verdict {
            Verdict::Done => {
                self.mark_dead(now);
                Vec::new()
            }
            Verdict::Restart { delay, reason } => {
                let until = now.plus(delay);
                self.phase = Phase::Backoff { until };
                self.state.state = TaskPhase::Pending;
                self.state.restarts += 1;
                self.state.last_restart = now;
                self.state.push_event(events::restarting(now, delay, &reason));
                vec![TaskAction::WakeAt(until)]
            }
            Verdict::Fail { reason } => {
                self.state.push_event(events::not_restarting(now, &reason));
                self.fail(now);
                Vec::new()
            }
        }
    }

    fn restart_as_requested(&mut self, now: Timestamp) -> Vec<TaskAction> {
        self.state.push_event(events::restarting(now, Nanos::ZERO, events::AS_REQUESTED));
        self.state.state = TaskPhase::Pending;
        self.state.restarts += 1;
        self.state.last_restart = now;
        self.start_again()
    }

    fn start_again(&mut self) -> Vec<TaskAction> {
        self.phase = Phase::Waiting;
        if std::mem::take(&mut self.awaits_start_condition) { Vec::new() } else { self.start() }
    }

    /// Restarts the task on request, which does not count against its restart policy. A task in backoff starts at once. One that is
    /// waiting, starting or stopping is left alone.
    pub fn restart(&mut self, reason: &str, scope: RestartScope, now: Timestamp) -> Vec<TaskAction> {
        match self.phase {
            Phase::Running => {
                let (mut event, mut signal_at) = (events::restart_signaled(now, reason), now);
                if scope != RestartScope::Process {
                    event.details.insert(DEREGISTERS_DETAIL.to_owned(), "true".to_owned());
                    signal_at = signal_at.plus(self.shutdown_delay);
                }
                if let RestartScope::Group(delay) = scope {
                    event.details.insert(GROUP_RESTART_DETAIL.to_owned(), "true".to_owned());
                    signal_at = signal_at.plus(delay);
                }
                self.state.push_event(event);
                if signal_at > now {
                    self.state.push_event(events::waiting_for_shutdown_delay(now, signal_at.since(now), reason));
                }
                let kill_at = signal_at.plus(self.kill_timeout);
                self.phase = Phase::Restarting { signal_at: Some(signal_at), kill_at, forced: false, is_counted: false };
                self.tick(now)
            }
            // Start at once. The restart was already counted and reported at the exit.
            Phase::Backoff { .. } => {
                self.state.push_event(events::restart_signaled(now, reason));
                self.start_again()
            }
            _ => Vec::new(),
        }
    }

    /// Like [`TaskMachine::restart`], for a group restart: dead tasks restart too, and each waits for its start condition.
    pub fn restart_in_order(&mut self, reason: &str, scope: RestartScope, now: Timestamp) -> Vec<TaskAction> {
        self.awaits_start_condition = !matches!(self.phase, Phase::Waiting | Phase::Starting);
        if !self.is_dead() {
            return self.restart(reason, scope, now);
        }
        self.state.push_event(events::restart_signaled(now, reason));
        self.state.finished_at = Timestamp::default();
        self.restart_as_requested(now)
    }

    /// Stops the task, which then waits for its start condition. This does not count against its restart policy.
    pub fn pause(&mut self, reason: &str, scope: RestartScope, now: Timestamp) -> Vec<TaskAction> {
        match self.phase {
            Phase::Running | Phase::Restarting { .. } | Phase::Backoff { .. } => self.restart_in_order(reason, scope, now),
            Phase::Starting => {
                self.awaits_start_condition = true;
                self.phase = Phase::Restarting { signal_at: Some(now), kill_at: now, forced: false, is_counted: false };
                self.tick(now)
            }
            _ => Vec::new(),
        }
    }

    /// Stops a running but unhealthy task, and treats the exit as a failure under its restart policy.
    pub fn restart_unhealthy(&mut self, reason: &str, now: Timestamp) -> Vec<TaskAction> {
        if self.phase != Phase::Running {
            return Vec::new();
        }
        let kill_at = now.plus(self.kill_timeout);
        self.state.push_event(events::counted(events::restart_signaled(now, reason)));
        self.phase = Phase::Restarting { signal_at: None, kill_at, forced: false, is_counted: true };
        vec![TaskAction::Signal, TaskAction::WakeAt(kill_at)]
    }

    fn fail(&mut self, now: Timestamp) {
        self.state.failed = true;
        self.mark_dead(now);
    }

    fn mark_dead(&mut self, now: Timestamp) {
        self.phase = Phase::Dead;
        self.state.state = TaskPhase::Dead;
        self.state.finished_at = now;
    }

    /// Stops the task after its shutdown delay. `cause` is an event to record first, and `reason` goes into the kill events.
    pub fn stop(&mut self, reason: &str, cause: Option<TaskEvent>, now: Timestamp) -> Vec<TaskAction> {
        if matches!(self.phase, Phase::Delaying { .. } | Phase::Stopping { .. } | Phase::Dead) {
            return Vec::new();
        }
        self.state.failed |= cause.as_ref().is_some_and(|c| c.fails_task);
        cause.into_iter().for_each(|c| self.state.push_event(c));
        match self.phase {
            Phase::Running if self.shutdown_delay > Nanos::ZERO => {
                let until = now.plus(self.shutdown_delay);
                self.state.push_event(events::waiting_for_shutdown_delay(now, self.shutdown_delay, reason));
                self.phase = Phase::Delaying { until, reason: reason.to_owned() };
                vec![TaskAction::WakeAt(until)]
            }
            Phase::Starting | Phase::Running => self.kill(reason, now),
            Phase::Restarting { signal_at: Some(until), .. } => {
                self.phase = Phase::Delaying { until, reason: reason.to_owned() };
                self.tick(now)
            }
            // The task was already signalled, so keep its kill deadline.
            Phase::Restarting { kill_at, forced, .. } => {
                self.state.push_event(events::killing(now, self.kill_timeout, reason));
                self.phase = Phase::Stopping { kill_at, forced };
                if forced { Vec::new() } else { vec![TaskAction::WakeAt(kill_at)] }
            }
            _ => {
                self.state.push_event(events::killed(now));
                self.mark_dead(now);
                Vec::new()
            }
        }
    }

    /// Skips the shutdown delay, even if it has started.
    pub fn skip_shutdown_delay(&mut self, now: Timestamp) -> Vec<TaskAction> {
        self.shutdown_delay = Nanos::ZERO;
        if let Phase::Delaying { until, .. } | Phase::Restarting { signal_at: Some(until), .. } = &mut self.phase {
            *until = now;
        }
        self.tick(now)
    }

    fn kill(&mut self, reason: &str, now: Timestamp) -> Vec<TaskAction> {
        let kill_at = now.plus(self.kill_timeout);
        self.phase = Phase::Stopping { kill_at, forced: false };
        self.state.push_event(events::killing(now, self.kill_timeout, reason));
        vec![TaskAction::Signal, TaskAction::WakeAt(kill_at)]
    }

    /// Fires any timer that is due.
    pub fn tick(&mut self, now: Timestamp) -> Vec<TaskAction> {
        match &self.phase {
            Phase::Backoff { until } if *until <= now => self.start_again(),
            Phase::Delaying { until, reason } if *until <= now => {
                let reason = reason.clone();
                self.kill(&reason, now)
            }
            Phase::Restarting { signal_at: Some(until), is_counted, .. } if *until <= now => {
                let kill_at = now.plus(self.kill_timeout);
                self.phase = Phase::Restarting { signal_at: None, kill_at, forced: false, is_counted: *is_counted };
                vec![TaskAction::Signal, TaskAction::WakeAt(kill_at)]
            }
            Phase::Backoff { until } | Phase::Delaying { until, .. } | Phase::Restarting { signal_at: Some(until), .. } => {
                vec![TaskAction::WakeAt(*until)]
            }
            Phase::Stopping { kill_at, forced: false } if *kill_at <= now => {
                self.phase = Phase::Stopping { kill_at: *kill_at, forced: true };
                vec![TaskAction::Kill]
            }
            Phase::Restarting { kill_at, forced: false, is_counted, .. } if *kill_at <= now => {
                self.phase = Phase::Restarting { signal_at: None, kill_at: *kill_at, forced: true, is_counted: *is_counted };
                vec![TaskAction::Kill]
            }
            Phase::Stopping { kill_at, forced: false } | Phase::Restarting { kill_at, forced: false, .. } => {
                vec![TaskAction::WakeAt(*kill_at)]
            }
            _ => Vec::new(),
        }
    }
}
