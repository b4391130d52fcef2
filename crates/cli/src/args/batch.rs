//! `floe job dispatch` and `floe job periodic`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Clone, Debug, Args)]
pub(crate) struct LaunchArgs {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Return once the child job is created
    #[arg(long)]
    pub(crate) detach: bool,
    /// Wait until the child job has finished. Exits with 2 if it failed
    #[arg(long, conflicts_with = "detach")]
    pub(crate) wait: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct DispatchArgs {
    #[command(flatten)]
    pub(crate) launch: LaunchArgs,
    /// File with the payload, or - for standard input
    pub(crate) payload: Option<PathBuf>,
    /// Set a metadata value; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) meta: Vec<String>,
    /// Return the existing child if one was dispatched with this token
    #[arg(long, value_name = "TOKEN")]
    pub(crate) idempotency_token: Option<String>,
    /// Text to include in the child's ID
    #[arg(long, value_name = "TEXT")]
    pub(crate) id_prefix_template: Option<String>,
    /// Priority of the child; 0 uses the job's priority
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) priority: i64,
}

#[derive(Debug, Subcommand)]
pub(crate) enum PeriodicCommand {
    /// Launch a periodic job now, even if it prohibits overlap
    Force(LaunchArgs),
}
