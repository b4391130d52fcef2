//! Keeps disk space for a server's Raft log, in two files that it deletes when the disk is full.
//!
//! The first goes at once. Whatever fills the disk may take that space too, so the second is kept for the first start after a reboot.

use anyhow::Context;
use floe_errors::IfExists;
use nix::fcntl::{FallocateFlags, fallocate};
use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

/// The size of each file, unless that is more than a twentieth of the disk.
const MAX_PART_BYTES: u64 = 64 << 20;
/// A file is created again when this many times its size is free.
const REFILL_FACTOR: u64 = 4;

#[derive(Clone)]
pub(crate) struct Reserve {
    data_dir: PathBuf,
    running: PathBuf,
    /// It starts with the ID of the boot in which the agent last started.
    reboot: PathBuf,
}

struct Space {
    /// What this process may still write.
    free: u64,
    part: u64,
    has_inodes: bool,
}

impl Space {
    /// File systems refuse writes before they report nothing as free.
    fn is_full(&self) -> bool {
        self.free < self.part / 2 || !self.has_inodes
    }
}

impl Reserve {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), running: data_dir.join("reserve"), reboot: data_dir.join("reserve.reboot") }
    }

    fn space(&self) -> anyhow::Result<Space> {
        let stat = nix::sys::statvfs::statvfs(&self.data_dir).context("read the free space")?;
        let blocks = if nix::unistd::geteuid().is_root() { stat.blocks_free() } else { stat.blocks_available() };
        Ok(Space {
            free: blocks.saturating_mul(stat.fragment_size()),
            part: (stat.blocks().saturating_mul(stat.fragment_size()) / 20).min(MAX_PART_BYTES),
            has_inodes: stat.files() == 0 || stat.files_free() > 0,
        })
    }

    /// Frees space for a start on a full disk.
    pub(crate) fn prepare_start(&self) -> anyhow::Result<()> {
        if self.space()?.is_full() {
            release(&self.running)?;
        }
        let Some(file) = File::options().read(true).write(true).open(&self.reboot).if_exists()? else { return Ok(()) };
        let current = boot_id()?;
        let mut recorded = vec![0; current.len()];
        if file.read_at(&mut recorded, 0)? == current.len() && recorded == current {
            return Ok(());
        }
        if self.space()?.is_full() { release(&self.reboot) } else { Ok(file.write_all_at(&current, 0)?) }
    }

    /// Whether the disk has so much free space that [`Reserve::adjust`] would release nothing. It does not wait for the disk.
    pub(crate) fn has_spare_space(&self) -> bool {
        self.space().is_ok_and(|space| !space.is_full())
    }

    /// Releases or refills the reserve. Returns whether the disk lacks the space for it.
    pub(crate) fn adjust(&self) -> anyhow::Result<bool> {
        if self.space()?.is_full() {
            return release(&self.running).map(|()| true);
        }
        for path in [&self.reboot, &self.running] {
            let Space { free, part, .. } = self.space()?;
            // A file system's size may vary, and an interrupted creation leaves a short file.
            if path.metadata().if_exists()?.is_some_and(|file| file.len() >= part / 2) {
                continue;
            }
            if free < REFILL_FACTOR * part {
                return Ok(true);
            }
            create(path, part).with_context(|| format!("create {}", path.display()))?;
        }
        Ok(false)
    }
}

fn create(path: &Path, bytes: u64) -> anyhow::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    fallocate(&file, FallocateFlags::empty(), 0, bytes.cast_signed())?;
    Ok(file.write_all(&boot_id()?)?)
}

fn release(path: &Path) -> anyhow::Result<()> {
    if fs::remove_file(path).if_exists().with_context(|| format!("remove {}", path.display()))?.is_some() {
        tracing::warn!(path = %path.display(), "the disk is full; released a part of the reserve");
    }
    Ok(())
}

/// The sandbox of a server-only agent hides the kernel's boot ID, so this is the minute of the boot there.
fn boot_id() -> anyhow::Result<Vec<u8>> {
    use nix::time::ClockId;
    if let Some(id) = fs::read("/proc/sys/kernel/random/boot_id").if_exists().context("read the boot ID")? {
        return Ok(id);
    }
    let booted = ClockId::CLOCK_REALTIME.now()? - ClockId::CLOCK_BOOTTIME.now()?;
    Ok((booted.tv_sec() / 60).to_string().into_bytes())
}
