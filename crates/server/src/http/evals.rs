//! Evaluation endpoints.

use super::{
    Ctx,
    page::{Order, Rows, select},
    reply::{Failure, Reply},
};
use floe_model::{EvalId, Evaluation};
use floe_state::{Change, State, Table};
use std::sync::Arc;

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    ctx.scan(&[Table::Evals], Order::Oldest, requested, |_, e| e.clone()).await
}

fn requested<'s>(ctx: &'s Ctx, state: &'s State) -> Result<Rows<'s, Arc<Evaluation>>, Failure> {
    let param = |name: &str| ctx.query.get(name).filter(|v| !v.is_empty());
    let (job, status) = (param("job"), param("status"));
    select(state.evals_with_prefix(ctx.prefix()), move |e| {
        job.is_none_or(|j| e.job_id == *j) && status.is_none_or(|s| e.status.as_str() == s) && ctx.selects_namespace(&e.namespace)
    })
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = EvalId::from(id);
    let related = ctx.query.flag("related").map_err(Failure::bad)?;
    ctx.read(Change::Eval(id.clone()), "eval", |state| {
        let mut eval = (**state.eval(&id)?).clone();
        if related {
            let others = [&eval.next_eval, &eval.previous_eval, &eval.blocked_eval];
            eval.related_evals = others.into_iter().filter_map(|o| state.eval(o)).map(|e| e.stub()).collect();
        }
        Some((eval.modify_index, eval))
    })
    .await
}

pub(super) async fn of_job(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    let rows = |state: &State| Ok(state.evals_of_job(&key).cloned().collect());
    ctx.list(&[Table::Evals], Order::Newest, rows, |_, e: &Arc<Evaluation>| e.clone()).await
}
