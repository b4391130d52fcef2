//! A cgroup that limits a server's CPU time.

use anyhow::Context;
use std::{fs, path::PathBuf};

/// The kernel's default period, in microseconds.
const PERIOD: u32 = 100_000;

pub(crate) struct Quota(PathBuf);

impl Quota {
    pub(crate) fn new(server: usize, percent: u32) -> anyhow::Result<Self> {
        let is_v2 = fs::exists("/sys/fs/cgroup/cgroup.controllers")?;
        let (root, file) = if is_v2 { ("/sys/fs/cgroup", "cpu.max") } else { ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us") };
        let dir = PathBuf::from(format!("{root}/floe-scale-{}-{server}", std::process::id()));
        fs::create_dir(&dir).with_context(|| format!("create {}", dir.display()))?;
        let quota = Self(dir);
        fs::write(quota.0.join(file), (PERIOD / 100 * percent).to_string()).with_context(|| format!("set {file}"))?;
        Ok(quota)
    }

    pub(crate) fn add(&self, pid: u32) -> anyhow::Result<()> {
        fs::write(self.0.join("cgroup.procs"), pid.to_string()).context("move the server into its cgroup")
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            eprintln!("failed to remove {}: {error}", self.0.display());
        }
    }
}
