//! Arguments of `floe logs`.

use clap::Args;
use floe_model::Timestamp;

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocLogsArgs {
    /// Allocation ID or prefix; or a job, to merge the logs of all its allocations
    #[arg(value_name = "ALLOC|JOB")]
    pub(crate) alloc: String,
    /// Task name; defaults to all tasks
    pub(crate) task: Option<String>,
    /// Task name, as an alternative to the positional argument
    #[arg(long = "task", value_name = "NAME", conflicts_with = "task")]
    pub(crate) task_flag: Option<String>,
    /// Treat the argument as a job ID, and use only one of its allocations: the newest running one
    #[arg(long)]
    pub(crate) job: bool,
    /// Treat the argument as a job ID, even if it is also an allocation ID prefix, and merge all its allocations
    #[arg(long, conflicts_with = "job")]
    pub(crate) all: bool,
    /// Print only the task's standard error
    #[arg(long)]
    pub(crate) stderr: bool,
    /// Print only the task's standard output
    #[arg(long, conflicts_with = "stderr")]
    pub(crate) stdout: bool,
    /// Follow: keep printing new output, for a job also that of new allocations
    #[arg(short = 'f')]
    pub(crate) follow: bool,
    /// Start with the last 10 lines
    #[arg(long)]
    pub(crate) tail: bool,
    /// Start with this many last lines
    #[arg(short = 'n', value_name = "LINES")]
    pub(crate) lines: Option<usize>,
    /// Start with this many last bytes of one task's log
    #[arg(short = 'c', value_name = "BYTES", conflicts_with_all = ["lines", "since", "timestamps"])]
    pub(crate) bytes: Option<u64>,
    /// Start this long ago, such as 10m or 2d, or at a time such as 2026-01-31T06:00:00Z
    #[arg(long, value_name = "WHEN", value_parser = parse_since)]
    pub(crate) since: Option<Timestamp>,
    /// Print the time at which each line was written, in UTC
    #[arg(long, short = 't')]
    pub(crate) timestamps: bool,
    /// Print the requests that ingress has served for the job; the last 1000, unless -n or -tail is given
    #[arg(long, conflicts_with_all = ["task", "task_flag", "job", "stdout", "stderr", "bytes"])]
    pub(crate) requests: bool,
}

fn parse_since(text: &str) -> Result<Timestamp, &'static str> {
    Timestamp::parse_past(text, Timestamp(crate::output::now_nanos()))
}

/// Validates a time or an age, which the server then reads by its own clock.
pub(super) fn check_since(text: &str) -> Result<String, &'static str> {
    parse_since(text).map(|_| text.to_owned())
}
