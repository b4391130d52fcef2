//! `floe alloc fs`.

use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocFsArgs {
    /// Allocation ID or prefix, or a job ID with -job
    pub(crate) alloc: String,
    /// Path relative to the allocation directory, such as alloc/logs or TASK/local
    #[arg(default_value = "/")]
    pub(crate) path: String,
    /// Treat the argument as a job ID, and use one of its running allocations
    #[arg(long)]
    pub(crate) job: bool,
    /// Show file or directory metadata instead of the contents
    #[arg(long)]
    pub(crate) stat: bool,
    /// Follow: keep printing new output
    #[arg(short = 'f')]
    pub(crate) follow: bool,
    /// Start near the end
    #[arg(long)]
    pub(crate) tail: bool,
    /// Start this many lines before the end
    #[arg(short = 'n', value_name = "LINES")]
    pub(crate) lines: Option<usize>,
    /// Start this many bytes before the end
    #[arg(short = 'c', value_name = "BYTES", conflicts_with = "lines")]
    pub(crate) bytes: Option<u64>,
    /// Print sizes in bytes
    #[arg(short = 'H')]
    pub(crate) machine: bool,
}
