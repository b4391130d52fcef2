//! Job actions: named commands that operators can run inside a job's tasks.

use super::{Agent, Ctx, exec, grant::Grant, reply::Failure};
use axum::{extract::Request, http::StatusCode, response::Response};
use floe_api::{Query, client::escape, types::JobAction};
use floe_model::{AllocClientStatus, AllocId, JobKey, task::Action};
use floe_state::{Change, State};

/// Lists a job's actions.
pub(super) async fn list(ctx: &Ctx, id: String) -> Result<super::reply::Reply, Failure> {
    let key = ctx.job_key(&id);
    ctx.read(Change::Job(key.clone()), "job", |state| {
        let job = state.job(&key)?;
        let tasks = job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
        let actions = tasks.flat_map(|(group, task)| {
            let to_api = |action: &Action| JobAction {
                name: action.name.clone(),
                task_name: task.name.clone(),
                task_group_name: group.name.clone(),
                command: action.command.clone(),
                args: action.args.clone(),
            };
            task.actions.iter().map(to_api).collect::<Vec<_>>()
        });
        Some((job.modify_index, actions.collect::<Vec<_>>()))
    })
    .await
}

/// An action's command, and the task to run it in.
#[derive(Debug, PartialEq)]
struct ResolvedAction {
    alloc: AllocId,
    task: String,
    command: Vec<String>,
}

/// Runs a job action through [`exec::handle`], in the requested allocation or else the newest running one.
pub(super) async fn run(agent: Agent, mut request: Request, id: String, grant: Grant) -> Result<Response, Failure> {
    let query = Query::parse(request.uri().query().unwrap_or("")).map_err(Failure::bad)?;
    if query.flag("ws_handshake").map_err(Failure::bad)? {
        return Err(Failure::bad("not supported yet: ws_handshake for actions; send the token in a header"));
    }
    let server = agent
        .server
        .as_ref()
        .ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "job actions are only available on servers: use a server agent"))?;
    let ResolvedAction { alloc, task, command } = resolve(&server.view(), &JobKey::new(query.namespace().as_str(), id.as_str()), &query)?;
    let command = serde_json::to_string(&command).map_err(Failure::bad)?;
    let terminal = query.flag("tty").map_err(Failure::bad)?;
    let rewritten = format!("{}?command={}&task={}&tty={terminal}", request.uri().path(), escape(&command), escape(&task));
    *request.uri_mut() = rewritten.parse().map_err(Failure::bad)?;
    exec::handle(agent, request, alloc.as_str().to_owned(), grant, super::audit::Record::default()).await
}

fn resolve(state: &State, key: &JobKey, query: &Query) -> Result<ResolvedAction, Failure> {
    let param = |name: &str| query.get(name).filter(|text| !text.is_empty());
    let action = param("action").ok_or_else(|| Failure::bad("must provide an action: /v1/job/JOB/actions lists them"))?;
    let matches = |name: &str, found: &str| param(name).is_none_or(|param| param == found);
    let live = state.allocs_of_job(key).filter(|a| a.client_status == AllocClientStatus::Running && matches("group", &a.task_group));
    let mut live: Vec<_> = live.filter(|a| param("allocID").is_none_or(|id| a.id.as_str().starts_with(id))).collect();
    live.sort_by_key(|a| std::cmp::Reverse(a.create_index));
    let found = live.into_iter().find_map(|alloc| {
        // Use the job version that the allocation runs.
        let tasks = &alloc.job.as_ref()?.group(&alloc.task_group)?.tasks;
        let (task, action) =
            tasks.iter().filter(|t| matches("task", &t.name)).find_map(|t| Some((t, t.actions.iter().find(|a| a.name == action)?)))?;
        let command = std::iter::once(&action.command).chain(&action.args).cloned().collect();
        Some(ResolvedAction { alloc: alloc.id.clone(), task: task.name.clone(), command })
    });
    found.ok_or_else(|| {
        Failure::text(StatusCode::NOT_FOUND, format!("no running task of job {:?} has an action {action:?}", key.id.as_str()))
    })
}
