//! Client for external drivers: operator-provided services that run tasks, called with JSON over HTTP on a Unix socket. The protocol is
//! specified in docs/reference/external-drivers.md.
//!
//! | caller | request | when |
//! |---|---|---|
//! | the agent | [`ExternalDriver::fingerprint`] | every ten seconds |
//! | a task's shim (`shim::external`) | start, wait, signal, remove | over the task's lifetime |
//! | cleanup after a shim that exited without removing its task | remove | while [`RECORD_FILE`] exists |
//!
//! A driver is as powerful as root, so the listening process must run as root.

mod http;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::socket::{getsockopt, sockopt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{SystemError, chain};
use crate::records::{self, TaskHandle};
use crate::signal::Signal;
use crate::spec::TaskSpec;
use crate::volumes::Volume;
use http::{HttpError, HttpResponse, PendingRequest};

/// Written by the shim before it first sends a task to a driver, and deleted once the driver has removed the task.
pub(crate) const RECORD_FILE: &str = "driver.json";
/// Timeout for requests that involve little work.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for starting a task. The agent allows one minute for the entire start.
const START_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum length of a driver's error message, in characters.
const MAX_MESSAGE_CHARS: usize = 1000;

const NO_BODY: Option<&Value> = None;

/// An external driver's name and address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExternalDriver {
    /// The driver name used in jobs.
    pub name: String,
    /// Absolute path of the driver's socket.
    pub socket: PathBuf,
}

/// Settings specific to an `external` task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExternalTask {
    /// The driver that runs the task.
    pub driver: ExternalDriver,
    /// The task's `config`, which only the driver interprets.
    pub config: BTreeMap<String, Value>,
}

/// A driver's self-reported state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct DriverState {
    /// The driver's version.
    pub version: String,
    /// Why the driver cannot run tasks at present; empty if it is healthy.
    pub problem: String,
    /// Additional attributes for job constraints.
    pub attributes: BTreeMap<String, String>,
}

/// A failed request to a driver.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The driver is not listening or does not respond.
    #[error("driver {name:?} does not respond at {socket}: {reason}; check its service")]
    Unreachable {
        /// Driver name.
        name: String,
        /// Socket path.
        socket: String,
        /// The underlying error.
        reason: String,
    },
    /// A non-root user could impersonate or control the driver.
    #[error("driver {name:?} is not trusted: {reason}")]
    Untrusted {
        /// Driver name.
        name: String,
        /// The problem and how to fix it.
        reason: String,
    },
    /// The driver speaks a different protocol or protocol version.
    #[error("driver {name:?} does not serve /v1/driver: use a driver that implements version 1 of the driver protocol")]
    Version {
        /// Driver name.
        name: String,
    },
    /// The driver rejected the request. A retry would fail the same way.
    #[error("driver {name:?}: {message}")]
    Refused {
        /// Driver name.
        name: String,
        /// The driver's error message.
        message: String,
    },
    /// The request failed, possibly temporarily.
    #[error("driver {name:?} failed: {message}")]
    Failed {
        /// Driver name.
        name: String,
        /// The driver's error message.
        message: String,
    },
}

impl DriverError {
    /// Whether a retry may succeed.
    pub(crate) fn is_retryable(&self) -> bool {
        !matches!(self, DriverError::Refused { .. })
    }
}

/// Body of the request that starts a task.
#[derive(Serialize)]
struct StartRequest<'a> {
    config: &'a BTreeMap<String, Value>,
    env: &'a BTreeMap<String, String>,
    user: Option<&'a str>,
    folders: Dirs<'a>,
    volumes: &'a [Volume],
    resources: Limits,
    cgroups: &'a [PathBuf],
    network_namespace: Option<&'a Path>,
    hostname: Option<&'a str>,
    hosts: Option<&'a str>,
    resolv_conf: Option<&'a str>,
    stdout: &'a Path,
    stderr: &'a Path,
}

#[derive(Serialize)]
struct Dirs<'a> {
    alloc: &'a Path,
    local: &'a Path,
    secrets: &'a Path,
    tmp: &'a Path,
}

#[derive(Serialize)]
struct Limits {
    cpu_mhz: u64,
    memory_bytes: u64,
    memory_max_bytes: u64,
}

/// A task's state as reported by its driver.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(crate) enum TaskState {
    /// The task is running.
    Running,
    /// The task has exited.
    Exited {
        /// Exit code.
        #[serde(default)]
        exit_code: i32,
        /// The signal that killed it, or 0.
        #[serde(default)]
        signal: i32,
        /// Whether it was killed for exceeding its memory limit.
        #[serde(default)]
        oom_killed: bool,
        /// The driver's error message, if any.
        #[serde(default)]
        error: Option<String>,
    },
    /// The driver does not know the task.
    #[serde(skip)]
    Unknown,
}

/// A task's output pipes and cgroup directories.
pub(crate) struct TaskPaths<'a> {
    pub(crate) stdout: &'a Path,
    pub(crate) stderr: &'a Path,
    pub(crate) cgroups: &'a [PathBuf],
}

/// A pending long-poll request, which completes when the task exits or the wait time elapses.
pub(crate) struct PendingWait<'a> {
    driver: &'a ExternalDriver,
    pending: PendingRequest,
}

impl ExternalDriver {
    /// Queries the driver's state. Blocks for up to about ten seconds.
    ///
    /// # Errors
    /// If the driver does not return a valid response.
    pub fn fingerprint(&self) -> Result<DriverState, DriverError> {
        self.parse(self.call("GET", "/v1/driver", NO_BODY, REQUEST_TIMEOUT)?)
    }

    /// Starts a task. Has no effect if the task is already running.
    pub(crate) fn start(&self, spec: &TaskSpec, task: &ExternalTask, paths: &TaskPaths<'_>) -> Result<(), DriverError> {
        let (dirs, resources) = (&spec.dirs, &spec.resources);
        let start = StartRequest {
            config: &task.config,
            env: &spec.env,
            user: spec.user.as_deref(),
            folders: Dirs { alloc: &dirs.alloc, local: &dirs.local, secrets: &dirs.secrets, tmp: &dirs.tmp },
            volumes: &spec.volumes,
            resources: Limits {
                cpu_mhz: resources.cpu_shares,
                memory_bytes: resources.memory_bytes,
                memory_max_bytes: resources.memory_max_bytes.unwrap_or(resources.memory_bytes),
            },
            cgroups: paths.cgroups,
            network_namespace: spec.netns.as_deref(),
            hostname: spec.hostname.as_deref(),
            hosts: spec.hosts.as_deref(),
            resolv_conf: spec.resolv_conf.as_deref(),
            stdout: paths.stdout,
            stderr: paths.stderr,
        };
        self.check_status(self.call("PUT", &task_path(&spec.id), Some(&start), START_TIMEOUT)?)
    }

    /// Sends a long-poll request for a task's state, which completes when the task exits or after `seconds`.
    pub(crate) fn wait(&self, id: &str, seconds: u64) -> Result<PendingWait<'_>, DriverError> {
        let path = format!("{}?wait={seconds}", task_path(id));
        let pending = http::send(self.connect()?, "GET", &path, None).map_err(|error| self.unreachable(&error.into()))?;
        Ok(PendingWait { driver: self, pending })
    }

    /// Sends a signal to a task.
    pub(crate) fn signal(&self, id: &str, signal: Signal) -> Result<(), DriverError> {
        let body = serde_json::json!({ "signal": signal });
        self.check_status(self.call("POST", &format!("{}/signal", task_path(id)), Some(&body), REQUEST_TIMEOUT)?)
    }

    /// Stops and removes a task. An unknown task is not an error.
    pub(crate) fn remove(&self, id: &str) -> Result<(), DriverError> {
        match self.call("DELETE", &task_path(id), NO_BODY, REQUEST_TIMEOUT)? {
            HttpResponse { status: 404, .. } => Ok(()),
            response => self.check_status(response),
        }
    }

    fn call(&self, method: &str, path: &str, body: Option<&impl Serialize>, timeout: Duration) -> Result<HttpResponse, DriverError> {
        let body = body.map(serde_json::to_vec).transpose().map_err(|error| self.unreachable(&io::Error::from(error).into()))?;
        let pending = http::send(self.connect()?, method, path, body.as_deref()).map_err(|error| self.unreachable(&error.into()))?;
        pending.response(timeout).map_err(|error| self.unreachable(&error))
    }

    fn unreachable(&self, error: &HttpError) -> DriverError {
        DriverError::Unreachable { name: self.name.clone(), socket: self.socket.display().to_string(), reason: error.to_string() }
    }

    /// Connects to the driver, and verifies that the listener runs as root and that only root can access the socket.
    fn connect(&self) -> Result<UnixStream, DriverError> {
        let untrusted = |reason: String| DriverError::Untrusted { name: self.name.clone(), reason };
        let stream = crate::socket::connect(&self.socket, REQUEST_TIMEOUT).map_err(|error| self.unreachable(&error.into()))?;
        let peer = getsockopt(&stream, sockopt::PeerCredentials).map_err(|error| self.unreachable(&io::Error::from(error).into()))?;
        let socket = self.socket.display();
        if peer.uid() != 0 {
            return Err(untrusted(format!("user {} listens at {socket}; run its service as root", peer.uid())));
        }
        let file = fs::metadata(&self.socket).map_err(|error| self.unreachable(&error.into()))?;
        let mode = file.permissions().mode();
        if file.uid() != 0 || mode & 0o002 != 0 || (mode & 0o020 != 0 && file.gid() != 0) {
            return Err(untrusted(format!("non-root users can control it through {socket}; make root its owner, with mode 0600")));
        }
        Ok(stream)
    }

    fn check_status(&self, response: HttpResponse) -> Result<(), DriverError> {
        let name = || self.name.clone();
        let message =
            || error_message(&response.body).unwrap_or_else(|| format!("it returned {} without an error message", response.status));
        match response.status {
            200..300 => Ok(()),
            400..500 => Err(DriverError::Refused { name: name(), message: message() }),
            _ => Err(DriverError::Failed { name: name(), message: message() }),
        }
    }

    fn parse<T: DeserializeOwned>(&self, response: HttpResponse) -> Result<T, DriverError> {
        if response.status == 404 {
            return Err(DriverError::Version { name: self.name.clone() });
        }
        let body = response.body.clone();
        self.check_status(response)?;
        serde_json::from_slice(&body)
            .map_err(|error| DriverError::Failed { name: self.name.clone(), message: format!("its response cannot be read: {error}") })
    }
}

impl PendingWait<'_> {
    /// Becomes readable when the response arrives.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.pending.fd()
    }

    /// Reads the task's state from the response.
    pub(crate) fn state(self) -> Result<TaskState, DriverError> {
        let response = self.pending.response(REQUEST_TIMEOUT).map_err(|error| self.driver.unreachable(&error))?;
        if response.status == 404 { Ok(TaskState::Unknown) } else { self.driver.parse(response) }
    }
}

fn task_path(id: &str) -> String {
    // IDs need no escaping: they contain only letters, digits, dots, dashes and underscores.
    format!("/v1/tasks/{id}")
}

/// Extracts the message from `{"error": "..."}`, truncated for display.
fn error_message(body: &[u8]) -> Option<String> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let text = response.get("error")?.as_str()?.trim();
    Some(text.chars().take(MAX_MESSAGE_CHARS).collect()).filter(|text: &String| !text.is_empty())
}

/// Retries driver-side removal for tasks below `root` (one shim directory each) whose shims have exited. Records of unconfirmed removals
/// are kept.
pub fn clean_up_external_tasks(root: &Path) {
    for dir in fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path()).filter(|dir| dir.join(RECORD_FILE).exists()) {
        let has_exited = TaskHandle::load(&dir).ok().flatten().is_some_and(|handle| !handle.shim.is_running());
        if let Some(error) = has_exited.then(|| clean_up(&dir).err()).flatten() {
            tracing::warn!(error = %chain(&error), "a driver may still hold resources of a finished task");
        }
    }
}

/// Tells the driver to remove the task recorded in `dir`, if the driver may still hold it.
///
/// # Errors
/// If the driver does not confirm the removal. The record is kept for the next attempt.
pub(crate) fn clean_up(dir: &Path) -> Result<(), SystemError> {
    let path = dir.join(RECORD_FILE);
    let Some((driver, id)) = records::read::<(ExternalDriver, String)>(&path)? else { return Ok(()) };
    let operation = || format!("end task {id:?}");
    driver.remove(&id).map_err(|error| SystemError::new(operation(), io::Error::other(error.to_string())))?;
    fs::remove_file(&path).map_err(|error| SystemError::new(format!("remove {}", path.display()), error))
}

#[cfg(test)]
mod tests;
