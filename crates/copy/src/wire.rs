//! The protocol of a comparison. Both sides start with [`GREETING`]. Each record starts with a tag, and numbers are little-endian.
//!
//! | from | record | content |
//! |---|---|---|
//! | source | [`FILE`], for each regular file | path, [`Stamp`], disk usage, fingerprint |
//! | source | [`END`] | the number of entries |
//! | target | [`FILE`], for each file to patch | path, number of blocks, a hash of each |
//! | source | [`BLOCK`], [`ZEROS`], [`POSITION`] | offset; for a block also its bytes |
//! | source | [`END`] or [`GONE`], after each such file | for `END`, the [`Stamp`] |
//! | target | [`END`] | |
//! | source | [`ERROR`], instead of any other record | message |

use std::{
    ffi::OsString,
    fs::{File, Metadata},
    io::{self, BufReader, BufWriter, Read, Write},
    os::unix::{
        ffi::OsStringExt,
        fs::{FileExt, MetadataExt},
    },
    path::PathBuf,
};

const GREETING: [u8; 8] = *b"floecp01";

pub(crate) const END: u8 = 0;
pub(crate) const FILE: u8 = 1;
pub(crate) const BLOCK: u8 = 2;
pub(crate) const ZEROS: u8 = 3;
pub(crate) const POSITION: u8 = 4;
pub(crate) const GONE: u8 = 5;
pub(crate) const ERROR: u8 = 6;

/// The unit of comparison, which is the page size of PostgreSQL. It also limits the length of a path or message.
pub(crate) const BLOCK_BYTES: usize = 8 << 10;
/// The unit of reading.
const CHUNK_BYTES: usize = 32 * BLOCK_BYTES;
/// The fingerprint of a file that may change without a trace.
pub(crate) const UNSTABLE: u128 = 0;

/// What rsync compares to decide that a file is up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) length: u64,
    pub(crate) seconds: i64,
    pub(crate) nanos: i64,
}

impl Stamp {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        Self { length: metadata.len(), seconds: metadata.mtime(), nanos: metadata.mtime_nsec() }
    }
}

pub(crate) fn hash(bytes: &[u8]) -> u128 {
    twox_hash::XxHash3_128::oneshot(bytes)
}

/// Passes each block of a file's first `length` bytes to `visit`, with its offset. What was truncated meanwhile reads as zeros.
pub(crate) fn for_each_block(file: &File, length: u64, mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    for start in (0..length).step_by(CHUNK_BYTES) {
        chunk.truncate(usize::try_from(length - start).unwrap_or(CHUNK_BYTES));
        match file.read_exact_at(&mut chunk, start) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => chunk.fill(0),
            result => result?,
        }
        (start..).step_by(BLOCK_BYTES).zip(chunk.chunks(BLOCK_BYTES)).try_for_each(|(offset, block)| visit(offset, block))?;
    }
    Ok(())
}

pub(crate) fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other node sent invalid data; both must run the same version of floe")
}

/// Exchanges greetings.
pub(crate) fn connect<R: Read, W: Write>(input: R, output: W) -> io::Result<(Reader<R>, Writer<W>)> {
    let mut writer = Writer(BufWriter::with_capacity(CHUNK_BYTES, output));
    writer.0.write_all(&GREETING)?;
    writer.flush()?;
    let mut reader = Reader(BufReader::with_capacity(CHUNK_BYTES, input));
    if reader.array::<8>()? == GREETING { Ok((reader, writer)) } else { Err(invalid()) }
}

pub(crate) struct Reader<R>(BufReader<R>);

impl<R: Read> Reader<R> {
    fn fill(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let ended = |error: io::Error| io::Error::new(error.kind(), format!("the other node ended the transfer: {error}"));
        self.0.read_exact(buffer).map_err(ended)
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    /// Reads a tag. An [`ERROR`] record becomes an error.
    pub(crate) fn tag(&mut self) -> io::Result<u8> {
        match self.array::<1>()? {
            [ERROR] => Err(io::Error::other(format!("on the source: {}", String::from_utf8_lossy(&self.bytes()?)))),
            [tag] => Ok(tag),
        }
    }

    pub(crate) fn number(&mut self) -> io::Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn hash(&mut self) -> io::Result<u128> {
        self.array().map(u128::from_le_bytes)
    }

    pub(crate) fn bytes(&mut self) -> io::Result<Vec<u8>> {
        let length = usize::try_from(self.number()?).ok().filter(|length| *length <= BLOCK_BYTES).ok_or_else(invalid)?;
        let mut bytes = vec![0; length];
        self.fill(&mut bytes).map(|()| bytes)
    }

    /// Reads a relative path without `..`.
    pub(crate) fn path(&mut self) -> io::Result<PathBuf> {
        let path = PathBuf::from(OsString::from_vec(self.bytes()?));
        if path.components().all(|part| matches!(part, std::path::Component::Normal(_))) { Ok(path) } else { Err(invalid()) }
    }

    pub(crate) fn stamp(&mut self) -> io::Result<Stamp> {
        Ok(Stamp { length: self.number()?, seconds: self.number()?.cast_signed(), nanos: self.number()?.cast_signed() })
    }
}

pub(crate) struct Writer<W: Write>(BufWriter<W>);

impl<W: Write> Writer<W> {
    pub(crate) fn tag(&mut self, tag: u8) -> io::Result<&mut Self> {
        self.0.write_all(&[tag]).map(|()| self)
    }

    pub(crate) fn number(&mut self, number: u64) -> io::Result<&mut Self> {
        self.0.write_all(&number.to_le_bytes()).map(|()| self)
    }

    pub(crate) fn hash(&mut self, hash: u128) -> io::Result<&mut Self> {
        self.0.write_all(&hash.to_le_bytes()).map(|()| self)
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> io::Result<&mut Self> {
        self.number(bytes.len() as u64)?.0.write_all(bytes).map(|()| self)
    }

    pub(crate) fn stamp(&mut self, stamp: Stamp) -> io::Result<&mut Self> {
        self.number(stamp.length)?.number(stamp.seconds.cast_unsigned())?.number(stamp.nanos.cast_unsigned())
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
