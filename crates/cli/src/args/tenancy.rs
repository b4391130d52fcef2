//! `floe namespace`, `floe node pool` and `floe operator scheduler`.

use clap::{Args, Subcommand};
use floe_model::scheduler_config::SchedulerAlgorithm;
use std::path::PathBuf;

#[derive(Clone, Debug, Args)]
pub(crate) struct ListArgs {
    /// Filter expression, for example 'Name != default'
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) filter: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ShowArgs {
    /// Name or prefix
    pub(crate) name: String,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct MembersArgs {
    /// Node pool name or prefix
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NamespaceCommand {
    /// Create or update a namespace
    Apply {
        /// Namespace name, specification file, or - for standard input
        input: String,
        /// Description of the namespace
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Parse the file as JSON, regardless of its extension
        #[arg(long)]
        json: bool,
    },
    /// Delete a namespace that has no active jobs, variables or volumes
    Delete {
        /// Namespace name
        name: String,
    },
    /// Print a namespace as JSON
    Inspect(ShowArgs),
    /// List namespaces
    List(ListArgs),
    /// Show a namespace
    Status(ShowArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// Create or update node pools
    Apply {
        /// Specification file, or - for standard input
        file: PathBuf,
        /// Parse the file as JSON, regardless of its extension
        #[arg(long)]
        json: bool,
    },
    /// Delete a node pool that has no nodes or active jobs
    Delete {
        /// Node pool name
        name: String,
    },
    /// Show a node pool
    Info(ShowArgs),
    /// Write an example specification
    Init {
        /// File to create; the default is pool.nomad.hcl or pool.nomad.json
        file: Option<PathBuf>,
        /// Format of the file
        #[arg(long, value_name = "FORMAT", default_value = "hcl", value_parser = ["hcl", "json"])]
        out: String,
    },
    /// List the jobs of a node pool
    Jobs(MembersArgs),
    /// List node pools
    List(ListArgs),
    /// List the nodes of a node pool
    Nodes(MembersArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SchedulerCommand {
    /// Show the scheduler configuration
    GetConfig {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Change the given scheduler settings and keep the others
    SetConfig(SchedulerArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SchedulerArgs {
    /// Update only if the configuration's modify index matches
    #[arg(long, value_name = "INDEX")]
    pub(crate) check_index: Option<u64>,
    /// Placement algorithm: binpack or spread
    #[arg(long, value_name = "NAME")]
    pub(crate) scheduler_algorithm: Option<SchedulerAlgorithm>,
    /// How many nodes are scored for groups with a spread or affinity; 0 is the default
    #[arg(long, value_name = "N")]
    pub(crate) node_limit_for_feasibility_checks: Option<usize>,
    /// Let tasks use memory up to their memory_max
    #[arg(long, value_name = "BOOL")]
    pub(crate) memory_oversubscription: Option<bool>,
    /// Refuse job registration, dispatch and scaling, except with a management token
    #[arg(long, value_name = "BOOL")]
    pub(crate) reject_job_registration: Option<bool>,
    /// Stop processing evaluations
    #[arg(long, value_name = "BOOL")]
    pub(crate) pause_eval_broker: Option<bool>,
    /// Let batch jobs preempt
    #[arg(long, value_name = "BOOL")]
    pub(crate) preempt_batch_scheduler: Option<bool>,
    /// Let service jobs preempt
    #[arg(long, value_name = "BOOL")]
    pub(crate) preempt_service_scheduler: Option<bool>,
    /// Let sysbatch jobs preempt
    #[arg(long, value_name = "BOOL")]
    pub(crate) preempt_sysbatch_scheduler: Option<bool>,
    /// Let system jobs preempt
    #[arg(long, value_name = "BOOL")]
    pub(crate) preempt_system_scheduler: Option<bool>,
}
