//! Builds jobs with Nix or from Dockerfiles, and uploads what they need.

mod architecture;
mod caches;
mod closure;
mod dockerfiles;
mod evaluate;
mod flake;
mod host;
mod nix;
mod uploads;

pub(super) use architecture::local_nix_system;
pub(super) use caches::warn_if_build_host_misses_caches;
pub(super) use closure::Store;
pub(super) use dockerfiles::Dockerfiles;
pub(super) use evaluate::{BuildOptions, BuildRequest, build};
pub(super) use host::BuildHost;
pub(super) use nix::NotInstalled;
pub(super) use uploads::{Transfer, attach_uploads};

use anyhow::Context;
use std::path::PathBuf;

/// The job files that are used without an argument, in order of preference.
pub(super) const DEFAULT_FILES: [&str; 2] = ["jobs.nix", "job.nix"];

/// The job file beside the nearest flake.nix, or in the current directory if there is no flake.
pub(super) fn default_file() -> anyhow::Result<PathBuf> {
    let current = std::env::current_dir().context("read the current directory")?;
    let dir = flake::find(&current).unwrap_or(&current);
    let file = DEFAULT_FILES.iter().map(|name| dir.join(name)).find(|file| file.is_file());
    let file = file.with_context(|| {
        format!("{} has no jobs.nix or job.nix, and there is no compose.yaml; write one, or run floe deploy FILE", dir.display())
    })?;
    Ok(file.strip_prefix(&current).unwrap_or(&file).to_owned())
}
