//! Allocation endpoints.

use super::{
    Ctx,
    alloc_stub::AllocStub,
    jobs::job_outcome,
    page::{Order, Rows, select},
    reply::{Failure, Reply},
};
use floe_api::types::{AllocStopResponse, AllocationDetails};
use floe_model::{AllocId, Allocation, DeploymentId, EvalId, NodeId};
use floe_state::{Change, Command, State, Table, rollout::RolloutChange};
use std::sync::Arc;

/// Lists allocation stubs, with the optional parts that the query requests.
async fn list_stubs(
    ctx: &Ctx,
    order: Order,
    rows: impl for<'s> Fn(&'s Ctx, &'s State) -> Result<Rows<'s, Arc<Allocation>>, Failure> + Send + Sync + 'static,
) -> Result<Reply, Failure> {
    let has_resources = ctx.query.flag("resources").map_err(Failure::bad)?;
    let has_task_states = ctx.query.flag_or("task_states", true).map_err(Failure::bad)?;
    ctx.scan(&[Table::Allocs], order, rows, move |_, alloc| AllocStub { alloc: alloc.clone(), has_resources, has_task_states }).await
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    list_stubs(ctx, Order::Oldest, |ctx, state| {
        let requested = ctx.query.namespace();
        let is_any = requested == "*";
        select(state.allocs_with_prefix(ctx.prefix()), move |a| (is_any || a.namespace == requested) && ctx.may_see_alloc(a))
    })
    .await
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = AllocId::from(id);
    ctx.read(Change::Alloc(id.clone()), "alloc", |state| state.alloc(&id).map(|a| (a.modify_index, AllocationDetails::from(&**a)))).await
}

pub(super) async fn stop(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let no_shutdown_delay = ctx.query.flag("no_shutdown_delay").map_err(Failure::bad)?;
    if ctx.query.flag("keep_files").map_err(Failure::bad)? {
        let state = ctx.server()?.view();
        let ending = Vec::from_iter(state.alloc(&id.clone().into()).map(|alloc| &**alloc));
        super::image_files::check_replacement(ctx, &state, ending, &[], "a new allocation would lose files").await?;
    }
    let command = if ctx.query.flag("reschedule").map_err(Failure::bad)? {
        Command::Rollout(Box::new(RolloutChange::RescheduleAlloc { id: id.into(), no_shutdown_delay }))
    } else {
        Command::StopAlloc { id: id.into(), no_shutdown_delay }
    };
    let (index, outcome) = ctx.write(command).await?;
    let (eval_id, _) = job_outcome(outcome)?;
    Reply::written(&AllocStopResponse { eval_id, index }, index)
}

pub(super) async fn of_job(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    let all = ctx.query.flag("all").map_err(Failure::bad)?;
    list_stubs(ctx, Order::Id, move |_, state| {
        // Allocations of an earlier job with the same name are listed only on request.
        let created = state.job(&key).map_or(0, |j| j.create_index);
        select(state.stored_allocs_of_job(&key), move |a| all || a.job.as_ref().is_none_or(|j| j.create_index >= created))
    })
    .await
}

pub(super) async fn of_eval(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = EvalId::from(id);
    list_stubs(ctx, Order::Id, move |_, state| {
        let Some(eval) = state.eval(&id) else { return Ok(Box::new(std::iter::empty())) };
        select(state.stored_allocs_of_job(&eval.job_key()), |a| a.eval_id == eval.id)
    })
    .await
}

pub(super) async fn of_deployment(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = DeploymentId::from(id);
    list_stubs(ctx, Order::Id, move |_, state| {
        let deployment = state.deployment(&id).ok_or_else(|| Failure::not_found("deployment"))?;
        select(state.stored_allocs_of_job(&deployment.job_key()), |a| a.deployment_id == deployment.id)
    })
    .await
}

/// Lists a node's allocations as full objects, not stubs.
pub(super) async fn of_node(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = NodeId::from(id);
    let rows = |state: &State| Ok(state.stored_allocs_of_node(&id).filter(|a| ctx.may_see_alloc(a)).cloned().collect());
    ctx.list(&[Table::Allocs], Order::Id, rows, |_, alloc: &Arc<Allocation>| AllocationDetails::from(&**alloc)).await
}
