//! `floe operator snapshot ...`

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the cluster state to a file
    Save(SnapshotSaveArgs),
    /// Replace the cluster state with a snapshot; a snapshot of this cluster leaves the ACL tokens as they are
    Restore {
        /// Snapshot file
        file: PathBuf,
        /// Allow a redacted snapshot, or one from another cluster, to replace existing jobs
        #[arg(long)]
        force: bool,
        /// Replace the ACL tokens too, which makes deleted ones valid again
        #[arg(long)]
        revive_tokens: bool,
    },
    /// Show a snapshot's metadata, tables and root keys
    Inspect {
        /// Snapshot file
        file: PathBuf,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Copy a snapshot without possible secrets: environment variables, templates, arguments, metadata and job sources
    Redact {
        /// Snapshot file
        file: PathBuf,
        /// Output file
        copy: PathBuf,
        /// Overwrite an existing file
        #[arg(long)]
        overwrite: bool,
    },
    /// Verify a snapshot's integrity; needs no agent
    Verify {
        /// Snapshot file
        file: PathBuf,
    },
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SnapshotSaveArgs {
    /// Output file; defaults to floe-DATE.snap in the current directory
    pub(crate) file: Option<PathBuf>,
    /// Overwrite an existing file
    #[arg(long)]
    pub(crate) overwrite: bool,
}
