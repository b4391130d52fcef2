//! Runs external commands with bounded stdout and stderr capture. A command is killed when its future is dropped.

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use std::process::Stdio;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::{Child, Command},
};

/// How much of the end of stderr is kept, in bytes.
const MAX_STDERR_BYTES: usize = 16 << 10;

/// A child process whose whole process group is signalled on drop.
struct ChildGuard(Child, Signal);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // A child that has been reaped no longer has an ID.
        if let Some(id) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            let _ = killpg(Pid::from_raw(id), self.1);
        }
    }
}

/// Options for running a command.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Maximum size of stdout in bytes.
    pub max_stdout_bytes: u64,
    /// The signal sent to the process group on cancellation.
    pub kill_signal: Signal,
}

/// The result of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Whether it exited successfully.
    pub success: bool,
    /// Its standard output; `None` if that exceeded the limit.
    pub stdout: Option<String>,
    /// The tail of its standard error.
    pub stderr: String,
}

/// Runs a command to completion. Whenever stderr output arrives, its latest line is passed to `on_line`.
pub async fn run(command: Command, options: RunOptions, on_line: impl Fn(&str)) -> std::io::Result<CommandOutput> {
    run_with_input(command, None, options, on_line).await
}

/// Like [`run`], with data for standard input.
pub async fn run_with_input(
    mut command: Command,
    input: Option<&[u8]>,
    options: RunOptions,
    on_line: impl Fn(&str),
) -> std::io::Result<CommandOutput> {
    command.stdin(input.map_or_else(Stdio::null, |_| Stdio::piped())).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut child = ChildGuard(command.spawn()?, options.kill_signal);
    let (stdout, stderr) = (child.0.stdout.take(), child.0.stderr.take());
    let stdin = child.0.stdin.take().zip(input);
    let feed = async move {
        if let Some((mut stdin, input)) = stdin {
            // Ignore write errors: the command may exit without reading its input.
            drop(tokio::io::AsyncWriteExt::write_all(&mut stdin, input).await);
        }
    };
    let ((), output, stderr_tail) = tokio::join!(feed, read_stdout(stdout, options.max_stdout_bytes), read_stderr(stderr, on_line));
    let status = child.0.wait().await?;
    Ok(CommandOutput { success: status.success(), stdout: output?, stderr: stderr_tail })
}

/// Reads stdout. Returns `None` if it exceeds the limit; the pipe is then closed, so the command's further writes fail.
async fn read_stdout(stdout: Option<impl AsyncRead + Unpin>, max_bytes: u64) -> std::io::Result<Option<String>> {
    let mut bytes = Vec::new();
    if let Some(stdout) = stdout {
        stdout.take(max_bytes + 1).read_to_end(&mut bytes).await?;
    }
    Ok((bytes.len() as u64 <= max_bytes).then(|| String::from_utf8_lossy(&bytes).into_owned()))
}

async fn read_stderr(stderr: Option<impl AsyncRead + Unpin>, on_line: impl Fn(&str)) -> String {
    let (mut tail, mut buffer) = (Vec::new(), [0; 4096]);
    if let Some(mut stderr) = stderr {
        // Treat a read error as the end of the output.
        while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
            tail.extend_from_slice(buffer.get(..length).unwrap_or_default());
            tail.drain(..tail.len().saturating_sub(MAX_STDERR_BYTES));
            if let Some(line) = String::from_utf8_lossy(&tail).lines().rfind(|line| !line.trim().is_empty()) {
                on_line(line.trim());
            }
        }
    }
    String::from_utf8_lossy(&tail).into_owned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::{sync::Mutex, time::Duration};

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]);
        command
    }

    const OPTIONS: RunOptions = RunOptions { max_stdout_bytes: 1 << 20, kill_signal: Signal::SIGTERM };

    #[tokio::test]
    async fn stdout_and_stderr_are_separate_and_bounded() {
        let lines = Mutex::new(Vec::new());
        let output = run(shell("echo a; echo one >&2"), OPTIONS, |line| lines.lock().unwrap().push(line.to_owned())).await.unwrap();
        assert_eq!((output.success, output.stdout.as_deref(), lines.into_inner().unwrap()), (true, Some("a\n"), vec!["one".to_owned()]));
        let bytes = |n: u64| run(shell(&format!("head -c {n} /dev/zero")), OPTIONS, |_| {});
        assert_eq!(bytes(OPTIONS.max_stdout_bytes).await.unwrap().stdout.unwrap().len() as u64, OPTIONS.max_stdout_bytes);
        assert_eq!(bytes(OPTIONS.max_stdout_bytes + 1).await.unwrap().stdout, None);
        let long = run(shell("yes word | head -c 100000 >&2; echo 'the end' >&2; exit 1"), OPTIONS, |_| {}).await.unwrap();
        assert!(!long.success && long.stderr.len() == MAX_STDERR_BYTES && long.stderr.ends_with("\nthe end\n"));
        assert!(run(Command::new("/no/such"), OPTIONS, |_| {}).await.is_err());
    }

    #[tokio::test]
    async fn cancellation_kills_the_process_group() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        // Both processes hold the FIFO open, so EOF means that both have exited. The shell forks before it reports, because dash
        // blocks signals while it forks, and the child would miss one.
        let script = format!("exec 3>{}; sleep 100 & echo up >&3; wait", pipe.display());
        let task = tokio::spawn(run(shell(&script), OPTIONS, |_| {}));
        let mut reader = tokio::fs::File::open(&pipe).await.unwrap();
        let mut first = [0; 3];
        reader.read_exact(&mut first).await.unwrap();
        task.abort();
        let end = tokio::time::timeout(Duration::from_secs(60), reader.read_to_end(&mut Vec::new())).await;
        assert_eq!(end.unwrap().unwrap(), 0);
    }
}
