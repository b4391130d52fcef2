//! Reads a log with the times from its indexes, starting at a time or at a number of lines before the end.

use super::{CHUNK_BYTES, Cursor, LogFile, open_regular};
use floe_api::node::{LogPiece, LogStart, TimedLogChunk};
use floe_forward::LogDir;
use floe_model::{Nanos, Timestamp};
use floe_runtime::log_times::{MARK_BYTES, MAX_INDEX_BYTES, Mark, index_name};
use std::{
    collections::VecDeque,
    fs::File,
    io,
    os::unix::fs::{FileExt, MetadataExt},
    path::Path,
};

/// The number of marks in one read of an index.
const MARKS_PER_READ: usize = 1024;
/// Allows for file modification times, which come from a coarser clock than marks do.
const MODIFIED_SLACK: Nanos = Nanos::from_secs(2);

/// Reads one index in order. The index may still grow, or not exist yet.
struct Marks {
    number: u64,
    name: String,
    file: Option<File>,
    read_bytes: u64,
    queue: VecDeque<Mark>,
    /// The time of the last mark taken.
    time: Option<Timestamp>,
}

impl Marks {
    fn new(stem: &str, number: u64) -> Self {
        Self { number, name: index_name(stem, number), file: None, read_bytes: 0, queue: VecDeque::new(), time: None }
    }

    /// Takes the next mark if its offset is below `end`, and returns that offset.
    fn take_before(&mut self, dir: &LogDir, end: u64) -> io::Result<Option<u64>> {
        if self.file.is_none() {
            // A log without a usable index is still readable. The reader sees that it has no times.
            self.file = open_regular(dir, &self.name).ok();
        }
        if let Some(file) = self.file.as_ref().filter(|_| self.queue.is_empty() && self.read_bytes < MAX_INDEX_BYTES) {
            let mut buffer = vec![0; MARKS_PER_READ * MARK_BYTES];
            let read = file.read_at(&mut buffer, self.read_bytes)?;
            buffer.truncate(read - read % MARK_BYTES);
            self.read_bytes += buffer.len() as u64;
            self.queue.extend(buffer.chunks(MARK_BYTES).map(Mark::decode));
        }
        let Some(mark) = self.queue.front().copied().filter(|mark| mark.offset < end) else { return Ok(None) };
        self.queue.pop_front();
        self.time = mark.micros.and_then(|micros| i64::try_from(micros).ok()?.checked_mul(1_000)).map(Timestamp);
        Ok(Some(mark.offset))
    }
}

/// A reader's position in a log and its index.
pub(crate) struct TimedCursor {
    cursor: Cursor,
    marks: Marks,
    /// The file number and offset at which the log ended when it was opened.
    initial_end: (u64, u64),
}

impl TimedCursor {
    /// Opens at `start`. Returns `None` if there is no file yet.
    pub(crate) fn open(root: &Path, logs: &str, stem: &str, start: LogStart) -> io::Result<Option<Self>> {
        let mut initial_end = (0, 0);
        let cursor = Cursor::open_at(root, logs, stem.to_owned(), |dir, files| {
            initial_end = files.last().map_or((0, 0), |last| (last.number, last.len));
            let total: u64 = files.iter().map(|file| file.len).sum();
            let by_count = match start.tail_lines {
                None => 0,
                Some(0) => total,
                // The last byte belongs to the last line, whether or not it is a newline.
                Some(lines) => after_newlines(files, total.saturating_sub(1), lines)?,
            };
            let Some(since) = start.since else { return Ok(by_count) };
            let by_time = first_since(dir, stem, files, since)?.map_or(Ok(total), |offset| after_newlines(files, offset, 1))?;
            Ok(by_count.max(by_time))
        })?;
        Ok(cursor.map(|cursor| Self { marks: Marks::new(stem, cursor.number), cursor, initial_end }))
    }

    /// Whether everything that the log held when it was opened has been read.
    pub(crate) fn is_caught_up(&self) -> bool {
        (self.cursor.number, self.cursor.offset) >= self.initial_end
    }

    /// Reads the next bytes, split wherever their time changes. Returns nothing at the current end of the log.
    pub(crate) fn read(&mut self) -> io::Result<Vec<TimedLogChunk>> {
        let Some(LogPiece { file, offset: end, mut data }) = self.cursor.read()? else { return Ok(Vec::new()) };
        if self.marks.number != self.cursor.number {
            self.marks = Marks::new(&self.cursor.stem, self.cursor.number);
        }
        // The shim writes a mark before its bytes, so the index already covers what was read.
        let mut chunks = Vec::new();
        while !data.is_empty() {
            let (start, time) = (end - data.len() as u64, self.marks.time);
            let offset = self.marks.take_before(&self.cursor.dir, end)?.unwrap_or(end);
            if offset > start {
                let data = data.split_to(usize::try_from(offset - start).map_err(io::Error::other)?);
                chunks.push(TimedLogChunk { chunk: LogPiece { file: file.clone(), offset, data }, time });
            }
        }
        Ok(chunks)
    }
}

/// The offset in the concatenated files of the first byte that was, or may have been, written at or after `since`.
fn first_since(dir: &LogDir, stem: &str, files: &[LogFile], since: Timestamp) -> io::Result<Option<u64>> {
    let mut base = 0;
    for file in files {
        let modified = Timestamp(Nanos::from_secs(file.file.metadata()?.mtime()).0);
        if file.len > 0 && modified.plus(MODIFIED_SLACK) >= since {
            let mut marks = Marks::new(stem, file.number);
            // The start of the bytes without a time that no later mark shows to be too old.
            let mut untimed = Some(0);
            while let Some(offset) = marks.take_before(dir, file.len)? {
                match marks.time {
                    Some(time) if time >= since => return Ok(Some(base + untimed.unwrap_or(offset))),
                    Some(_) => untimed = None,
                    None => untimed = untimed.or(Some(offset)),
                }
            }
            if let Some(offset) = untimed {
                return Ok(Some(base + offset));
            }
        }
        base += file.len;
    }
    Ok(None)
}

/// The offset in the concatenated files just after the `count`th newline before `end`, or 0 if there are fewer.
fn after_newlines(files: &[LogFile], end: u64, mut count: u64) -> io::Result<u64> {
    let mut base: u64 = files.iter().map(|file| file.len).sum();
    for file in files.iter().rev() {
        base -= file.len;
        let mut to = end.saturating_sub(base).min(file.len);
        while to > 0 {
            let from = to.saturating_sub(CHUNK_BYTES as u64);
            let mut buffer = vec![0; usize::try_from(to - from).map_err(io::Error::other)?];
            file.file.read_exact_at(&mut buffer, from)?;
            for (index, _) in buffer.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
                if count <= 1 {
                    return Ok(base + from + index as u64 + 1);
                }
                count -= 1;
            }
            to = from;
        }
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A log in which an older shim wrote "old", the line "two" spans two files, and the last line is unterminated.
    fn read(tail_lines: Option<u64>, since_micros: Option<i64>) -> String {
        let dir = tempfile::tempdir().unwrap();
        for (number, text, marks) in [(0, "old\none\ntw", [(4, 10), (8, 20)]), (1, "o\nend", [(0, 30), (2, 40)])] {
            std::fs::write(dir.path().join(format!("t.stdout.{number}")), text).unwrap();
            let index = marks.map(|(offset, micros)| Mark { offset, micros: Some(micros) }.encode()).concat();
            std::fs::write(dir.path().join(index_name("t.stdout", number)), index).unwrap();
        }
        let start = LogStart { tail_lines, since: since_micros.map(|micros| Timestamp(micros * 1_000)) };
        let mut cursor = TimedCursor::open(dir.path(), ".", "t.stdout", start).unwrap().unwrap();
        let mut text = String::new();
        while !cursor.is_caught_up() {
            for TimedLogChunk { chunk, time } in cursor.read().unwrap() {
                text += &format!("<{}>{}", time.map_or(0, |time| time.0 / 1_000), String::from_utf8_lossy(&chunk.data));
            }
        }
        text
    }

    #[test]
    fn starts_at_a_line_count_or_a_time() {
        let all = "<0>old\n<10>one\n<20>tw<30>o\n<40>end";
        assert_eq!([read(None, None), read(Some(9), None), read(None, Some(10))], [all; 3]);
        assert_eq!([read(Some(2), None), read(None, Some(11)), read(None, Some(30))], ["<20>tw<30>o\n<40>end"; 3]);
        assert_eq!([read(Some(1), Some(11)), read(Some(3), Some(31))], ["<40>end"; 2]);
        assert_eq!([read(Some(0), None), read(None, Some(41))], [""; 2]);
    }
}
