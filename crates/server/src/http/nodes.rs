//! Nodes.

use super::{
    Ctx,
    answer::{Failure, Reply},
    page::Order,
};
use floe_api::types::{NodeDrainRequest, NodeEligibilityRequest, NodeListStub, NodeUpdateResponse};
use floe_model::{Node, NodeId, node::SchedulingEligibility};
use floe_state::{Change, Command, Outcome, State, Table, drain::DrainChange};
use std::sync::Arc;

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let resources = ctx.query.flag("resources").map_err(Failure::bad)?;
    let os = ctx.query.flag("os").map_err(Failure::bad)?;
    let rows = |state: &State| Ok(state.nodes().filter(|n| ctx.wants_id(n.id.as_str())).cloned().collect());
    ctx.list(&[Table::Nodes], Order::Id, rows, |_, node: &Arc<Node>| {
        let mut stub = NodeListStub::from(&**node);
        if resources {
            stub.node_resources = Some(node.node_resources.clone());
            stub.reserved_resources = Some(node.reserved_resources.clone());
        }
        if os {
            let name = node.attributes.get_key_value("os.name");
            stub.attributes = Some(name.map(|(k, v)| (k.clone(), v.clone())).into_iter().collect());
        }
        stub
    })
    .await
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = NodeId::from(id);
    ctx.read(Change::Node(id.clone()), "node", |state| state.node(&id).map(|n| (n.modify_index, n.clone()))).await
}

/// Begins or ends a drain.
pub(super) async fn drain(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let wish = ctx.decode::<NodeDrainRequest>()?.value;
    let node = named(id, &wish.node_id)?;
    change(
        ctx,
        match wish.drain_spec {
            Some(spec) if wish.mark_eligible => {
                let deadline = spec.deadline;
                return Err(Failure::bad(format!(
                    "MarkEligible ends a drain and cannot be combined with a DrainSpec (this one has a deadline of {deadline})"
                )));
            }
            Some(spec) => {
                DrainChange::Begin { node, deadline: spec.deadline, ignore_system_jobs: spec.ignore_system_jobs, meta: wish.meta }
            }
            None => DrainChange::Cancel { node, eligible: wish.mark_eligible, meta: wish.meta },
        },
    )
    .await
}

/// Says whether a node takes new work.
pub(super) async fn eligibility(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let wish = ctx.decode::<NodeEligibilityRequest>()?.value;
    let node = named(id, &wish.node_id)?;
    let eligible = match wish.eligibility.as_str() {
        word if word == SchedulingEligibility::Eligible.as_str() => true,
        word if word == SchedulingEligibility::Ineligible.as_str() => false,
        other => return Err(Failure::bad(format!("Eligibility must be \"eligible\" or \"ineligible\", not {other:?}"))),
    };
    change(ctx, DrainChange::SetEligible { node, eligible }).await
}

/// The node of the path, which the body may name as well.
fn named(path: String, body: &NodeId) -> Result<NodeId, Failure> {
    if body.is_empty() || *body.as_str() == path {
        return Ok(path.into());
    }
    Err(Failure::bad(format!("node {path:?} in the path does not match {:?} in the body", body.as_str())))
}

async fn change(ctx: &Ctx, change: DrainChange) -> Result<Reply, Failure> {
    let (index, outcome) = ctx.write(Command::Drain(Box::new(change))).await?;
    let eval_ids = if let Outcome::Evals(ids) = outcome { ids } else { Vec::new() };
    let eval_create_index = if eval_ids.is_empty() { 0 } else { index };
    Reply::written(&NodeUpdateResponse { node_modify_index: index, eval_ids, eval_create_index, index }, index)
}
