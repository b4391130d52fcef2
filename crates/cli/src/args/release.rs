//! `floe releases` and `floe rollback`.

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct AppArg {
    /// App, or one of its jobs [default: that of the job file in this project]
    pub(crate) app: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ReleasesArgs {
    #[command(subcommand)]
    pub(crate) command: Option<ReleasesCommand>,
    #[command(flatten)]
    pub(crate) app: AppArg,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReleasesCommand {
    /// Show a release with its jobs and backups
    Status {
        #[command(flatten)]
        app: AppArg,
        /// Release number [default: the latest]
        #[arg(long, value_name = "N")]
        number: Option<u64>,
        /// Follow the release to its end, and exit with 2 unless it succeeds
        #[arg(long, conflicts_with = "json")]
        monitor: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// End the running release: stop its migration, and fail its deployments
    Cancel(AppArg),
    /// Repeat the last deploy, which did not succeed, with its migration
    Retry {
        #[command(flatten)]
        app: AppArg,
        #[command(flatten)]
        consent: super::app::ConsentArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    #[command(flatten)]
    pub(crate) app: AppArg,
    /// Release to restore [default: the last good one]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) to: Option<u64>,
    /// Keep the present secrets of a Compose project; -keep-secrets=false brings back that release's
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    pub(crate) keep_secrets: bool,
    #[command(flatten)]
    pub(crate) consent: super::app::ConsentArgs,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
    /// Return once the rollback has started
    #[arg(long)]
    pub(crate) detach: bool,
}
