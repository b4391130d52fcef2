//! Task event constructors, one per kind, so that each event is always worded the same way.

use crate::task::Exit;
use floe_model::{
    Nanos, TaskEvent, Timestamp,
    alloc::event,
    condition::{CLOSES_DETAIL, Condition, OPENS_DETAIL},
};

/// The start of the driver message of a task that waits for an address of its node. Servers recognize the wait by it.
pub const WAITING_FOR_ADDRESS: &str = "Waiting for an address";
/// The same for an allocation that waits until another has stopped.
pub const WAITING_FOR_EXIT: &str = "Waiting for the exit of";
/// The same for an allocation that waits for a volume whose writer is not stopping.
pub const WAITING_FOR_WRITER: &str = "Waiting for single-writer";

fn base(kind: &str, now: Timestamp, display: String) -> TaskEvent {
    TaskEvent { event_type: kind.to_owned(), time: now.0, display_message: display.clone(), message: display, ..TaskEvent::default() }
}

/// The client received the task.
pub fn received(now: Timestamp) -> TaskEvent {
    base(event::RECEIVED, now, "Task received by client".to_owned())
}

/// The allocation was marked unhealthy. The task may keep running.
pub fn unhealthy(now: Timestamp, reason: &str) -> TaskEvent {
    base(event::ALLOC_UNHEALTHY, now, reason.to_owned())
}

/// A progress message from the task's setup.
pub fn setup(now: Timestamp, message: &str) -> TaskEvent {
    base(event::TASK_SETUP, now, message.to_owned())
}

/// The preparation failed; the task never ran.
pub fn setup_failed(now: Timestamp, error: &str) -> TaskEvent {
    TaskEvent { setup_error: error.to_owned(), fails_task: true, ..base(event::SETUP_FAILURE, now, error.to_owned()) }
}

/// The task's artifacts are being downloaded.
pub fn downloading_artifacts(now: Timestamp) -> TaskEvent {
    base(event::DOWNLOADING_ARTIFACTS, now, "Client is downloading artifacts".to_owned())
}

/// The allocation's images and packages have been prefetched.
pub fn prefetched(now: Timestamp) -> TaskEvent {
    base(event::FETCHED, now, "The allocation's images and packages are on the node".to_owned())
}

/// An artifact could not be downloaded or installed.
pub fn download_failed(now: Timestamp, error: &str) -> TaskEvent {
    TaskEvent { download_error: error.to_owned(), ..base(event::ARTIFACT_DOWNLOAD_FAILED, now, error.to_owned()) }
}

/// A driver's progress message about a starting task.
pub fn driver(now: Timestamp, message: &str) -> TaskEvent {
    TaskEvent { driver_message: message.to_owned(), ..base(event::DRIVER, now, message.to_owned()) }
}

/// The driver could not start the task.
pub fn driver_failed(now: Timestamp, error: &str) -> TaskEvent {
    TaskEvent { driver_error: error.to_owned(), ..base(event::DRIVER_FAILURE, now, error.to_owned()) }
}

/// The task started.
pub fn started(now: Timestamp) -> TaskEvent {
    base(event::STARTED, now, "Task started by client".to_owned())
}

/// The task exited.
pub fn terminated(exit: &Exit) -> TaskEvent {
    let mut display = format!("Exit Code: {}", exit.code);
    if exit.signal != 0 {
        display.push_str(&format!(", Signal: {}", exit.signal));
    }
    if exit.oom_killed {
        display.push_str(", Exit Message: \"OOM Killed\"");
    } else if let Some(error) = &exit.error {
        display.push_str(&format!(", Exit Message: {error:?}"));
    }
    let mut e = base(event::TERMINATED, exit.at, display);
    e.exit_code = i64::from(exit.code);
    e.signal = i64::from(exit.signal);
    e.details.insert("exit_code".to_owned(), exit.code.to_string());
    e.details.insert("signal".to_owned(), exit.signal.to_string());
    e.details.insert("oom_killed".to_owned(), exit.oom_killed.to_string());
    e
}

/// The detail key of the number of kills in an [`out_of_memory`] event.
pub(crate) const OOM_KILLS_DETAIL: &str = "oom_kills";
/// The detail key of the time of the [`out_of_memory`] event that this one replaces.
pub(crate) const PREVIOUS_DETAIL: &str = "previous_time";

/// The detail key of a kill that was not for the task's own limit. Its value is [`NODE_CAUSE`].
pub(crate) const OOM_CAUSE_DETAIL: &str = "oom_cause";
pub(crate) const NODE_CAUSE: &str = "node";

/// Whether the event reports a kill for the node's memory.
pub fn is_node_shortage(event: &TaskEvent) -> bool {
    event.details.get(OOM_CAUSE_DETAIL).is_some_and(|cause| cause == NODE_CAUSE)
}

/// The OOM killer has killed `count` processes since the task started.
pub fn out_of_memory(now: Timestamp, count: u64, previous: Option<Timestamp>) -> TaskEvent {
    let total = if count > 1 { format!(" ({count} since the task started)") } else { String::new() };
    let mut e = base(event::OUT_OF_MEMORY, now, format!("A process was killed for lack of memory{total}"));
    e.details.insert(OOM_KILLS_DETAIL.to_owned(), count.to_string());
    e.details.extend(previous.map(|at| (PREVIOUS_DETAIL.to_owned(), at.0.to_string())));
    e
}

/// The task will be restarted.
pub fn restarting(now: Timestamp, delay: Nanos, reason: &str) -> TaskEvent {
    TaskEvent {
        start_delay: delay.0,
        restart_reason: reason.to_owned(),
        ..base(event::RESTARTING, now, format!("Task restarting in {delay} ({reason})"))
    }
}

/// The task will not be restarted.
pub fn not_restarting(now: Timestamp, reason: &str) -> TaskEvent {
    TaskEvent { restart_reason: reason.to_owned(), fails_task: true, ..base(event::NOT_RESTARTING, now, reason.to_owned()) }
}

/// The reason of a restart that follows a request rather than a failure.
pub const AS_REQUESTED: &str = "as requested";
/// The reason of a restart that was requested through the API.
pub const USER_RESTART: &str = "User requested task to restart";

/// A restart of the task was requested.
pub fn restart_signaled(now: Timestamp, reason: &str) -> TaskEvent {
    TaskEvent { restart_reason: reason.to_owned(), ..base(event::RESTART_SIGNALED, now, reason.to_owned()) }
}

/// The detail key of a restart that counts against the restart policy.
const COUNTED: &str = "counted_by_restart_policy";

/// Marks a restart event as counting against the restart policy.
pub fn counted(mut event: TaskEvent) -> TaskEvent {
    event.details.insert(COUNTED.to_owned(), "true".to_owned());
    event
}

/// Whether the event counts against the restart policy; see [`counted`].
pub fn is_counted(event: &TaskEvent) -> bool {
    event.details.contains_key(COUNTED)
}

/// The task is being sent a signal.
pub fn signaling(now: Timestamp, signal: &str, reason: &str) -> TaskEvent {
    let display = format!("Task being sent signal {signal}: {reason}");
    TaskEvent { task_signal: signal.to_owned(), task_signal_reason: reason.to_owned(), ..base(event::SIGNALING, now, display) }
}

/// The task's templates are waiting for data, or cannot be kept up to date.
pub fn template(now: Timestamp, message: &str) -> TaskEvent {
    base(event::TEMPLATE, now, message.to_owned())
}

/// Opens a condition with this message, or closes it without one.
pub fn condition(now: Timestamp, condition: Condition, message: Option<String>) -> TaskEvent {
    let (kind, recovery) = match condition {
        Condition::MissingKey => (event::TEMPLATE, "The templates have all their keys again"),
        Condition::StaleTemplate => (event::TEMPLATE, "The templates are up to date again"),
        Condition::RenewalFailed => (event::TOKEN, "Tokens and leases are renewed again"),
        Condition::Expired => (event::TOKEN, "The expired tokens and leases were replaced"),
    };
    let detail = if message.is_some() { OPENS_DETAIL } else { CLOSES_DETAIL };
    let details = [(detail.to_owned(), condition.name().to_owned())].into();
    TaskEvent { details, ..base(kind, now, message.unwrap_or_else(|| recovery.to_owned())) }
}

/// A token could not be obtained or renewed.
pub fn token(now: Timestamp, message: &str) -> TaskEvent {
    base(event::TOKEN, now, message.to_owned())
}

/// A template's `change_script` succeeded.
pub fn script_succeeded(now: Timestamp, message: &str) -> TaskEvent {
    base(event::HOOK_MESSAGE, now, message.to_owned())
}

/// A `change_script` or another hook failed. With `fails_task`, the task fails too.
pub fn script_failed(now: Timestamp, message: &str, fails_task: bool) -> TaskEvent {
    TaskEvent { fails_task, ..base(event::HOOK_FAILED, now, message.to_owned()) }
}

/// The task was asked to stop.
pub fn killing(now: Timestamp, timeout: Nanos, reason: &str) -> TaskEvent {
    TaskEvent {
        kill_timeout: timeout,
        kill_reason: reason.to_owned(),
        ..base(event::KILLING, now, format!("Sent interrupt. Waiting {timeout} before force killing ({reason})"))
    }
}

/// The task stopped because it was asked to.
pub fn killed(now: Timestamp) -> TaskEvent {
    base(event::KILLED, now, "Task successfully killed".to_owned())
}

/// Another task of the group failed.
pub fn sibling_failed(now: Timestamp, sibling: &str) -> TaskEvent {
    TaskEvent { failed_sibling: sibling.to_owned(), ..base(event::SIBLING_FAILED, now, format!("Task's sibling {sibling:?} failed")) }
}

/// The group's leader exited, so the group shuts down.
pub fn leader_dead(now: Timestamp, leader: &str) -> TaskEvent {
    base(event::LEADER_DEAD, now, format!("Leader task {leader:?} in group is dead"))
}

/// All main tasks are dead, so the sidecars stop too.
pub fn main_dead(now: Timestamp) -> TaskEvent {
    base(event::MAIN_DEAD, now, "Main tasks in the group are dead".to_owned())
}

/// The task is signalled only after its shutdown delay.
pub fn waiting_for_shutdown_delay(now: Timestamp, delay: Nanos, reason: &str) -> TaskEvent {
    TaskEvent {
        kill_reason: reason.to_owned(),
        ..base(event::WAITING_FOR_SHUTDOWN_DELAY, now, format!("Waiting for shutdown_delay of {delay} before killing the task ({reason})"))
    }
}

/// The task's shutdown delay is skipped.
pub fn skipping_shutdown_delay(now: Timestamp) -> TaskEvent {
    base(event::SKIPPING_SHUTDOWN_DELAY, now, "Skipping shutdown_delay as requested".to_owned())
}

/// The detail key that identifies a [`timed_out`] event.
pub(crate) const TIMEOUT_DETAIL: &str = "max_run_duration";

/// Why a task is not restarted after a start that would fail again. Nomad's clients match this string.
pub(crate) const UNRECOVERABLE: &str = "Error was unrecoverable";

/// The allocation reached its `max_run_duration`. The task does not fail, because the work would then be rescheduled.
pub fn timed_out(now: Timestamp, max: Nanos) -> TaskEvent {
    let details = [(TIMEOUT_DETAIL.to_owned(), max.to_string())].into();
    TaskEvent { details, ..base(event::NOT_RESTARTING, now, format!("The group ran longer than its max_run_duration of {max}")) }
}

/// No server was reachable for `stop_on_client_after`. The task fails, so that it is replaced.
pub fn disconnected(now: Timestamp, after: Nanos) -> TaskEvent {
    let reason = format!("No server was reached for the stop_on_client_after of {after}");
    TaskEvent { fails_task: true, ..base(event::NOT_RESTARTING, now, reason) }
}

/// The allocation exceeds its `ephemeral_disk`, and the task fails. `used_mb` is `None` when it cannot be measured.
pub fn disk_exceeded(now: Timestamp, used_mb: Option<u64>, size_mb: u64) -> TaskEvent {
    let used =
        used_mb.map_or_else(|| "nests directories too deep to be measured".to_owned(), |used| format!("uses {used} MiB of the disk"));
    let message = format!("The allocation {used}, and its ephemeral_disk has {size_mb} MiB: raise its size, or let the tasks write less");
    TaskEvent { fails_task: true, ..base(event::DISK_EXCEEDED, now, message) }
}

/// The node's disk is nearly full, and the allocation is furthest over its reservation; the task fails.
pub fn disk_pressure(now: Timestamp, used_mb: Option<u64>, size_mb: u64) -> TaskEvent {
    let used = used_mb.map_or_else(|| "has too many directories to be measured".to_owned(), |used| format!("uses {used} MiB"));
    let message = format!(
        "The node's disk is nearly full, and this allocation is furthest over its reservation: it {used} and reserves {size_mb} MiB. Set \
         ephemeral_disk.size, move its data to a volume, or free space on the node"
    );
    TaskEvent { fails_task: true, ..base(event::DISK_EXCEEDED, now, message) }
}

/// The task could not be restored after an agent restart or a reboot.
pub fn restore_failed(now: Timestamp, reason: &str) -> TaskEvent {
    TaskEvent { driver_error: reason.to_owned(), ..base(event::RESTORE_FAILED, now, format!("Task could not be restored: {reason}")) }
}
