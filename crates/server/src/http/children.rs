//! Endpoints that launch child jobs: dispatches of parameterized jobs, and forced periodic launches.

use super::{
    Ctx,
    blocking::linearizable,
    reply::{Failure, Reply},
};
use crate::core::ServerError;
use base64::{Engine, engine::general_purpose::STANDARD};
use floe_admission::Operation;
use floe_api::types::{JobDispatchRequest, JobDispatchResponse, PeriodicStatus};
use floe_model::{
    child_job::{MAX_DISPATCH_META_BYTES, MAX_PAYLOAD_BYTES},
    job::MAX_PRIORITY,
};
use floe_state::{
    Command, Outcome, Table,
    children::{Dispatch, LaunchCause, LaunchChild},
};

/// Maximum length of `IdPrefixTemplate`.
const MAX_ID_PREFIX_BYTES: usize = 128;
const LISTED_RUNS: usize = 25;

pub(super) async fn next_launch(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    const TABLES: &[Table] = &[Table::Jobs, Table::PeriodicLaunches];
    let (key, server) = (ctx.job_key(&id), ctx.server()?);
    ctx.read_across(TABLES, "job", |state| {
        let index = TABLES.iter().map(|table| state.table_index(*table)).max().unwrap_or(0);
        Some((index, PeriodicStatus { next_launch: floe_control::periodic::next_launch(state, state.job(&key)?, server.now()) }))
    })
    .await
}

pub(super) async fn runs(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    const TABLES: &[Table] = &[Table::Jobs, Table::Allocs];
    let (key, count) = (ctx.job_key(&id), if ctx.query.flag("all").map_err(Failure::bad)? { usize::MAX } else { LISTED_RUNS });
    ctx.read_across(TABLES, "job", |state| {
        let index = TABLES.iter().map(|table| state.table_index(*table)).max().unwrap_or(0);
        Some((index, floe_problems::runs::newest(state, state.job(&key)?, count)))
    })
    .await
}

pub(super) async fn dispatch(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = if ctx.body.is_empty() { JobDispatchRequest::default() } else { ctx.decode::<JobDispatchRequest>()?.value };
    if !request.job_id.is_empty() && request.job_id != *id {
        return Err(Failure::bad("JobID does not match the job in the path"));
    }
    let payload = STANDARD.decode(request.payload.as_deref().unwrap_or_default());
    let payload = payload.map_err(|error| Failure::bad(format!("Payload is not base64: {error}")))?;
    launch(ctx, &id, dispatch_cause(ctx, request, &payload).map_err(Failure::bad)?).await
}

/// Dispatches with the request body as the payload, for webhooks.
pub(super) async fn dispatch_payload(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    launch(ctx, &id, dispatch_cause(ctx, JobDispatchRequest::default(), &ctx.body).map_err(Failure::bad)?).await
}

pub(super) async fn force(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    launch(ctx, &id, LaunchCause::Force).await
}

fn dispatch_cause(ctx: &Ctx, request: JobDispatchRequest, payload: &[u8]) -> Result<LaunchCause, String> {
    let JobDispatchRequest { meta, id_prefix_template: id_prefix, priority, .. } = request;
    if payload.len() > MAX_PAYLOAD_BYTES {
        return Err(format!("the payload has {} bytes; the limit is {MAX_PAYLOAD_BYTES}: pass a reference to the data", payload.len()));
    }
    if meta.values().map(String::len).sum::<usize>() > MAX_DISPATCH_META_BYTES || meta.values().any(|value| value.contains('\0')) {
        return Err(format!("metadata values must total at most {MAX_DISPATCH_META_BYTES} bytes and contain no NUL"));
    }
    if id_prefix.len() > MAX_ID_PREFIX_BYTES || id_prefix.contains(|c: char| c == '/' || c.is_whitespace() || c.is_control()) {
        return Err(format!("the ID prefix must have at most {MAX_ID_PREFIX_BYTES} bytes, without slashes, spaces or control characters"));
    }
    if !(0..=MAX_PRIORITY).contains(&priority) {
        return Err(format!("priority must be between 1 and {MAX_PRIORITY}"));
    }
    Ok(LaunchCause::Dispatch(Dispatch {
        payload: (!payload.is_empty()).then(|| STANDARD.encode(payload)),
        meta,
        id_prefix,
        priority: (priority > 0).then_some(priority),
        idempotency_token: ctx.request_id.as_ref().map(|request| request.id.clone()).unwrap_or_default(),
    }))
}

async fn launch(ctx: &Ctx, id: &str, cause: LaunchCause) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    ctx.admit(Operation::Dispatch, None, &[], &server.view())?;
    let launch = LaunchChild { parent: ctx.job_key(id), cause };
    // Check before proposing, so that a flood of refused launches does not reach the Raft log.
    if server.view().check_launch(&launch).is_err() {
        linearizable(server).await?.check_launch(&launch).map_err(ServerError::from)?;
    }
    let is_dispatch = matches!(launch.cause, LaunchCause::Dispatch(_));
    let command = Command::LaunchChild(Box::new(launch));
    // Propose a dispatch directly, because its idempotency token is stored in the child job.
    let (index, outcome) = if is_dispatch { server.propose(command).await? } else { ctx.write(command).await? };
    let Outcome::Child { id, eval_id, create_index } = outcome else {
        return Err(Failure::internal(format!("unexpected outcome of a launch: {outcome:?}")));
    };
    let eval_create_index = if eval_id.is_empty() { 0 } else { create_index };
    Reply::written(&JobDispatchResponse { dispatched_job_id: id, eval_id, eval_create_index, job_create_index: create_index, index }, index)
}
