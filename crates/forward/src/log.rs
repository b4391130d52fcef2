//! One output of a task as a forwarder sees it: files with rising numbers, of which the oldest disappear.

use crate::{
    About, Line, Stream,
    folder::Folder,
    lines::{Framer, MAX_LINE_BYTES, Position},
    seen::Seen,
    timestamp,
};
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

/// How long a line may be without its end before it is sent all the same: a prompt has none.
const UNFINISHED: Nanos = Nanos::from_secs(5);

/// A log.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) about: Arc<About>,
    pub(crate) stream: Stream,
    /// What the files' names begin with.
    stem: String,
    /// How large a file becomes, for those that were never seen.
    max_file_bytes: u64,
    /// The files from `read` on.
    files: BTreeMap<u64, Seen>,
    /// Where the next read begins.
    read: Position,
    /// Up to where everything was taken by somebody, or is lost.
    pub(crate) done: Position,
    /// Whether what lies between the two is on its way.
    pub(crate) is_under_way: bool,
    /// Nothing more is written to it.
    pub(crate) has_ended: bool,
    /// The end of the log when nothing but the beginning of a line was there.
    unfinished: Option<Position>,
    /// Lost bytes of which the readers were not told yet.
    untold: u64,
}

/// The numbers of a log's files among the names of a folder.
pub(crate) fn numbers<'a>(names: &'a [String], stem: &'a str) -> impl Iterator<Item = u64> + 'a {
    names.iter().filter_map(move |name| name.strip_prefix(stem)?.strip_prefix('.')?.parse().ok())
}

impl Log {
    pub(crate) fn new(about: Arc<About>, stream: Stream, stem: &str, max_file_bytes: u64, begin: Position) -> Self {
        Self {
            about,
            stream,
            stem: stem.to_owned(),
            max_file_bytes,
            files: BTreeMap::new(),
            read: begin,
            done: begin,
            is_under_way: false,
            has_ended: false,
            unfinished: None,
            untold: 0,
        }
    }

    fn path(&self, folder: &Folder, number: u64) -> PathBuf {
        folder.path(&format!("{}.{number}", self.stem))
    }

    /// Takes down how its files are now, with the names in their folder. Returns how many bytes went before they were read.
    pub(crate) fn look(&mut self, folder: &Folder, names: &[String]) -> u64 {
        let mut found = BTreeMap::new();
        for number in numbers(names, &self.stem).filter(|n| *n >= self.read.file) {
            // One that was removed just now is not there any more; no link is followed.
            if let Ok(about) = fs::symlink_metadata(self.path(folder, number))
                && about.is_file()
            {
                found.insert(number, about);
            }
        }
        let lost = match found.keys().next() {
            Some(first) => self.skip_to(*first),
            None => self.skip_all(),
        };
        for (number, about) in found {
            let written = about.modified().map_or(Timestamp::NEVER, timestamp);
            let begun = about.created().map_or(written, timestamp);
            if number == self.read.file && about.len() < self.read.offset {
                self.read.offset = 0;
            }
            self.files.entry(number).or_insert_with(|| Seen::new(begun.min(written))).look(about.len(), written);
        }
        lost
    }

    /// Goes on with file `first`, since those before it are gone.
    fn skip_to(&mut self, first: u64) -> u64 {
        if first <= self.read.file {
            return 0;
        }
        let later = self.files.split_off(&first);
        let gone = std::mem::replace(&mut self.files, later);
        let never_seen = (first - self.read.file).saturating_sub(gone.len() as u64).saturating_mul(self.max_file_bytes);
        let lost = gone.values().map(Seen::size).sum::<u64>().saturating_add(never_seen).saturating_sub(self.read.offset);
        self.lose(lost, Position { file: first, offset: 0 })
    }

    /// Gives up what was not read. Returns how many bytes that are.
    pub(crate) fn skip_all(&mut self) -> u64 {
        let (unread, end) = (self.unread(), self.end());
        self.files.clear();
        self.lose(unread, end)
    }

    fn lose(&mut self, bytes: u64, next: Position) -> u64 {
        self.read = next;
        if !self.is_under_way {
            self.done = next;
        }
        self.untold = self.untold.saturating_add(bytes);
        bytes
    }

    /// What was on its way has arrived, or never will.
    pub(crate) fn settle(&mut self) {
        self.is_under_way = false;
        self.done = self.read;
    }

    fn end(&self) -> Position {
        self.files.last_key_value().map_or(self.read, |(file, seen)| Position { file: *file, offset: seen.size() }.max(self.read))
    }

    /// How many bytes are to be read.
    pub(crate) fn unread(&self) -> u64 {
        self.files.values().map(Seen::size).sum::<u64>().saturating_sub(self.read.offset)
    }

    /// Whether nothing more is expected of a line that has begun.
    fn ends_here(&self, now: Timestamp) -> bool {
        let written = self.files.last_key_value().map_or(now, |(_, seen)| seen.written());
        self.has_ended || now.since(written) >= UNFINISHED
    }

    /// Whether a read would give something.
    pub(crate) fn has_news(&self, now: Timestamp) -> bool {
        let end = self.end();
        end > self.read && (self.unfinished != Some(end) || self.ends_here(now))
    }

    /// Whether everything was sent that there will ever be.
    pub(crate) fn is_over(&self) -> bool {
        self.has_ended && !self.is_under_way && self.end() == self.read
    }

    /// The next lines, of at most so many bytes.
    ///
    /// # Errors
    /// When a file cannot be read that is there.
    pub(crate) fn read(&mut self, folder: &Folder, max_bytes: usize, max_lines: usize, now: Timestamp) -> io::Result<Vec<Line>> {
        let (end, ends_here) = (self.end(), self.ends_here(now));
        let mut framer = Framer::new(self.read, max_lines);
        let mut left = max_bytes;
        for (number, seen) in &self.files {
            let (number, offset) = (*number, if *number == self.read.file { self.read.offset } else { 0 });
            // No more than was seen: whether a line is unfinished was decided by that.
            let there = usize::try_from(seen.size().saturating_sub(offset)).unwrap_or(usize::MAX);
            let bytes = match read(&self.path(folder, number), offset, there.min(left)) {
                Ok(bytes) => bytes,
                // Rotation was faster; the next look finds out what is lost.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                Err(error) => return Err(error),
            };
            left -= bytes.len();
            framer.push(Position { file: number, offset }, &bytes);
            if left == 0 || framer.is_full() {
                break;
            }
        }
        let is_all = left > 0 && !framer.is_full();
        let (found, next) = framer.finish(ends_here && is_all);
        self.unfinished = (is_all && next < end).then_some(end);
        let mut lines = self.tell_of_loss(now);
        lines.extend(
            found.into_iter().map(|(end, text)| Line { time: self.files.get(&end.file).map_or(now, |s| s.when(end.offset)), text }),
        );
        self.read = next;
        self.files = self.files.split_off(&next.file);
        Ok(lines)
    }

    /// A line in the place of what is lost, as a task's own log has one where the disk was full.
    fn tell_of_loss(&mut self, now: Timestamp) -> Vec<Line> {
        let time = self.files.first_key_value().map_or(now, |(_, seen)| seen.when(0));
        let text = format!("[floe: {} bytes of output were lost here: rotation removed them before they were forwarded]", self.untold);
        let lost = std::mem::take(&mut self.untold) > 0;
        lost.then(|| Line { time, text: text.into_bytes() }).into_iter().collect()
    }
}

/// What is in a file from a place on.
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

// Whatever a read is allowed, it must get on with a line that is too long.
const _: () = assert!(crate::table::MIN_SHARE_BYTES > MAX_LINE_BYTES);
