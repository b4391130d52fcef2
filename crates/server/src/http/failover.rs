//! The members of replicated services and databases, and what an operator can ask of them.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use floe_api::types::{FailoverAction, FailoverRequest};
use floe_control::{databases, volumes::select::is_node};
use floe_model::{
    Job,
    acl::Capability,
    ids::alloc_index,
    managed_database::{DatabaseKey, ReplicatedGroup, StoreOutcome},
    role::MemberRole,
};
use floe_state::{Command, Outcome, State, databases::DatabaseChange, host_volumes::HostVolumeChange};

/// The job's groups with roles or an archive, as far as the caller may see them.
pub(super) fn groups(ctx: &Ctx, state: &State, job: &Job) -> Result<Vec<ReplicatedGroup>, Failure> {
    Ok(groups_at(state, job, ctx.server()?.now(), ctx.check_capability(&job.namespace, Capability::ReadLogs).is_ok()))
}

/// An archive's error quotes the task's output, so it is replaced unless `shows_output`.
pub(super) fn groups_at(state: &State, job: &Job, now: floe_model::Timestamp, shows_output: bool) -> Vec<ReplicatedGroup> {
    let mut groups = databases::groups_of(state, job, now);
    if !shows_output {
        let failing = groups.iter_mut().filter_map(|group| group.archive.as_mut()).filter(|archive| !archive.error.is_empty());
        failing.for_each(|archive| {
            "pgBackRest has failed; floe failover status shows its output to a token with read-logs".clone_into(&mut archive.error)
        });
    }
    groups
}

pub(super) async fn status(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let state = ctx.current_state().await?;
    Reply::plain(&groups(ctx, &state, state.job(&ctx.job_key(&id)).ok_or_else(|| Failure::not_found("job"))?)?)
}

pub(super) async fn act(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let (request, state) = (ctx.decode::<FailoverRequest>()?, ctx.current_state().await?);
    if let Some(field) = request.unknown.first() {
        return Err(Failure::bad(format!("unknown field {field}")));
    }
    let (request, job) = (request.value, state.job(&ctx.job_key(&id)).ok_or_else(|| Failure::not_found("job"))?);
    let key = database(job, &request.task_group)?;
    if job.stop {
        return Err(Failure::bad(format!("job {:?} is stopped", job.id)));
    }
    let action = request.action.parse().map_err(|error: String| Failure::bad(format!("Action: {error}")))?;
    if action != FailoverAction::Switchover {
        ctx.check_capability(&job.namespace, Capability::HostVolumeDelete)?;
    }
    let command = match action {
        FailoverAction::Switchover if !request.node.is_empty() => {
            return Err(Failure::bad("Patroni chooses the new primary; name no node"));
        }
        FailoverAction::Switchover if state.database(&key).is_some_and(|row| databases::has_spent_request(row)) => {
            // This command only deletes what the last switchover has left.
            ctx.write(switchover(&state, &key)?).await?;
            switchover(&ctx.current_state().await?, &key)?
        }
        FailoverAction::Switchover => switchover(&state, &key)?,
        FailoverAction::Rebuild => rebuild(&state, &key, member(&state, &key, &request.node)?)?,
        _ => force(&state, &key, member(&state, &key, &request.node)?)?,
    };
    match ctx.write(command).await? {
        (_, Outcome::Store(outcome)) if outcome != StoreOutcome::Done => Err(Failure::bad("the database has changed meanwhile; try again")),
        (index, _) => Reply::written(&groups(ctx, &ctx.server()?.view(), job)?, index),
    }
}

fn database(job: &Job, group: &str) -> Result<DatabaseKey, Failure> {
    let groups = job.task_groups.iter().filter(|own| own.is_replicated_database() && (group.is_empty() || own.name == group));
    match groups.filter_map(|own| DatabaseKey::of(job.key(), own)).collect::<Vec<_>>().as_slice() {
        [only] => Ok(only.clone()),
        [] if group.is_empty() => Err(Failure::bad(format!("this needs a group with failover.database, and job {:?} has none", job.id))),
        [] => Err(Failure::bad(format!("job {:?} has no such group with failover.database", job.id))),
        _ => Err(Failure::bad(format!("job {:?} has several databases; name the group", job.id))),
    }
}

/// The index of the member whose data is on a node.
fn member(state: &State, key: &DatabaseKey, node: &str) -> Result<u32, Failure> {
    let mut claims = state.member_claims(key).filter(|claim| is_node(node, &claim.node_name, claim.node_id.as_str()));
    claims
        .find_map(|claim| alloc_index(&claim.alloc_name))
        .ok_or_else(|| Failure::bad(format!("the database has no member on node {node:?}")))
}

fn switchover(state: &State, key: &DatabaseKey) -> Result<Command, Failure> {
    let members = state.live_members(&key.job, &key.group);
    let primary = members.iter().find(|member| state.role_of(member) == Some(MemberRole::Primary));
    if !state.are_others_ready(primary.ok_or_else(|| Failure::bad("the database has no primary"))?) {
        return Err(Failure::bad("a standby is behind; see floe failover status"));
    }
    let change = state.database(key).and_then(|row| databases::request_switchover(row));
    change.map(Command::from).ok_or_else(|| Failure::bad("a switchover is under way"))
}

fn rebuild(state: &State, key: &DatabaseKey, index: u32) -> Result<Command, Failure> {
    match state.database(key).and_then(|row| row.leader()) {
        None => return Err(Failure::bad("the database has no primary to copy, so no member's data is deleted")),
        Some(leader) if leader == index => return Err(Failure::bad("that member is the primary; run floe failover switchover first")),
        Some(_) => {}
    }
    // A member whose volume has lost its data does not start until its claim is given up.
    let mut claims = state.member_claims(key).filter(|claim| alloc_index(&claim.alloc_name) == Some(index));
    Ok(match claims.find(|claim| state.volume_mark(&state.claimed_volume(claim).key()).is_some_and(|mark| mark.is_missing())) {
        Some(claim) => Command::HostVolume(Box::new(HostVolumeChange::DeleteClaim { id: claim.id.clone() })),
        None => DatabaseChange::Rebuild(key.clone(), index).into(),
    })
}

fn force(state: &State, key: &DatabaseKey, index: u32) -> Result<Command, Failure> {
    let row = state.database(key);
    if row.is_some_and(|row| row.leader().is_some()) {
        return Err(Failure::bad("the database has a primary, which has the latest commits"));
    }
    let joined = row.and_then(|row| row.members.get(&index)).filter(|joined| joined.has_run || joined.report.has_data());
    if joined.and_then(|joined| state.alloc(&joined.alloc)).is_none_or(|alloc| alloc.is_terminal()) {
        return Err(Failure::bad("that member does not run, or has no data"));
    }
    Ok(DatabaseChange::Seed(key.clone(), index).into())
}
