//! `floe cluster ...`

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Validate an inventory and summarize it; needs neither Nix nor an agent
    #[command(after_help = "Exit code: 0 if all inventories are valid, 1 otherwise.")]
    Check(InventoryArgs),
    /// Compare an inventory with the running cluster
    #[command(after_help = "Exit code: 0 for no differences, 2 for differences, 1 on error.")]
    Diff(InventoryArgs),
    /// Show the steps that bring the cluster in line with an inventory, without running them
    #[command(after_help = "Exit code: 0 if there is a plan, even an empty one, 1 otherwise.\n\
        If no agent is reachable, the command reports that and plans a new cluster.")]
    Plan {
        #[command(flatten)]
        inventory: InventoryArgs,
        /// Plan a new cluster without contacting an agent
        #[arg(long)]
        fresh: bool,
    },
}

/// Which inventory.
#[derive(Clone, Debug, Args)]
pub(crate) struct InventoryArgs {
    /// Inventory file (hosts.nix), or a directory of inventories; diff and plan take exactly one
    #[arg(value_name = "PATH")]
    pub(crate) path: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
