//! Deployment endpoints.

use super::{
    Ctx,
    page::{Order, Rows, select},
    reply::{Failure, Reply},
};
use floe_model::{Deployment, DeploymentId};
use floe_state::{Change, State, Table};
use std::sync::Arc;

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    ctx.scan(&[Table::Deployments], Order::Oldest, requested, |_, d| d.clone()).await
}

fn requested<'s>(ctx: &'s Ctx, state: &'s State) -> Result<Rows<'s, Arc<Deployment>>, Failure> {
    select(state.deployments(), |d| ctx.matches_prefix(d.id.as_str()) && ctx.selects_namespace(&d.namespace))
}

pub(super) async fn read(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let id = DeploymentId::from(id);
    ctx.read(Change::Deployment(id.clone()), "deployment", |state| state.deployment(&id).map(|d| (d.modify_index, d.clone()))).await
}

pub(super) async fn of_job(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    let all = ctx.query.flag("all").map_err(Failure::bad)?;
    let rows = |state: &State| {
        // Deployments of an earlier job with the same name are listed only on request.
        let created = state.job(&key).map_or(0, |j| j.create_index);
        Ok(state.deployments_of_job(&key).filter(|d| all || d.job_create_index >= created).cloned().collect())
    };
    ctx.list(&[Table::Deployments], Order::Newest, rows, |_, d: &Arc<Deployment>| d.clone()).await
}

/// Returns `null` if the job has no deployment.
pub(super) async fn latest_of_job(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    // Uses the table index: when the latest deployment is garbage-collected, an older one with a lower index takes its place.
    let find = |state: &State| Some((state.table_index(Table::Deployments), state.latest_deployment(&key).cloned()));
    ctx.read_across(&[Table::Deployments], "deployment", find).await
}
