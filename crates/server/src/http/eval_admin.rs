//! Counting and deleting evaluations.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use floe_api::{
    Filter,
    types::{EvalCountResponse, EvalDeleteRequest},
};
use floe_model::{EvalId, Evaluation};
use floe_state::{Command, Outcome, Table, Topic, rollout::RolloutChange};
use std::sync::Arc;

pub(super) async fn count(ctx: &Ctx) -> Result<Reply, Failure> {
    let (state, meta) = ctx.state_after(vec![Topic::Table(Table::Evals)], |state| state.table_index(Table::Evals)).await?;
    let visible = state.evals_with_prefix(ctx.prefix()).filter(|eval| ctx.selects_namespace(&eval.namespace));
    let count = matching(visible, ctx.query.get("filter").unwrap_or_default())?.len() as u64;
    Reply::read(&EvalCountResponse { count }, meta)
}

pub(super) async fn delete(ctx: &Ctx) -> Result<Reply, Failure> {
    let EvalDeleteRequest { eval_ids, filter } = ctx.decode::<EvalDeleteRequest>()?.value;
    if eval_ids.is_empty() == filter.is_empty() {
        return Err(Failure::bad("set either EvalIDs or Filter"));
    }
    let state = ctx.current_state().await?;
    if !state.scheduler_config().pause_eval_broker {
        return Err(Failure::bad(
            "the eval broker is enabled, and must be paused first: floe operator scheduler set-config -pause-eval-broker=true",
        ));
    }
    for id in &eval_ids {
        if !state.is_eval_deletable(state.eval(id).ok_or_else(|| Failure::not_found("eval"))?) {
            return Err(Failure::bad(format!("evaluation {id} has allocations; it is garbage-collected with them")));
        }
    }
    let ids =
        if filter.is_empty() { eval_ids } else { matching(state.evals().filter(|eval| ctx.selects_namespace(&eval.namespace)), &filter)? };
    let (mut count, mut index) = (0, state.index());
    for batch in ids.chunks(floe_control::garbage::BATCH_SIZE) {
        let command = Command::Rollout(Box::new(RolloutChange::DeleteEvals(batch.to_vec())));
        if let (written, Outcome::Evals(deleted)) = ctx.server()?.propose(command).await? {
            (count, index) = (count + deleted.len() as u64, written);
        }
    }
    Reply::written(&EvalCountResponse { count }, index)
}

fn matching<'a>(evals: impl Iterator<Item = &'a Arc<Evaluation>>, filter: &str) -> Result<Vec<EvalId>, Failure> {
    if filter.is_empty() {
        return Ok(super::page::run_blocking(|| evals.map(|eval| eval.id.clone()).collect()));
    }
    let filter = Filter::parse(filter).map_err(Failure::bad)?;
    super::page::run_blocking(|| {
        let (mut selection, mut ids) = (filter.selection(), Vec::new());
        for eval in evals {
            ids.extend(selection.keeps(&**eval).map_err(Failure::bad)?.then(|| eval.id.clone()));
        }
        selection.finish().map_err(Failure::bad)?;
        Ok(ids)
    })
}
