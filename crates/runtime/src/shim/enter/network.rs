//! Chooses the network namespace of an exec session. An upgrade runs one image's tools against the server in another task.

use std::os::fd::AsFd;
use std::path::Path;

use nix::sched::{CloneFlags, setns};

use crate::enter::NETWORK_ENV;
use crate::error::{Context, SystemError};
use crate::records::{self, STARTED_FILE, Started};

/// Joins the network of another task, if the agent has named one. Otherwise, returns the flag with which to join the task's own.
pub(super) fn join_other() -> Result<CloneFlags, SystemError> {
    let Some(dir) = std::env::var_os(NETWORK_ENV) else { return Ok(CloneFlags::CLONE_NEWNET) };
    let operation = || "enter the other task's network";
    let ended = || SystemError::new(operation(), std::io::Error::other("it has ended"));
    let started: Started = records::read(&Path::new(&dir).join(STARTED_FILE))?.ok_or_else(ended)?;
    let task = started.task.open()?.ok_or_else(ended)?;
    setns(task.as_fd(), CloneFlags::CLONE_NEWNET).context(operation)?;
    Ok(CloneFlags::empty())
}
