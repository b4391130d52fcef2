//! Arguments of `floe node drain` and `floe node eligibility`.

use clap::Args;
use floe_model::Nanos;

/// Selects a node by ID or name, or the queried agent's own node.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct NodeSelector {
    /// Node ID, ID prefix or name
    pub(crate) node: Option<String>,
    /// Use the node of the queried agent
    #[arg(long = "self")]
    pub(crate) self_: bool,
}

#[derive(Clone, Debug, Args)]
#[command(group = clap::ArgGroup::new("what").args(["enable", "disable", "monitor"]).required(true))]
pub(crate) struct NodeDrainArgs {
    #[command(flatten)]
    pub(crate) which: NodeSelector,
    /// Start a drain, or update the current one
    #[arg(long)]
    pub(crate) enable: bool,
    /// Cancel the drain; remaining allocations stay, and the node becomes eligible again
    #[arg(long)]
    pub(crate) disable: bool,
    /// Monitor the current drain without changing it
    #[arg(long)]
    pub(crate) monitor: bool,
    /// Time allowed for migration, after which remaining allocations are stopped
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = Nanos::parse, requires = "enable", conflicts_with_all = ["force", "no_deadline"])]
    pub(crate) deadline: Nanos,
    /// Stop all allocations immediately
    #[arg(long, requires = "enable", conflicts_with = "no_deadline")]
    pub(crate) force: bool,
    /// Wait indefinitely for allocations to migrate
    #[arg(long, requires = "enable")]
    pub(crate) no_deadline: bool,
    /// Leave system jobs running
    #[arg(long, requires = "enable")]
    pub(crate) ignore_system: bool,
    /// Move the volumes that jobs claim on the drained node to this node
    #[arg(long, value_name = "NODE", requires = "enable", conflicts_with_all = ["disable", "monitor"])]
    pub(crate) move_volumes: Option<String>,
    /// With -disable: keep the node ineligible for scheduling
    #[arg(long, requires = "disable")]
    pub(crate) keep_ineligible: bool,
    /// Return without waiting for the drain to finish
    #[arg(long, conflicts_with = "monitor")]
    pub(crate) detach: bool,
    /// Message to record with the drain
    #[arg(short = 'm', value_name = "MESSAGE")]
    pub(crate) message: Option<String>,
    /// Metadata to record with the drain; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) meta: Vec<String>,
    /// Accepted for compatibility; the command never prompts
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Clone, Debug, Args)]
#[command(group = clap::ArgGroup::new("what").args(["enable", "disable"]).required(true))]
pub(crate) struct NodeEligibilityArgs {
    #[command(flatten)]
    pub(crate) which: NodeSelector,
    /// Mark the node eligible for new allocations
    #[arg(long)]
    pub(crate) enable: bool,
    /// Mark the node ineligible for new allocations
    #[arg(long)]
    pub(crate) disable: bool,
}
