//! Adds the cause to the exit of a task whose program reported a restriction that it ran into.

use crate::{drivers::wasm_error, fingerprint::IMAGE_DRIVERS, log_files::stderr_tail};
use floe_model::{Allocation, disconnect::group_of};
use floe_node::paths::AllocPaths;
use floe_tasks::Exit;

/// How much of the end of standard error is searched.
const TAIL_BYTES: u64 = 4 << 10;
const SETUID: &str = "a setuid program had no effect: that needs client.images.allow_setuid on the node, and a task without \
                      no-new-privileges or the node's user IDs; or run the task as root";
/// Messages of sudo, BusyBox and s6-overlay, each with its cause. The output itself is never copied, because reading it needs the
/// `read-logs` capability.
const CAUSES: [(&str, &str); 5] = [
    ("The \"no new privileges\" flag is set", SETUID),
    ("must be owned by uid 0 and have the setuid bit set", SETUID),
    ("sudo: effective uid is not 0", SETUID),
    ("must be suid to work properly", SETUID),
    ("can only run as pid 1", "the image's init must be PID 1: set init = false in the task's config"),
];

/// Returns the exit with its cause, if one is known.
pub(crate) async fn add(mut exit: Exit, alloc: &Allocation, task: &str, paths: AllocPaths) -> Exit {
    if !group_of(alloc).and_then(|group| group.task(task)).is_some_and(|task| IMAGE_DRIVERS.contains(&task.driver.as_str())) {
        return wasm_error::add_load_error(exit, alloc, task, paths).await;
    }
    if exit.code > 0 && exit.signal == 0 && exit.error.is_none() {
        let task = task.to_owned();
        let tail = floe_node::spawn_blocking(move || stderr_tail(&paths, &task, TAIL_BYTES)).await;
        let tail = tail.ok().and_then(Result::ok).unwrap_or_default();
        let tail = String::from_utf8_lossy(&tail);
        exit.error = CAUSES.iter().find(|(message, _)| tail.contains(*message)).map(|(_, cause)| (*cause).to_owned());
    }
    exit
}
