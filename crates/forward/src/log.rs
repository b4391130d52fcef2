//! Tails one output stream of a task: a series of numbered files, of which rotation removes the oldest.

use crate::{
    Line, LogSource, Stream,
    history::FileHistory,
    lines::{Framer, MAX_LINE_BYTES, Position},
    log_dir::LogDir,
    timestamp,
};
use floe_errors::IfExists;
use floe_model::{Nanos, Timestamp};
use nix::libc::{O_CLOEXEC, O_NOFOLLOW, O_NONBLOCK};
use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

/// How long an unterminated line, such as a prompt, is held back before it is sent anyway.
const PARTIAL_LINE_TIMEOUT: Nanos = Nanos::from_secs(5);

/// Read state of one output stream.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) source: Arc<LogSource>,
    pub(crate) stream: Stream,
    /// File name prefix.
    stem: String,
    /// Size assumed for files that were removed before any scan saw them.
    max_file_bytes: u64,
    /// Growth history of each file from position `read` onwards, by file number.
    files: BTreeMap<u64, FileHistory>,
    /// Where the next read starts.
    read: Position,
    /// Everything before this position has been delivered or lost.
    pub(crate) committed: Position,
    /// Whether the lines between `committed` and `read` are being sent.
    pub(crate) is_in_flight: bool,
    /// The log will not be written to again.
    pub(crate) has_ended: bool,
    /// The end of the log at the last read, if only an unterminated line remained.
    partial_end: Option<Position>,
    /// Lost bytes not yet announced by a marker line.
    unreported_loss: u64,
}

/// The numbers of a log's files, given the entries of its directory.
pub(crate) fn file_numbers<'a>(names: &'a [String], stem: &'a str) -> impl Iterator<Item = u64> + 'a {
    names.iter().filter_map(move |name| name.strip_prefix(stem)?.strip_prefix('.')?.parse().ok())
}

impl Log {
    pub(crate) fn new(source: Arc<LogSource>, stream: Stream, stem: &str, max_file_bytes: u64, start: Position) -> Self {
        Self {
            source,
            stream,
            stem: stem.to_owned(),
            max_file_bytes,
            files: BTreeMap::new(),
            read: start,
            committed: start,
            is_in_flight: false,
            has_ended: false,
            partial_end: None,
            unreported_loss: 0,
        }
    }

    fn path(&self, dir: &LogDir, number: u64) -> PathBuf {
        dir.path(&format!("{}.{number}", self.stem))
    }

    /// Records the current state of the log's files, given the directory listing. Returns the number of bytes that were removed unread.
    pub(crate) fn scan(&mut self, dir: &LogDir, names: &[String]) -> u64 {
        let mut found = BTreeMap::new();
        for number in file_numbers(names, &self.stem).filter(|n| *n >= self.read.file) {
            // Skips files that were just removed. Symlinks are not followed.
            if let Ok(metadata) = fs::symlink_metadata(self.path(dir, number))
                && metadata.is_file()
            {
                found.insert(number, metadata);
            }
        }
        let lost = match found.keys().next() {
            Some(first) => self.skip_to(*first),
            None => self.skip_all(),
        };
        for (number, metadata) in found {
            let modified = metadata.modified().map_or(Timestamp::NEVER, timestamp);
            let created = metadata.created().map_or(modified, timestamp);
            if number == self.read.file && metadata.len() < self.read.offset {
                self.read.offset = 0;
            }
            self.files.entry(number).or_insert_with(|| FileHistory::new(created.min(modified))).record(metadata.len(), modified);
        }
        lost
    }

    /// Skips ahead to file `first` because the earlier files are gone. Returns the number of lost bytes.
    fn skip_to(&mut self, first: u64) -> u64 {
        if first <= self.read.file {
            return 0;
        }
        let later = self.files.split_off(&first);
        let removed = std::mem::replace(&mut self.files, later);
        let never_seen = (first - self.read.file).saturating_sub(removed.len() as u64).saturating_mul(self.max_file_bytes);
        let lost = removed.values().map(FileHistory::size).sum::<u64>().saturating_add(never_seen).saturating_sub(self.read.offset);
        self.record_loss(lost, Position { file: first, offset: 0 })
    }

    /// Discards all unread output. Returns the number of lost bytes.
    pub(crate) fn skip_all(&mut self) -> u64 {
        let (unread_bytes, end) = (self.unread_bytes(), self.end());
        self.files.clear();
        self.record_loss(unread_bytes, end)
    }

    fn record_loss(&mut self, bytes: u64, next: Position) -> u64 {
        self.read = next;
        if !self.is_in_flight {
            self.committed = next;
        }
        self.unreported_loss = self.unreported_loss.saturating_add(bytes);
        bytes
    }

    /// Marks the in-flight lines as delivered or permanently rejected.
    pub(crate) fn commit(&mut self) {
        self.is_in_flight = false;
        self.committed = self.read;
    }

    fn end(&self) -> Position {
        self.files.last_key_value().map_or(self.read, |(file, history)| Position { file: *file, offset: history.size() }.max(self.read))
    }

    /// Number of unread bytes.
    pub(crate) fn unread_bytes(&self) -> u64 {
        self.files.values().map(FileHistory::size).sum::<u64>().saturating_sub(self.read.offset)
    }

    /// Whether an unterminated last line should be sent as it is.
    fn should_flush(&self, now: Timestamp) -> bool {
        let written = self.files.last_key_value().map_or(now, |(_, history)| history.modified());
        self.has_ended || now.since(written) >= PARTIAL_LINE_TIMEOUT
    }

    /// Whether a read would return anything.
    pub(crate) fn has_new_lines(&self, now: Timestamp) -> bool {
        let end = self.end();
        end > self.read && (self.partial_end != Some(end) || self.should_flush(now))
    }

    /// Whether the log has ended and has been sent completely.
    pub(crate) fn is_finished(&self) -> bool {
        self.has_ended && !self.is_in_flight && self.end() == self.read
    }

    /// Reads the next lines, up to `max_bytes` and `max_lines`.
    ///
    /// # Errors
    /// If an existing file cannot be read.
    pub(crate) fn read(&mut self, dir: &LogDir, max_bytes: usize, max_lines: usize, now: Timestamp) -> io::Result<Vec<Line>> {
        let (end, should_flush) = (self.end(), self.should_flush(now));
        let mut framer = Framer::new(self.read, max_lines);
        let mut remaining = max_bytes;
        for (number, history) in &self.files {
            let (number, offset) = (*number, if *number == self.read.file { self.read.offset } else { 0 });
            // Read no more than the last scan saw: the decision to flush was based on that size.
            let available = usize::try_from(history.size().saturating_sub(offset)).unwrap_or(usize::MAX);
            let Some(bytes) = read(&self.path(dir, number), offset, available.min(remaining)).if_exists()? else {
                // The file was rotated out; the next scan accounts for the loss.
                return Ok(Vec::new());
            };
            remaining -= bytes.len();
            framer.push(Position { file: number, offset }, &bytes);
            if remaining == 0 || framer.is_full() {
                break;
            }
        }
        let reached_end = remaining > 0 && !framer.is_full();
        let (found, next) = framer.finish(should_flush && reached_end);
        self.partial_end = (reached_end && next < end).then_some(end);
        let mut lines = self.take_loss_marker(now);
        lines.extend(
            found.into_iter().map(|(end, text)| Line { time: self.files.get(&end.file).map_or(now, |s| s.time_at(end.offset)), text }),
        );
        self.read = next;
        self.files = self.files.split_off(&next.file);
        Ok(lines)
    }

    /// Returns a marker line that reports lost output, if any was lost. It resembles the marker written to a task's own log when the disk
    /// was full.
    fn take_loss_marker(&mut self, now: Timestamp) -> Vec<Line> {
        let time = self.files.first_key_value().map_or(now, |(_, history)| history.time_at(0));
        let text =
            format!("[floe: {} bytes of output were lost here: rotation removed them before they were forwarded]", self.unreported_loss);
        let lost = std::mem::take(&mut self.unreported_loss) > 0;
        lost.then(|| Line { time, text: text.into_bytes() }).into_iter().collect()
    }
}

/// Reads up to `max_bytes` of a file, starting at `offset`.
fn read(path: &Path, offset: u64, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut file: File = OpenOptions::new().read(true).custom_flags(O_NOFOLLOW | O_CLOEXEC | O_NONBLOCK).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    file.seek(SeekFrom::Start(offset))?;
    let mut bytes = Vec::new();
    file.take(max_bytes as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

// Even the smallest read must make progress on an overlong line.
const _: () = assert!(crate::table::MIN_SHARE_BYTES > MAX_LINE_BYTES);
