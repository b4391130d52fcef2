//! Restarts and signals running tasks, on the local node or through the agent that runs them.

use super::{
    Ctx, proxy,
    reply::{Failure, Reply},
};
use axum::http::{Method, StatusCode};
use floe_api::{
    node::{ActError, ActRequest, TaskAction},
    types::{AllocRestartRequest, AllocSignalRequest},
};
use floe_model::AllocId;

pub(super) async fn restart(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = if ctx.body.is_empty() { AllocRestartRequest::default() } else { ctx.decode::<AllocRestartRequest>()?.value };
    if request.all_tasks && !request.task_name.is_empty() {
        return Err(Failure::bad("AllTasks and TaskName are mutually exclusive: omit one"));
    }
    apply_action(ctx, id, "restart", request.task_name, if request.all_tasks { TaskAction::RestartAll } else { TaskAction::Restart }).await
}

pub(super) async fn signal(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let request = ctx.decode::<AllocSignalRequest>()?.value;
    apply_action(ctx, id, "signal", request.task, TaskAction::Signal(request.signal)).await
}

async fn apply_action(ctx: &Ctx, id: String, verb: &str, task: String, action: TaskAction) -> Result<Reply, Failure> {
    let id = AllocId::from(id);
    let path = format!("/v1/client/allocation/{}/{verb}", floe_api::client::escape(id.as_str()));
    if let Some(response) = proxy::to_alloc_node(ctx, &id, Method::PUT, &path).await? {
        return Ok(Reply::Raw(response));
    }
    let node = ctx.agent.node.get().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent runs no tasks"))?;
    let task = Some(task).filter(|task| !task.is_empty());
    match node.act(ActRequest { alloc: id, task, action }).await {
        Ok(()) => Reply::plain(&serde_json::json!({})),
        // The allocation is on another node: forward to a server, which knows where.
        Err(ActError::UnknownAlloc(_)) if ctx.agent.server.is_none() && !ctx.forwarded => {
            proxy::call_server(ctx, Method::PUT, &path).await.map(Reply::Raw)
        }
        Err(error) => Err(to_failure(&error)),
    }
}

fn to_failure(error: &ActError) -> Failure {
    let status = match error {
        ActError::UnknownAlloc(_) | ActError::UnknownTask { .. } => StatusCode::NOT_FOUND,
        ActError::NotRunning(_) | ActError::InvalidSignal(_) => StatusCode::BAD_REQUEST,
        ActError::Signal { .. } => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Failure::text(status, error.to_string())
}
