//! `floe job ...`

use super::{JobScaleArgs, ScalingEventsArgs};
use clap::{Args, Subcommand};
use floe_model::Nanos;
use std::path::PathBuf;

/// Values for a job file's variables.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct VariableArgs {
    /// Set a job file variable; may be repeated
    #[arg(long = "var", value_name = "NAME=VALUE")]
    pub(crate) vars: Vec<String>,
    /// Read job file variables from a file; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) var_file: Vec<PathBuf>,
    /// Reject values for variables that the job file does not declare
    #[arg(long, value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set)]
    pub(crate) hcl2_strict: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Submit the jobs of a file and monitor their deployments
    Run(JobRunArgs),
    /// Create an example job file
    Init(super::authoring::InitArgs),
    /// Convert a Docker Compose project to job files
    Convert(super::convert::ConvertArgs),
    /// Show what submitting a job would change. Exits with 0 for no changes, 1 for changes, 255 on error
    Plan(JobPlanArgs),
    /// Sync the cluster with a directory of job files: run new and changed jobs, and with -prune stop removed ones
    Reconcile(JobReconcileArgs),
    /// List jobs, or show the status of one
    Status(JobStatusArgs),
    /// Run a parameterized job
    Dispatch(super::batch::DispatchArgs),
    /// Manage periodic jobs
    #[command(subcommand)]
    Periodic(super::batch::PeriodicCommand),
    /// Change the count of a task group
    Scale(JobScaleArgs),
    /// Show a job's scaling events
    ScalingEvents(ScalingEventsArgs),
    /// Run a command defined in one of a job's action blocks
    Action(super::JobActionArgs),
    /// Stop a job
    Stop(JobStopArgs),
    /// Validate a job file
    Validate(JobFileArgs),
    /// Print a job as JSON
    Inspect(JobInspectArgs),
    /// Show a job's version history, newest first
    #[command(visible_alias = "history")]
    Versions(JobVersionsArgs),
    #[command(flatten)]
    Rollout(super::rollout::JobRolloutCommand),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobFileArgs {
    /// Job file (.nix, .hcl, .nomad or .json), or - for standard input
    pub(crate) file: PathBuf,
    /// Parse the file as JSON, regardless of its extension
    #[arg(long)]
    pub(crate) json: bool,
    /// Use only this job of a file that holds several; may be repeated
    #[arg(long = "job", value_name = "NAME")]
    pub(crate) jobs: Vec<String>,
    #[command(flatten)]
    pub(crate) variables: VariableArgs,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobRunArgs {
    #[command(flatten)]
    pub(crate) file: JobFileArgs,
    /// Return once the job is submitted
    #[arg(long)]
    pub(crate) detach: bool,
    /// Print the job as JSON instead of submitting it
    #[arg(long)]
    pub(crate) output: bool,
    /// Submit only if the job's modify index matches; 0 requires a new job
    #[arg(long, value_name = "INDEX")]
    pub(crate) check_index: Option<u64>,
    /// Keep the current task group counts
    #[arg(long)]
    pub(crate) preserve_counts: bool,
    /// Evaluation priority; 0 uses the job's priority
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) eval_priority: i64,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobPlanArgs {
    #[command(flatten)]
    pub(crate) file: JobFileArgs,
    /// Show the diff
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    pub(crate) diff: bool,
    /// Also show unchanged fields and defaults, and do not shorten values
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Print the plan as JSON
    #[arg(long)]
    pub(crate) json_output: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobReconcileArgs {
    /// Directory of .nix, .hcl, .nomad and .json job files
    #[arg(value_name = "DIR")]
    pub(crate) folder: PathBuf,
    /// Owner name for these jobs; jobs with another owner or none are never changed or stopped
    #[arg(long, value_name = "NAME")]
    pub(crate) owner: String,
    /// Take over the directory's jobs if they belong to this other owner
    #[arg(long, value_name = "NAME")]
    pub(crate) take_over: Option<String>,
    /// Stop this owner's jobs that are no longer in the directory
    #[arg(long)]
    pub(crate) prune: bool,
    /// Namespace specification to apply before the jobs; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) namespace_file: Vec<PathBuf>,
    /// Node pool specification to apply before the jobs; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) node_pool_file: Vec<PathBuf>,
    /// Only show the changes. Exits with 0 for no changes, 1 for changes, 255 on error or if a job would be rejected
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// How long to wait for a cluster leader, such as 5m
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = Nanos::parse)]
    pub(crate) wait: Nanos,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobStatusArgs {
    /// Job ID or prefix; omit to list all jobs
    pub(crate) job: Option<String>,
    /// Filter expression, for example 'Status == running'
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "job")]
    pub(crate) filter: Option<String>,
    /// Show evaluations
    #[arg(long)]
    pub(crate) evals: bool,
    /// Include allocations of earlier jobs with the same ID
    #[arg(long)]
    pub(crate) all_allocs: bool,
    /// Show only the job's basic information
    #[arg(long)]
    pub(crate) short: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobStopArgs {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Stop a multiregion job in all of its regions
    #[arg(long)]
    pub(crate) global: bool,
    /// Purge the job instead of keeping it as dead
    #[arg(long)]
    pub(crate) purge: bool,
    /// Skip the shutdown_delay of groups and tasks
    #[arg(long)]
    pub(crate) no_shutdown_delay: bool,
    /// Return without waiting for the job to stop
    #[arg(long)]
    pub(crate) detach: bool,
    /// Do not ask for confirmation when given an ID prefix
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobInspectArgs {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Accepted for compatibility; the output is always JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct JobVersionsArgs {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Show the diff between each version and the previous one
    #[arg(short = 'p', long)]
    pub(crate) diff: bool,
    /// Compare each version with this one instead
    #[arg(long, value_name = "N", requires = "diff", conflicts_with = "diff_tag")]
    pub(crate) diff_version: Option<u64>,
    /// Compare each version with the one that has this tag instead
    #[arg(long, value_name = "TAG", requires = "diff")]
    pub(crate) diff_tag: Option<String>,
    /// Show this version only
    #[arg(long, value_name = "N")]
    pub(crate) version: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Also show unchanged fields and defaults, and do not shorten values
    #[arg(long, requires = "diff")]
    pub(crate) verbose: bool,
}
