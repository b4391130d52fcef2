//! Operator actions on a deployment.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use floe_api::types::{DeploymentAllocHealthRequest, DeploymentPauseRequest, DeploymentPromoteRequest, DeploymentUpdateResponse};
use floe_state::{
    Command, Outcome,
    multiregion::RegionStep,
    rollout::{DeploymentAction, RolloutChange},
};
use std::collections::BTreeMap;

/// Checks that the optional ID in the body matches the one in the path, for which permissions were checked.
pub(super) fn check_id(field: &str, in_body: &str, in_path: &str) -> Result<(), Failure> {
    if in_body.is_empty() || in_body == in_path { Ok(()) } else { Err(Failure::bad(format!("{field} does not match the ID in the path"))) }
}

/// Rejects actions on a terminal deployment, with a message that clients match on. A request with an idempotency token is left to the state
/// machine, which knows whether the first attempt ended the deployment.
fn check_active(ctx: &Ctx, id: &str, action: &str) -> Result<(), Failure> {
    let is_terminal = ctx.server()?.view().deployment(&id.into()).is_some_and(|deployment| !deployment.is_active());
    if is_terminal && ctx.request_id.is_none() { Err(Failure::bad(format!("can't {action} terminal deployment"))) } else { Ok(()) }
}

pub(super) async fn promote(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<DeploymentPromoteRequest>()?.value;
    check_id("DeploymentID", request.deployment_id.as_str(), &id)?;
    check_active(ctx, &id, "promote")?;
    if !request.all && request.groups.is_empty() {
        return Err(Failure::bad("set All, or name the Groups to promote"));
    }
    apply(ctx, id, DeploymentAction::Promote(if request.all { Vec::new() } else { request.groups })).await
}

pub(super) async fn pause(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<DeploymentPauseRequest>()?.value;
    check_id("DeploymentID", request.deployment_id.as_str(), &id)?;
    check_active(ctx, &id, if request.pause { "pause" } else { "resume" })?;
    apply(ctx, id, DeploymentAction::Pause(request.pause)).await
}

pub(super) async fn fail(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    check_active(ctx, &id, "fail")?;
    apply(ctx, id, DeploymentAction::Fail).await
}

pub(super) async fn set_health(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<DeploymentAllocHealthRequest>()?.value;
    check_id("DeploymentID", request.deployment_id.as_str(), &id)?;
    check_active(ctx, &id, "set health of allocations for a")?;
    let mut verdicts: BTreeMap<_, _> = request.healthy.into_iter().map(|alloc| (alloc, true)).collect();
    if request.unhealthy.into_iter().any(|alloc| verdicts.insert(alloc, false) == Some(true)) {
        return Err(Failure::bad("an allocation cannot be both healthy and unhealthy"));
    }
    if verdicts.is_empty() {
        return Err(Failure::bad("name at least one healthy or unhealthy allocation"));
    }
    apply(ctx, id, DeploymentAction::SetHealth(verdicts.into_iter().collect())).await
}

pub(super) async fn unblock(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let state = ctx.current_state().await?;
    let deployment = state.deployment(&id.as_str().into()).ok_or_else(|| Failure::not_found("deployment"))?;
    if !deployment.is_multiregion {
        return Err(Failure::bad(format!("the deployment is {}, not blocked: only multiregion deployments block", deployment.status)));
    }
    check_active(ctx, &id, "unblock")?;
    apply(ctx, id, DeploymentAction::Region(RegionStep::Unblock)).await
}

async fn apply(ctx: &Ctx, id: String, action: DeploymentAction) -> Result<Reply, Failure> {
    let (index, outcome) = ctx.write(Command::Rollout(Box::new(RolloutChange::Deployment(id.into(), action)))).await?;
    let Outcome::Deployment { eval_id, reverted_to: reverted_job_version } = outcome else {
        return Err(Failure::internal(format!("unexpected outcome of a deployment update: {outcome:?}")));
    };
    Reply::written(
        &DeploymentUpdateResponse { eval_id, eval_create_index: index, deployment_modify_index: index, reverted_job_version, index },
        index,
    )
}
