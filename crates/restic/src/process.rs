//! Starts and stops restic, and reads its output in bounded lines.

use crate::error::{Error, ErrorKind};
use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use std::{
    io,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    sync::mpsc,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    runtime::Handle,
    sync::oneshot,
};

/// How long an interrupted restic may take to remove its lock.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// A longer line is read in several parts.
const MAX_LINE_BYTES: u64 = 256 << 10;
/// The variables that restic inherits from the agent.
const INHERITED: &[&str] =
    &["PATH", "TMPDIR", "SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];

/// Finds a program on the agent's `PATH`.
pub fn find_program(name: &str) -> Result<PathBuf, Error> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_program =
        |file: &PathBuf| file.is_absolute() && file.metadata().is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0);
    let found = std::env::split_paths(&path).map(|dir| dir.join(name)).find(is_program);
    found.ok_or_else(|| Error::new(ErrorKind::MissingProgram, format!("{name} is not on the agent's PATH: install it")))
}

/// A command without input and with a minimal environment.
pub(crate) fn command(program: PathBuf) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(INHERITED.iter().filter_map(|name| Some((*name, std::env::var_os(name)?))));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A child process, which is interrupted on drop. The sender keeps the thread that started it alive.
pub(crate) struct Process(Option<(Child, mpsc::Sender<()>)>);

/// The standard streams of a [`Process`].
pub(crate) struct Pipes {
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: Option<ChildStdout>,
    pub(crate) stderr: ChildStderr,
}

impl Process {
    /// Starts the command from a thread of its own: the launcher's parent-death signal is sent when that thread ends, and the runtime's
    /// threads come and go.
    pub(crate) async fn spawn(mut command: Command) -> io::Result<(Self, Pipes)> {
        let (runtime, (started, result)) = (Handle::current(), oneshot::channel());
        std::thread::Builder::new().name("restic".to_owned()).spawn(move || {
            let (_runtime, (keep_alive, released)) = (runtime.enter(), mpsc::channel());
            drop(started.send(command.spawn().map(|child| Self(Some((child, keep_alive))))));
            // It holds the ends of pipes that were passed to the child.
            drop(command);
            let _ = released.recv();
        })?;
        let mut process = result.await.map_err(io::Error::other)??;
        let pipes = process
            .0
            .as_mut()
            .and_then(|(child, _)| Some(Pipes { stdin: child.stdin.take(), stdout: child.stdout.take(), stderr: child.stderr.take()? }));
        Ok((process, pipes.ok_or(io::ErrorKind::BrokenPipe)?))
    }

    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.as_mut().ok_or(io::ErrorKind::NotFound)?.0.wait().await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let Some((mut child, keep_alive)) = self.0.take() else { return };
        // A child that has been reaped no longer has an ID.
        let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw) else { return };
        let _ = kill(pid, Signal::SIGINT);
        let Ok(runtime) = Handle::try_current() else { return };
        runtime.spawn(async move {
            if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                // With the launcher, restic leads a process group that includes ssh.
                let _ = killpg(pid, Signal::SIGKILL);
                let _ = child.kill().await;
            }
            drop(keep_alive);
        });
    }
}

/// Passes each line to `on_line`, until the stream ends or `on_line` fails.
pub(crate) async fn read_lines(stream: impl AsyncRead + Unpin, mut on_line: impl FnMut(&str) -> io::Result<()>) -> io::Result<()> {
    let (mut reader, mut line) = (BufReader::new(stream), Vec::new());
    while (&mut reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await? > 0 {
        on_line(String::from_utf8_lossy(&line).trim_start_matches("\x1b[2K").trim())?;
        line.clear();
    }
    Ok(())
}
