//! `floe alloc exec` and `floe job action`: runs a command inside a task and relays its standard streams.

use super::{of_job, resolve};
use crate::{
    args::{AllocExecArgs, Escape, JobActionArgs, TalkArgs},
    output::{self, columns},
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
const PIECE_BYTES: usize = 16 * 1024;
/// Number of input chunks that may be queued for sending.
const WAITING: usize = 4;
/// Interval between keepalive frames.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(crate) async fn exec(client: &ApiClient, args: &AllocExecArgs) -> anyhow::Result<ExitCode> {
    let terminal = wants_terminal(&args.talk)?;
    let alloc = if args.job { of_job(client, &args.alloc).await? } else { resolve::alloc(client, &args.alloc).await? };
    let mut query = vec![("command", serde_json::to_string(&args.command)?), ("tty", terminal.to_string())];
    query.extend(args.task.iter().map(|task| ("task", task.clone())));
    talk(client.exec(alloc.id.as_str(), &query).await?, &args.talk, terminal).await
}

/// Runs a job action, or lists the job's actions if none is named.
pub(crate) async fn action(client: &ApiClient, args: &JobActionArgs) -> anyhow::Result<ExitCode> {
    let job = resolve::job(client, &args.job).await?;
    let Some(action) = &args.action else {
        let mut rows = vec![["Action", "Task Group", "Task"].map(output::bold).to_vec()];
        rows.extend(client.job_actions(&job).await?.into_iter().map(|a| vec![a.name, a.task_group_name, a.task_name]));
        output::line(if rows.len() > 1 { columns(&rows) } else { format!("Job {job:?} has no actions") });
        return Ok(ExitCode::SUCCESS);
    };
    let terminal = wants_terminal(&args.talk)?;
    let mut query = vec![("action", action.clone()), ("tty", terminal.to_string())];
    let further = [("group", &args.group), ("task", &args.task), ("allocID", &args.alloc)];
    query.extend(further.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))));
    talk(client.run_action(&job, &query).await?, &args.talk, terminal).await
}

fn wants_terminal(args: &TalkArgs) -> anyhow::Result<bool> {
    let here = stdin().is_terminal() && stdout().is_terminal();
    let terminal = args.tty.unwrap_or(here && args.stdin);
    if terminal && !args.stdin {
        bail!("-t needs -i: a terminal requires standard input");
    }
    Ok(terminal)
}

/// Relays input and output until the command exits or the user types the escape sequence.
async fn talk((to, from): (ExecSender, ExecReceiver), args: &TalkArgs, terminal: bool) -> anyhow::Result<ExitCode> {
    let raw = if terminal && stdin().is_terminal() { Some(Raw::enter()?) } else { None };
    let input = input(args.stdin, if raw.is_some() { args.escape } else { Escape(None) });
    // Both directions run concurrently: a command may block on input until its output is read, and vice versa.
    tokio::select! {
        code = show(from) => code,
        told = tell(to, input, raw.as_ref()) => told.map(|()| ExitCode::FAILURE),
    }
}

/// Prints the command's output until it exits, and returns its exit code.
async fn show(mut from: ExecReceiver) -> anyhow::Result<ExitCode> {
    let (mut out, mut err) = (tokio::io::stdout(), tokio::io::stderr());
    while let Some(frame) = from.next().await? {
        print(frame.stdout, &mut out).await?;
        print(frame.stderr, &mut err).await?;
        if let Some(result) = frame.result.filter(|_| frame.exited) {
            return Ok(ExitCode::from(u8::try_from(result.exit_code).unwrap_or(u8::MAX)));
        }
    }
    bail!("the connection closed before the command exited")
}

async fn print(output: Option<ExecData>, to: &mut (impl AsyncWrite + Unpin)) -> anyhow::Result<()> {
    let data = output.map(|output| output.data).unwrap_or_default();
    if data.is_empty() {
        return Ok(());
    }
    let printed = async {
        to.write_all(&data).await?;
        to.flush().await
    };
    printed.await.context("print the command's output")
}

/// Sends input, terminal resizes and keepalives to the command until the user types the escape sequence.
async fn tell(mut to: ExecSender, mut input: mpsc::Receiver<Typed>, terminal: Option<&Raw>) -> anyhow::Result<()> {
    let mut resized = signal(SignalKind::window_change()).context("watch for terminal resizes")?;
    let mut beat = tokio::time::interval(HEARTBEAT);
    let mut listens = true;
    let mut next = terminal.and_then(Raw::size);
    loop {
        if let Some(frame) = next.take() {
            // A failed send is ignored: the receiving half reports why the connection closed.
            to.send(&frame).await;
        }
        next = tokio::select! {
            typed = input.recv(), if listens => match typed {
                Some(Typed::Bytes(bytes)) => Some(ExecInput::stdin(bytes)),
                Some(Typed::End) => Some(ExecInput::end()),
                Some(Typed::Escape) => return Ok(()),
                None => {
                    listens = false;
                    None
                }
            },
            _ = resized.recv() => terminal.and_then(Raw::size),
            _ = beat.tick() => Some(ExecInput::default()),
        };
    }
}

/// An event from standard input.
#[derive(Debug, PartialEq, Eq)]
enum Typed {
    Bytes(Bytes),
    End,
    /// The user typed the escape sequence.
    Escape,
}

/// Reads standard input on a detached thread that lives until the process exits, because a terminal read cannot be cancelled.
fn input(wanted: bool, escape: Escape) -> mpsc::Receiver<Typed> {
    let (typed, received) = mpsc::channel(WAITING);
    std::thread::spawn(move || {
        let mut keys = Keys { escape: escape.0, at: At::LineStart };
        let mut buffer = vec![0; PIECE_BYTES];
        while let Some(read @ 1..) = wanted.then(|| stdin().lock().read(&mut buffer).unwrap_or(0)) {
            let (bytes, escaped) = keys.take(buffer.get(..read).unwrap_or_default());
            if !bytes.is_empty() && typed.blocking_send(Typed::Bytes(bytes.into())).is_err() {
                return;
            }
            if escaped {
                let _ = typed.blocking_send(Typed::Escape);
                return;
            }
        }
        let _ = typed.blocking_send(Typed::End);
    });
    received
}

/// Detects the escape sequence: the escape character at the start of a line, followed by a dot. A doubled escape character is forwarded
/// once.
struct Keys {
    escape: Option<u8>,
    at: At,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum At {
    LineStart,
    Escaped,
    Within,
}

impl Keys {
    /// Returns the bytes to forward, and whether the escape sequence was found.
    fn take(&mut self, typed: &[u8]) -> (Vec<u8>, bool) {
        let Some(escape) = self.escape else { return (typed.to_vec(), false) };
        let mut passed = Vec::with_capacity(typed.len());
        for key in typed {
            match (self.at, *key) {
                (At::LineStart, key) if key == escape => {
                    self.at = At::Escaped;
                    continue;
                }
                (At::Escaped, b'.') => return (passed, true),
                (At::Escaped, key) if key == escape => {}
                (At::Escaped, _) => passed.push(escape),
                _ => {}
            }
            passed.push(*key);
            self.at = if matches!(key, b'\r' | b'\n') { At::LineStart } else { At::Within };
        }
        (passed, false)
    }
}

/// Keeps the terminal in raw mode, and restores its settings on drop.
struct Raw(Termios);

impl Raw {
    fn enter() -> anyhow::Result<Self> {
        let before = tcgetattr(stdin()).context("read the terminal settings")?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw).context("set the terminal up")?;
        Ok(Self(before))
    }

    fn size(&self) -> Option<ExecInput> {
        let size = tcgetwinsize(stdout()).ok().filter(|size| size.ws_row > 0)?;
        Some(ExecInput { tty_size: Some(TerminalSize { height: size.ws_row, width: size.ws_col }), stdin: None })
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // Restoring fails if the terminal is gone, which is harmless.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(pieces: &[&str]) -> (String, bool) {
        let mut keys = Keys { escape: Some(b'~'), at: At::LineStart };
        let mut all = Vec::new();
        for piece in pieces {
            let (bytes, escaped) = keys.take(piece.as_bytes());
            all.extend(bytes);
            if escaped {
                return (String::from_utf8_lossy(&all).into_owned(), true);
            }
        }
        (String::from_utf8_lossy(&all).into_owned(), false)
    }

    #[test]
    fn the_keys_that_let_go_count_at_the_beginning_of_a_line() {
        assert_eq!(typed(&["ls\r", "~", ".x"]), ("ls\r".to_owned(), true));
        assert_eq!(typed(&["~."]), (String::new(), true));
        assert_eq!(typed(&["a~.\r"]), ("a~.\r".to_owned(), false));
        assert_eq!(typed(&["~~.\n"]), ("~.\n".to_owned(), false));
        assert_eq!(typed(&["~", "x\n"]), ("~x\n".to_owned(), false));
        assert_eq!(Keys { escape: None, at: At::LineStart }.take(b"~."), (b"~.".to_vec(), false));
    }
}
