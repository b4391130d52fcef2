//! External drivers: services of the operator's that run tasks, asked over a Unix socket by HTTP with JSON. docs/reference/drivers.md says what they
//! are asked and what they may answer.
//!
//! | who | asks | when |
//! |---|---|---|
//! | the agent | [`ExternalDriver::look`] | every ten seconds |
//! | a task's shim (`shim::external`) | start, wait, signal, remove | in the life of the task |
//! | whoever clears up after a shim that has ended without that | remove | as long as [`RECORD`] is there |
//!
//! A driver is as mighty as root, so it has to be root that answers.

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

/// Written by a shim before a driver hears of its task, removed when the driver has nothing of it any more.
pub(crate) const RECORD: &str = "driver.json";
/// How long a driver may take to answer what needs no work.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
/// How long it may take to start a task: the agent waits a minute for all that belongs to a start.
const STARTS_WITHIN: Duration = Duration::from_secs(40);
/// How much of what a driver says is shown, in characters.
const MAX_WORDS: usize = 1000;

/// The body of a request that has none.
const NOTHING: Option<&Value> = None;

/// Where a driver is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExternalDriver {
    /// What jobs call it.
    pub name: String,
    /// The socket at which it listens; absolute.
    pub socket: PathBuf,
}

/// What an `external` task needs beside what all tasks have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExternalTask {
    /// Who runs it.
    pub driver: ExternalDriver,
    /// The task's `config`, which the driver alone understands.
    pub config: BTreeMap<String, Value>,
}

/// What a driver says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct DriverState {
    /// Its version.
    pub version: String,
    /// Why it cannot run tasks at present; empty when it can.
    pub problem: String,
    /// Further attributes, for the constraints of jobs.
    pub attributes: BTreeMap<String, String>,
}

/// Why a driver did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// Nobody listens, or nobody answers.
    #[error("driver {name:?} does not respond at {socket}: {why}; check its service")]
    Silent {
        /// The driver.
        name: String,
        /// Its socket.
        socket: String,
        /// What happened.
        why: String,
    },
    /// Somebody else could be the driver, or command it.
    #[error("driver {name:?} is not trusted: {why}")]
    Untrusted {
        /// The driver.
        name: String,
        /// What is wrong, and what to do.
        why: String,
    },
    /// It speaks another version of the protocol, or another protocol.
    #[error("driver {name:?} does not serve /v1/driver: use a driver that implements version 1 of the driver protocol")]
    Version {
        /// The driver.
        name: String,
    },
    /// It refused what the job asks for. Another try ends alike.
    #[error("driver {name:?}: {words}")]
    Refused {
        /// The driver.
        name: String,
        /// What it said.
        words: String,
    },
    /// It could not do it this time.
    #[error("driver {name:?} failed: {words}")]
    Failed {
        /// The driver.
        name: String,
        /// What it said.
        words: String,
    },
}

impl DriverError {
    /// Whether another try may end otherwise.
    pub(crate) fn may_pass(&self) -> bool {
        !matches!(self, DriverError::Refused { .. })
    }
}

/// A task, as a driver is told to start it.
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

/// What became of a task.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(crate) enum TaskState {
    /// It runs.
    Running,
    /// It has ended.
    Exited {
        /// What it returned.
        #[serde(default)]
        exit_code: i32,
        /// The signal that ended it, or 0.
        #[serde(default)]
        signal: i32,
        /// Whether it was killed because it took too much memory.
        #[serde(default)]
        oom_killed: bool,
        /// What the driver has to say about that.
        #[serde(default)]
        error: Option<String>,
    },
    /// The driver does not know it.
    #[serde(skip)]
    Unknown,
}

/// Where a task writes, and the cgroups that it belongs to.
pub(crate) struct Places<'a> {
    pub(crate) stdout: &'a Path,
    pub(crate) stderr: &'a Path,
    pub(crate) cgroups: &'a [PathBuf],
}

/// A question that is answered when the task has ended, or after a while.
pub(crate) struct Waiting<'a> {
    driver: &'a ExternalDriver,
    asked: Asked,
}

impl ExternalDriver {
    /// Asks the driver for itself; blocks for at most ten seconds, or so.
    ///
    /// # Errors
    /// When it does not answer as it should.
    pub fn look(&self) -> Result<DriverState, DriverError> {
        self.read(self.call("GET", "/v1/driver", NOTHING, ANSWERS_WITHIN)?)
    }

    /// Starts a task; one that runs already stays as it is.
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

    /// Asks what became of a task, as soon as it has ended or `seconds` have passed.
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

    /// Has a task ended and forgotten. One that the driver does not know is no error.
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

    /// Connects to the driver, and makes sure that it is root who listens, and that nobody else can speak to it.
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
    /// Readable when there is an answer.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.asked.fd()
    }

    /// What became of the task.
    pub(crate) fn state(self) -> Result<TaskState, DriverError> {
        let answer = self.asked.answer(ANSWERS_WITHIN).map_err(|error| self.driver.silent(&error))?;
        if answer.status == 404 { Ok(TaskState::Unknown) } else { self.driver.read(answer) }
    }
}

fn path_of(id: &str) -> String {
    // Ids are letters, digits, dots, dashes and underscores.
    format!("/v1/tasks/{id}")
}

/// `{"error": "..."}`, cut to a length that fits a message.
fn words(body: &[u8]) -> Option<String> {
    let answer: Value = serde_json::from_slice(body).ok()?;
    let text = answer.get("error")?.as_str()?.trim();
    Some(text.chars().take(MAX_WORDS).collect()).filter(|text: &String| !text.is_empty())
}

/// Asks drivers once more to remove what they may have of tasks below `root` (one shim directory each) whose shims have ended. What they do not confirm
/// stays written down.
pub fn clear_leftovers(root: &Path) {
    for dir in fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path()).filter(|dir| dir.join(RECORD).exists()) {
        let is_over = TaskHandle::load(&dir).ok().flatten().is_some_and(|handle| !handle.shim.is_running());
        if let Some(error) = is_over.then(|| clear(&dir).err()).flatten() {
            tracing::warn!(error = %chain(&error), "a driver may still hold resources of a finished task");
        }
    }
}

/// Has the driver forget the task whose records are in `dir`, if it may have something of it.
///
/// # Errors
/// When the driver does not say that nothing is left. The record stays, so that the next try asks again.
pub(crate) fn clear(dir: &Path) -> Result<(), SystemError> {
    let path = dir.join(RECORD);
    let Some((driver, id)) = records::read::<(ExternalDriver, String)>(&path)? else { return Ok(()) };
    let what = || format!("end task {id:?}");
    driver.remove(&id).map_err(|error| SystemError::new(what(), io::Error::other(error.to_string())))?;
    fs::remove_file(&path).map_err(|error| SystemError::new(format!("remove {}", path.display()), error))
}

#[cfg(test)]
mod tests;
