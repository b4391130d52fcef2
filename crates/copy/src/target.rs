//! The target's side of a comparison. Afterwards, each regular file of the source is either missing here, or had the same content when
//! the source listed it or later.

use crate::{
    INDEX_FILE, NEW_INDEX_FILE, Totals, failed, is_gone,
    wire::{self, BLOCK_BYTES, Reader, Stamp, Writer},
};
use floe_errors::IfExists;
use nix::{
    fcntl::{FallocateFlags, fallocate},
    sys::{stat::futimens, statvfs::statvfs, time::TimeSpec},
};
use std::{
    fs::{self, File},
    io::{self, BufWriter, Read, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{FileExt, MetadataExt},
    },
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
};

/// A changed file below this length is deleted, and rsync copies it again.
pub(crate) const MIN_PATCHED_BYTES: u64 = 64 << 10;

/// The fingerprints from the previous comparison, and the file for the new ones.
pub(crate) struct Index {
    old: Vec<[u8; 16]>,
    new: BufWriter<File>,
}

impl Index {
    pub(crate) fn open(journal: &Path) -> io::Result<Self> {
        let (old, new) = (journal.join(INDEX_FILE), journal.join(NEW_INDEX_FILE));
        let bytes = fs::read(&old).if_exists().map_err(|error| failed("read", &old, &error))?;
        let mut old = bytes.unwrap_or_default().as_chunks::<16>().0.to_vec();
        old.sort_unstable();
        Ok(Self { old, new: BufWriter::new(File::create(&new).map_err(|error| failed("create", &new, &error))?) })
    }

    /// Records a fingerprint, and returns whether the previous comparison saw it too.
    fn record(&mut self, fingerprint: u128) -> io::Result<bool> {
        let bytes = fingerprint.to_le_bytes();
        if fingerprint == wire::UNSTABLE {
            return Ok(false);
        }
        self.new.write_all(&bytes).map(|()| self.old.binary_search(&bytes).is_ok())
    }
}

/// What the listing leaves to do.
#[derive(Default)]
struct Plan {
    totals: Totals,
    /// The length of the files that are up to date.
    current_bytes: u64,
    /// The files whose blocks are compared.
    patches: Vec<PathBuf>,
}

pub(crate) fn compare(root: &Path, index: Index, input: impl Read + Send + 'static, output: impl Write + Send + 'static) -> io::Result<()> {
    let (mut reader, writer) = wire::connect(input, output)?;
    let is_empty = fs::read_dir(root)?.next().is_none();
    let Plan { totals, current_bytes, patches } = plan(root, index, &mut reader)?;
    eprintln!("@totals {} {} {}\n@compared {current_bytes}", totals.length, totals.usage, totals.entries);
    if is_empty {
        check_space(root, totals.usage)?;
    }
    // The source responds while it still reads hashes, so each direction needs a thread. The first error ends both, with the process.
    let (finished, results) = mpsc::channel();
    let (requests, sender) = ((root.to_owned(), patches.clone()), finished.clone());
    thread::Builder::new().spawn(move || sender.send(request_changes(&requests.0, &requests.1, writer)))?;
    let root = root.to_owned();
    let mut apply_all = move || {
        let apply = |done: u64, path: &PathBuf| {
            let path = root.join(path);
            apply_changes(&path, done, &mut reader).map_err(|error| failed("update", &path, &error))
        };
        patches.iter().try_fold(current_bytes, apply).map(|done| eprintln!("@compared {done}"))
    };
    thread::Builder::new().spawn(move || finished.send(apply_all()))?;
    (0..2).try_for_each(|_| results.recv().map_err(io::Error::other)?)
}

/// Reads the listing, and deletes the changed files that cannot be patched.
fn plan(root: &Path, mut index: Index, reader: &mut Reader<impl Read>) -> io::Result<Plan> {
    let mut plan = Plan::default();
    loop {
        match reader.tag()? {
            wire::FILE => {}
            wire::END => break,
            _ => return Err(wire::invalid()),
        }
        let (name, stamp, usage, fingerprint) = (reader.path()?, reader.stamp()?, reader.number()?, reader.hash()?);
        plan.totals.length = plan.totals.length.saturating_add(stamp.length);
        plan.totals.usage = plan.totals.usage.saturating_add(usage);
        let (is_unchanged, path) = (index.record(fingerprint)?, root.join(&name));
        match path.symlink_metadata() {
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(failed("inspect", &path, &error)),
            Ok(own) if own.is_dir() => {}
            Ok(own) if own.is_file() && is_unchanged && Stamp::of(&own) == stamp => plan.current_bytes += stamp.length,
            // Another name of the file may no longer be a link to it on the source.
            Ok(own) if own.is_file() && own.nlink() == 1 && own.len() >= MIN_PATCHED_BYTES => plan.patches.push(name),
            Ok(_) => fs::remove_file(&path).map_err(|error| failed("delete", &path, &error))?,
        }
    }
    plan.totals.entries = reader.number()?;
    index.new.flush()?;
    Ok(plan)
}

/// Refuses a copy that would fill the disk, which other tasks may use too.
fn check_space(root: &Path, needed: u64) -> io::Result<()> {
    let stat = statvfs(root)?;
    let free = stat.blocks_available().saturating_mul(stat.fragment_size());
    if stat.blocks() == 0 || needed <= free {
        return Ok(());
    }
    let (needed, free) = (needed.div_ceil(1 << 20), free >> 20);
    Err(io::Error::other(format!("not enough space on the target's disk: the volume needs {needed} MiB, and {free} MiB are free")))
}

fn request_changes(root: &Path, patches: &[PathBuf], mut writer: Writer<impl Write>) -> io::Result<()> {
    for name in patches {
        let mut request = || {
            let file = File::open(root.join(name))?;
            let length = file.metadata()?.len();
            writer.tag(wire::FILE)?.bytes(name.as_os_str().as_bytes())?.number(length.div_ceil(BLOCK_BYTES as u64))?;
            wire::for_each_block(&file, length, |_, block| writer.hash(wire::hash(block)).map(drop))
        };
        request().map_err(|error| failed("compare", name, &error))?;
    }
    writer.tag(wire::END)?.flush()
}

/// Applies the source's changes to one file. Returns `done` plus its length.
fn apply_changes(path: &Path, done: u64, reader: &mut Reader<impl Read>) -> io::Result<u64> {
    let file = File::options().write(true).open(path)?;
    loop {
        match reader.tag()? {
            wire::BLOCK => {
                let offset = reader.number()?;
                file.write_all_at(&reader.bytes()?, offset)?;
            }
            wire::ZEROS => punch_hole(&file, reader.number()?)?,
            wire::POSITION => eprintln!("@compared {}", done.saturating_add(reader.number()?)),
            wire::GONE => return fs::remove_file(path).map(|()| done),
            wire::END => {
                let stamp = reader.stamp()?;
                file.set_len(stamp.length)?;
                futimens(&file, &TimeSpec::UTIME_OMIT, &TimeSpec::new(stamp.seconds, stamp.nanos))?;
                return Ok(done.saturating_add(stamp.length));
            }
            _ => return Err(wire::invalid()),
        }
    }
}

fn punch_hole(file: &File, offset: u64) -> io::Result<()> {
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    match fallocate(file, mode, offset.cast_signed(), (BLOCK_BYTES as u64).cast_signed()) {
        Err(nix::errno::Errno::EOPNOTSUPP) => file.write_all_at(&[0; BLOCK_BYTES], offset),
        result => Ok(result?),
    }
}
