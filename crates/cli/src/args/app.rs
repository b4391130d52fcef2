//! `floe app`.

use super::release::AppArg;
use clap::{Args, Subcommand};
use floe_model::Nanos;

#[derive(Debug, Subcommand)]
pub(crate) enum AppCommand {
    /// Write a jobs.nix for the directory's Dockerfile
    Init(InitArgs),
    /// Show an app with its jobs, data and problems
    Status {
        #[command(flatten)]
        app: AppArg,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop all jobs of an app, and keep its data
    Remove(RemoveArgs),
    /// Print a new token that can deploy a named app and manage its stages
    Token {
        #[command(flatten)]
        app: AppArg,
        /// Lifetime, such as 720h [default: no limit]
        #[arg(long, value_name = "DURATION", value_parser = Nanos::parse)]
        ttl: Option<Nanos>,
        /// Limit the token to previews: it reaches neither production nor the other stages
        #[arg(long)]
        previews: bool,
        /// How the names of the previews start
        #[arg(long, value_name = "TEXT", default_value = "pr-", requires = "previews")]
        prefix: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Name of the app [default: that of the directory]
    #[arg(value_parser = |name: &str| floe_model::app::check_name(name).map(|()| name.to_owned()))]
    pub(crate) name: Option<String>,
    /// Port on which the app listens [default: the one that the Dockerfile exposes]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    pub(crate) app: AppArg,
    /// Also delete its volumes, variables and releases
    #[arg(long)]
    pub(crate) delete_data: bool,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ConsentArgs {
    /// Go on without the data of this volume, which stays on its node, or give up the files in an image's VOLUME at this path; may be repeated
    #[arg(long, value_name = "VOLUME")]
    pub(crate) leave: Vec<String>,
    /// Take or share what this app owns, or deploy it from a new source; may be repeated
    #[arg(long, value_name = "APP")]
    pub(crate) take_over: Vec<String>,
}
