//! Runs the `restic` on `PATH`, version 0.14 or later: backups, restores and repository maintenance.
//!
//! Secrets reach restic through files and its environment, never through arguments, and are removed from errors. Output is read line by
//! line, so memory does not grow with the data. Dropping a call's future interrupts restic, and so does the end of the agent.
//!
//! This crate decides neither when to back up nor what to keep.
#![forbid(unsafe_code)]

mod error;
mod labels;
mod launch;
mod location;
mod output;
mod process;
mod repository;
mod secrets;

pub use error::{Error, ErrorKind};
pub use floe_model::volume_backup::{BackupState, IMPORTED_DUMP, PARTIAL_DUMP, SavedVolume, UPGRADE_DUMP, VolumeLabels};
pub use labels::{confirmations, labels_of, tags_of, volume_backups};
pub use launch::{LAUNCH_COMMAND, launch};
pub use location::{SSH_OPTIONS, Settings, split_sftp};
pub use process::find_program;
pub use repository::{Backup, Listing, Repository, Snapshot, Source, Summary, Version, version};

/// Receives the bytes processed so far and the total, which is 0 while it is unknown.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Send + Sync);

/// The only top-level entry of a volume's snapshot: the volume's directory or file.
pub const VOLUME_ENTRY: &str = "volume";
/// Backups of volumes leave out every entry whose name starts with this.
pub const STAGING_PREFIX: &str = ".floe-staging-";
