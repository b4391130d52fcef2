//! `floe deploy`.

use super::VariableArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// Job file (.nix, .hcl, .nomad or .json) [default: jobs.nix or job.nix beside flake.nix]
    pub(crate) file: Option<PathBuf>,
    /// Deploy only this job of the file; may be repeated
    #[arg(long = "job", value_name = "NAME")]
    pub(crate) jobs: Vec<String>,
    #[command(flatten)]
    pub(crate) variables: VariableArgs,
    /// Nix system to build for, such as aarch64-linux [default: that of most nodes]
    #[arg(long, value_name = "SYSTEM")]
    pub(crate) system: Option<String>,
    /// Build on this host over SSH; NIX_SSHOPTS adds options for ssh
    #[arg(long, value_name = "USER@HOST")]
    pub(crate) build_host: Option<String>,
    /// Build and show the plan, but upload and submit nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Return once the jobs are submitted
    #[arg(long)]
    pub(crate) detach: bool,
    /// Keep the current task group counts
    #[arg(long)]
    pub(crate) preserve_counts: bool,
    /// Show full IDs, and unchanged fields in the plan
    #[arg(long)]
    pub(crate) verbose: bool,
}
