//! Locates the host executables that tasks run, and checks that tasks can see them.

use floe_node::subprocess::{RunOptions, run};
use floe_runtime::default_host_view;
use nix::sys::signal::Signal;
use std::{
    fs, io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::process::Command;

/// The output limit for a version query, and the signal that kills it when the query is cancelled.
const RUN_OPTIONS: RunOptions = RunOptions { max_stdout_bytes: 16 << 10, kill_signal: Signal::SIGKILL };

/// A host executable, with symlinks resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Executable {
    /// The canonical path on the host.
    pub(super) host: PathBuf,
    /// Inode and modification time, to detect replacement by an update.
    identity: (u64, i64, i64),
}

impl Executable {
    /// Finds the first executable with this name in the agent's PATH.
    pub(super) fn find(name: &str) -> Option<Self> {
        path_dirs().into_iter().find_map(|dir| Self::from_path(&dir.join(name)).ok())
    }

    /// The sorted names of all executables in PATH with this prefix.
    pub(super) fn list(prefix: &str) -> Vec<String> {
        let entries = path_dirs().into_iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
        // The name comes first: a node without qemu would otherwise resolve every program's links in each scan.
        let named = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(prefix.as_bytes()));
        let executables = named.filter(|entry| Self::from_path(&entry.path()).is_ok());
        let mut names: Vec<String> = executables.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names.dedup();
        names
    }

    fn from_path(path: &Path) -> io::Result<Self> {
        let host = path.canonicalize()?;
        let metadata = fs::metadata(&host)?;
        if !metadata.is_file() || metadata.permissions().mode() & 0o111 == 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(Self { host, identity: (metadata.ino(), metadata.mtime(), metadata.mtime_nsec()) })
    }
}

fn path_dirs() -> Vec<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).filter(|dir| dir.is_absolute()).collect()
}

/// Whether a containerized task sees this host path at the same location.
pub(super) fn is_visible(path: &Path) -> bool {
    default_host_view().iter().any(|entry| entry.host == entry.container && path.starts_with(&entry.host))
}

/// Returns the executable if tasks can see it.
///
/// # Errors
/// If tasks cannot see it. The message has its path, and says where to install `name` instead.
pub(super) fn require_visible(executable: Executable, name: &str) -> Result<Executable, String> {
    if is_visible(&executable.host) {
        return Ok(executable);
    }
    Err(format!("{} is not visible to tasks: install {name} in /usr", executable.host.display()))
}

/// Runs a short-lived command and returns its stdout followed by its stderr, or a description of the failure.
pub(super) async fn output(command: Command, timeout: Duration) -> Result<String, String> {
    match tokio::time::timeout(timeout, run(command, RUN_OPTIONS, |_| {})).await {
        Err(_) => Err(format!("it did not respond within {} s", timeout.as_secs())),
        Ok(Err(error)) => Err(floe_errors::chain(&error)),
        Ok(Ok(result)) if !result.success => Err(format!("it failed: {}", result.stderr.trim())),
        Ok(Ok(result)) => Ok(format!("{}{}", result.stdout.unwrap_or_default(), result.stderr)),
    }
}
