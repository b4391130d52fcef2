//! The flags of `job convert`.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ConvertArgs {
    /// Compose files, of which later ones override earlier ones; defaults to compose.yaml and compose.override.yaml
    pub(crate) files: Vec<PathBuf>,
    /// Name of the project and its job; defaults to Compose's project name
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Name of the node that runs the project; defaults to the cluster's first eligible node
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Read variables for interpolation from this file instead of .env; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Also convert the services of this profile; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Vec<String>,
    /// Overwrite existing files
    #[arg(long)]
    pub(crate) force: bool,
}
