//! The endpoint that reports a job's `depends_on` dependencies.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use floe_state::Table;

pub(super) async fn of_job(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    const TABLES: &[Table] = &[Table::Jobs, Table::Allocs, Table::Deployments];
    let key = ctx.job_key(&id);
    ctx.read_across(TABLES, "job", |state| {
        Some((TABLES.iter().map(|t| state.table_index(*t)).max()?, state.dependencies(state.job(&key)?)))
    })
    .await
}
