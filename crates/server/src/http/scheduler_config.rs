//! Scheduler configuration endpoints.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::ServerError;
use axum::http::StatusCode;
use floe_api::types::{SchedulerConfigResponse, SchedulerUpdateResponse};
use floe_state::{
    Command, State, Table,
    command::Refusal,
    tenancy::{TenancyChange, TenancyRefusal},
};

pub(super) async fn read(ctx: &Ctx) -> Result<Reply, Failure> {
    let find =
        |state: &State| Some((state.table_index(Table::SchedulerConfig), SchedulerConfigResponse { config: state.scheduler_config() }));
    ctx.read_across(&[Table::SchedulerConfig], "scheduler configuration", find).await
}

pub(super) async fn update(ctx: &Ctx) -> Result<Reply, Failure> {
    let change = TenancyChange::SetScheduler {
        config: floe_model::tenancy::decode(&ctx.body).map_err(Failure::bad)?,
        cas: ctx.query.number("cas").map_err(Failure::bad)?,
    };
    let server = ctx.server()?;
    let (updated, index) = match server.propose(Command::Tenancy(Box::new(change))).await {
        Err(ServerError::Refused(Refusal::Tenancy(TenancyRefusal::Conflict))) => (false, server.view().index()),
        result => (true, result?.0),
    };
    Reply::written(&SchedulerUpdateResponse { updated, index }, index)
}

/// Refuses new work while `RejectJobRegistration` is set, except from a management token.
pub(super) fn check_accepts_jobs(ctx: &Ctx) -> Result<(), Failure> {
    if ctx.server()?.view().scheduler_config().reject_job_registration && !(ctx.agent.access.is_enabled() && ctx.principal.is_operator()) {
        let message = "the scheduler configuration rejects job registration, dispatch and scaling: see floe operator scheduler get-config";
        return Err(Failure::text(StatusCode::FORBIDDEN, message));
    }
    Ok(())
}
