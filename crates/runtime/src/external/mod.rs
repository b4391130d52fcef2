//! Client for external drivers: operator-provided services that run tasks, called with JSON over HTTP on a Unix socket. The protocol is
//! specified in docs/reference/drivers.md.
//!
//! | caller | request | when |
//! |---|---|---|
//! | the agent | [`ExternalDriver::fingerprint`] | every ten seconds |
//! | a task's shim (`shim::external`) | start, wait, signal, remove | over the task's lifetime |
//! | cleanup after a shim that exited without removing its task | remove | while [`RECORD`] exists |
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
use http::{Answer, Asked, HttpError};

/// Written by the shim before it first sends a task to a driver, and deleted once the driver has removed the task.
pub(crate) const RECORD: &str = "driver.json";
/// Timeout for requests that involve little work.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
/// Timeout for starting a task. The agent allows one minute for the entire start.
const STARTS_WITHIN: Duration = Duration::from_secs(40);
/// Maximum length of a driver's error message, in characters.
const MAX_WORDS: usize = 1000;

const NOTHING: Option<&Value> = None;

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
    #[error("driver {name:?} does not respond at {socket}: {why}; check its service")]
    Silent {
        /// Driver name.
        name: String,
        /// Socket path.
        socket: String,
        /// The underlying error.
        why: String,
    },
    /// A non-root user could impersonate or control the driver.
    #[error("driver {name:?} is not trusted: {why}")]
    Untrusted {
        /// Driver name.
        name: String,
        /// The problem and how to fix it.
        why: String,
    },
    /// The driver speaks a different protocol or protocol version.
    #[error("driver {name:?} does not serve /v1/driver: use a driver that implements version 1 of the driver protocol")]
    Version {
        /// Driver name.
        name: String,
    },
    /// The driver rejected the request. A retry would fail the same way.
    #[error("driver {name:?}: {words}")]
    Refused {
        /// Driver name.
        name: String,
        /// The driver's error message.
        words: String,
    },
    /// The request failed, possibly temporarily.
    #[error("driver {name:?} failed: {words}")]
    Failed {
        /// Driver name.
        name: String,
        /// The driver's error message.
        words: String,
    },
}

impl DriverError {
    /// Whether a retry may succeed.
    pub(crate) fn may_pass(&self) -> bool {
        !matches!(self, DriverError::Refused { .. })
    }
}

/// Body of the request that starts a task.
#[derive(Serialize)]
struct Start<'a> {
    config: &'a BTreeMap<String, Value>,
    env: &'a BTreeMap<String, String>,
    user: Option<&'a str>,
    folders: Folders<'a>,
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
struct Folders<'a> {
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
pub(crate) struct Places<'a> {
    pub(crate) stdout: &'a Path,
    pub(crate) stderr: &'a Path,
    pub(crate) cgroups: &'a [PathBuf],
}

/// A pending long-poll request, which completes when the task exits or the wait time elapses.
pub(crate) struct Waiting<'a> {
    driver: &'a ExternalDriver,
    asked: Asked,
}

impl ExternalDriver {
    /// Queries the driver's state. Blocks for up to about ten seconds.
    ///
    /// # Errors
    /// If the driver does not return a valid response.
    pub fn look(&self) -> Result<DriverState, DriverError> {
        self.read(self.call("GET", "/v1/driver", NOTHING, ANSWERS_WITHIN)?)
    }

    /// Starts a task. Has no effect if the task is already running.
    pub(crate) fn start(&self, spec: &TaskSpec, task: &ExternalTask, places: &Places<'_>) -> Result<(), DriverError> {
        let (dirs, resources) = (&spec.dirs, &spec.resources);
        let start = Start {
            config: &task.config,
            env: &spec.env,
            user: spec.user.as_deref(),
            folders: Folders { alloc: &dirs.alloc, local: &dirs.local, secrets: &dirs.secrets, tmp: &dirs.tmp },
            volumes: &spec.volumes,
            resources: Limits {
                cpu_mhz: resources.cpu_shares,
                memory_bytes: resources.memory_bytes,
                memory_max_bytes: resources.memory_max_bytes.unwrap_or(resources.memory_bytes),
            },
            cgroups: places.cgroups,
            network_namespace: spec.netns.as_deref(),
            hostname: spec.hostname.as_deref(),
            hosts: spec.hosts.as_deref(),
            resolv_conf: spec.resolv_conf.as_deref(),
            stdout: places.stdout,
            stderr: places.stderr,
        };
        self.done(self.call("PUT", &path_of(&spec.id), Some(&start), STARTS_WITHIN)?)
    }

    /// Sends a long-poll request for a task's state, which completes when the task exits or after `seconds`.
    pub(crate) fn wait(&self, id: &str, seconds: u64) -> Result<Waiting<'_>, DriverError> {
        let path = format!("{}?wait={seconds}", path_of(id));
        let asked = http::ask(self.connect()?, "GET", &path, None).map_err(|error| self.silent(&error.into()))?;
        Ok(Waiting { driver: self, asked })
    }

    /// Sends a signal to a task.
    pub(crate) fn signal(&self, id: &str, signal: Signal) -> Result<(), DriverError> {
        let body = serde_json::json!({ "signal": signal });
        self.done(self.call("POST", &format!("{}/signal", path_of(id)), Some(&body), ANSWERS_WITHIN)?)
    }

    /// Stops and removes a task. An unknown task is not an error.
    pub(crate) fn remove(&self, id: &str) -> Result<(), DriverError> {
        match self.call("DELETE", &path_of(id), NOTHING, ANSWERS_WITHIN)? {
            Answer { status: 404, .. } => Ok(()),
            answer => self.done(answer),
        }
    }

    fn call(&self, method: &str, path: &str, body: Option<&impl Serialize>, within: Duration) -> Result<Answer, DriverError> {
        let body = body.map(serde_json::to_vec).transpose().map_err(|error| self.silent(&io::Error::from(error).into()))?;
        let asked = http::ask(self.connect()?, method, path, body.as_deref()).map_err(|error| self.silent(&error.into()))?;
        asked.answer(within).map_err(|error| self.silent(&error))
    }

    fn silent(&self, error: &HttpError) -> DriverError {
        DriverError::Silent { name: self.name.clone(), socket: self.socket.display().to_string(), why: error.to_string() }
    }

    /// Connects to the driver, and verifies that the listener runs as root and that only root can access the socket.
    fn connect(&self) -> Result<UnixStream, DriverError> {
        let untrusted = |why: String| DriverError::Untrusted { name: self.name.clone(), why };
        let stream = crate::socket::connect(&self.socket, ANSWERS_WITHIN).map_err(|error| self.silent(&error.into()))?;
        let peer = getsockopt(&stream, sockopt::PeerCredentials).map_err(|error| self.silent(&io::Error::from(error).into()))?;
        let at = self.socket.display();
        if peer.uid() != 0 {
            return Err(untrusted(format!("user {} listens at {at}; run its service as root", peer.uid())));
        }
        let file = fs::metadata(&self.socket).map_err(|error| self.silent(&error.into()))?;
        let mode = file.permissions().mode();
        if file.uid() != 0 || mode & 0o002 != 0 || (mode & 0o020 != 0 && file.gid() != 0) {
            return Err(untrusted(format!("non-root users can control it through {at}; make root its owner, with mode 0600")));
        }
        Ok(stream)
    }

    fn done(&self, answer: Answer) -> Result<(), DriverError> {
        let name = || self.name.clone();
        let words = || words(&answer.body).unwrap_or_else(|| format!("it returned {} without an error message", answer.status));
        match answer.status {
            200..300 => Ok(()),
            400..500 => Err(DriverError::Refused { name: name(), words: words() }),
            _ => Err(DriverError::Failed { name: name(), words: words() }),
        }
    }

    fn read<T: DeserializeOwned>(&self, answer: Answer) -> Result<T, DriverError> {
        if answer.status == 404 {
            return Err(DriverError::Version { name: self.name.clone() });
        }
        let body = answer.body.clone();
        self.done(answer)?;
        serde_json::from_slice(&body)
            .map_err(|error| DriverError::Failed { name: self.name.clone(), words: format!("its response cannot be read: {error}") })
    }
}

impl Waiting<'_> {
    /// Becomes readable when the response arrives.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.asked.fd()
    }

    /// Reads the task's state from the response.
    pub(crate) fn state(self) -> Result<TaskState, DriverError> {
        let answer = self.asked.answer(ANSWERS_WITHIN).map_err(|error| self.driver.silent(&error))?;
        if answer.status == 404 { Ok(TaskState::Unknown) } else { self.driver.read(answer) }
    }
}

fn path_of(id: &str) -> String {
    // IDs need no escaping: they contain only letters, digits, dots, dashes and underscores.
    format!("/v1/tasks/{id}")
}

/// Extracts the message from `{"error": "..."}`, truncated for display.
fn words(body: &[u8]) -> Option<String> {
    let answer: Value = serde_json::from_slice(body).ok()?;
    let text = answer.get("error")?.as_str()?.trim();
    Some(text.chars().take(MAX_WORDS).collect()).filter(|text: &String| !text.is_empty())
}

/// Retries driver-side removal for tasks below `root` (one shim directory each) whose shims have exited. Records of unconfirmed removals
/// are kept.
pub fn clear_leftovers(root: &Path) {
    for dir in fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path()).filter(|dir| dir.join(RECORD).exists()) {
        let is_over = TaskHandle::load(&dir).ok().flatten().is_some_and(|handle| !handle.shim.is_running());
        if let Some(error) = is_over.then(|| clear(&dir).err()).flatten() {
            tracing::warn!(error = %chain(&error), "a driver may still hold resources of a finished task");
        }
    }
}

/// Tells the driver to remove the task recorded in `dir`, if the driver may still hold it.
///
/// # Errors
/// If the driver does not confirm the removal. The record is kept for the next attempt.
pub(crate) fn clear(dir: &Path) -> Result<(), SystemError> {
    let path = dir.join(RECORD);
    let Some((driver, id)) = records::read::<(ExternalDriver, String)>(&path)? else { return Ok(()) };
    let what = || format!("end task {id:?}");
    driver.remove(&id).map_err(|error| SystemError::new(what(), io::Error::other(error.to_string())))?;
    fs::remove_file(&path).map_err(|error| SystemError::new(format!("remove {}", path.display()), error))
}

#[cfg(test)]
mod tests;
