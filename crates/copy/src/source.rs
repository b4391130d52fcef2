//! The source's side of a comparison: lists the files, then sends the blocks that differ from the target's.

use crate::{
    Role, STAGING_PREFIX, failed, is_gone,
    wire::{self, BLOCK_BYTES, Reader, Stamp, Writer},
};
use nix::{fcntl::OFlag, sys::statfs};
use std::{
    fs::{self, File, Metadata},
    io::{self, Read, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

/// A file that changed within this many seconds before a listing may change again without a new change time, on a file system with
/// coarse times.
pub(crate) const SETTLE_SECONDS: i64 = 2;
/// How often the position in a file is reported, in bytes.
const POSITION_BYTES: u64 = 64 << 20;

pub(crate) fn serve(root: &Path, role: Role, input: impl Read, output: impl Write) -> io::Result<()> {
    let (mut reader, mut writer) = wire::connect(input, output)?;
    let mut session = || {
        list(root, role, &mut writer)?;
        while reader.tag()? == wire::FILE {
            let path = root.join(reader.path()?);
            send_changes(&path, &mut reader, &mut writer).map_err(|error| failed("send", &path, &error))?;
        }
        io::Result::Ok(())
    };
    session().or_else(|error| {
        let message: Vec<u8> = error.to_string().bytes().take(BLOCK_BYTES).collect();
        writer.tag(wire::ERROR)?.bytes(&message)?.flush()?;
        Err(error)
    })
}

fn list(root: &Path, role: Role, writer: &mut Writer<impl Write>) -> io::Result<()> {
    let now = UNIX_EPOCH.elapsed().map_err(io::Error::other)?.as_secs().cast_signed();
    // A write to a memory-mapped page sets the change time only if the page was clean, and pages of a tmpfs are never cleaned.
    let is_tmpfs = statfs::statfs(root)?.filesystem_type() == statfs::TMPFS_MAGIC;
    let settled_before = if is_tmpfs { i64::MIN } else { now - SETTLE_SECONDS };
    let (mut pending, mut entries, mut synced) = (vec![PathBuf::new()], 0, Vec::new());
    while let Some(dir) = pending.pop() {
        let mut visit = || -> io::Result<()> {
            if role == Role::ListLive {
                sync_once(&root.join(&dir), &mut synced)?;
            }
            for entry in fs::read_dir(root.join(&dir))? {
                let entry = entry?;
                let path = dir.join(entry.file_name());
                let metadata = match entry.metadata() {
                    Err(error) if is_gone(&error) => continue,
                    _ if path.as_os_str().as_bytes().starts_with(STAGING_PREFIX.as_bytes()) => continue,
                    result => result?,
                };
                entries += 1;
                if metadata.is_dir() {
                    pending.push(path);
                } else if metadata.is_file() {
                    let usage = metadata.blocks().saturating_mul(512) / metadata.nlink().max(1);
                    let fingerprint = if metadata.ctime() < settled_before { fingerprint(&path, &metadata) } else { wire::UNSTABLE };
                    writer
                        .tag(wire::FILE)?
                        .bytes(path.as_os_str().as_bytes())?
                        .stamp(Stamp::of(&metadata))?
                        .number(usage)?
                        .hash(fingerprint)?;
                }
            }
            Ok(())
        };
        visit().or_else(|error| if is_gone(&error) { Ok(()) } else { Err(failed("list", &dir, &error)) })?;
    }
    writer.tag(wire::END)?.number(entries)?.flush()
}

/// Cleans the pages of a directory's file system, unless its device is in `synced`.
fn sync_once(dir: &Path, synced: &mut Vec<u64>) -> io::Result<()> {
    let dir = File::options().read(true).custom_flags(OFlag::O_DIRECTORY.bits()).open(dir)?;
    let device = dir.metadata()?.dev();
    if !synced.contains(&device) {
        nix::unistd::syncfs(&dir)?;
        synced.push(device);
    }
    Ok(())
}

/// Changes whenever the content at a path may have. The inode shows that a directory above the file was replaced.
fn fingerprint(path: &Path, metadata: &Metadata) -> u128 {
    let numbers = [metadata.ino().to_le_bytes(), metadata.ctime().to_le_bytes(), metadata.ctime_nsec().to_le_bytes()];
    wire::hash(&[numbers.as_flattened(), path.as_os_str().as_bytes()].concat())
}

/// Reads the target's hashes of a file, and sends the blocks that differ.
fn send_changes(path: &Path, reader: &mut Reader<impl Read>, writer: &mut Writer<impl Write>) -> io::Result<()> {
    let mut remaining = reader.number()?;
    let opened = open_regular(path)?;
    if let Some((file, stamp)) = &opened {
        wire::for_each_block(file, stamp.length, |offset, block| {
            let theirs = (remaining > 0).then(|| reader.hash()).transpose()?;
            remaining = remaining.saturating_sub(1);
            if offset % POSITION_BYTES == 0 && offset > 0 {
                writer.tag(wire::POSITION)?.number(offset)?.flush()?;
            }
            if theirs.is_some_and(|hash| hash == wire::hash(block)) {
                return Ok(());
            }
            if [0; BLOCK_BYTES].get(..block.len()) != Some(block) {
                writer.tag(wire::BLOCK)?.number(offset)?.bytes(block)?;
            } else if theirs.is_some() {
                writer.tag(wire::ZEROS)?.number(offset)?;
            }
            Ok(())
        })?;
    }
    (0..remaining).try_for_each(|_| reader.hash().map(drop))?;
    match opened {
        Some((_, stamp)) => writer.tag(wire::END)?.stamp(stamp)?.flush(),
        None => writer.tag(wire::GONE)?.flush(),
    }
}

/// Opens a file if it is still a regular one. It may have become a pipe, which must not block.
fn open_regular(path: &Path) -> io::Result<Option<(File, Stamp)>> {
    match File::options().read(true).custom_flags((OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW).bits()).open(path) {
        Ok(file) => file.metadata().map(|metadata| metadata.is_file().then(|| (file, Stamp::of(&metadata)))),
        Err(error) if is_gone(&error) => Ok(None),
        Err(error) => Err(error),
    }
}
