//! Exec sessions: commands run inside a task, with their I/O streams.
//!
//! A session ends when the command exits, the task exits, or the caller disconnects (its input ends or it stops reading output). All
//! processes that the session started are then killed ([`floe_runtime::TaskProcess::enter`]). An allocation has at most [`MAX_SESSIONS`].

use crate::registry::Entry;
use bytes::Bytes;
use floe_api::node::{ExecData, ExecInput, ExecOutput, ExecRequest, NodeError};
use floe_model::AllocId;
use floe_runtime::{EXIT_MESSAGE_BYTES, EnterError, EnterRequest, EnterSession, Streams, TaskProcess, exit_status, resize};
use floe_storage::operations::CommandPipe;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use nix::errno::Errno;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    process::Child,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, unix::AsyncFd},
    net::{UnixStream, unix::pipe},
    sync::mpsc,
};

/// The maximum number of concurrent sessions per allocation. Further ones are refused.
pub(crate) const MAX_SESSIONS: usize = 16;
/// The size of one read of output.
const CHUNK_BYTES: usize = 16 * 1024;
/// How many output frames are buffered before the command is blocked.
const OUTPUT_CAPACITY: usize = 16;
/// How much trailing output [`run_with_timeout`] returns.
const TAIL_BYTES: usize = 256;
/// The terminal's EOF character (Ctrl-D).
const END_OF_INPUT: u8 = 4;

/// The number of sessions per allocation. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions(Arc<Mutex<BTreeMap<AllocId, usize>>>);

/// One of an allocation's session slots, released on drop.
#[derive(Debug)]
struct Slot(Sessions, AllocId);

impl Sessions {
    fn acquire(&self, id: &AllocId) -> Result<Slot, NodeError> {
        let mut counts = self.0.lock();
        let count = counts.entry(id.clone()).or_default();
        if *count >= MAX_SESSIONS {
            let message =
                format!("the limit of {MAX_SESSIONS} exec sessions in allocation {:?} is reached: close one of them", id.as_str());
            return Err(NodeError::Busy(message));
        }
        *count += 1;
        Ok(Slot(self.clone(), id.clone()))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.0.0.lock();
        if let Some(count) = counts.get_mut(&self.1) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.1);
            }
        }
    }
}

/// Starts a command and returns its output stream. `input` carries the caller's frames, and ends when the caller disconnects.
pub(crate) async fn exec(
    sessions: Sessions,
    exe: PathBuf,
    entry: Entry,
    request: ExecRequest,
    input: BoxStream<'static, ExecInput>,
) -> Result<BoxStream<'static, ExecOutput>, NodeError> {
    let task = select_task(&entry, &request)?;
    let process = entry.runner.processes().await.remove(&task);
    let process = process.ok_or_else(|| NodeError::Invalid(format!("task {task:?} is not running: cannot exec into it")))?;
    let slot = sessions.acquire(&request.alloc)?;
    // Log only the command name, because arguments may hold secrets.
    let name = request.command.first().cloned().unwrap_or_default();
    let (alloc, asked_by) = (request.alloc, request.asked_by);
    tracing::info!(%alloc, %task, command = %name, terminal = request.terminal, by = %asked_by, "exec session started");
    let enter_request = EnterRequest { command: request.command, terminal: request.terminal };
    let session = floe_node::spawn_blocking(move || start(&process, &enter_request, &exe, None)).await;
    let session = session.map_err(|e| NodeError::Failed(format!("run the command: {e}")))??;
    let (out, output) = mpsc::channel(OUTPUT_CAPACITY);
    floe_node::spawn(async move {
        let end = session.run(input, out).await;
        let end = end.map_or_else(|| "the caller disconnected".to_owned(), |code| format!("exit code {code}"));
        tracing::info!(%alloc, %task, command = %name, by = %asked_by, end, "exec session ended");
        drop(slot);
    });
    Ok(stream::unfold(output, |mut output| async move { Some((output.recv().await?, output)) }).boxed())
}

/// Runs a command inside a task, without input. Returns its exit code (`None` if it timed out) and the tail of its output, with a leading `": "`
/// unless it is empty.
///
/// # Errors
/// If the command could not be started.
pub(crate) async fn run_with_timeout(
    process: Arc<TaskProcess>,
    command: Vec<String>,
    exe: PathBuf,
    timeout: Duration,
) -> Result<(Option<i32>, String), String> {
    let mut tail = Vec::new();
    let keep_tail = |data: &[u8]| {
        tail.extend_from_slice(data);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    };
    let code = run_piped(Unattended { process, command, timeout, pipe: None, network_of: None }, exe, keep_tail).await?;
    let text = String::from_utf8_lossy(&tail);
    Ok((code, if text.trim().is_empty() { String::new() } else { format!(": {}", text.trim()) }))
}

/// A command that the agent runs by itself.
pub(crate) struct Unattended {
    pub(crate) process: Arc<TaskProcess>,
    pub(crate) command: Vec<String>,
    pub(crate) timeout: Duration,
    /// The pipe that is handed over.
    pub(crate) pipe: Option<CommandPipe>,
    /// The task whose network the command gets in place of its own.
    pub(crate) network_of: Option<Arc<TaskProcess>>,
}

/// Like [`run_with_timeout`], but passes the output to `read` as it arrives.
pub(crate) async fn run_piped(run: Unattended, exe: PathBuf, mut read: impl FnMut(&[u8])) -> Result<Option<i32>, String> {
    let Unattended { process, command, timeout, pipe, network_of } = run;
    let enter_request = EnterRequest { command, terminal: false };
    let session = floe_node::spawn_blocking(move || start(&process, &enter_request, &exe, network_of.as_deref())).await;
    let mut session = session.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    pipe.into_iter().for_each(|pipe| session.hand_over(pipe));
    let no_input = ExecInput { stdin: Some(ExecData { data: Bytes::new(), close: true }), tty_size: None };
    // Ending the input stream kills the command.
    let input = stream::once(async { no_input }).chain(stream::once(async move {
        tokio::time::sleep(timeout).await;
        ExecInput::default()
    }));
    let (out, mut output) = mpsc::channel(OUTPUT_CAPACITY);
    // If this future is dropped, the session still kills the command and reaps its helper.
    let running = floe_node::spawn(session.run(input.boxed(), out));
    while let Some(frame) = output.recv().await {
        [frame.stdout, frame.stderr].into_iter().flatten().for_each(|data| read(&data.data));
    }
    running.await.map_err(|error| error.to_string())
}

/// The task that the request names, or else the allocation's only task.
fn select_task(entry: &Entry, request: &ExecRequest) -> Result<String, NodeError> {
    let tasks = floe_node::task_names(&entry.alloc);
    let list = || tasks.join(", ");
    match (&request.task, tasks.as_slice()) {
        (Some(name), names) if names.contains(name) => Ok(name.clone()),
        (Some(name), _) => Err(NodeError::UnknownTask { alloc: request.alloc.clone(), task: name.clone(), tasks: list() }),
        (None, [only]) => Ok(only.clone()),
        (None, _) => Err(NodeError::Invalid(format!("the allocation has several tasks; name one of: {}", list()))),
    }
}

/// A running command.
struct Session {
    control: UnixStream,
    helper: Child,
    stdin: Option<Stdin>,
    outputs: Vec<(OutputKind, Source)>,
}

/// The command's standard input.
enum Stdin {
    Pipe(pipe::Sender),
    Terminal(Arc<AsyncFd<OwnedFd>>),
}

/// The read end of an output stream.
enum Source {
    Pipe(pipe::Receiver),
    Terminal(Arc<AsyncFd<OwnedFd>>),
}

/// Which of the command's output streams.
#[derive(Clone, Copy)]
enum OutputKind {
    Stdout,
    Stderr,
}

impl OutputKind {
    fn frame(self, data: ExecData) -> ExecOutput {
        match self {
            OutputKind::Stdout => ExecOutput { stdout: Some(data), ..ExecOutput::default() },
            OutputKind::Stderr => ExecOutput { stderr: Some(data), ..ExecOutput::default() },
        }
    }
}

/// Blocks until the command is running.
fn start(
    process: &TaskProcess,
    enter_request: &EnterRequest,
    exe: &std::path::Path,
    network_of: Option<&TaskProcess>,
) -> Result<Session, NodeError> {
    let entered = process.enter_with_network(enter_request, exe, network_of).map_err(|error| match &error {
        EnterError::Command(_) | EnterError::Refused(_) => NodeError::Invalid(error.to_string()),
        EnterError::System(_) => NodeError::Failed(floe_errors::chain(&error)),
    })?;
    Session::attach(entered).map_err(|error| NodeError::Failed(format!("attach to the command's streams: {error}")))
}

impl Session {
    fn attach(entered: EnterSession) -> io::Result<Session> {
        let EnterSession { streams, control, helper } = entered;
        control.set_nonblocking(true)?;
        let control = UnixStream::from_std(control)?;
        let (stdin, outputs) = match streams {
            Streams::Pipes { stdin, stdout, stderr } => {
                let source = |fd| pipe::Receiver::from_owned_fd(fd).map(Source::Pipe);
                let outputs = vec![(OutputKind::Stdout, source(stdout)?), (OutputKind::Stderr, source(stderr)?)];
                (Stdin::Pipe(pipe::Sender::from_owned_fd(stdin)?), outputs)
            }
            Streams::Terminal(terminal) => {
                let terminal = Arc::new(async_fd(terminal)?);
                (Stdin::Terminal(terminal.clone()), vec![(OutputKind::Stdout, Source::Terminal(terminal))])
            }
        };
        Ok(Session { control, helper, stdin: Some(stdin), outputs })
    }

    /// A pipe that is no longer wanted is closed.
    fn hand_over(&mut self, wanted: CommandPipe) {
        match wanted {
            CommandPipe::Input(taker) => {
                if let Some(Stdin::Pipe(pipe)) = self.stdin.take() {
                    drop(taker.send(pipe));
                }
            }
            CommandPipe::Output(taker) => {
                if let Some((_, Source::Pipe(pipe))) = self.outputs.extract_if(.., |(kind, _)| matches!(kind, OutputKind::Stdout)).next() {
                    drop(taker.send(pipe));
                }
            }
        }
    }

    /// Runs until the command exits, and returns its exit code. Returns `None` if the caller disconnects first.
    async fn run(self, input: BoxStream<'static, ExecInput>, out: mpsc::Sender<ExecOutput>) -> Option<i32> {
        let Session { mut control, mut helper, stdin, outputs } = self;
        let command = async {
            let mut status = [0; EXIT_MESSAGE_BYTES];
            // The output ends with the command, because its remaining child processes are killed with it.
            let forwarders = outputs.into_iter().map(|(kind, source)| forward_output(kind, source, out.clone()));
            let (status, _) =
                tokio::join!(async { control.read_exact(&mut status).await.map(|_| status) }, futures::future::join_all(forwarders));
            status.ok().and_then(exit_status)
        };
        let exit_code = tokio::select! {
            exit_code = command => Some(exit_code.unwrap_or(-1)),
            () = forward_input(input, stdin) => None,
            () = out.closed() => None,
        };
        if let Some(code) = exit_code {
            // The caller may have disconnected.
            let _ = out.send(ExecOutput::exited(code)).await;
        }
        // Kills the session's remaining processes.
        drop(control);
        let waited = floe_node::spawn_blocking(move || helper.wait()).await;
        if let Ok(Err(error)) = waited {
            tracing::warn!(%error, "failed to wait for the exec helper");
        }
        exit_code
    }
}

fn async_fd(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    #[expect(
        deprecated,
        reason = "its replacement is unsafe because a caller may close the descriptor early; an OwnedFd cannot be closed early"
    )]
    AsyncFd::new(fd)
}

/// Forwards one output stream until it ends or its receiver is dropped.
async fn forward_output(kind: OutputKind, mut source: Source, out: mpsc::Sender<ExecOutput>) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let read = match &mut source {
            Source::Pipe(pipe) => pipe.read(&mut buffer).await,
            Source::Terminal(terminal) => read_terminal(terminal, &mut buffer).await,
        };
        let Some(data) = read.ok().filter(|n| *n > 0).and_then(|n| buffer.get(..n)) else { break };
        if out.send(kind.frame(ExecData { data: Bytes::copy_from_slice(data), close: false })).await.is_err() {
            return;
        }
    }
    let _ = out.send(kind.frame(ExecData { data: Bytes::new(), close: true })).await;
}

/// Reading a terminal fails once its process has exited.
async fn read_terminal(terminal: &AsyncFd<OwnedFd>, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        let mut ready = terminal.readable().await?;
        match ready.try_io(|fd| Ok(nix::unistd::read(fd.get_ref().as_fd(), buffer)?)) {
            Ok(read) => return read,
            Err(_not_ready) => {}
        }
    }
}

async fn write_terminal(terminal: &AsyncFd<OwnedFd>, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        let mut ready = terminal.writable().await?;
        match ready.try_io(|fd| nix::unistd::write(fd.get_ref().as_fd(), data).map_err(Errno::into)) {
            Ok(written) => data = data.get(written?..).unwrap_or_default(),
            Err(_not_ready) => {}
        }
    }
    Ok(())
}

/// Forwards the caller's input until the caller disconnects. The session continues if the command closes its input.
async fn forward_input(mut input: BoxStream<'static, ExecInput>, mut stdin: Option<Stdin>) {
    while let Some(frame) = input.next().await {
        if let (Some(size), Some(Stdin::Terminal(terminal))) = (frame.tty_size, &stdin) {
            // The terminal may already be closed.
            let _ = resize(terminal.get_ref().as_fd(), size.height, size.width);
        }
        let Some(ExecData { data, close }) = frame.stdin else { continue };
        let written = match &mut stdin {
            Some(Stdin::Pipe(pipe)) => pipe.write_all(&data).await,
            Some(Stdin::Terminal(terminal)) => {
                let end: &[u8] = if close { &[END_OF_INPUT] } else { &[] };
                write_terminal(terminal, &[&data, end].concat()).await
            }
            None => Ok(()),
        };
        if written.is_err() || (close && matches!(stdin, Some(Stdin::Pipe(_)))) {
            stdin = None;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn sessions_are_limited_per_allocation() {
        let sessions = Sessions::default();
        let mut slots: Vec<Slot> = (0..MAX_SESSIONS).map(|_| sessions.acquire(&"a".into()).unwrap()).collect();
        assert!(matches!(sessions.acquire(&"a".into()), Err(NodeError::Busy(_))));
        drop(sessions.acquire(&"b".into()).unwrap());
        slots.pop();
        slots.push(sessions.acquire(&"a".into()).unwrap());
        slots.clear();
        assert!(sessions.0.lock().is_empty());
    }
}
