//! Checks the scheduler plans that the leader commits.

use crate::{invariant::Invariant, nodes::NODE_SHARES, world::World};
use floe_model::{AllocClientStatus, AllocDesiredStatus, Allocation};
use floe_state::{Command, State, plan::Plan};
use std::collections::BTreeSet;

/// Checks a committed command against the state after it.
pub(super) fn check(world: &World, state: &State, command: &Command) {
    match command {
        Command::Plan(plan) => check_plan(world, state, plan),
        Command::UpdateNodeStatus { updates } => {
            updates.iter().for_each(|update| world.trace.log(format_args!("{} is {}: {}", update.id, update.status, update.message)));
        }
        _ => {}
    }
}

/// An ID prefix for display.
fn short_id(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

fn check_plan(world: &World, state: &State, plan: &Plan) {
    world.trace.count("plan");
    let placements: Vec<String> =
        plan.placements.iter().map(|a| format!("{} {} on {}", a.name, short_id(a.id.as_str()), a.node_id)).collect();
    let stops: Vec<&str> = plan.stops.iter().map(|stop| short_id(stop.id.as_str())).collect();
    world.trace.log(format_args!(
        "entry {}: plan for {} from index {}: places {placements:?}, stops {stops:?}",
        state.log_index(),
        short_id(plan.eval_id.as_str()),
        plan.based_on
    ));
    let touched: BTreeSet<_> = plan.placements.iter().map(|placement| placement.node_id.clone()).collect();
    for id in touched {
        // Terminal allocations do not count: their replacements wait on the node until they have exited.
        let active = state.allocs_of_node(&id).filter(|alloc| !alloc.is_terminal());
        let shares: i64 = active.flat_map(|alloc| alloc.allocated_resources.tasks.values()).map(|task| task.cpu.cpu_shares).sum();
        if shares > NODE_SHARES {
            world.violated(Invariant::NodeNeverOverfilled, format!("{shares} of {NODE_SHARES} CPU shares are allocated on {id}"));
        }
    }
    // Skip jobs with rollout features, whose versions may overlap. The `rollouts` module checks them.
    let Some(job) = plan.job.as_ref().filter(|job| !job.uses_rollout_features()) else { return };
    let is_live =
        |alloc: &&std::sync::Arc<Allocation>| alloc.desired_status == AllocDesiredStatus::Run && !alloc.client_status.is_terminal();
    let mut names = BTreeSet::new();
    // Exempt an allocation with unknown status: a `disconnect` block keeps it beside its replacement until its node reports again.
    let is_replaced = |alloc: &Allocation| alloc.client_status == AllocClientStatus::Unknown && !alloc.next_allocation.is_empty();
    for alloc in state.allocs_of_job(&job.key()).filter(is_live).filter(|alloc| !is_replaced(alloc)) {
        if !names.insert(alloc.name.clone()) {
            world.violated(
                Invariant::UniqueAllocNames,
                format!("{} has two live allocations after a plan for {}", alloc.name, plan.eval_id),
            );
        }
    }
}
