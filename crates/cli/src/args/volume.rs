//! `floe volume ...`

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// Write an example volume specification
    Init {
        /// Output file; defaults to volume.host.hcl or volume.host.json
        file: Option<PathBuf>,
        /// Volume type; only host is supported
        #[arg(long = "type", value_name = "TYPE", default_value = "host")]
        kind: String,
        /// Write JSON instead of HCL
        #[arg(long)]
        json: bool,
    },
    /// Create a host volume on a node
    Create(VolumeFileArgs),
    /// Register an existing directory on a node as a host volume
    Register(VolumeFileArgs),
    /// List volumes, or show the status of one
    Status(VolumeStatusArgs),
    /// Delete a volume and its data; a registered volume's directory is kept
    Delete {
        /// Volume ID, ID prefix or name
        volume: String,
        /// Volume type; only host is supported
        #[arg(long = "type", value_name = "TYPE", default_value = "host")]
        kind: String,
        /// Remove the volume from the cluster state even if its node is gone or fails to delete it
        #[arg(long)]
        force: bool,
    },
    /// Manage the claims that bind allocations to sticky volumes
    Claim {
        #[command(subcommand)]
        command: ClaimCommand,
    },
}

#[derive(Debug, Args)]
pub(crate) struct VolumeFileArgs {
    /// Volume specification (.hcl, .json or .nix), or - for standard input
    pub(crate) file: PathBuf,
    /// Update the existing volume with this ID
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Accepted for compatibility; the command always waits for the node
    #[arg(long)]
    pub(crate) detach: bool,
    /// Print the volume as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VolumeStatusArgs {
    /// Volume ID, ID prefix or name; omit to list all volumes
    pub(crate) volume: Option<String>,
    /// Volume type; only host is supported
    #[arg(long = "type", value_name = "TYPE", default_value = "host")]
    pub(crate) kind: String,
    /// Filter by node ID, ID prefix or name
    #[arg(long, value_name = "NODE", conflicts_with = "volume")]
    pub(crate) node: Option<String>,
    /// Filter by node pool
    #[arg(long, value_name = "POOL", conflicts_with = "volume")]
    pub(crate) node_pool: Option<String>,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClaimCommand {
    /// List sticky volume claims
    List {
        /// Filter by job
        #[arg(long, value_name = "ID")]
        job: Option<String>,
        /// Filter by task group
        #[arg(long, value_name = "NAME")]
        group: Option<String>,
        /// Filter by volume name
        #[arg(long, value_name = "NAME")]
        volume_name: Option<String>,
        /// Show full IDs
        #[arg(long)]
        verbose: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Delete a claim, so that the next replacement allocation may use another volume
    Delete {
        /// ID or ID prefix
        claim: String,
        /// Accepted for compatibility; the command never prompts
        #[arg(short = 'y')]
        yes: bool,
    },
}
