//! The state files (records) through which a shim communicates with the agent, across agent restarts. Each is written atomically.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Context, SystemError};
use crate::process::ProcessId;

/// The task spec, written by the agent.
pub(crate) const TASK_FILE: &str = "task.json";
/// The handle for reattaching, written by the shim before it creates anything else.
pub(crate) const HANDLE_FILE: &str = "handle.json";
/// Written by the shim once the task's program is running.
pub(crate) const STARTED_FILE: &str = "started.json";
/// The shim's error log, for when it cannot write the other files.
pub(crate) const SHIM_LOG: &str = "shim.log";
/// Written by the shim when the task has exited or failed to start.
pub(crate) const EXIT_FILE: &str = "exit.json";

/// The space that [`reserve`] allocates.
const RESERVED_BYTES: i64 = 4096;
/// How often [`write_exit`] retries on a full disk.
const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies a task's shim, so that the agent can reattach, even after a restart. The agent stores it, and the shim keeps a copy in its
/// directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskHandle {
    /// Task ID.
    pub id: String,
    /// The shim process.
    pub shim: ProcessId,
    /// The shim's directory.
    pub dir: PathBuf,
    /// The task's cgroup, relative to the hierarchy's root.
    pub cgroup: PathBuf,
}

impl TaskHandle {
    /// Loads the shim's copy of the handle, for an agent that was killed before it stored its own. Returns `None` if there is none.
    ///
    /// # Errors
    /// If the file exists but cannot be read.
    pub fn load(dir: &Path) -> Result<Option<Self>, SystemError> {
        read(&dir.join(HANDLE_FILE))
    }
}

/// Record of a started task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    /// The task's main process, in the host's pid namespace.
    pub task: ProcessId,
    /// The shim process.
    pub shim: ProcessId,
    /// Start time, in nanoseconds since the Unix epoch.
    pub started_at_ns: u64,
}

/// How a task ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatus {
    /// The program's exit code; 0 if a signal killed it.
    pub exit_code: i32,
    /// The signal that killed it, or 0.
    pub signal: i32,
    /// Whether the OOM killer killed one of the task's processes.
    pub oom_killed: bool,
    /// Exit time, in nanoseconds since the Unix epoch.
    pub finished_at_ns: u64,
    /// User-facing reason why the task could not be started or cleaned up.
    pub error: Option<String>,
    /// Whether a failure to start is retryable.
    #[serde(default)]
    pub may_pass: bool,
    /// The cgroup's last counters. Older shims record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<Box<crate::TaskStats>>,
}

impl ExitStatus {
    /// Whether the program ran and exited with code 0.
    pub fn is_success(&self) -> bool {
        self.exit_code == 0 && self.signal == 0 && self.error.is_none()
    }

    /// The status of a task that never ran.
    pub(crate) fn failed_to_start(error: String) -> Self {
        Self { exit_code: -1, finished_at_ns: now_ns(), error: Some(error), ..Self::default() }
    }
}

/// Nanoseconds since the Unix epoch; 0 if the clock is earlier than that.
pub(crate) fn now_ns() -> u64 {
    floe_os::unix_nanos().unsigned_abs()
}

/// Reads a record. Returns `None` if it does not exist.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, SystemError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(SystemError::new(format!("read {}", path.display()), error)),
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(io::Error::from).context(|| format!("parse {}", path.display())),
    }
}

/// Atomically writes a record. Only root can read it, because it may contain secrets.
///
/// There is no fsync: a record describes processes of this boot, which a power loss ends as well. If a power loss discards an exit status,
/// the task counts as lost, exactly as if it had still been running.
pub(crate) fn write<T: Serialize>(path: &Path, record: &T) -> Result<(), SystemError> {
    let attempt = || -> io::Result<()> {
        let (mut file, temporary) = open_temporary(path)?;
        let bytes = serde_json::to_vec(record)?;
        file.write_all(&bytes)?;
        file.set_len(bytes.len() as u64)?;
        fs::rename(&temporary, path)
    };
    attempt().context(|| format!("write {}", path.display()))
}

/// Allocates an inode and a block for the next [`write`] of a small record, so that it succeeds on a full disk.
pub(crate) fn reserve(path: &Path) -> Result<(), SystemError> {
    let attempt = || -> io::Result<()> {
        match nix::fcntl::posix_fallocate(open_temporary(path)?.0, 0, RESERVED_BYTES) {
            Err(Errno::EOPNOTSUPP | Errno::EINVAL) => Ok(()),
            allocated => Ok(allocated?),
        }
    };
    attempt().context(|| format!("reserve disk space for {}", path.display()))
}

/// Writes an exit status. If the disk is full (a copy-on-write file system cannot reserve space), a successful status is retried until
/// there is space, because without the record the task would run again. A failed status is not retried, because stopping that task may be
/// what frees the space.
pub(crate) fn write_exit(path: &Path, status: &ExitStatus) -> Result<(), SystemError> {
    let is_full = |error: &SystemError| matches!(error.io().raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT));
    loop {
        match write(path, status) {
            Err(error) if status.is_success() && is_full(&error) => std::thread::sleep(FULL_DISK_RETRY_INTERVAL),
            written => return written,
        }
    }
}

/// Opens the temporary file for `path`. Does not truncate it, which would release the space that [`reserve`] allocated.
fn open_temporary(path: &Path) -> io::Result<(File, PathBuf)> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&temporary)?;
    Ok((file, temporary.into()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn an_exit_record_without_usage_opens() {
        let old = r#"{"exit_code":3,"signal":0,"oom_killed":false,"finished_at_ns":0,"error":null}"#;
        assert_eq!(serde_json::from_str::<ExitStatus>(old).unwrap(), ExitStatus { exit_code: 3, ..ExitStatus::default() });
    }

    #[test]
    fn records_round_trip_and_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(EXIT_FILE);
        assert_eq!(read::<ExitStatus>(&path).unwrap(), None);
        let status = ExitStatus { exit_code: 3, error: Some("why".into()), ..ExitStatus::default() };
        reserve(&path).unwrap();
        assert_eq!(read::<ExitStatus>(&path).unwrap(), None);
        write(&path, &status).unwrap();
        assert_eq!(read::<ExitStatus>(&path).unwrap(), Some(status));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_damaged_record_is_an_error_that_names_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(EXIT_FILE);
        fs::write(&path, "{").unwrap();
        assert!(read::<ExitStatus>(&path).unwrap_err().to_string().contains("exit.json"));
    }
}
