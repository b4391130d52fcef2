//! Problems, silences, test notifications and ingress host names.

use super::{
    Ctx,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
    viewer::{Guard, READ_JOB, Viewer},
};
use crate::core::problems::{hostnames, send_test, tags::faults_tag, updates};
use floe_api::problems::{SilenceRequest, UpdateReport};
use floe_model::{
    JobKey, Nanos, Timestamp,
    acl::{Area, Capability, Level},
    problem::{Problem, Silence},
};
use floe_problems::{Finding, Kind, find};
use floe_state::{Command, Outcome, State, Table, Topic, problems::ProblemChange};
use std::sync::Arc;

const MAX_SILENCE: Nanos = Nanos::from_hours(30 * 24);
/// Maximum number of silences in one namespace, and of those without one.
const MAX_SILENCES: usize = 200;
const MAX_COMMENT_BYTES: usize = 500;

impl Row for Arc<Problem> {
    fn key(&self) -> Key<'_> {
        Key { created: 0, namespace: "", id: &self.id }
    }
}

impl Row for Arc<Silence> {
    fn key(&self) -> Key<'_> {
        Key { created: 0, namespace: "", id: &self.id }
    }
}

/// The open problems.
pub(super) fn open_problems(ctx: &Ctx, state: &State) -> Result<Vec<Arc<Problem>>, Failure> {
    let server = ctx.server()?;
    let mut problems: Vec<_> = state.problems().filter(|problem| problem.is_open()).cloned().collect();
    if server.consensus().leadership().borrow().leader.is_none() {
        problems.push(Arc::new(find::no_leader(server.now().plus(Nanos(-Nanos::from_std(server.consensus().last_contact()).0)))));
    }
    let own = find::controllers::check(server.consensus().id().as_str(), &server.config().name, &faults_tag(server));
    Ok(with_unstored(with_unstored(problems, own, server.now()), find::outdated_servers(state), server.now()))
}

/// Adds a problem that may keep itself from being stored, such as a fault of the controller that stores problems.
fn with_unstored(mut problems: Vec<Arc<Problem>>, found: Option<Finding>, now: Timestamp) -> Vec<Arc<Problem>> {
    let unstored = found.filter(|found| problems.iter().all(|problem| problem.id != found.problem.id));
    problems.extend(unstored.map(|found| Arc::new(Problem { start_time: now, ..found.problem })));
    problems
}

/// On a follower, asks the leader for the faults of its controllers.
async fn leader_faults(ctx: &Ctx) -> Option<Finding> {
    let consensus = ctx.agent.server.as_ref()?.consensus();
    let leader = consensus.leadership().borrow().leader.clone().filter(|leader| leader.id != *consensus.id())?;
    let tags = super::builds::fetch_tags(ctx.agent.servers.channels(), &leader.address.rpc).await?;
    find::controllers::check(leader.id.as_str(), &leader.address.name, &tags)
}

/// Checks the caller, and returns the filter for the problems that it asks for and may see.
fn selector(ctx: &Ctx) -> Result<impl Fn(&Problem) -> bool, Failure> {
    let viewer = Viewer::new(ctx);
    viewer.check(Guard::Problem, ctx.query.namespace().as_str())?;
    let job = ctx.query.get("job").filter(|job| !job.is_empty());
    Ok(move |problem: &Problem| {
        (problem.namespace.is_empty() || ctx.matches_namespace(&problem.namespace))
            && job.is_none_or(|job| problem.job_id == job)
            && ctx.matches_prefix(&problem.id)
            // Every caller may learn that there is no leader, as from `/v1/status/leader`.
            && (problem.kind == Kind::NoLeader.name() || viewer.can_see(Guard::Problem, problem.namespace.as_str(), &problem.id))
    })
}

pub(super) async fn history(ctx: &Ctx) -> Result<Reply, Failure> {
    let (is_selected, state, now) = (selector(ctx)?, ctx.current_state().await?, ctx.server()?.now());
    let (since, open) = (super::history::time_parameter(ctx, "since", now)?, open_problems(ctx, &state)?);
    let recovering = state.problems().filter(|problem| !problem.is_open());
    let all = state.ended_problems().chain(recovering.chain(&open).map(|problem| &**problem));
    let mut found: Vec<_> = all.filter(|problem| is_selected(problem) && (problem.is_open() || problem.end_time >= since)).collect();
    found.sort_by_key(|problem| problem.start_time);
    Reply::plain(&found)
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let selects = selector(ctx)?;
    let is_selected = |problem: &Arc<Problem>| selects(problem);
    let (of_leader, now) =
        (if ctx.query.get("job").is_none_or(str::is_empty) { Box::pin(leader_faults(ctx)).await } else { None }, ctx.server()?.now());
    let rows =
        |state: &State| Ok(with_unstored(open_problems(ctx, state)?, of_leader.clone(), now).into_iter().filter(is_selected).collect());
    ctx.list(&[Table::Problems], Order::Id, rows, |_, problem| problem.clone()).await
}

pub(super) async fn silences(ctx: &Ctx) -> Result<Reply, Failure> {
    let (viewer, now) = (Viewer::new(ctx), ctx.server()?.now());
    viewer.check(Guard::Problem, ctx.query.namespace().as_str())?;
    let is_selected = |silence: &&Arc<Silence>| {
        let is_visible = match silence.namespace.as_str() {
            "" => viewer.can_see(Guard::Node, "", "") || viewer.can_see(Guard::Problem, "", ""),
            namespace => ctx.matches_namespace(&silence.namespace) && viewer.can_see(READ_JOB, namespace, ""),
        };
        is_visible && silence.end_time > now && ctx.matches_prefix(&silence.id)
    };
    let rows = |state: &State| Ok(state.silences().filter(is_selected).cloned().collect());
    ctx.list(&[Table::Silences], Order::Id, rows, |_, silence| silence.clone()).await
}

/// Checks that the caller may add or remove a silence with these selectors.
fn authorize(ctx: &Ctx, silence: &Silence) -> Result<(), Failure> {
    if !silence.namespace.is_empty() {
        ctx.check_namespace(&silence.namespace)?;
        return ctx.check_capability(&silence.namespace, Capability::SubmitJob);
    }
    let may_write = |area| ctx.principal.has_permission(|permissions| permissions.allows_area(area, Level::Write));
    match silence.node_name.is_empty() {
        true if ctx.credentials.is_from_client() => Err(ctx.principal.denied("a server agent")),
        true if !may_write(Area::Operator) => Err(ctx.principal.denied("operator:write")),
        false if !may_write(Area::Node) => Err(ctx.principal.denied("node:write")),
        _ => Ok(()),
    }
}

/// Refuses a silence that would match nothing because of a typing error.
fn validate(ctx: &Ctx, state: &State, silence: &Silence, duration: Nanos) -> Result<(), String> {
    let Silence { namespace, job_id, node_name, kind, comment, .. } = silence;
    let is_server =
        || ctx.agent.server.iter().flat_map(|server| server.consensus().members()).any(|member| member.address.name == *node_name);
    Err(if duration <= Nanos::ZERO || duration > MAX_SILENCE {
        format!("the duration must be above 0 and at most {MAX_SILENCE}")
    } else if comment.len() > MAX_COMMENT_BYTES {
        format!("the comment has {} bytes, and at most {MAX_COMMENT_BYTES} are allowed", comment.len())
    } else if !kind.is_empty() && !Kind::NAMES.contains(&kind.as_str()) {
        format!("unknown kind {kind:?}; use one of {}", Kind::NAMES.join(", "))
    } else if !namespace.is_empty() && state.namespace(namespace).is_none() {
        format!("namespace {namespace:?} does not exist")
    } else if !job_id.is_empty() && state.job(&JobKey::new(namespace.clone(), job_id.clone())).is_none() {
        format!("job {job_id:?} does not exist in namespace {namespace:?}")
    } else if let Some(run) = state.job(&JobKey::new(namespace.clone(), job_id.clone())).filter(|job| !job.parent_id.is_empty()) {
        format!("the problems of a run are reported on its parent; silence job {:?}", run.parent_id.as_str())
    } else if !namespace.is_empty() && !kind.is_empty() && !Kind::NAMESPACED.iter().any(|namespaced| namespaced.name() == kind) {
        format!("{kind} is not a problem of a job; silence it for a node or the cluster")
    } else if !node_name.is_empty() && !is_server() && state.nodes().all(|node| node.name != *node_name) {
        format!("no node or server is named {node_name:?}")
    } else if state.silences().filter(|other| other.namespace == *namespace).count() >= MAX_SILENCES {
        format!("there are already {MAX_SILENCES} silences; remove some")
    } else {
        return Ok(());
    })
}

pub(super) async fn add_silence(ctx: &Ctx) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<SilenceRequest>()?;
    if let Some(field) = decoded.unknown.first() {
        return Err(Failure::bad(format!("unknown field {field}")));
    }
    let SilenceRequest { namespace, job_id, node_name, kind, duration, comment } = decoded.value;
    let namespace = if namespace.is_empty() && !job_id.is_empty() { ctx.query.namespace() } else { namespace };
    let (server, created_by) = (ctx.server()?, ctx.principal.token().map(|token| token.name.clone()).unwrap_or_default());
    let end_time = server.now().plus(duration);
    let silence = Silence { namespace, job_id, node_name, kind, comment, created_by, end_time, ..Silence::default() };
    authorize(ctx, &silence)?;
    validate(ctx, &ctx.current_state().await?, &silence, duration).map_err(Failure::bad)?;
    match server.propose(Command::Problems(Box::new(ProblemChange::Silence(silence.clone())))).await? {
        (index, Outcome::Id(id)) => Reply::written(&Silence { id, modify_index: index, ..silence }, index),
        (_, outcome) => Err(Failure::internal(format!("unexpected outcome of a silence: {outcome:?}"))),
    }
}

pub(super) async fn remove_silence(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let state = ctx.current_state().await?;
    authorize(ctx, state.silences().find(|silence| silence.id == id).ok_or_else(|| Failure::not_found("silence"))?)?;
    let (index, _) = ctx.server()?.propose(Command::Problems(Box::new(ProblemChange::Unsilence(vec![id])))).await?;
    Reply::written(&(), index)
}

pub(super) async fn test(ctx: &Ctx) -> Result<Reply, Failure> {
    let (server, only) = (ctx.server()?, ctx.query.get("receiver").filter(|name| !name.is_empty()));
    let (name, test) = (&server.config().name, send_test(server, &*ctx.agent, only).await);
    if test.results.is_empty() {
        let missing = only.map_or_else(|| "no receivers".to_owned(), |only| format!("no receiver {only:?}"));
        return Err(Failure::bad(format!("server {name} has {missing}; see its notifications block")));
    }
    Reply::plain(&test)
}

pub(super) async fn report_update(ctx: &Ctx) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<UpdateReport>()?;
    if !decoded.unknown.is_empty() || decoded.value.text.trim().is_empty() {
        return Err(Failure::bad("give a Text, and no other field but Failed"));
    }
    Reply::plain(&updates::send(ctx.server()?, &decoded.value).await.map_err(Failure::bad)?)
}

pub(super) async fn hostnames(ctx: &Ctx) -> Result<Reply, Failure> {
    const TABLES: [Table; 2] = [Table::Jobs, Table::Variables];
    let index = |state: &State| TABLES.iter().map(|table| state.table_index(*table)).max().unwrap_or(0);
    let (state, meta) = ctx.state_after(TABLES.map(Topic::Table).to_vec(), index).await?;
    let job = ctx.query.get("job").filter(|job| !job.is_empty());
    let is_selected = |found: &floe_model::Job| ctx.selects_namespace(&found.namespace) && job.is_none_or(|job| found.id == job);
    Reply::read(&hostnames::Cache::default().list_of(ctx.server()?, &state, is_selected).await, meta)
}
