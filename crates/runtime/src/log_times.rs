//! The time index beside each log file, which records when its bytes were written.
//!
//! An index is a sequence of marks. A mark says that the bytes from its offset up to the next mark were written at its time. Bytes before
//! the first mark have no time: an older shim wrote them. The format is stored on hosts, so it must not change.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;

/// The size of a mark: a 40-bit offset and a 56-bit time, big-endian.
pub const MARK_BYTES: usize = 12;
/// Maximum size of an index. It is also limited to half of the log file's maximum size.
pub const MAX_INDEX_BYTES: u64 = 64 << 20;

const TIME_BITS: u32 = 56;
const TIME_MASK: u128 = (1 << TIME_BITS) - 1;
/// Minimum time between marks in the first quarter of an index.
const FINE_INTERVAL_MICROS: u64 = 1_000;
/// Minimum time between marks in the rest of an index.
const COARSE_INTERVAL_MICROS: u64 = 1_000_000;

/// An entry of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The offset in the log file.
    pub offset: u64,
    /// Microseconds since 1970. `None` ends a full index: the rest of the file has no times.
    pub micros: Option<u64>,
}

impl Mark {
    /// The stored form.
    pub fn encode(self) -> [u8; MARK_BYTES] {
        let [_, _, _, _, bytes @ ..] =
            ((u128::from(self.offset) << TIME_BITS) | (u128::from(self.micros.unwrap_or(0)) & TIME_MASK)).to_be_bytes();
        bytes
    }

    /// Reads the stored form, which has [`MARK_BYTES`] bytes.
    pub fn decode(bytes: &[u8]) -> Self {
        let bits = bytes.iter().fold(0_u128, |bits, byte| (bits << 8) | u128::from(*byte));
        let micros = u64::try_from(bits & TIME_MASK).ok().filter(|micros| *micros > 0);
        Self { offset: u64::try_from(bits >> TIME_BITS).unwrap_or(u64::MAX), micros }
    }
}

/// The name of the index of the log file `<prefix>.<number>`, such as `.web-stdout-0.times` for `web.stdout.0`. It avoids the patterns that
/// log shippers use, such as `*.stdout.*`.
pub fn index_name(prefix: &str, number: u64) -> String {
    match prefix.rsplit_once('.') {
        Some((task, stream)) => format!(".{task}-{stream}-{number}.times"),
        None => format!(".{prefix}-{number}.times"),
    }
}

/// Appends to the index of one log file. The index is created with its first mark.
#[derive(Debug)]
pub(crate) struct IndexWriter {
    name: String,
    file: Option<File>,
    size: u64,
    max_bytes: u64,
    last_micros: Option<u64>,
}

impl IndexWriter {
    pub(crate) fn new(prefix: &str, number: u64, max_file_bytes: u64) -> Self {
        let max_bytes = (max_file_bytes / 2).min(MAX_INDEX_BYTES);
        Self { name: index_name(prefix, number), file: None, size: 0, max_bytes, last_micros: None }
    }

    /// Records that the log is about to be written at `offset`, unless the previous mark is recent enough.
    pub(crate) fn mark(&mut self, dir: &OwnedFd, offset: u64, now_micros: u64) -> io::Result<()> {
        const STEP: u64 = MARK_BYTES as u64;
        if self.file.is_none() && self.max_bytes >= 2 * STEP {
            let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK;
            let file = File::from(openat(dir, self.name.as_str(), flags, Mode::from_bits_truncate(0o644))?);
            if offset == 0 {
                // The marks of a log file that was deleted or emptied no longer apply.
                file.set_len(0)?;
            }
            // A torn last mark is overwritten.
            self.size = file.metadata()?.len() / STEP * STEP;
            self.file = Some(file);
        }
        let interval = if self.size < self.max_bytes / 4 { FINE_INTERVAL_MICROS } else { COARSE_INTERVAL_MICROS };
        let is_due = self.last_micros.is_none_or(|last| now_micros.abs_diff(last) >= interval);
        let Some(file) = self.file.as_ref().filter(|_| is_due && self.size + STEP <= self.max_bytes) else { return Ok(()) };
        let micros = (self.size + 2 * STEP <= self.max_bytes).then_some(now_micros);
        file.write_all_at(&Mark { offset, micros }.encode(), self.size)?;
        (self.size, self.last_micros) = (self.size + STEP, Some(now_micros));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn marks(dir: &tempfile::TempDir) -> Vec<(u64, Option<u64>)> {
        let bytes = std::fs::read(dir.path().join(".web-stdout-0.times")).unwrap();
        bytes.chunks(MARK_BYTES).map(Mark::decode).map(|mark| (mark.offset, mark.micros)).collect()
    }

    #[test]
    fn stored_form_is_fixed() {
        let mark = Mark { offset: 0x01_0203_0405, micros: Some(0x06_0708_090a_0b0c) };
        assert_eq!(mark.encode(), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
        assert_eq!(Mark::decode(&mark.encode()), mark);
    }

    #[test]
    fn index_gets_coarser_and_then_ends_at_its_limit() {
        let dir = tempfile::tempdir().unwrap();
        let fd = OwnedFd::from(File::open(dir.path()).unwrap());
        // The index has space for 8 marks.
        let mut index = IndexWriter::new("web.stdout", 0, 192);
        for (offset, now) in (0..).zip([1_000, 1_500, 2_000, 3_000].into_iter().chain((2..20).map(|s| s * 1_000_000))) {
            index.mark(&fd, offset, now).unwrap();
        }
        let coarse = (4..9).map(|offset| (offset, Some((offset - 2) * 1_000_000)));
        let expected: Vec<_> = [(0, Some(1_000)), (2, Some(2_000))].into_iter().chain(coarse).chain([(9, None)]).collect();
        assert_eq!(marks(&dir), expected);
    }

    #[test]
    fn restart_overwrites_a_torn_mark() {
        let dir = tempfile::tempdir().unwrap();
        let fd = OwnedFd::from(File::open(dir.path()).unwrap());
        let torn = [&Mark { offset: 0, micros: Some(5) }.encode()[..], &[9, 9]].concat();
        std::fs::write(dir.path().join(index_name("web.stdout", 0)), torn).unwrap();
        IndexWriter::new("web.stdout", 0, 1_000).mark(&fd, 7, 6).unwrap();
        assert_eq!(marks(&dir), [(0, Some(5)), (7, Some(6))]);
    }
}
