//! Size-limited rotating log files: `<prefix>.0`, `<prefix>.1`, ... The highest number is the current file, and the oldest files are
//! deleted. Each file has a time index beside it; see [`crate::log_times`].
//!
//! A task may own the directory's parent, so files are opened relative to the directory and never through a symlink.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use nix::unistd::UnlinkatFlags;

use crate::error::{Context, SystemError};
use crate::log_times::{IndexWriter, index_name};

/// The log files of one stream.
#[derive(Debug)]
pub(crate) struct RotatingLog {
    dir: OwnedFd,
    dir_path: PathBuf,
    prefix: String,
    index: u64,
    file: File,
    size: u64,
    times: IndexWriter,
    max_files: u64,
    max_file_bytes: u64,
    lost_bytes: u64,
    loss_reason: Option<String>,
}

impl RotatingLog {
    /// Opens the highest-numbered file for appending, or starts at 0. Creates the directory if it is missing.
    pub(crate) fn open(dir_path: &Path, prefix: &str, max_files: u32, max_file_bytes: u64) -> Result<Self, SystemError> {
        fs::create_dir_all(dir_path).context(|| format!("create log directory {}", dir_path.display()))?;
        let dir = nix::fcntl::open(dir_path, OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())
            .context(|| format!("open log directory {}", dir_path.display()))?;
        let index = file_numbers(dir_path, prefix).into_iter().max().unwrap_or(0);
        let (file, size) = open_file(&dir, dir_path, prefix, index)?;
        let mut log = Self {
            dir,
            dir_path: dir_path.to_owned(),
            prefix: prefix.to_owned(),
            index,
            file,
            size,
            times: IndexWriter::new(prefix, index, max_file_bytes),
            max_files: max_files.max(1).into(),
            max_file_bytes: max_file_bytes.max(1),
            lost_bytes: 0,
            loss_reason: None,
        };
        log.delete_old();
        Ok(log)
    }

    /// Appends `bytes`. Output that cannot be written is dropped and counted, and the loss is noted in the log once writes succeed again.
    /// Never fails, because a full disk must not stop a task.
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        if self.lost_bytes > 0 {
            let note = format!(
                "[floe: {} bytes of output were lost here: {}]\n",
                self.lost_bytes,
                self.loss_reason.as_deref().unwrap_or("unknown")
            );
            if self.write_rotating(note.as_bytes()).is_err() {
                self.lost_bytes += bytes.len() as u64;
                return;
            }
            self.lost_bytes = 0;
        }
        if let Err((written, error)) = self.write_rotating(bytes) {
            self.lost_bytes += (bytes.len() - written) as u64;
            self.loss_reason = Some(error.to_string());
        }
    }

    /// Writes all of `bytes`, rotating as needed. The error includes the number of bytes already written.
    fn write_rotating(&mut self, bytes: &[u8]) -> Result<(), (usize, io::Error)> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let available = usize::try_from(self.max_file_bytes.saturating_sub(self.size)).unwrap_or(usize::MAX);
            let chunk = rest.get(..chunk_len(rest, available, self.size > 0)).unwrap_or(rest);
            let written = bytes.len() - rest.len();
            if chunk.is_empty() {
                self.rotate().map_err(|error| (written, error))?;
                continue;
            }
            let now_micros = UNIX_EPOCH.elapsed().ok().and_then(|now| u64::try_from(now.as_micros()).ok()).unwrap_or(0);
            // The output matters more than its time. A failed mark is retried at the next write.
            let _ = self.times.mark(&self.dir, self.size, now_micros);
            match self.file.write(chunk) {
                Ok(0) => return Err((written, io::ErrorKind::WriteZero.into())),
                Ok(count) => {
                    self.size += count as u64;
                    rest = rest.get(count..).unwrap_or_default();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err((written, error)),
            }
        }
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let next = self.index + 1;
        let (file, size) = open_file(&self.dir, &self.dir_path, &self.prefix, next).map_err(io::Error::other)?;
        (self.file, self.size, self.index) = (file, size, next);
        self.times = IndexWriter::new(&self.prefix, next, self.max_file_bytes);
        self.delete_old();
        Ok(())
    }

    fn delete_old(&mut self) {
        for number in file_numbers(&self.dir_path, &self.prefix) {
            if number + self.max_files <= self.index {
                // A failed deletion is retried at the next rotation.
                for name in [index_name(&self.prefix, number), format!("{}.{number}", self.prefix)] {
                    let _ = nix::unistd::unlinkat(self.dir.as_fd(), name.as_str(), UnlinkatFlags::NoRemoveDir);
                }
            }
        }
    }
}

/// How much of `rest` to write to a file with `available` bytes left. If it does not all fit, stops at the last newline so that lines stay
/// whole. A line longer than a whole file is split.
fn chunk_len(rest: &[u8], available: usize, file_has_content: bool) -> usize {
    if rest.len() <= available {
        return rest.len();
    }
    let fitting = rest.get(..available).unwrap_or(rest);
    match fitting.iter().rposition(|byte| *byte == b'\n') {
        Some(end) => end + 1,
        None if file_has_content => 0,
        None => available,
    }
}

fn file_numbers(dir: &Path, prefix: &str) -> Vec<u64> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.strip_prefix(prefix)?.strip_prefix('.')?.parse().ok()).collect()
}

fn open_file(dir: &OwnedFd, dir_path: &Path, prefix: &str, index: u64) -> Result<(File, u64), SystemError> {
    let name = format!("{prefix}.{index}");
    let flags = OFlag::O_WRONLY | OFlag::O_APPEND | OFlag::O_CREAT | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK;
    let operation = || format!("open log file {}", dir_path.join(&name).display());
    let fd = openat(dir.as_fd(), name.as_str(), flags, Mode::from_bits_truncate(0o644)).context(operation)?;
    let file = File::from(fd);
    let metadata = file.metadata().context(operation)?;
    if !metadata.is_file() {
        return Err(SystemError::new(operation(), io::Error::other("it is not a regular file")));
    }
    Ok((file, metadata.len()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn rotates_at_line_ends_and_keeps_the_newest() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = RotatingLog::open(dir.path(), "web.stdout", 2, 10).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n", "five\n"] {
            log.write(line.as_bytes());
        }
        assert_eq!(names(dir.path()), ["web.stdout.1", "web.stdout.2"]);
        assert_eq!(fs::read_to_string(dir.path().join("web.stdout.1")).unwrap(), "three\n");
        assert_eq!(fs::read_to_string(dir.path().join("web.stdout.2")).unwrap(), "four\nfive\n");
    }

    #[test]
    fn a_file_holds_exactly_its_maximum() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = RotatingLog::open(dir.path(), "s", 5, 4).unwrap();
        log.write(b"abc\n");
        assert_eq!(names(dir.path()), ["s.0"]);
        log.write(b"d");
        assert_eq!(names(dir.path()), ["s.0", "s.1"]);
    }

    #[test]
    fn long_lines_are_cut_and_nothing_is_lost() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = RotatingLog::open(dir.path(), "s", 100, 7).unwrap();
        log.write(b"0123456789abcdefghij");
        let all: String = (0..3).map(|n| fs::read_to_string(dir.path().join(format!("s.{n}"))).unwrap()).collect();
        assert_eq!(all, "0123456789abcdefghij");
    }

    #[test]
    fn a_restart_appends_to_the_highest_number() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("s.3"), "old\n").unwrap();
        fs::write(dir.path().join("s.10"), "newer\n").unwrap();
        fs::write(dir.path().join("s.x"), "not ours").unwrap();
        let mut log = RotatingLog::open(dir.path(), "s", 3, 100).unwrap();
        log.write(b"again\n");
        assert_eq!(fs::read_to_string(dir.path().join("s.10")).unwrap(), "newer\nagain\n");
        assert_eq!(names(dir.path()), [".s-10.times", "s.10", "s.x"]);
    }

    #[test]
    fn symbolic_links_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("target");
        fs::write(&target, "").unwrap();
        let logs = dir.path().join("logs");
        fs::create_dir(&logs).unwrap();
        std::os::unix::fs::symlink(&target, logs.join("s.0")).unwrap();
        assert!(RotatingLog::open(&logs, "s", 3, 100).unwrap_err().to_string().contains("s.0"));
    }

    #[test]
    fn chunk_lengths() {
        assert_eq!(chunk_len(b"ab\ncd", 5, true), 5);
        assert_eq!(chunk_len(b"ab\ncd", 4, true), 3);
        assert_eq!(chunk_len(b"abcd\n", 3, true), 0);
        assert_eq!(chunk_len(b"abcd\n", 3, false), 3);
    }
}
