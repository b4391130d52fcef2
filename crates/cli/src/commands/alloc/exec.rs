//! `floe alloc exec` and `floe job action`: runs a command inside a task and relays its standard streams.

use super::resolve::{self, Target};
use crate::{
    args::{AllocExecArgs, Escape, JobActionArgs, SessionArgs},
    output::{row, table},
};
use anyhow::{Context, bail};
use bytes::Bytes;
use floe_api::{
    ApiClient,
    client::{ExecReceiver, ExecSender},
    node::{ExecData, ExecInput, TerminalSize},
};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::{
    io::{IsTerminal, Read, stdin, stdout},
    process::ExitCode,
    time::Duration,
};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

/// Read buffer size for standard input.
const CHUNK_BYTES: usize = 16 * 1024;
/// Number of input chunks that may be queued for sending.
const INPUT_QUEUE_LEN: usize = 4;
/// Interval between keepalive frames.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn exec(client: &ApiClient, args: &AllocExecArgs) -> anyhow::Result<ExitCode> {
    let terminal = wants_terminal(&args.talk)?;
    let target = if args.job {
        Target::Job(resolve::job(client, &args.alloc).await?)
    } else {
        resolve::alloc_or_job(client, &args.alloc, "-job").await?
    };
    let alloc = match target {
        Target::Alloc(alloc) => *alloc,
        Target::Job(job) => resolve::serving_alloc(client, &job, args.task.as_deref()).await?,
    };
    let mut query = vec![("command", serde_json::to_string(&args.command)?), ("tty", terminal.to_string())];
    query.extend(args.task.iter().map(|task| ("task", task.clone())));
    run_session(client.exec(alloc.id.as_str(), &query).await?, &args.talk, terminal).await
}

/// Runs a job action, or lists the job's actions if none is named.
pub(crate) async fn action(client: &ApiClient, args: &JobActionArgs) -> anyhow::Result<ExitCode> {
    let job = resolve::job(client, &args.job).await?;
    let Some(action) = &args.action else {
        let all =
            table(["Action", "Task Group", "Task"], client.job_actions(&job).await?, |a| row![a.name, a.task_group_name, a.task_name]);
        return Ok(all.or(format!("Job {job:?} has no actions")).finish());
    };
    let terminal = wants_terminal(&args.talk)?;
    let mut query = vec![("action", action.clone()), ("tty", terminal.to_string())];
    let selectors = [("group", &args.group), ("task", &args.task), ("allocID", &args.alloc)];
    query.extend(selectors.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))));
    run_session(client.run_action(&job, &query).await?, &args.talk, terminal).await
}

pub(super) fn wants_terminal(args: &SessionArgs) -> anyhow::Result<bool> {
    let is_tty = stdin().is_terminal() && stdout().is_terminal();
    let terminal = args.tty.unwrap_or(is_tty && args.stdin);
    if terminal && !args.stdin {
        bail!("-t needs -i: a terminal requires standard input");
    }
    Ok(terminal)
}

/// Relays input and output until the command exits or the user types the escape sequence.
pub(super) async fn run_session(
    (sender, receiver): (ExecSender, ExecReceiver),
    args: &SessionArgs,
    terminal: bool,
) -> anyhow::Result<ExitCode> {
    let raw = if terminal && stdin().is_terminal() { Some(RawMode::enter()?) } else { None };
    let input = spawn_stdin_reader(args.stdin, if raw.is_some() { args.escape } else { Escape(None) });
    // Both directions run concurrently: a command may block on input until its output is read, and vice versa.
    tokio::select! {
        code = relay_output(receiver) => code,
        sent = relay_input(sender, input, raw.as_ref()) => sent.map(|()| ExitCode::FAILURE),
    }
}

/// Prints the command's output until it exits, and returns its exit code.
async fn relay_output(mut receiver: ExecReceiver) -> anyhow::Result<ExitCode> {
    let (mut out, mut err) = (tokio::io::stdout(), tokio::io::stderr());
    while let Some(frame) = receiver.next().await? {
        print(frame.stdout, &mut out).await?;
        print(frame.stderr, &mut err).await?;
        if let Some(result) = frame.result.filter(|_| frame.exited) {
            return Ok(ExitCode::from(u8::try_from(result.exit_code).unwrap_or(u8::MAX)));
        }
    }
    bail!("the connection closed before the command exited")
}

async fn print(output: Option<ExecData>, writer: &mut (impl AsyncWrite + Unpin)) -> anyhow::Result<()> {
    let data = output.map(|output| output.data).unwrap_or_default();
    if data.is_empty() {
        return Ok(());
    }
    let printed = async {
        writer.write_all(&data).await?;
        writer.flush().await
    };
    printed.await.context("print the command's output")
}

/// Sends input, terminal resizes and keepalives to the command until the user types the escape sequence.
async fn relay_input(mut sender: ExecSender, mut input: mpsc::Receiver<InputEvent>, terminal: Option<&RawMode>) -> anyhow::Result<()> {
    let mut resized = signal(SignalKind::window_change()).context("watch for terminal resizes")?;
    let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
    let mut is_input_open = true;
    let mut next = terminal.and_then(RawMode::size);
    loop {
        if let Some(frame) = next.take() {
            // A failed send is ignored: the receiving half reports why the connection closed.
            sender.send(&frame).await;
        }
        next = tokio::select! {
            event = input.recv(), if is_input_open => match event {
                Some(InputEvent::Bytes(bytes)) => Some(ExecInput::stdin(bytes)),
                Some(InputEvent::End) => Some(ExecInput::end()),
                Some(InputEvent::Escape) => return Ok(()),
                None => {
                    is_input_open = false;
                    None
                }
            },
            _ = resized.recv() => terminal.and_then(RawMode::size),
            _ = heartbeat.tick() => Some(ExecInput::default()),
        };
    }
}

/// An event from standard input.
#[derive(Debug, PartialEq, Eq)]
enum InputEvent {
    Bytes(Bytes),
    End,
    /// The user typed the escape sequence.
    Escape,
}

/// Reads standard input on a detached thread that lives until the process exits, because a terminal read cannot be cancelled.
fn spawn_stdin_reader(enabled: bool, escape: Escape) -> mpsc::Receiver<InputEvent> {
    let (sender, receiver) = mpsc::channel(INPUT_QUEUE_LEN);
    std::thread::spawn(move || {
        let mut detector = EscapeDetector { escape: escape.0, state: EscapeState::LineStart };
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Some(read @ 1..) = enabled.then(|| stdin().lock().read(&mut buffer).unwrap_or(0)) {
            let (bytes, escaped) = detector.feed(buffer.get(..read).unwrap_or_default());
            if !bytes.is_empty() && sender.blocking_send(InputEvent::Bytes(bytes.into())).is_err() {
                return;
            }
            if escaped {
                let _ = sender.blocking_send(InputEvent::Escape);
                return;
            }
        }
        let _ = sender.blocking_send(InputEvent::End);
    });
    receiver
}

/// Detects the escape sequence: the escape character at the start of a line, followed by a dot. A doubled escape character is forwarded
/// once.
struct EscapeDetector {
    escape: Option<u8>,
    state: EscapeState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EscapeState {
    LineStart,
    Escaped,
    MidLine,
}

impl EscapeDetector {
    /// Returns the bytes to forward, and whether the escape sequence was found.
    fn feed(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        let Some(escape) = self.escape else { return (input.to_vec(), false) };
        let mut forwarded = Vec::with_capacity(input.len());
        for key in input {
            match (self.state, *key) {
                (EscapeState::LineStart, key) if key == escape => {
                    self.state = EscapeState::Escaped;
                    continue;
                }
                (EscapeState::Escaped, b'.') => return (forwarded, true),
                (EscapeState::Escaped, key) if key == escape => {}
                (EscapeState::Escaped, _) => forwarded.push(escape),
                _ => {}
            }
            forwarded.push(*key);
            self.state = if matches!(key, b'\r' | b'\n') { EscapeState::LineStart } else { EscapeState::MidLine };
        }
        (forwarded, false)
    }
}

/// Keeps the terminal in raw mode, and restores its settings on drop.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> anyhow::Result<Self> {
        let original = tcgetattr(stdin()).context("read the terminal settings")?;
        let mut raw = original.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw).context("set the terminal up")?;
        Ok(Self(original))
    }

    fn size(&self) -> Option<ExecInput> {
        let size = tcgetwinsize(stdout()).ok().filter(|size| size.ws_row > 0)?;
        Some(ExecInput { tty_size: Some(TerminalSize { height: size.ws_row, width: size.ws_col }), stdin: None })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Restoring fails if the terminal is gone, which is harmless.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed_all(chunks: &[&str]) -> (String, bool) {
        let mut detector = EscapeDetector { escape: Some(b'~'), state: EscapeState::LineStart };
        let mut all = Vec::new();
        for chunk in chunks {
            let (bytes, escaped) = detector.feed(chunk.as_bytes());
            all.extend(bytes);
            if escaped {
                return (String::from_utf8_lossy(&all).into_owned(), true);
            }
        }
        (String::from_utf8_lossy(&all).into_owned(), false)
    }

    #[test]
    fn escape_sequence_matches_only_at_line_start() {
        assert_eq!(feed_all(&["ls\r", "~", ".x"]), ("ls\r".to_owned(), true));
        assert_eq!(feed_all(&["~."]), (String::new(), true));
        assert_eq!(feed_all(&["a~.\r"]), ("a~.\r".to_owned(), false));
        assert_eq!(feed_all(&["~~.\n"]), ("~.\n".to_owned(), false));
        assert_eq!(feed_all(&["~", "x\n"]), ("~x\n".to_owned(), false));
        assert_eq!(EscapeDetector { escape: None, state: EscapeState::LineStart }.feed(b"~."), (b"~.".to_vec(), false));
    }
}
