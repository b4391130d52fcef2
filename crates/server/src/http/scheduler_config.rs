//! Scheduler configuration endpoints.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::core::ServerError;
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
