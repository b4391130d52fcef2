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
const MAX_SAID_BYTES: usize = 16 << 10;

/// A child process whose whole process group is signalled on drop.
struct Running(Child, Signal);

impl Drop for Running {
    fn drop(&mut self) {
        // A child that has been reaped no longer has an ID.
        if let Some(id) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            let _ = killpg(Pid::from_raw(id), self.1);
        }
    }
}

/// Options for running a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// Maximum size of stdout in bytes.
    pub(crate) answer_bytes: u64,
    /// The signal sent to the process group on cancellation.
    pub(crate) end_by: Signal,
}

/// The result of a finished command.
#[derive(Debug)]
pub(crate) struct Ended {
    /// Whether it exited successfully.
    pub(crate) is_well: bool,
    /// Its standard output; `None` if that exceeded the limit.
    pub(crate) answer: Option<String>,
    /// The tail of its standard error.
    pub(crate) said: String,
}

/// Runs a command to completion. Whenever stderr output arrives, its latest line is passed to `on_line`.
pub(crate) async fn run(command: Command, terms: Terms, tell: impl Fn(&str)) -> std::io::Result<Ended> {
    run_with_input(command, None, terms, tell).await
}

/// Like [`run`], with data for standard input.
pub(crate) async fn run_with_input(
    mut command: Command,
    input: Option<&[u8]>,
    terms: Terms,
    tell: impl Fn(&str),
) -> std::io::Result<Ended> {
    command.stdin(input.map_or_else(Stdio::null, |_| Stdio::piped())).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut running = Running(command.spawn()?, terms.end_by);
    let (stdout, stderr) = (running.0.stdout.take(), running.0.stderr.take());
    let stdin = running.0.stdin.take().zip(input);
    let feed = async move {
        if let Some((mut stdin, input)) = stdin {
            // The command may exit without reading its input.
            drop(tokio::io::AsyncWriteExt::write_all(&mut stdin, input).await);
        }
    };
    let ((), answer, said) = tokio::join!(feed, answer(stdout, terms.answer_bytes), listen(stderr, tell));
    let status = running.0.wait().await?;
    Ok(Ended { is_well: status.success(), answer: answer?, said })
}

/// Reads stdout. Returns `None` if it exceeds the limit; the pipe is then closed, so the command's further writes fail.
async fn answer(stdout: Option<impl AsyncRead + Unpin>, most: u64) -> std::io::Result<Option<String>> {
    let mut bytes = Vec::new();
    if let Some(stdout) = stdout {
        stdout.take(most + 1).read_to_end(&mut bytes).await?;
    }
    Ok((bytes.len() as u64 <= most).then(|| String::from_utf8_lossy(&bytes).into_owned()))
}

async fn listen(stderr: Option<impl AsyncRead + Unpin>, tell: impl Fn(&str)) -> String {
    let (mut said, mut buffer) = (Vec::new(), [0; 4096]);
    if let Some(mut stderr) = stderr {
        // Treat a read error as the end of the output.
        while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
            said.extend_from_slice(buffer.get(..length).unwrap_or_default());
            said.drain(..said.len().saturating_sub(MAX_SAID_BYTES));
            if let Some(line) = String::from_utf8_lossy(&said).lines().rfind(|line| !line.trim().is_empty()) {
                tell(line.trim());
            }
        }
    }
    String::from_utf8_lossy(&said).into_owned()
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

    const TERMS: Terms = Terms { answer_bytes: 1 << 20, end_by: Signal::SIGTERM };

    #[tokio::test]
    async fn answers_and_words_are_kept_apart_and_have_a_bound() {
        let told = Mutex::new(Vec::new());
        let ended = run(shell("echo a; echo one >&2"), TERMS, |line| told.lock().unwrap().push(line.to_owned())).await.unwrap();
        assert_eq!((ended.is_well, ended.answer.as_deref(), told.into_inner().unwrap()), (true, Some("a\n"), vec!["one".to_owned()]));
        let bytes = |n: u64| run(shell(&format!("head -c {n} /dev/zero")), TERMS, |_| {});
        assert_eq!(bytes(TERMS.answer_bytes).await.unwrap().answer.unwrap().len() as u64, TERMS.answer_bytes);
        assert_eq!(bytes(TERMS.answer_bytes + 1).await.unwrap().answer, None);
        let long = run(shell("yes word | head -c 100000 >&2; echo 'the end' >&2; exit 1"), TERMS, |_| {}).await.unwrap();
        assert!(!long.is_well && long.said.len() == MAX_SAID_BYTES && long.said.ends_with("\nthe end\n"));
        assert!(run(Command::new("/no/such"), TERMS, |_| {}).await.is_err());
    }

    #[tokio::test]
    async fn a_program_that_nobody_waits_for_ends_with_what_it_started() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        // Both processes hold the FIFO open, so EOF means that both have exited.
        let script = format!("exec 3>{}; echo up >&3; sleep 1000 & sleep 1000", pipe.display());
        let running = tokio::spawn(run(shell(&script), TERMS, |_| {}));
        let mut reader = tokio::fs::File::open(&pipe).await.unwrap();
        let mut first = [0; 3];
        reader.read_exact(&mut first).await.unwrap();
        running.abort();
        let end = tokio::time::timeout(Duration::from_secs(60), reader.read_to_end(&mut Vec::new())).await;
        assert_eq!(end.unwrap().unwrap(), 0);
    }
}
