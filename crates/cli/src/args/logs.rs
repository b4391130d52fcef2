//! Arguments of `floe logs`.

use clap::Args;
use floe_model::{Nanos, Timestamp};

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
}

/// Parses a duration, or whole days such as `2d`.
pub(super) fn parse_days(text: &str) -> Result<Nanos, String> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok()).map(|days| Nanos::from_hours(i64::from(days) * 24));
    days.map_or_else(|| Nanos::parse(text).map_err(|error| error.to_string()), Ok)
}

fn parse_since(text: &str) -> Result<Timestamp, String> {
    let time = match parse_days(text).ok() {
        Some(age) => (age.0 >= 0).then(|| Timestamp(crate::output::now_nanos().saturating_sub(age.0))),
        None => serde_json::from_value(text.into()).ok().filter(|_| !text.is_empty()),
    };
    let time = time.ok_or("expected a duration such as 10m or 2d, or a time with a zone such as 2026-01-31T06:00:00Z")?;
    Ok(Timestamp(time.0.max(0)))
}
