//! `floe deployment`, `floe eval`, and the `floe job` commands that act on a registered job.

use clap::{Args, Subcommand, ValueEnum};
use floe_model::Nanos;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct FollowArgs {
    /// Return without monitoring the result
    #[arg(long)]
    pub(crate) detach: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct OutputArgs {
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DeploymentTarget {
    /// Deployment ID or prefix
    pub(crate) deployment: String,
    #[command(flatten)]
    pub(crate) follow: FollowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct JobTarget {
    /// Job ID or prefix
    pub(crate) job: String,
    #[command(flatten)]
    pub(crate) follow: FollowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct JobListing {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Include those of earlier jobs with the same ID
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) show: OutputArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DeploymentCommand {
    /// List deployments, newest first
    List {
        /// Filter expression, for example 'Status == running'
        #[arg(long, value_name = "EXPRESSION")]
        filter: Option<String>,
        #[command(flatten)]
        show: OutputArgs,
    },
    /// Show a deployment
    Status {
        /// Deployment ID or prefix; omit to list all
        deployment: Option<String>,
        /// Wait until it ends. Exits with 2 unless it succeeds
        #[arg(long, requires = "deployment", conflicts_with = "json")]
        monitor: bool,
        /// Longest wait of each poll
        #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = Nanos::parse)]
        wait: Nanos,
        #[command(flatten)]
        show: OutputArgs,
    },
    /// Promote healthy canaries and continue the update
    Promote {
        #[command(flatten)]
        target: DeploymentTarget,
        /// Promote only this group; may be repeated
        #[arg(long, value_name = "NAME")]
        group: Vec<String>,
    },
    /// Fail a deployment, which rolls the job back if it sets auto_revert
    Fail(DeploymentTarget),
    /// Pause a deployment and its progress deadline
    Pause(DeploymentTarget),
    /// Resume a paused deployment
    Resume(DeploymentTarget),
    /// Set the health of allocations, for health_check = "manual"
    SetHealth {
        /// Deployment ID or prefix
        deployment: String,
        /// Allocation to mark healthy; may be repeated
        #[arg(long, value_name = "ALLOC", required_unless_present = "unhealthy")]
        healthy: Vec<String>,
        /// Allocation to mark unhealthy, which fails the deployment; may be repeated
        #[arg(long, value_name = "ALLOC")]
        unhealthy: Vec<String>,
    },
    /// Mark a blocked multiregion deployment as successful in its region
    Unblock(DeploymentTarget),
}

#[derive(Debug, Subcommand)]
pub(crate) enum EvalCommand {
    /// List evaluations, newest first
    List(EvalListArgs),
    /// Show an evaluation and its placement failures
    Status {
        /// Evaluation ID or prefix
        eval: String,
        /// Follow it until its allocations run
        #[arg(long, conflicts_with = "json")]
        monitor: bool,
        #[command(flatten)]
        show: OutputArgs,
    },
    /// Delete evaluations without allocations. The eval broker must be paused
    Delete {
        /// Evaluation ID or prefix
        #[arg(required_unless_present = "filter", conflicts_with = "filter")]
        eval: Option<String>,
        /// Delete all that match this expression
        #[arg(long, value_name = "EXPRESSION")]
        filter: Option<String>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct EvalListArgs {
    /// Only those of this job
    #[arg(long, value_name = "ID")]
    pub(crate) job: Option<String>,
    /// Only those with this status
    #[arg(long)]
    pub(crate) status: Option<floe_model::EvalStatus>,
    /// Filter expression, for example 'Priority == 50'
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) filter: Option<String>,
    /// Show at most this many
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..10_000))]
    pub(crate) per_page: Option<u16>,
    /// Continue an earlier listing
    #[arg(long, value_name = "TOKEN")]
    pub(crate) page_token: Option<String>,
    #[command(flatten)]
    pub(crate) show: OutputArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum JobRolloutCommand {
    /// Return to an earlier version of a job
    Revert {
        #[command(flatten)]
        target: JobTarget,
        /// Version number or tag
        #[arg(value_name = "VERSION")]
        to: String,
    },
    /// Start a stopped job
    Start(JobTarget),
    /// Restart or reschedule a job's allocations in batches
    Restart(RestartArgs),
    /// Promote the canaries of a job's latest deployment
    Promote {
        #[command(flatten)]
        target: JobTarget,
        /// Promote only this group; may be repeated
        #[arg(long, value_name = "NAME")]
        group: Vec<String>,
    },
    /// Name job versions, which keeps them from garbage collection
    #[command(subcommand)]
    Tag(TagCommand),
    /// List a job's allocations
    Allocs(JobListing),
    /// List a job's deployments
    Deployments {
        #[command(flatten)]
        listing: JobListing,
        /// Show only the latest, in detail
        #[arg(long)]
        latest: bool,
    },
    /// Create a new evaluation of a job
    Eval {
        #[command(flatten)]
        target: JobTarget,
        /// Replace failed allocations now, regardless of the reschedule policy
        #[arg(long)]
        force_reschedule: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum TagCommand {
    /// Tag a job version
    Apply {
        /// Job ID or prefix
        job: String,
        /// Name of the tag
        #[arg(long)]
        name: String,
        /// Description of the version
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Version to tag; defaults to the current one
        #[arg(long, value_name = "N")]
        version: Option<u64>,
    },
    /// Remove a tag
    Unset {
        /// Job ID or prefix
        job: String,
        /// Name of the tag
        #[arg(long)]
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RestartArgs {
    /// Job ID or prefix
    pub(crate) job: String,
    /// Allocations at a time: a number, or a percentage such as 25%
    #[arg(long, value_name = "N", default_value = "1")]
    pub(crate) batch_size: String,
    /// Wait between batches: a duration, or "ask"
    #[arg(long, value_name = "DURATION", default_value = "0s")]
    pub(crate) batch_wait: String,
    /// Restart only this group; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Vec<String>,
    /// Restart only this task; may be repeated
    #[arg(long, value_name = "NAME", conflicts_with_all = ["all_tasks", "reschedule"])]
    pub(crate) task: Vec<String>,
    /// Also run tasks that have finished, such as prestart tasks
    #[arg(long)]
    pub(crate) all_tasks: bool,
    /// Replace the allocations instead of restarting them in place
    #[arg(long)]
    pub(crate) reschedule: bool,
    /// Skip the shutdown_delay of replaced allocations
    #[arg(long, requires = "reschedule")]
    pub(crate) no_shutdown_delay: bool,
    /// Wait only until tasks run again, not until the allocation is healthy
    #[arg(long)]
    pub(crate) no_health_wait: bool,
    /// What to do after a batch with an error
    #[arg(long, value_name = "ACTION", default_value = "ask")]
    pub(crate) on_error: OnError,
    /// Answer yes to all questions
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnError {
    Ask,
    Fail,
}
