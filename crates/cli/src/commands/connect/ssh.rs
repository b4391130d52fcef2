//! One OpenSSH connection, which forwards a Unix socket in a private directory to the API on a server's loopback. All calls block.

use super::address::SshAddress;
use crate::output;
use anyhow::{Context, anyhow, bail, ensure};
use parking_lot::{Condvar, Mutex};
use std::{
    collections::VecDeque,
    fs::Permissions,
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    os::{
        fd::OwnedFd,
        unix::{fs::PermissionsExt, net::UnixStream},
    },
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// Options that come before the user's, and therefore win. The connection is its own master, so that the forwarding can be added once the
/// API's port is known. ssh reports a failed forwarding only at level INFO.
const REQUIRED_OPTIONS: &str = "-T -a -x -o ControlMaster=yes -o ControlPersist=no -o RemoteCommand=none -o LogLevel=INFO";
const TIMEOUT_OPTIONS: &str = "-o ConnectTimeout=10 -o ServerAliveInterval=5 -o ServerAliveCountMax=3";
/// Time for logging in, which may include typing a passphrase.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a pending login shows ssh's messages, which may ask the user to touch a key.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for ssh's message about a failed forwarding, which another thread reads.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of ssh's last messages that are kept, and the maximum length of any line.
const MAX_MESSAGES: usize = 3;
const MAX_LINE_BYTES: u64 = 4_096;
/// Socket paths are limited to about 100 bytes, and ssh appends a temporary suffix.
const MAX_TEMP_DIR_BYTES: usize = 60;

/// What ssh has written to standard error.
#[derive(Default)]
struct Log {
    messages: VecDeque<String>,
    has_ended: bool,
    /// Whether the end of ssh would be a lost connection.
    is_in_use: bool,
}

impl Log {
    fn text(&self) -> String {
        if self.messages.is_empty() { "ssh gave no reason".to_owned() } else { Vec::from(self.messages.clone()).join(" ") }
    }
}

type SharedLog = Arc<(Mutex<Log>, Condvar)>;

/// What `agent.sh` prints.
struct AgentReport {
    port: u16,
    token: Option<String>,
}

/// A running ssh. It ends on drop, or with this process.
pub(super) struct Session {
    /// `session.sh`.
    supervisor: Child,
    /// Standard input and output of `agent.sh`.
    remote: Mutex<BufReader<UnixStream>>,
    log: SharedLog,
    directory: TempDir,
}

impl Session {
    /// Logs in and forwards [`Session::socket`]. Also returns the operator token, if it is wanted and the user can read it.
    pub(super) fn open(name: &str, address: &SshAddress, options: &[String], wants_token: bool) -> anyhow::Result<(Self, Option<String>)> {
        let session = Self::spawn(name, address, options, address.uses_sudo && wants_token).context("start ssh")?;
        let port = address.api_port.map(|port| port.to_string()).unwrap_or_default();
        // The braces make the shell read the whole script, so that later input reaches `read`.
        let script = format!("{{\nset -- {wants_token} {port}\n{}}}\n", include_str!("agent.sh"));
        let report = session.ask(&script, LOGIN_TIMEOUT).map_err(|error| login_failure(&error))?;
        session.forward(report.port)?;
        let mut log = session.log.0.lock();
        log.messages.clear();
        log.is_in_use = true;
        drop(log);
        Ok((session, report.token))
    }

    fn spawn(name: &str, address: &SshAddress, options: &[String], uses_sudo: bool) -> anyhow::Result<Self> {
        let directory = private_directory()?;
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(POLL_INTERVAL))?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", include_str!("session.sh"), "sh"]).arg(directory.path());
        command.arg("ssh").args(REQUIRED_OPTIONS.split(' ')).arg("-S").arg(directory.path().join("c"));
        command.args(address.user.iter().flat_map(|user| ["-l", user.as_str()]));
        command.args(address.port.iter().flat_map(|port| ["-p".to_owned(), port.to_string()]));
        command.args(options).args(TIMEOUT_OPTIONS.split(' '));
        command.args(["--", &address.host, if uses_sudo { "sudo -n sh -s" } else { "sh -s" }]);
        let mut supervisor = command.stdin(Stdio::piped()).stdout(OwnedFd::from(theirs)).stderr(Stdio::piped()).spawn()?;
        let (log, stderr) = (SharedLog::default(), supervisor.stderr.take().context("no standard error")?);
        let (shared, name) = (log.clone(), name.to_owned());
        std::thread::Builder::new().name("ssh-log".to_owned()).spawn(move || collect_log(&name, stderr, &shared))?;
        Ok(Self { supervisor, remote: Mutex::new(BufReader::new(ours)), log, directory })
    }

    fn forward(&self, port: u16) -> anyhow::Result<()> {
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "/dev/null", "-O", "forward", "-S"]).arg(self.directory.path().join("c"));
        ssh.args(["-L", &format!("{}:127.0.0.1:{port}", self.socket().display()), "floe"]);
        let output = ssh.stdin(Stdio::null()).output().context("run ssh")?;
        ensure!(output.status.success(), "ssh cannot forward a socket: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }

    /// The socket that leads to the API.
    pub(super) fn socket(&self) -> PathBuf {
        self.directory.path().join("api")
    }

    pub(super) fn has_ended(&self) -> bool {
        self.log.0.lock().has_ended
    }

    /// Reads the operator token again. If the connection is lost, this returns after the loss has been reported.
    pub(super) fn read_token(&self) -> anyhow::Result<Option<String>> {
        Ok(self.ask("\n", POLL_INTERVAL)?.token)
    }

    /// Explains why the API does not respond through this connection. `cause` is the HTTP client's view.
    pub(super) fn diagnose(&self, cause: &str) -> String {
        let report = self.ask("\n", POLL_INTERVAL);
        let mut log = self.log.0.lock();
        self.log.1.wait_while_for(&mut log, |log| log.messages.is_empty() && !log.has_ended, MESSAGE_TIMEOUT);
        let cause = log.messages.back().map_or(cause, String::as_str);
        match report {
            _ if log.has_ended => format!("the SSH connection was lost ({}); try again", log.text()),
            Err(_) => "the SSH connection does not respond; check the network".to_owned(),
            Ok(_) if cause.contains("prohibited") => format!("sshd refuses to forward ({cause}); set AllowTcpForwarding to local or yes"),
            Ok(AgentReport { port, .. }) => {
                format!("SSH works, but no agent responds on port {port} there ({cause}); start it, or add ?api-port=PORT to the address")
            }
        }
    }

    /// Sends `input` to the remote shell, and waits for its report.
    fn ask(&self, input: &str, timeout: Duration) -> anyhow::Result<AgentReport> {
        let (mut remote, deadline, mut line) = (self.remote.lock(), Instant::now() + timeout, Vec::new());
        // If ssh has exited, the read below finds that out.
        let _ = remote.get_mut().write_all(input.as_bytes());
        while Instant::now() < deadline {
            match remote.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.show_pending_messages(),
                Ok(0) | Err(_) => {
                    let mut log = self.log.0.lock();
                    self.log.1.wait_while_for(&mut log, |log| !log.has_ended, POLL_INTERVAL);
                    bail!("{}", log.text());
                }
                // Other lines come from the shell's start-up files.
                Ok(_) => {
                    if let Some(report) = parse_report(&String::from_utf8_lossy(&std::mem::take(&mut line))) {
                        return Ok(report);
                    }
                }
            }
        }
        bail!("no response within {} s", timeout.as_secs())
    }

    fn show_pending_messages(&self) {
        let mut log = self.log.0.lock();
        if !log.is_in_use {
            log.messages.drain(..).for_each(|message| output::note(&message));
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.log.0.lock().is_in_use = false;
        // Waiting closes the supervisor's input first, which ends ssh. Its exit status has no further use.
        let _ = self.supervisor.wait();
    }
}

fn login_failure(error: &anyhow::Error) -> anyhow::Error {
    let text = error.to_string();
    let advice = [
        ("sudo:", "allow sudo without a password, or drop sudo=true from the address and use an ACL token"),
        ("Permission denied", "authorize your SSH key there, and load it with ssh-add"),
        ("has changed", "if the machine was reinstalled, remove its old key with ssh-keygen -R; otherwise it may be an impostor"),
        ("Host key verification failed", "log in with ssh once, to check and accept the host key"),
        ("not found", "install OpenSSH"),
    ];
    let advice = advice.iter().find(|(symptom, _)| text.contains(symptom));
    let advice = advice.map_or("check that you can log in there with ssh", |(_, advice)| *advice);
    anyhow!("SSH failed ({text}); {advice}")
}

fn parse_report(line: &str) -> Option<AgentReport> {
    let mut words = line.strip_prefix("floe-agent ")?.split_whitespace();
    Some(AgentReport { port: words.next()?.parse().ok()?, token: words.next().map(str::to_owned) })
}

/// Keeps ssh's last messages, and warns if it ends while in use.
fn collect_log(name: &str, stderr: impl Read, shared: &SharedLog) {
    let (mut reader, mut line) = (BufReader::new(stderr), Vec::new());
    while reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
        let message = String::from_utf8_lossy(&std::mem::take(&mut line)).trim().to_owned();
        let mut log = shared.0.lock();
        log.messages.extend(Some(message).filter(|message| !message.is_empty()));
        if log.messages.len() > MAX_MESSAGES {
            log.messages.pop_front();
        }
        shared.1.notify_all();
    }
    let mut log = shared.0.lock();
    if log.is_in_use {
        output::warning(&format!("lost the SSH connection to {name}: {}", log.text()));
    }
    log.has_ended = true;
    shared.1.notify_all();
}

/// Creates a directory that only this user can enter, at a path that ssh accepts for sockets.
fn private_directory() -> anyhow::Result<TempDir> {
    let is_plain = |path: &str| {
        path.starts_with('/') && path.len() <= MAX_TEMP_DIR_BYTES && path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
    };
    let parent = Some(std::env::temp_dir()).filter(|path| path.to_str().is_some_and(is_plain)).unwrap_or_else(|| "/tmp".into());
    let directory = tempfile::Builder::new().prefix("floe-ssh-").permissions(Permissions::from_mode(0o700)).tempdir_in(&parent);
    directory.with_context(|| format!("create a directory in {}", parent.display()))
}
