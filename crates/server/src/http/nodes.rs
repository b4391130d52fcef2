//! Node endpoints.

use super::{
    Ctx,
    page::{Order, Rows, select},
    reply::{Failure, Reply},
};
use floe_api::types::{NodeDetails, NodeDrainRequest, NodeEligibilityRequest, NodeListStub, NodeUpdateResponse};
use floe_model::{Allocation, JobType, Node, NodeId, NodeStatus, app::LEAVE_KEY, node::SchedulingEligibility};
use floe_state::{Change, Command, Outcome, State, Table, command::NodeStatusUpdate, drain::DrainChange};
use std::{collections::BTreeSet, sync::Arc};

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let resources = ctx.query.flag("resources").map_err(Failure::bad)?;
    let os = ctx.query.flag("os").map_err(Failure::bad)?;
    ctx.scan(&[Table::Nodes], Order::Id, requested, move |_, node| {
        let mut stub = NodeListStub::from(&**node);
        if resources {
            stub.node_resources = Some(node.node_resources.clone());
            stub.reserved_resources = Some(node.reserved_resources.clone());
        }
        if os {
            let os_attributes = node.attributes.iter().filter(|(key, _)| *key == "os.name" || key.starts_with("os.nixos."));
            stub.attributes = Some(os_attributes.map(|(k, v)| (k.clone(), v.clone())).collect());
        }
        stub
    })
    .await
}

fn requested<'s>(ctx: &'s Ctx, state: &'s State) -> Result<Rows<'s, Arc<Node>>, Failure> {
    select(state.nodes(), |node| ctx.matches_prefix(node.id.as_str()))
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = NodeId::from(id);
    // Released CLIs derive the node's address from `HTTPAddr`, and never connect to it.
    let for_caller = |node: NodeDetails| if ctx.is_typed_client { node } else { node.without_local_address() };
    ctx.read(Change::Node(id.clone()), "node", |state| state.node(&id).map(|n| (n.modify_index, for_caller(NodeDetails((**n).clone())))))
        .await
}

/// Starts or cancels a drain.
pub(super) async fn drain(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<NodeDrainRequest>()?.value;
    let node = target_node(id, &request.node_id)?;
    if let Some(spec) = &request.drain_spec {
        let state = ctx.current_state().await?;
        let stays = |alloc: &Allocation| spec.ignore_system_jobs && alloc.job.as_ref().is_some_and(|job| job.job_type.is_system());
        let allocs = state.allocs_of_node(&node).map(|alloc| &**alloc).filter(|alloc| !stays(alloc)).collect();
        let leave: Vec<_> = request.meta.get(LEAVE_KEY).into_iter().flat_map(|list| list.split_whitespace()).collect();
        let change = format!("the drain would lose files (-meta {LEAVE_KEY}=PATH gives them up)");
        super::image_files::check_replacement(ctx, &state, allocs, &leave, &change).await?;
    }
    change(
        ctx,
        match request.drain_spec {
            // Ignore MarkEligible here: it applies only when a drain is cancelled, but Nomad's CLI always sends it.
            Some(spec) => {
                DrainChange::Begin { node, deadline: spec.deadline, ignore_system_jobs: spec.ignore_system_jobs, meta: request.meta }
            }
            None => DrainChange::Cancel { node, eligible: request.mark_eligible, meta: request.meta },
        },
    )
    .await
}

/// Sets whether a node is eligible for scheduling.
pub(super) async fn eligibility(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<NodeEligibilityRequest>()?.value;
    let node = target_node(id, &request.node_id)?;
    let eligible = match request.eligibility.as_str() {
        value if value == SchedulingEligibility::Eligible.as_str() => true,
        value if value == SchedulingEligibility::Ineligible.as_str() => false,
        other => return Err(Failure::bad(format!("Eligibility must be \"eligible\" or \"ineligible\", not {other:?}"))),
    };
    change(ctx, DrainChange::SetEligible { node, eligible }).await
}

/// Evaluates every system job, and every job that has an allocation on the node.
pub(super) async fn evaluate(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let (id, state) = (NodeId::from(id), ctx.current_state().await?);
    let node = state.node(&id).ok_or_else(|| Failure::not_found("node"))?;
    let system = state.jobs().filter(|job| job.job_type == JobType::System && !job.stop).map(|job| job.key());
    let placed = state.allocs_of_node(&id).filter(|alloc| !alloc.is_terminal()).map(|alloc| alloc.job_key());
    let mut response = NodeUpdateResponse { node_modify_index: node.modify_index, index: node.modify_index, ..Default::default() };
    for key in placed.filter(|key| state.job(key).is_some()).chain(system).collect::<BTreeSet<_>>() {
        let (index, outcome) = ctx.write(Command::EvaluateJob { key }).await?;
        response.eval_ids.push(super::jobs::job_outcome(outcome)?.0);
        (response.eval_create_index, response.index) = (index, index);
    }
    Reply::written(&response, response.index)
}

/// Marks a node down, so that its allocations are replaced, and deletes it.
pub(super) async fn purge(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = NodeId::from(id);
    let update = NodeStatusUpdate { id: id.clone(), status: NodeStatus::Down, message: "Node purged".to_owned() };
    ctx.write(Command::UpdateNodeStatus { updates: vec![update] }).await?;
    let (index, outcome) = ctx.write(Command::DeleteNodes { ids: vec![id] }).await?;
    update_response(index, outcome)
}

/// Returns the node ID in the path. An ID in the body must match it.
fn target_node(path: String, body: &NodeId) -> Result<NodeId, Failure> {
    if body.is_empty() || *body.as_str() == path {
        return Ok(path.into());
    }
    Err(Failure::bad(format!("node {path:?} in the path does not match {:?} in the body", body.as_str())))
}

async fn change(ctx: &Ctx, change: DrainChange) -> Result<Reply, Failure> {
    let (index, outcome) = ctx.write(Command::Drain(Box::new(change))).await?;
    update_response(index, outcome)
}

fn update_response(index: u64, outcome: Outcome) -> Result<Reply, Failure> {
    let eval_ids = if let Outcome::Evals(ids) = outcome { ids } else { Vec::new() };
    let eval_create_index = if eval_ids.is_empty() { 0 } else { index };
    Reply::written(&NodeUpdateResponse { node_modify_index: index, eval_ids, eval_create_index, index }, index)
}
