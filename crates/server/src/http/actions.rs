//! Job actions: named commands that operators can run inside a job's tasks.

use super::{Agent, Ctx, answer::Failure, exec, grant::Grant};
use axum::{extract::Request, http::StatusCode, response::Response};
use floe_api::{Query, client::escape, types::JobAction};
use floe_model::{AllocClientStatus, AllocId, JobKey, task::Action};
use floe_state::{Change, State};

/// Lists a job's actions.
pub(super) async fn list(ctx: &Ctx, id: String) -> Result<super::answer::Reply, Failure> {
    let key = ctx.job_key(&id);
    ctx.read(Change::Job(key.clone()), "job", |state| {
        let job = state.job(&key)?;
        let tasks = job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
        let named = tasks.flat_map(|(group, task)| {
            let of = |action: &Action| JobAction {
                name: action.name.clone(),
                task_name: task.name.clone(),
                task_group_name: group.name.clone(),
            };
            task.actions.iter().map(of).collect::<Vec<_>>()
        });
        Some((job.modify_index, named.collect::<Vec<_>>()))
    })
    .await
}

/// An action's command, and the task to run it in.
#[derive(Debug, PartialEq)]
struct Found {
    alloc: AllocId,
    task: String,
    command: Vec<String>,
}

/// Runs a job action through [`exec::handle`], in the requested allocation or else the newest running one.
pub(super) async fn run(agent: Agent, mut request: Request, id: String, grant: Grant) -> Result<Response, Failure> {
    let query = Query::parse(request.uri().query().unwrap_or("")).map_err(Failure::bad)?;
    super::check_region(&agent, query.get("region"))?;
    if query.flag("ws_handshake").map_err(Failure::bad)? {
        return Err(Failure::bad("not supported yet: ws_handshake for actions; send the token in a header"));
    }
    let server = agent
        .server
        .as_ref()
        .ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "job actions are only available on servers: use a server agent"))?;
    let Found { alloc, task, command } = find(&server.view(), &JobKey::new(query.namespace().as_str(), id.as_str()), &query)?;
    let command = serde_json::to_string(&command).map_err(Failure::bad)?;
    let terminal = query.flag("tty").map_err(Failure::bad)?;
    let rewritten = format!("{}?command={}&task={}&tty={terminal}", request.uri().path(), escape(&command), escape(&task));
    *request.uri_mut() = rewritten.parse().map_err(Failure::bad)?;
    exec::answer(agent, request, alloc.as_str().to_owned(), grant, super::audit::Record::default()).await
}

fn find(state: &State, key: &JobKey, query: &Query) -> Result<Found, Failure> {
    let wanted = |name: &str| query.get(name).filter(|text| !text.is_empty());
    let action = wanted("action").ok_or_else(|| Failure::bad("must provide an action: /v1/job/JOB/actions lists them"))?;
    let is = |name: &str, found: &str| wanted(name).is_none_or(|wanted| wanted == found);
    let live = state.allocs_of_job(key).filter(|a| a.client_status == AllocClientStatus::Running && is("group", &a.task_group));
    let mut live: Vec<_> = live.filter(|a| wanted("allocID").is_none_or(|id| a.id.as_str().starts_with(id))).collect();
    live.sort_by_key(|a| std::cmp::Reverse(a.create_index));
    let found = live.into_iter().find_map(|alloc| {
        // Use the job version that the allocation runs.
        let tasks = &alloc.job.as_ref()?.group(&alloc.task_group)?.tasks;
        let (task, action) =
            tasks.iter().filter(|t| is("task", &t.name)).find_map(|t| Some((t, t.actions.iter().find(|a| a.name == action)?)))?;
        let command = std::iter::once(&action.command).chain(&action.args).cloned().collect();
        Some(Found { alloc: alloc.id.clone(), task: task.name.clone(), command })
    });
    found.ok_or_else(|| {
        Failure::text(StatusCode::NOT_FOUND, format!("no running task of job {:?} has an action {action:?}", key.id.as_str()))
    })
}
