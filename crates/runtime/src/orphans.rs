//! Finds and stops the tasks of a node that has lost its state. Never touches the tasks of another agent on the machine.
//!
//! A task whose state files (`handle.json` and others) are gone is found through its shim process: the shim's command line contains the
//! agent's shim directory, and its standard error is a log file in a subdirectory named after the task ID.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::{SIGTERM, kill};
use nix::unistd::Pid;

use crate::cgroup::{Cgroup, KILL_TIMEOUT, TrackedProcesses};
use crate::error::{Context, SystemError, chain};
use crate::process::{self, ProcessId};
use crate::records::{SHIM_LOG, TaskHandle};
use crate::signal::Signal;
use crate::task::{Attached, CleanupReport, reattach};

/// How long tasks have to exit after being signalled. The value is fixed, because their `kill_timeout` was lost with the state.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Sends the configured kill signal to every task that has state files below `root`, and waits up to ten seconds.
/// [`crate::destroy_unknown_tasks`] kills the tasks that remain.
pub fn stop_gracefully(root: &Path) {
    let handles = fs::read_dir(root).into_iter().flatten().flatten().filter_map(|entry| TaskHandle::load(&entry.path()).ok().flatten());
    let mut signalled = Vec::new();
    for handle in handles {
        if let Ok(Attached::Running(task)) = reattach(&handle)
            && task.kill_signal().is_some_and(|signal| task.signal(signal).is_ok())
        {
            signalled.push(task);
        }
    }
    let deadline = Instant::now() + GRACE_PERIOD;
    for task in signalled {
        let _ = task.wait(deadline.saturating_duration_since(Instant::now()));
    }
}

/// Stops the tasks that were started below `root` and whose state files were deleted or moved, except those in `known_ids`. If the files
/// were moved, `is_in_use` reports whether another agent now uses their new shim directory, in which case the task is left running.
///
/// # Errors
/// If `/proc` or the cgroup hierarchies cannot be read.
pub fn stop_orphans(
    root: &Path,
    cgroup_parent: &Path,
    known_ids: &BTreeSet<String>,
    is_in_use: impl Fn(&Path) -> bool,
) -> Result<CleanupReport, SystemError> {
    let pids = fs::read_dir("/proc").context(|| "list processes")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut orphans = Vec::new();
    for (id, shim) in pids.filter_map(|pid| as_orphaned_shim(pid, root, &is_in_use)).filter(|(id, _)| !known_ids.contains(id)) {
        let cgroup = Cgroup::new(cgroup_parent.join(&id))?;
        for pid in cgroup.processes() {
            let _ = kill(Pid::from_raw(pid), SIGTERM);
        }
        orphans.push((id, shim, cgroup));
    }
    let (deadline, mut result) = (Instant::now() + GRACE_PERIOD, CleanupReport::default());
    for (id, shim, cgroup) in orphans {
        match kill_after_deadline(deadline, &shim, &cgroup) {
            Ok(()) => result.destroyed.push(id),
            Err(error) => result.failed.push((id, chain(&error))),
        }
    }
    Ok(result)
}

fn kill_after_deadline(deadline: Instant, shim: &OwnedFd, cgroup: &Cgroup) -> Result<(), SystemError> {
    process::wait_for_exit(shim.as_fd(), deadline.saturating_duration_since(Instant::now()))?;
    cgroup.kill_all(TrackedProcesses::default(), || ())?;
    process::send_signal(shim.as_fd(), Signal::KILL)?;
    process::wait_for_exit(shim.as_fd(), KILL_TIMEOUT)?;
    cgroup.remove()
}

/// Returns the task ID and a pidfd for the shim, if `pid` is an orphaned shim that was started for `root`.
fn as_orphaned_shim(pid: i32, root: &Path, is_in_use: impl Fn(&Path) -> bool) -> Option<(String, OwnedFd)> {
    let proc = Path::new("/proc").join(pid.to_string());
    if fs::read(proc.join("comm")).ok()? != b"floe-shim\n" {
        return None;
    }
    let shim = ProcessId::of(pid).ok()?;
    let command = fs::read(proc.join("cmdline")).ok()?;
    let cmdline_matches = command.split(|byte| *byte == 0).skip(1).take(2).eq([b"shim".as_slice(), root.as_os_str().as_bytes()]);
    // Also check the PID namespace and the user: an agent in a container can have the same path, and any user can imitate a command line.
    let shares_namespace = fs::read_link(proc.join("ns/pid")).ok()? == fs::read_link("/proc/self/ns/pid").ok()?;
    let is_root = fs::read_to_string(proc.join("status")).ok()?.contains("\nUid:\t0\t");
    if !(cmdline_matches && shares_namespace && is_root) {
        return None;
    }
    let (log_path, log) = (fs::read_link(proc.join("fd/2")).ok()?, fs::metadata(proc.join("fd/2")).ok()?);
    // Match only a prefix, because the kernel appends " (deleted)" to the name of a deleted file.
    let dir = log_path.parent().filter(|_| log_path.file_name().is_some_and(|name| name.as_bytes().starts_with(SHIM_LOG.as_bytes())))?;
    let (current_root, id) = (dir.parent()?, dir.file_name()?.to_str()?);
    let is_visible = fs::metadata(&log_path).is_ok_and(|m| (m.dev(), m.ino()) == (log.dev(), log.ino()));
    let was_moved = is_visible && current_root != root && !is_in_use(current_root);
    let was_deleted = log.nlink() == 0 && !dir.exists();
    if was_moved || was_deleted { Some((id.to_owned(), shim.open().ok()??)) } else { None }
}
