//! Flags of `floe top`.

use super::logs::check_since;
use clap::Args;

#[derive(Debug, Args)]
#[command(after_help = "Covers all namespaces that the token may read, unless one is selected. A task's figures are per instance.")]
pub(crate) struct TopArgs {
    /// Show only this job, which is looked up in the selected or the default namespace
    #[arg(value_name = "JOB")]
    pub(crate) job: Option<String>,
    /// Show only what this node has measured
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Start this long ago, such as 12h or 7d, or at a time such as 2026-01-31T06:00:00Z
    #[arg(long, value_name = "WHEN", value_parser = check_since)]
    pub(crate) since: Option<String>,
    /// End this long ago, or at this time
    #[arg(long, value_name = "WHEN", value_parser = check_since, requires = "since")]
    pub(crate) until: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
