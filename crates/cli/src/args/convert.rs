//! The flags of `job convert`, and those that `deploy` shares.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ConvertArgs {
    /// Compose files, of which later ones override earlier ones, or an app in the short form; defaults to compose.yaml and compose.override.yaml, or else jobs.nix
    pub(crate) files: Vec<PathBuf>,
    /// Name of the project and its job; defaults to Compose's project name
    #[arg(long)]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) compose: ComposeArgs,
    /// Also carry over x-floe, Traefik's labels, shared networks and loopback ports, as deploy does
    #[arg(long)]
    pub(crate) full: bool,
    /// Overwrite existing files
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Args)]
pub(crate) struct ComposeArgs {
    /// Name of the node that runs the Compose project, in place of x-floe.node
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Read the Compose project's variables from this file instead of .env; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Include the Compose services of this profile; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Vec<String>,
}
