//! Reads a task's rotated log files as one stream, from an offset.
//!
//! Files are numbered in ascending order (`<task>.stdout.0`, `.1`, ...), and the oldest are deleted. A reader moves to the next file once
//! that exists and the current one is fully read. No symlink is followed, to a file or to the log directory, because a task may have
//! replaced either.

mod times;

pub(crate) use times::TimedCursor;

use bytes::Bytes;
use floe_api::node::LogPiece;
use floe_forward::LogDir;
use floe_node::paths::{AllocPaths, LOGS, file_name};
use nix::libc::{O_CLOEXEC, O_NOFOLLOW, O_NONBLOCK};
use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Seek, SeekFrom},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

/// The size of one read.
const CHUNK_BYTES: usize = 64 * 1024;

/// A reader's position in the log.
pub(crate) struct Cursor {
    dir: LogDir,
    stem: String,
    number: u64,
    file: File,
    offset: u64,
}

/// An open log file, with its length when it was opened.
struct LogFile {
    number: u64,
    len: u64,
    file: File,
}

/// The sorted numbers of one stream's log files.
fn file_numbers(dir: &LogDir, stem: &str) -> io::Result<Vec<u64>> {
    let number = |name: &String| name.strip_prefix(stem)?.strip_prefix('.')?.parse().ok();
    let mut file_numbers: Vec<u64> = dir.names()?.iter().filter_map(number).collect();
    file_numbers.sort_unstable();
    Ok(file_numbers)
}

fn open(dir: &LogDir, stem: &str, number: u64) -> io::Result<File> {
    open_regular(dir, &format!("{stem}.{number}"))
}

fn open_regular(dir: &LogDir, name: &str) -> io::Result<File> {
    // Without `O_NONBLOCK`, opening a FIFO would wait for a writer.
    let flags = O_NOFOLLOW | O_CLOEXEC | O_NONBLOCK;
    let file = OpenOptions::new().read(true).custom_flags(flags).open(dir.path(name))?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}

impl Cursor {
    /// Opens at `offset` bytes from the start or the end of the concatenated files. Returns `None` if there is no file yet.
    pub(crate) fn open(root: &Path, logs: &str, stem: String, offset: u64, from_end: bool) -> io::Result<Option<Cursor>> {
        Self::open_at(root, logs, stem, |_, files| {
            let total: u64 = files.iter().map(|file| file.len).sum();
            Ok(if from_end { total.saturating_sub(offset) } else { offset.min(total) })
        })
    }

    /// Opens at the offset in the concatenated files that `choose` returns.
    fn open_at(
        root: &Path,
        logs: &str,
        stem: String,
        choose: impl FnOnce(&LogDir, &[LogFile]) -> io::Result<u64>,
    ) -> io::Result<Option<Cursor>> {
        let Some(dir) = LogDir::open(root, Path::new(logs))? else { return Ok(None) };
        let file_numbers = file_numbers(&dir, &stem)?;
        let mut files = Vec::new();
        for number in file_numbers {
            // Rotation may just have deleted the file.
            if let Ok(file) = open(&dir, &stem, number) {
                files.push(LogFile { number, len: file.metadata()?.len(), file });
            }
        }
        let mut skip = choose(&dir, &files)?;
        let last = files.len().saturating_sub(1);
        for (i, LogFile { number, len, mut file }) in files.into_iter().enumerate() {
            if skip <= len && (skip < len || i == last) {
                file.seek(SeekFrom::Start(skip))?;
                return Ok(Some(Cursor { dir, stem, number, file, offset: skip }));
            }
            skip -= len;
        }
        Ok(None)
    }

    /// Reads the next chunk; `None` at the current end of the log.
    pub(crate) fn read(&mut self) -> io::Result<Option<LogPiece>> {
        loop {
            let mut buffer = vec![0; CHUNK_BYTES];
            let read = self.file.read(&mut buffer)?;
            if read > 0 {
                buffer.truncate(read);
                self.offset += read as u64;
                let file = format!("{}.{}", self.stem, self.number);
                return Ok(Some(LogPiece { file, offset: self.offset, data: Bytes::from(buffer) }));
            }
            let later = file_numbers(&self.dir, &self.stem)?.into_iter().find(|n| *n > self.number);
            let Some(next) = later else { return Ok(None) };
            // First read anything written to this file between the read above and the rotation.
            let len = self.file.metadata()?.len();
            if len > self.offset {
                continue;
            }
            self.file = open(&self.dir, &self.stem, next)?;
            (self.number, self.offset) = (next, 0);
        }
    }
}

/// The last `bytes` of a task's standard error.
pub(crate) fn stderr_tail(paths: &AllocPaths, task: &str, bytes: u64) -> io::Result<Vec<u8>> {
    let mut tail = Vec::new();
    let Some(mut cursor) = Cursor::open(&paths.root, LOGS, format!("{}.stderr", file_name(task)), bytes, true)? else { return Ok(tail) };
    while (tail.len() as u64) < bytes
        && let Some(chunk) = cursor.read()?
    {
        tail.extend(chunk.data);
    }
    Ok(tail)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;
    use crate::swap::while_swapped;
    use std::fs;

    fn files(contents: &[(u64, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (n, text) in contents {
            fs::write(dir.path().join(format!("t.stdout.{n}")), text).unwrap();
        }
        fs::write(dir.path().join("t.stderr.0"), "other").unwrap();
        fs::write(dir.path().join("t.stdout.x"), "other").unwrap();
        dir
    }

    fn read_all(dir: &Path, offset: u64, from_end: bool) -> Option<String> {
        let mut cursor = Cursor::open(dir, ".", "t.stdout".to_owned(), offset, from_end).unwrap()?;
        let mut text = Vec::new();
        while let Some(chunk) = cursor.read().unwrap() {
            text.extend(chunk.data);
        }
        Some(String::from_utf8(text).unwrap())
    }

    #[test]
    fn rotated_files_are_one_stream_in_numeric_order() {
        let dir = files(&[(9, "nine "), (10, "ten "), (11, "")]);
        assert_eq!(read_all(dir.path(), 0, false).unwrap(), "nine ten ");
        assert_eq!(read_all(dir.path(), 5, false).unwrap(), "ten ");
        assert_eq!(read_all(dir.path(), 7, false).unwrap(), "n ");
        assert_eq!(read_all(dir.path(), 99, false).unwrap(), "");
        assert_eq!(read_all(dir.path(), 6, true).unwrap(), "e ten ");
        assert_eq!(read_all(dir.path(), 99, true).unwrap(), "nine ten ");
        assert_eq!(read_all(files(&[]).path(), 0, false), None);
    }

    #[test]
    fn reader_continues_across_rotation() {
        let dir = files(&[(0, "a")]);
        let mut cursor = Cursor::open(dir.path(), ".", "t.stdout".to_owned(), 0, false).unwrap().unwrap();
        assert_eq!(cursor.read().unwrap().unwrap().data, "a");
        assert!(cursor.read().unwrap().is_none());
        fs::write(dir.path().join("t.stdout.1"), "b").unwrap();
        let chunk = cursor.read().unwrap().unwrap();
        assert_eq!((chunk.file.as_str(), chunk.offset, &chunk.data[..]), ("t.stdout.1", 1, &b"b"[..]));
    }

    #[test]
    fn links_are_not_followed() {
        let dir = files(&[]);
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("t.stdout.0")).unwrap();
        assert_eq!(read_all(dir.path(), 0, false), None);
    }
    #[test]
    fn fifo_in_place_of_a_file_does_not_block() {
        let dir = files(&[(1, "one")]);
        for name in ["t.stdout.0", "t.stdout.2"] {
            nix::unistd::mkfifo(&dir.path().join(name), nix::sys::stat::Mode::S_IRWXU).unwrap();
        }
        let mut cursor = Cursor::open(dir.path(), ".", "t.stdout".to_owned(), 0, false).unwrap().unwrap();
        assert_eq!(cursor.read().unwrap().unwrap().data, "one");
        assert!(cursor.read().is_err());
    }

    #[test]
    fn symlink_swap_race_leaks_nothing() {
        let (dir, outside) = (files(&[]), files(&[(0, "secret")]));
        let path = |name: &str| dir.path().join(name);
        fs::create_dir(path("logs")).unwrap();
        fs::write(path("logs/t.stdout.0"), "own").unwrap();
        std::os::unix::fs::symlink(outside.path(), path("link")).unwrap();
        std::os::unix::fs::symlink(outside.path().join("t.stdout.0"), path("logs/link")).unwrap();
        for (real, link) in [("logs", "link"), ("logs/t.stdout.0", "logs/link")] {
            while_swapped(&path(real), &path(link), || {
                let chunk = Cursor::open(dir.path(), "logs", "t.stdout".to_owned(), 0, false).unwrap().and_then(|mut c| c.read().unwrap());
                chunk.is_some_and(|chunk| chunk.data == "own" || panic!("{chunk:?}"))
            });
        }
    }
}
