//! `depends_on` between jobs.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use floe_model::Job;
use floe_state::Table;

pub(super) async fn of_job(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    const TABLES: &[Table] = &[Table::Jobs, Table::Allocs, Table::Deployments];
    let key = ctx.job_key(&id);
    ctx.read_across(TABLES, "job", |state| {
        Some((TABLES.iter().map(|t| state.table_index(*t)).max()?, state.dependencies(state.job(&key)?)))
    })
    .await
}

/// Refuses dependencies that a registered job cannot meet, and warns of unknown jobs, since jobs may be submitted in any order.
pub(super) async fn check(ctx: &Ctx, job: &Job) -> Result<Vec<String>, Failure> {
    let external: Vec<_> = job.task_groups.iter().flat_map(|group| &group.depends_on).filter(|d| !d.job.is_empty()).collect();
    if external.is_empty() {
        return Ok(Vec::new());
    }
    let state = ctx.current_state().await?;
    let mut warnings = std::collections::BTreeSet::new();
    for dependency in external {
        match state.dependency_target(job, dependency).filter(|target| !target.stop).map(|target| dependency.problem(target)) {
            None => _ = warnings.insert(format!("depends_on {dependency}: the job is not registered, or is stopped; waiting for it")),
            Some(Some(problem)) => return Err(Failure::bad(format!("depends_on {dependency}: {problem}"))),
            Some(None) => {}
        }
    }
    Ok(warnings.into_iter().collect())
}
