//! Copies the task's output from two pipes into log files.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use nix::fcntl::{FcntlArg, OFlag, fcntl, open as open_file};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use super::discard_device;
use super::journal::Journal;
use crate::error::{Context, SystemError};
use crate::logs::RotatingLog;
use crate::spec::LogSpec;

/// Maximum read from one stream before the others are served.
const CHUNK_BYTES: usize = 64 * 1024;

/// What a task can write while the disk of its logs hangs, before it has to wait. A pipe takes memory only for what it holds.
const PIPE_BYTES: i32 = 1 << 20;

/// The task's stdout and stderr streams. There are none if its logs are disabled.
pub(super) struct Output {
    streams: Vec<Stream>,
    buffer: Box<[u8]>,
    /// The write end of a standard input that stays open.
    stdin: Option<OwnedFd>,
}

struct Stream {
    pipe: File,
    log: Option<RotatingLog>,
    journal: Option<Journal>,
}

/// Opens the logs and the pipes. Returns the write ends for the task's standard output and standard error. If `fifo_dir` is set, the pipes
/// are FIFOs named `stdout` and `stderr` in that directory.
pub(super) fn open(logs: &LogSpec, fifo_dir: Option<&Path>) -> Result<(Output, OwnedFd, OwnedFd), SystemError> {
    let buffer = vec![0; CHUNK_BYTES].into_boxed_slice();
    if logs.disabled {
        return Ok((Output { streams: Vec::new(), buffer, stdin: None }, discard_device()?, discard_device()?));
    }
    let (stdout, stdout_write) = open_stream(logs, fifo_dir, "stdout")?;
    let (stderr, stderr_write) = open_stream(logs, fifo_dir, "stderr")?;
    Ok((Output { streams: vec![stdout, stderr], buffer, stdin: None }, stdout_write, stderr_write))
}

fn open_stream(logs: &LogSpec, fifo_dir: Option<&Path>, name: &str) -> Result<(Stream, OwnedFd), SystemError> {
    let log = RotatingLog::open(&logs.dir, &format!("{}.{name}", logs.stem), logs.max_files, logs.max_file_bytes)?;
    let pipe = || match fifo_dir {
        None => crate::process::stdio_pipe(),
        Some(dir) => named_pipe(&dir.join(name)),
    };
    let (read, write) = pipe().context(|| format!("create a pipe for {name}"))?;
    // Only the read end is non-blocking: the task must see an ordinary blocking pipe.
    fcntl(read.as_fd(), FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).context(|| format!("set up the pipe for {name}"))?;
    // If the machine's limits refuse it, the pipe works with the default size.
    let _ = fcntl(read.as_fd(), FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
    Ok((Stream { pipe: File::from(read), log: Some(log), journal: None }, write))
}

/// Like `pipe2`, but creates a FIFO that other root processes can open too.
fn named_pipe(path: &Path) -> nix::Result<(OwnedFd, OwnedFd)> {
    mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?;
    // Non-blocking, so that it does not wait for a writer. The write end then opens immediately.
    let read = open_file(path, OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC, Mode::empty())?;
    Ok((read, open_file(path, OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty())?))
}

/// Result of one read from a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PumpResult {
    Progress,
    WouldBlock,
    Eof,
}

impl Output {
    /// Reads the standard output from a terminal's master instead of its pipe.
    pub(super) fn read_terminal(&mut self, master: OwnedFd) {
        match self.streams.first_mut() {
            Some(stdout) => stdout.pipe = master.into(),
            None => self.streams.push(Stream { pipe: master.into(), log: None, journal: None }),
        }
    }

    /// Creates a standard input that never reaches EOF.
    pub(super) fn open_stdin(&mut self) -> Result<OwnedFd, SystemError> {
        let (read, write) = crate::process::stdio_pipe().context(|| "create a pipe for stdin")?;
        self.stdin = Some(write);
        Ok(read)
    }

    /// Also sends both streams to the journal, with the priorities info and err.
    pub(super) fn copy_to(&mut self, journal: &crate::JournalSpec) -> Result<(), SystemError> {
        for (stream, priority) in self.streams.iter_mut().zip(["6", "3"]) {
            stream.journal = Some(Journal::open(journal, priority).context(|| "create a socket for the journal")?);
        }
        Ok(())
    }

    /// The pipes that are still open, for polling.
    pub(super) fn pipes(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.streams.iter().map(|stream| stream.pipe.as_fd())
    }

    /// Copies at most one chunk from each stream, and drops the streams that reached EOF.
    pub(super) fn pump(&mut self) {
        let buffer = &mut self.buffer;
        self.streams.retain_mut(|stream| stream.pump(buffer) != PumpResult::Eof);
    }

    /// Copies whatever is left in the pipes. This terminates because the writers are gone.
    pub(super) fn drain(&mut self) {
        for stream in &mut self.streams {
            while stream.pump(&mut self.buffer) == PumpResult::Progress {}
        }
    }
}

impl Stream {
    fn pump(&mut self, buffer: &mut [u8]) -> PumpResult {
        match self.pipe.read(buffer) {
            Ok(0) => PumpResult::Eof,
            Ok(count) => {
                let bytes = buffer.get(..count).unwrap_or_default();
                self.log.iter_mut().for_each(|log| log.write(bytes));
                self.journal.iter_mut().for_each(|journal| journal.write(bytes));
                PumpResult::Progress
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => PumpResult::Progress,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => PumpResult::WouldBlock,
            Err(_) => PumpResult::Eof,
        }
    }
}
