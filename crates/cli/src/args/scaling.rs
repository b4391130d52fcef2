//! `floe job scale`, `floe job scaling-events` and `floe scaling ...`

use clap::{Args, Subcommand};

#[derive(Clone, Debug, Args)]
pub(crate) struct JobScaleArgs {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Task group and its new count; the group is optional if the job has only one
    #[arg(required = true, num_args = 1..=2, value_names = ["GROUP", "COUNT"])]
    pub(crate) target: Vec<String>,
    /// Scale only if the job's modify index matches
    #[arg(long, value_name = "INDEX")]
    pub(crate) check_index: Option<u64>,
    /// Return once the count is changed
    #[arg(long)]
    pub(crate) detach: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ScalingEventsArgs {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ScalingCommand {
    /// List and show scaling policies
    Policy {
        #[command(subcommand)]
        command: ScalingPolicyCommand,
    },
    /// Show the machines and scaling events of autoscaled node pools
    Pool {
        /// Node pool; all by default
        name: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ScalingPolicyCommand {
    /// List scaling policies
    List {
        /// Filter by job
        #[arg(long, value_name = "ID")]
        job: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a policy
    Info {
        /// Policy ID or prefix
        id: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}
