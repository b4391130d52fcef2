//! Finalizes an upgrade, by request or because a released feature needs it.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use axum::http::StatusCode;
use floe_api::{Reason, upgrade::UpgradeStatus};
use floe_model::{Job, container::compose::has_compose_settings};
use floe_state::{Command, Entry, Stamp, State};

pub(super) async fn status(ctx: &Ctx) -> Result<Reply, Failure> {
    Reply::plain(&read_status(ctx).await?)
}

pub(super) async fn finalize(ctx: &Ctx) -> Result<Reply, Failure> {
    let mut status = read_status(ctx).await?;
    if !status.outdated_servers.is_empty() {
        let names = status.outdated_servers.join(", ");
        return Err(Failure::text(StatusCode::CONFLICT, format!("these servers run an older floe: {names}; upgrade or remove them first")));
    }
    if status.can_finalize() {
        ctx.server()?.consensus().finalize_upgrade(status.target_version).await.map_err(Failure::internal)?;
    }
    status.cluster_version = status.target_version;
    Reply::plain(&status)
}

async fn read_status(ctx: &Ctx) -> Result<UpgradeStatus, Failure> {
    let cluster_version = ctx.current_state().await?.cluster_version();
    let members = ctx.server()?.consensus().members();
    let target_version = members.iter().map(|member| member.address.supported_version()).fold(cluster_version, u32::max);
    let outdated = members.into_iter().filter(|member| member.address.supported_version() < target_version);
    let mut status = UpgradeStatus::default();
    status.cluster_version = cluster_version;
    status.target_version = target_version;
    status.outdated_servers = outdated.map(|member| member.address.name).collect();
    Ok(status)
}

/// Raises the cluster version if a request failed for the lack of one that is given on demand. Returns whether to repeat the request.
pub(super) async fn finalize_on_demand(ctx: &Ctx, failure: &Failure) -> Result<bool, Failure> {
    if failure.reason() != Some(Reason::AheadOfCluster) {
        return Ok(false);
    }
    let Some(server) = &ctx.agent.server else { return Ok(false) };
    let Some(version) = server.consensus().on_demand_version() else { return Ok(false) };
    server.consensus().finalize_upgrade(version).await.map_err(Failure::internal)?;
    Ok(true)
}

/// A copy of the state at the version that the job would get on demand; `None` if it needs or gets none.
pub(super) fn state_on_demand(ctx: &Ctx, state: &State, job: &Job) -> Option<State> {
    if !job.uses_traffic_features() && !job.task_groups.iter().flat_map(|group| &group.tasks).any(has_compose_settings) {
        return None;
    }
    raised_state(ctx, state)
}

/// A copy of the state at the version that is given on demand; `None` if there is none.
pub(super) fn raised_state(ctx: &Ctx, state: &State) -> Option<State> {
    let consensus = ctx.agent.server.as_ref()?.consensus();
    let command = Command::SetClusterVersion { version: consensus.on_demand_version()? };
    let mut state = state.clone();
    state.apply(state.log_index() + 1, &Entry { stamp: Stamp { now: consensus.now(), seed: consensus.random() }, command });
    Some(state)
}

/// The refusal of a feature that the cluster version lacks.
pub(super) fn not_final(feature: &str) -> Failure {
    let advice = "upgrade all servers, and then run floe operator upgrade finalize";
    Failure::bad(format!("{feature} needs a higher cluster version: {advice}")).with_reason(Some(Reason::AheadOfCluster))
}
