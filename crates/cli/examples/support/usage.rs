//! The CPU time, memory and disk space that a process uses.

use anyhow::Context;
use nix::{
    time::{clock_getcpuclockid, clock_gettime},
    unistd::Pid,
};
use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

pub(crate) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// The CPU time of a process, or zero if it is gone.
pub(crate) fn cpu_time(pid: u32) -> Duration {
    clock_getcpuclockid(Pid::from_raw(pid.cast_signed())).and_then(clock_gettime).map(Duration::from).unwrap_or_default()
}

/// A field of a process's `/proc/PID/status`, in MiB, or zero if it is gone.
pub(crate) fn memory_mib(pid: u32, field: &str) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.split_whitespace().next()?.parse::<f64>().ok());
    kib.unwrap_or_default() / 1024.0
}

/// Resets `VmHWM`, the peak resident memory, to the current value.
pub(crate) fn reset_peak(pid: u32) -> anyhow::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5").with_context(|| format!("reset the peak memory of process {pid}"))
}

/// The space that a directory tree occupies, in bytes. Symbolic links are not followed.
pub(crate) fn disk_bytes(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    let entries = metadata.is_dir().then(|| fs::read_dir(path).ok()).flatten();
    metadata.blocks() * 512 + entries.into_iter().flatten().flatten().map(|entry| disk_bytes(&entry.path())).sum::<u64>()
}
