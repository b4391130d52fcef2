//! `floe deploy`.

use super::VariableArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Clone, Debug, Args)]
pub(crate) struct DeployArgs {
    /// Job files (.nix, .hcl, .nomad or .json), or Compose files (.yaml) [default: jobs.nix or job.nix beside flake.nix, else compose.yaml]
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Deploy only this job or Compose service; may be repeated
    #[arg(long = "job", value_name = "NAME")]
    pub(crate) jobs: Vec<String>,
    #[command(flatten)]
    pub(crate) variables: VariableArgs,
    #[command(flatten)]
    pub(crate) compose: super::convert::ComposeArgs,
    /// Look up the tags of a Compose project's images, and the base images of builds, again; also builds unchanged inputs
    #[arg(long)]
    pub(crate) pull: bool,
    /// Name of the app [default: the one that the jobs belong to, or the ID of the main job]
    #[arg(long, value_name = "NAME", value_parser = |name: &str| floe_model::release::check_app(name).map(|()| name.to_owned()))]
    pub(crate) app: Option<String>,
    /// Back up the app's volumes before anything changes
    #[arg(long)]
    pub(crate) backup: bool,
    /// Run the migration even if it is unchanged, or its last result is unknown
    #[arg(long)]
    pub(crate) migrate: bool,
    /// Stop the app's jobs that are no longer in the file
    #[arg(long)]
    pub(crate) prune: bool,
    #[command(flatten)]
    pub(crate) consent: super::app::ConsentArgs,
    /// Fill the new volumes of a stage or a named app from the latest backups of this namespace, such as default
    #[arg(long, value_name = "NAMESPACE")]
    pub(crate) from: Option<String>,
    /// With -from, restore databases from their archives to this time: 2027-01-05T14:30:00Z, an age such as 10m, or latest
    #[arg(long, value_name = "TIME", requires = "from")]
    pub(crate) at: Option<String>,
    /// Upgrade a database: stop the app's other jobs, and load a new dump of this volume into the one that the file has in its place
    #[arg(long, value_name = "VOLUME", conflicts_with_all = ["from", "jobs", "preserve_counts"])]
    pub(crate) upgrade: Option<String>,
    /// With -upgrade or -from, go on after errors in the load of a dump, and list them
    #[arg(long)]
    pub(crate) ignore_errors: bool,
    /// Nix system to build for, such as aarch64-linux [default: that of most nodes]
    #[arg(long, value_name = "SYSTEM")]
    pub(crate) system: Option<String>,
    /// Build on this host over SSH; NIX_SSHOPTS adds options for ssh
    #[arg(long, value_name = "USER@HOST")]
    pub(crate) build_host: Option<String>,
    /// Build and show the plan, but upload and submit nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Return once the release has started; the servers finish it
    #[arg(long)]
    pub(crate) detach: bool,
    /// Keep the current task group counts
    #[arg(long)]
    pub(crate) preserve_counts: bool,
    /// Show the whole plan, every event and full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}
