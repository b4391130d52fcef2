//! Allocations that cannot be placed because their data is on a node that is drained.

use crate::{Finding, Kind, finding::Object, text::shell_word};
use floe_model::{AllocClientStatus, Evaluation, Job, Node, host_volume::VolumeClaim, node::SchedulingEligibility, problem::Severity};
use floe_state::{State, host_volumes::PendingAlloc};

/// Reports on `owner`, if a drain explains each group that `eval` failed to place.
pub(super) fn check(state: &State, owner: &Job, job: &Job, eval: &Evaluation) -> Option<Finding> {
    let of_group = |group: &String| {
        let mut claims = state.claims_of_job(&job.key()).filter(|claim| claim.task_group == *group);
        claims.find_map(|claim| Some((claim, drained_node(state, job, claim)?)))
    };
    let pinned: Vec<_> = eval.failed_tg_allocs.keys().map(of_group).collect::<Option<_>>()?;
    let (claim, node) = pinned.first()?;
    let is_running = state.alloc(&claim.alloc_id).is_some_and(|alloc| alloc.client_status == AllocClientStatus::Running);
    let (symptom, outlook) = match is_running && node.drain {
        true => ("cannot leave", "It keeps running until the drain's deadline, if there is one."),
        false => ("waits for", "It is placed again when the node is eligible."),
    };
    let summary = format!("Job {:?} {symptom} node {}, which has its data", owner.id, node.name);
    let mut finding = Finding::new(Object::job(owner), Kind::PlacementBlocked, Severity::Warning, &summary);
    finding.problem.node_name.clone_from(&node.name);
    let causes = pinned.iter().map(|(claim, node)| {
        let status = if node.drain { "draining" } else { "ineligible" };
        format!("{} writes volume {:?} on node {}, which is {status}.", claim.alloc_name, claim.volume_name, node.name)
    });
    let command = format!("floe node {} {}", if node.drain { "drain -disable" } else { "eligibility -enable" }, shell_word(&node.name));
    let next = "Move the data with floe volume move, or return the node to service after its maintenance.";
    Some(finding.causes(causes).cause(outlook).next(next, command))
}

/// The reachable but ineligible node that the replacement of a claim's allocation has to run on.
fn drained_node<'a>(state: &'a State, job: &Job, claim: &VolumeClaim) -> Option<&'a Node> {
    let group = job.group(&claim.task_group)?;
    let is_drained = state.alloc(&claim.alloc_id).is_some_and(|alloc| alloc.desired_transition.migrate == Some(true));
    if !is_drained || state.operation_on(&state.claimed_volume(claim).key()).is_some() {
        return None;
    }
    let locations = state.data_locations(PendingAlloc { job, group, name: &claim.alloc_name });
    let node = state.node(locations.iter().find(|data| data.is_required && data.claim.id == claim.id)?.node)?;
    (!node.status.is_unreachable() && node.scheduling_eligibility == SchedulingEligibility::Ineligible).then_some(&**node)
}
