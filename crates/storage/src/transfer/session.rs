//! Runs the helper processes of a copy, and connects their standard streams to the other node.

use bytes::Bytes;
use floe_api::{node::ByteStream, rpc::VolumeRead};
use floe_copy::{Report, Role};
use floe_node::link::{Link, LinkError};
use futures::{StreamExt, stream};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicU64, Ordering},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, ChildStderr, ChildStdin, Command},
};
use tokio_util::io::ReaderStream;

const CHUNK_BYTES: usize = 64 << 10;
/// How many of a helper's messages are kept.
const MAX_MESSAGES: usize = 4;
/// The length at which a line of its output is cut, in bytes.
const MAX_LINE_BYTES: usize = 512;

/// Why a session failed.
pub(super) enum Failure {
    /// The connection failed, and another attempt may succeed.
    Interrupted(String),
    /// rsync could not read some files of the source, which is normal while they change.
    SourceChanged(String),
    Fatal(String),
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Fatal(message)
    }
}

/// A helper process. Dropping it kills rsync too.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(id) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            // It may have exited already.
            let _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}

/// A helper that is in its jail, and waits for its peer.
struct Helper {
    process: Process,
    input: ChildStdin,
    output: ByteStream,
    stderr: ChildStderr,
}

impl Helper {
    async fn start(exe: &Path, role: Role, paths: &[&Path]) -> Result<Self, String> {
        let mut command = Command::new(exe);
        command.args([floe_copy::COMMAND, &role.to_string()]).args(paths).process_group(0);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut process = Process(child.map_err(|error| format!("start the copy: {error}"))?);
        let pipes = process.0.stdin.take().zip(process.0.stdout.take()).zip(process.0.stderr.take());
        let ((input, stdout), stderr) = pipes.expect("invariant: all three streams are piped");
        let mut output = ReaderStream::with_capacity(stdout, CHUNK_BYTES);
        match output.next().await {
            Some(Ok(first)) => Ok(Self { process, input, output: stream::iter([Ok(first)]).chain(output).boxed(), stderr }),
            _ => Err(read_messages(stderr, &mut |_| {}).await.text()),
        }
    }
}

/// The first messages of a helper.
#[derive(Default)]
struct Messages {
    lines: Vec<String>,
    /// Whether any message, kept or not, is about the target.
    has_target_error: bool,
}

impl Messages {
    fn push(&mut self, line: &str) {
        let is_about_stream = line.contains("] write error") || line.contains("] read error");
        let is_about_target = (line.contains("[receiver] ") || line.contains("[generator] ")) && !is_about_stream;
        if is_about_target && !self.has_target_error {
            // It explains the failure better than the messages about files that changed on the source.
            self.lines.clear();
            self.has_target_error = true;
        }
        if self.lines.len() < MAX_MESSAGES && !line.is_empty() {
            self.lines.push(line.replace(char::is_control, " "));
        }
    }

    fn text(&self) -> String {
        let text = self.lines.join("; ");
        if ["No space left", "quota exceeded"].iter().any(|cause| text.contains(cause)) {
            format!("not enough space on the target's disk: {text}")
        } else if text.is_empty() {
            "the copy process was killed".to_owned()
        } else {
            text
        }
    }
}

async fn read_messages(mut stderr: ChildStderr, on_report: &mut (dyn FnMut(Report) + Send)) -> Messages {
    let (mut messages, mut line, mut buffer) = (Messages::default(), Vec::new(), vec![0; 4096]);
    // A read error ends the output, and the exit status tells whether that matters.
    while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
        for byte in buffer.iter().take(length) {
            if matches!(byte, b'\n' | b'\r') {
                let text = String::from_utf8_lossy(&line);
                match Report::parse(&text) {
                    Some(report) => on_report(report),
                    None => messages.push(text.trim()),
                }
                line.clear();
            } else if line.len() < MAX_LINE_BYTES {
                line.push(*byte);
            }
        }
    }
    messages
}

/// Writes the peer's output to a helper until either ends. Fails if the connection breaks.
async fn feed(mut from: ByteStream, mut to: ChildStdin, count: &AtomicU64) -> std::io::Result<()> {
    while let Some(chunk) = from.next().await {
        let chunk: Bytes = chunk?;
        count.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        if to.write_all(&chunk).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Starts the source's side of a session on the volume in `dir`, and returns its output. Dropping that ends the session.
///
/// # Errors
/// If the volume cannot be opened, or rsync is missing.
pub async fn serve(exe: PathBuf, dir: PathBuf, read: VolumeRead, input: ByteStream) -> Result<ByteStream, String> {
    let role = match read {
        VolumeRead::CompareLive => Role::ListLive,
        VolumeRead::CompareFinal => Role::ListFinal,
        VolumeRead::Copy => Role::Send,
        VolumeRead::Verify => Role::SendDryRun,
    };
    let Helper { process, input: stdin, output, stderr } = Helper::start(&exe, role, &[&dir]).await?;
    let (alive, dropped) = tokio::sync::oneshot::channel::<()>();
    floe_node::spawn(async move {
        let fed = async {
            // A broken connection closes the helper's input, and the target reports it.
            drop(feed(input, stdin, &AtomicU64::default()).await);
            std::future::pending().await
        };
        let killed = async {
            tokio::select! { _ = dropped => {}, () = fed => {} }
            drop(process);
        };
        let mut ignore = |_| {};
        let (messages, ()) = tokio::join!(read_messages(stderr, &mut ignore), killed);
        if !messages.lines.is_empty() {
            tracing::warn!(path = %dir.display(), error = %messages.lines.join("; "), "failed to send a volume");
        }
    });
    let keep_alive = move |chunk| {
        let _ = &alive;
        chunk
    };
    Ok(output.map(keep_alive).boxed())
}

/// The target's side of the sessions of one move.
pub(super) struct Sessions<'a> {
    pub(super) link: &'a Link,
    pub(super) exe: &'a Path,
    pub(super) operation: &'a str,
    pub(super) journal: &'a Path,
    /// The bytes that came from the source.
    pub(super) received: AtomicU64,
}

impl Sessions<'_> {
    /// Runs one session on the directory `dir`.
    pub(super) async fn run(
        &self,
        (role, read): (Role, VolumeRead),
        dir: &Path,
        on_report: &mut (dyn FnMut(Report) + Send),
    ) -> Result<(), Failure> {
        let started = Helper::start(self.exe, role, &[dir, self.journal]).await;
        let Helper { mut process, input, output, stderr } = started.map_err(|error| format!("on the target: {error}"))?;
        let from_source = self.link.read_volume(self.operation, read, output).await.map_err(|error| match error {
            LinkError::Refused { status, message, .. } if status.is_client_error() => Failure::Fatal(message),
            error => Failure::Interrupted(error.to_string()),
        })?;
        let mut ended = std::pin::pin!(async { (read_messages(stderr, on_report).await, process.0.wait().await) });
        let (fed, (messages, status)) = tokio::select! {
            fed = feed(from_source, input, &self.received) => (fed, ended.await),
            result = &mut ended => (Ok(()), result),
        };
        match (status.map_err(|error| format!("wait for the copy: {error}"))?.code(), fed) {
            (Some(0), _) => Ok(()),
            (_, Err(error)) => Err(Failure::Interrupted(format!("the connection to the source broke: {}", floe_errors::chain(&error)))),
            // rsync exits with 10 if a write to its peer fails.
            (Some(code), _) if [10, i32::from(floe_copy::EXIT_STREAM_ENDED)].contains(&code) && !messages.has_target_error => {
                Err(Failure::Interrupted(format!("the source ended the transfer: {}", messages.text())))
            }
            // These are rsync's codes for files that it could not copy, and for files that vanished.
            (Some(23 | 24), _) if !messages.has_target_error => Err(Failure::SourceChanged(messages.text())),
            _ => Err(Failure::Fatal(messages.text())),
        }
    }
}
