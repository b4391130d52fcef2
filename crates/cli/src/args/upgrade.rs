//! `floe operator upgrade ...`

use clap::Subcommand;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the cluster version, a pending upgrade and outdated clients
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Enable the features of the upgraded servers; they cannot be rolled back afterwards
    Finalize,
    /// Check that this floe can read an agent's data; the NixOS module runs this before a switch
    #[command(hide = !cfg!(feature = "agent"))]
    Check {
        /// The data directory; its agent may be running
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
}
