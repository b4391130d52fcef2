//! `job plan`: runs the scheduler against a copy of the state, without writing anything.

use super::{
    Ctx, jobs, multiregion,
    reply::{Failure, Reply},
};
use crate::core::server::MAX_PLANS;
use axum::http::StatusCode;
use floe_admission::Operation;
use floe_api::types::{JobPlanRequest, JobPlanResponse, PlanAnnotations, PlannedRollout};
use floe_consensus::executor;
use floe_model::{Job, Timestamp};
use floe_scheduler::Preview;
use floe_state::State;
use std::{collections::BTreeMap, time::Duration};

/// How long a request waits for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn plan(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<JobPlanRequest>()?;
    let JobPlanRequest { job, diff, namespace, .. } = decoded.value;
    let (job, mut warnings) = jobs::submitted_job(ctx, job, &namespace, Some(id))?;
    if job.regions().next().is_some() {
        warnings.extend(jobs::unknown_field_warnings(&decoded.unknown));
        return Box::pin(multiregion::plan(ctx, job, diff, warnings)).await;
    }
    if let Some(stored) = ctx.server()?.view().job(&job.key()) {
        if stored.multiregion.is_some() {
            warnings.extend(multiregion::removed_block(&Job { region: stored.region.clone(), ..job.clone() }, stored));
        }
        warnings.extend(jobs::lost_owner(&job, stored));
    }
    let mut response = plan_here(ctx, job, diff, &decoded.unknown).await?;
    warnings.extend(response.warnings.lines().map(str::to_owned));
    response.warnings = warnings.join("\n");
    Reply::read(&response, ctx.meta(response.index)?)
}

/// Plans a job in this region.
pub(super) async fn plan_here(ctx: &Ctx, mut job: Job, diff: bool, unknown: &[String]) -> Result<JobPlanResponse, Failure> {
    let warnings = ctx.admit_submitted(Operation::Plan, &mut job, unknown).await?;
    Ok(JobPlanResponse { warnings: warnings.join("\n"), ..plan_admitted(ctx, ctx.current_state().await?, job, diff).await? })
}

/// Plans an admitted job against `state`.
pub(super) async fn plan_admitted(ctx: &Ctx, state: State, job: Job, diff: bool) -> Result<JobPlanResponse, Failure> {
    let server = ctx.server()?;
    let permit = tokio::time::timeout(PERMIT_TIMEOUT, server.plan_permits().acquire()).await;
    let _permit = permit.map_err(|_| busy())?.map_err(|_| busy())?;
    let meta = ctx.meta(state.index())?;
    let next_launch = floe_control::cron::next_launch(&job, server.now());
    let preview = preview(ctx, state.clone(), job).await?;
    let victims = preview.preempted.values().flatten().filter_map(|id| state.alloc(id));
    let visible = victims.filter(|alloc| ctx.check_capability(&alloc.namespace, floe_model::acl::Capability::ReadJob).is_ok());
    let preempted_allocs = visible.map(|alloc| (&**alloc).into()).collect();
    Ok(JobPlanResponse {
        job_modify_index: preview.current.as_ref().map_or(0, |stored| stored.job_modify_index),
        diff: diff.then(|| preview.diff()),
        annotations: Some(PlanAnnotations {
            desired_tg_updates: preview.desired(),
            preempted_allocs,
            rollouts: rollouts(&preview),
            start_first: preview.start_first_groups(),
        }),
        created_evals: preview.evals,
        failed_tg_allocs: preview.failed,
        next_periodic_launch: next_launch.unwrap_or(Timestamp::NEVER),
        warnings: String::new(),
        index: meta.index,
        regions: Vec::new(),
    })
}

/// Describes the updates that take more than one step, by group.
fn rollouts(preview: &Preview) -> BTreeMap<String, PlannedRollout> {
    let max_parallel = |group: &str| u64::try_from(preview.registered.as_ref()?.group(group)?.update.as_ref()?.max_parallel?).ok();
    let groups = preview.explanation.groups.iter().filter(|(_, changes)| changes.deferred_destructive > 0);
    groups
        .map(|(group, changes)| {
            let deferred = changes.deferred_destructive;
            let replace = changes.desired().destructive_update + deferred;
            (group.clone(), PlannedRollout { replace, deferred, max_parallel: max_parallel(group).unwrap_or(0) })
        })
        .collect()
}

/// Runs the scheduler on a blocking thread, because it may be slow and must not delay heartbeats.
async fn preview(ctx: &Ctx, state: State, job: Job) -> Result<Preview, Failure> {
    let consensus = ctx.server()?.consensus();
    let (now, seed) = (consensus.now(), consensus.random());
    let work = executor::blocking_retryable(move || floe_scheduler::preview(&state, &job, now, seed));
    let failed = |reason: String| Failure::internal(format!("plan the job: {reason}"));
    work.await.map_err(|e| failed(e.to_string()))?.map_err(|refusal| failed(refusal.to_string()))
}

fn busy() -> Failure {
    let text = format!(
        "this server is already planning {MAX_PLANS} jobs and none finished within {} s: try again, or use another server",
        PERMIT_TIMEOUT.as_secs()
    );
    Failure::text(StatusCode::SERVICE_UNAVAILABLE, text)
}
