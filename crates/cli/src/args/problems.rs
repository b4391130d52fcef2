//! Flags of `floe problems`, `floe silence` and `floe notify`.

use clap::{ArgGroup, Args, Subcommand};
use floe_model::Nanos;

#[derive(Debug, Args)]
#[command(
    after_help = "Covers all namespaces that the token may read, unless one is selected. Exit code: 0 without open problems, 2 with, 1 on error."
)]
pub(crate) struct ProblemsArgs {
    /// Show only the problems of this job, which is looked up in the selected or the default namespace
    #[arg(value_name = "JOB")]
    pub(crate) job: Option<String>,
    /// List the problems that were open since this long ago, such as 12h or 7d, or since a time
    #[arg(long, value_name = "WHEN", value_parser = super::logs::check_since)]
    pub(crate) since: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Explain each effect of a failed machine, in place of listing it below that machine
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SilenceCommand {
    /// Suppress the notifications of matching problems for a while
    Add(SilenceArgs),
    /// List the active silences
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// End a silence now
    Remove {
        /// ID or prefix of the silence
        id: String,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("scope").required(true).args(["job", "node", "all_jobs", "cluster"])))]
pub(crate) struct SilenceArgs {
    /// Silence one job
    #[arg(long, value_name = "ID")]
    pub(crate) job: Option<String>,
    /// Silence a machine, and the jobs that are down because of it
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Silence every job in the namespace
    #[arg(long)]
    pub(crate) all_jobs: bool,
    /// Silence the whole cluster
    #[arg(long)]
    pub(crate) cluster: bool,
    /// Silence only this kind of problem, such as disk-low
    #[arg(long, value_name = "KIND")]
    pub(crate) kind: Option<String>,
    /// How long the silence lasts, at most 30d
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = Nanos::parse_days)]
    pub(crate) duration: Nanos,
    /// The reason, for other operators
    #[arg(long, value_name = "TEXT")]
    pub(crate) comment: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Send a test message from the server that is addressed, and show each receiver's result
    Test {
        /// Test only this receiver, or heartbeat
        #[arg(value_name = "RECEIVER")]
        receiver: Option<String>,
    },
}
