//! Unpacks a layer archive into a directory that overlayfs can use as a lower layer.

use crate::{
    decompress::{Decompressor, HashingReader},
    digest::Digest,
    error::LayerError,
    layer::{self, Change},
    layer_dir::{Attributes, Dir, LayerDir, path_error, set_owner},
    manifest::LayerFormat,
    read_ahead::ReadAhead,
    tarball::{self, Entry},
};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT};
use std::{
    ffi::OsStr,
    fs::File,
    io::{Read, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    thread,
};
use tar::EntryType;
use tokio_util::sync::CancellationToken;

#[cfg(test)]
#[path = "unpack_tests.rs"]
mod tests;

/// Bytes charged to the budget for each entry, so that the budget also limits empty files.
const ENTRY_BYTES: u64 = 512;
/// Number of bytes to copy between cancellation checks.
const CHUNK_BYTES: usize = 64 << 10;

/// The file name that a WebAssembly layer is unpacked to.
pub const WASM_MODULE_FILE: &str = "module.wasm";

/// Parameters for unpacking one layer.
pub(crate) struct UnpackOptions<'a> {
    /// The empty destination directory.
    pub(crate) dest: &'a Path,
    /// The lower layers, lowest first.
    pub(crate) lowers: &'a [PathBuf],
    pub(crate) format: LayerFormat,
    /// The digest of the uncompressed archive.
    pub(crate) diff_id: Digest,
    /// The digest of the compressed blob, unless it is unknown or already verified.
    pub(crate) blob_digest: Option<Digest>,
    /// Maximum unpacked size, in bytes.
    pub(crate) budget: u64,
    /// Whether regular files keep their setuid and setgid bits.
    pub(crate) keep_setuid: bool,
    /// Cancels the unpacking.
    pub(crate) stop: &'a CancellationToken,
}

/// Unpacks a layer and returns its size in bytes. After an error the directory's contents are unusable.
pub(crate) fn unpack(mut reader: impl Read + Send, options: &UnpackOptions<'_>) -> Result<u64, LayerError> {
    let mut unpacker = Unpacker {
        layer_dir: LayerDir::open(options.dest, options.lowers)?,
        stop: options.stop,
        remaining: options.budget,
        name_mode: NameMode::Layer,
        keep_setuid: options.keep_setuid,
    };
    unpacker.layer_dir.set_root_attributes(Attributes { uid: 0, gid: 0, mode: 0o755 })?;
    if let Some(expected) = options.blob_digest {
        let mut blob = HashingReader::new(reader);
        extract(&mut blob, options, &mut unpacker)?;
        drain(&mut blob, &mut unpacker.remaining)?;
        let found = blob.digest();
        if found != expected {
            return Err(LayerError::Digest { found, expected });
        }
    } else {
        extract(&mut reader, options, &mut unpacker)?;
    }
    unpacker.layer_dir.sync()?;
    Ok(options.budget - unpacker.remaining)
}

/// Decompresses on one thread, verifies the archive's digest on another, and writes the files on this one.
fn extract(blob: &mut (dyn Read + Send), options: &UnpackOptions<'_>, unpacker: &mut Unpacker<'_>) -> Result<(), LayerError> {
    let no_thread = |error| LayerError::io("start a thread", error);
    thread::scope(|scope| {
        let mut hashed = HashingReader::new(ReadAhead::spawn(scope, Decompressor::new(blob, options.format)).map_err(no_thread)?);
        thread::scope(|scope| {
            let mut archive = ReadAhead::spawn(scope, &mut hashed).map_err(no_thread)?;
            match options.format {
                LayerFormat::Wasm => write_wasm_module(&mut archive, &options.dest.join(WASM_MODULE_FILE), &mut unpacker.remaining)?,
                LayerFormat::Plain | LayerFormat::Gzip | LayerFormat::Zstd => tarball::for_each(&mut archive, |item| unpacker.apply(item))?,
            }
            // Data may follow the tar end marker. It is part of the digest, and counts against the budget.
            drain(&mut archive, &mut unpacker.remaining)
        })?;
        let found = hashed.digest();
        if found == options.diff_id { Ok(()) } else { Err(LayerError::Digest { found, expected: options.diff_id }) }
    })
}

/// Writes the single file of a WebAssembly layer.
fn write_wasm_module(reader: &mut impl Read, path: &Path, remaining: &mut u64) -> Result<(), LayerError> {
    let failed = |e| LayerError::io(format!("write {WASM_MODULE_FILE}"), e);
    let mut file = File::options().write(true).create_new(true).open(path).map_err(failed)?;
    let written = std::io::copy(&mut reader.take(*remaining), &mut file).map_err(LayerError::Corrupt)?;
    *remaining -= written;
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o444)).map_err(failed)
}

fn drain(reader: &mut impl Read, remaining: &mut u64) -> Result<(), LayerError> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let n = reader.read(&mut chunk).map_err(LayerError::Corrupt)?;
        if n == 0 {
            return Ok(());
        }
        *remaining = remaining.checked_sub(n as u64).ok_or(LayerError::Bomb)?;
    }
}

/// How entry names are interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameMode {
    /// Whiteout names hide files in lower layers.
    Layer,
    /// All names are literal.
    Literal,
}

/// Extracts tar entries into a directory.
pub(crate) struct Unpacker<'a> {
    pub(crate) layer_dir: LayerDir,
    pub(crate) stop: &'a CancellationToken,
    /// The remaining byte budget.
    pub(crate) remaining: u64,
    pub(crate) name_mode: NameMode,
    pub(crate) keep_setuid: bool,
}

impl Unpacker<'_> {
    /// Applies the next entry.
    pub(crate) fn apply(&mut self, item: Entry<'_>) -> Result<(), LayerError> {
        if self.stop.is_cancelled() {
            return Err(LayerError::Cancelled);
        }
        self.remaining = self.remaining.checked_sub(ENTRY_BYTES).ok_or(LayerError::Bomb)?;
        if self.name_mode == NameMode::Literal {
            let path = layer::path(&item.path)?;
            return if path.as_os_str().is_empty() { Ok(()) } else { self.create_entry(&path, item) };
        }
        match layer::classify(&item.path)? {
            Change::Ignored => Ok(()),
            Change::Root if item.kind.is_dir() => self.layer_dir.set_root_attributes(attributes(&item)),
            Change::Root => Err(LayerError::Invalid("the root is not a directory".to_owned())),
            Change::Whiteout(path) => self.layer_dir.whiteout(&path),
            Change::Opaque(path) => self.layer_dir.whiteout_contents(&path),
            Change::Entry(path) => self.create_entry(&path, item),
        }
    }

    fn create_entry(&mut self, path: &Path, mut item: Entry<'_>) -> Result<(), LayerError> {
        let attributes = attributes(&item);
        // Resolve a hard link's target first, because a link to itself would otherwise remove its own target.
        let target = match item.kind {
            EntryType::Link => Some(self.layer_dir.hard_link_target(&layer::path(&item.link)?)?),
            _ => None,
        };
        let dir = self.layer_dir.dir(path.parent().unwrap_or(Path::new("")))?;
        let Some(name) = path.file_name() else { return Ok(()) };
        if let Some((target_dir, target_name)) = &target
            && target_dir.path == dir.path
            && target_name == name
        {
            return Ok(());
        }
        match item.kind {
            EntryType::Directory => self.layer_dir.add_dir(&dir, name, attributes),
            EntryType::Regular | EntryType::Continuous => {
                self.layer_dir.clear_entry(&dir, name)?;
                let mode = if self.keep_setuid { item.mode & 0o7777 } else { attributes.mode };
                self.write_file(&dir, name, Attributes { mode, ..attributes }, &mut item)
            }
            EntryType::Symlink => {
                self.layer_dir.clear_entry(&dir, name)?;
                if item.link.is_empty() || item.link.len() > crate::limits::MAX_PATH_BYTES || item.link.contains(&0) {
                    return Err(LayerError::Invalid(format!("the link {} has an invalid target", path.display())));
                }
                rustix::fs::symlinkat(OsStr::from_bytes(&item.link), &dir.fd, name).map_err(|e| path_error("make link", path, e))?;
                set_owner(&dir, name, attributes)
            }
            EntryType::Link => {
                self.layer_dir.clear_entry(&dir, name)?;
                let Some((target_dir, target_name)) = target else { return Ok(()) };
                rustix::fs::linkat(&target_dir.fd, &target_name, &dir.fd, name, AtFlags::empty())
                    .map_err(|e| path_error("make link", path, e))
            }
            EntryType::Fifo => {
                self.layer_dir.clear_entry(&dir, name)?;
                let mode = Mode::from_raw_mode(attributes.mode);
                rustix::fs::mknodat(&dir.fd, name, FileType::Fifo, mode, 0).map_err(|e| path_error("make pipe", path, e))?;
                set_owner(&dir, name, attributes)
            }
            // Skipped: tasks may not open devices, and the runtime creates the few standard ones.
            EntryType::Block | EntryType::Char => Ok(()),
            kind => Err(LayerError::Invalid(format!(
                "not supported yet: {} is an entry of kind {:?}",
                path.display(),
                char::from(kind.as_byte())
            ))),
        }
    }

    fn write_file(&mut self, dir: &Dir, name: &OsStr, owner: Attributes, item: &mut Entry<'_>) -> Result<(), LayerError> {
        let path = dir.path.join(name);
        self.remaining = self.remaining.checked_sub(item.size).ok_or(LayerError::Bomb)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(&dir.fd, name, flags, Mode::from_raw_mode(0o600)).map_err(|e| path_error("make file", &path, e))?;
        let mut file = File::from(fd);
        let mut chunk = vec![0; usize::try_from(item.size).map_or(CHUNK_BYTES, |size| size.min(CHUNK_BYTES))];
        let mut written = 0u64;
        loop {
            let n = item.content.read(&mut chunk).map_err(LayerError::Corrupt)?;
            if n == 0 {
                break;
            }
            if self.stop.is_cancelled() {
                return Err(LayerError::Cancelled);
            }
            file.write_all(chunk.get(..n).unwrap_or_default()).map_err(|e| LayerError::io(format!("write {}", path.display()), e))?;
            written += n as u64;
        }
        if written != item.size {
            return Err(LayerError::Corrupt(std::io::ErrorKind::UnexpectedEof.into()));
        }
        let to_error = |e| path_error("set the owner and mode of", &path, e);
        let (uid, gid) = (rustix::fs::Uid::from_raw(owner.uid), rustix::fs::Gid::from_raw(owner.gid));
        rustix::fs::fchown(&file, Some(uid), Some(gid)).map_err(to_error)?;
        rustix::fs::fchmod(&file, Mode::from_raw_mode(owner.mode)).map_err(to_error)?;
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: item.mtime, tv_nsec: 0 },
        };
        rustix::fs::futimens(&file, &times).map_err(to_error)
    }
}

fn attributes(item: &Entry<'_>) -> Attributes {
    let mode = if item.kind.is_dir() { layer::dir_mode(item.mode) } else { layer::file_mode(item.mode) };
    Attributes { uid: layer::owner(item.uid), gid: layer::owner(item.gid), mode }
}
