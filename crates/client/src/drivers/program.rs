//! Locates the host executables that tasks run, and checks that tasks can see them.

use crate::program::{Terms, run};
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
const TERMS: Terms = Terms { answer_bytes: 16 << 10, end_by: Signal::SIGKILL };

/// A host executable, with symlinks resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Program {
    /// The canonical path on the host.
    pub(super) host: PathBuf,
    /// Inode and modification time, to detect replacement by an update.
    file: (u64, i64, i64),
}

impl Program {
    /// Finds the first executable with this name in the agent's PATH.
    pub(super) fn find(name: &str) -> Option<Self> {
        folders().into_iter().find_map(|folder| Self::at(&folder.join(name)).ok())
    }

    /// The sorted names of all executables in PATH with this prefix.
    pub(super) fn all(prefix: &str) -> Vec<String> {
        let entries = folders().into_iter().filter_map(|folder| fs::read_dir(folder).ok()).flatten().flatten();
        let named = entries.filter(|entry| Self::at(&entry.path()).is_ok()).filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<String> = named.filter(|name| name.starts_with(prefix)).collect();
        names.sort();
        names.dedup();
        names
    }

    fn at(path: &Path) -> io::Result<Self> {
        let host = path.canonicalize()?;
        let found = fs::metadata(&host)?;
        if !found.is_file() || found.permissions().mode() & 0o111 == 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(Self { host, file: (found.ino(), found.mtime(), found.mtime_nsec()) })
    }
}

fn folders() -> Vec<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).filter(|folder| folder.is_absolute()).collect()
}

/// Whether a containerized task sees this host path at the same location.
pub(super) fn is_seen(path: &Path) -> bool {
    default_host_view().iter().any(|entry| entry.host == entry.container && path.starts_with(&entry.host))
}

/// Returns the executable if tasks can see it.
///
/// # Errors
/// A message with its path and where to install `what` instead.
pub(super) fn seen(program: Program, what: &str) -> Result<Program, String> {
    if is_seen(&program.host) {
        return Ok(program);
    }
    Err(format!("{} is not visible to tasks: install {what} in /usr", program.host.display()))
}

/// Runs a short-lived command and returns its stdout followed by its stderr, or a description of the failure.
pub(super) async fn answer(command: Command, within: Duration) -> Result<String, String> {
    match tokio::time::timeout(within, run(command, TERMS, |_| {})).await {
        Err(_) => Err(format!("it did not respond within {} s", within.as_secs())),
        Ok(Err(error)) => Err(floe_errors::chain(&error)),
        Ok(Ok(ended)) if !ended.is_well => Err(format!("it failed: {}", ended.said.trim())),
        Ok(Ok(ended)) => Ok(format!("{}{}", ended.answer.unwrap_or_default(), ended.said)),
    }
}
