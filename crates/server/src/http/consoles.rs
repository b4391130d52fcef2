//! Console endpoints.

use super::{
    Ctx,
    blocking::linearizable,
    jobs::find,
    reply::{Failure, Reply},
};
use floe_admission::Operation;
use floe_api::console::{ConsoleRequest, ConsoleResponse};
use floe_model::{
    Job, TaskGroup,
    acl::Capability,
    console::{self, CONSOLE_INFIX, MAX_CONSOLES},
    data_volume::DataVolume,
    group::Affinity,
    ids::{alloc_name, short},
    single_writer::Writer,
};
use floe_state::{Command, Outcome, State};
use serde_json::json;

const NODE_ID: &str = "${node.unique.id}";

pub(super) async fn open(ctx: &Ctx) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<ConsoleRequest>()?;
    if let Some(field) = decoded.unknown.first() {
        return Err(Failure::bad(format!("unknown field {field}")));
    }
    let (request, state) = (decoded.value, linearizable(ctx.server()?).await?);
    let parent = find(&state, &ctx.job_key(request.job_id.as_str()))?;
    if !parent.parent_id.is_empty() {
        return Err(Failure::bad(format!("open the console of the parent job {:?}", parent.parent_id)));
    }
    let (group, task) = console::select(parent, &request.group, &request.task).map_err(Failure::bad)?;
    if parent.has_task(|task| task.driver == "raw_exec") {
        ctx.check_capability(&parent.namespace, Capability::AllocNodeExec)?;
    }
    if state.jobs().filter(|job| job.is_console() && job.parent_key() == Some(parent.key())).count() >= MAX_CONSOLES {
        return Err(Failure::bad(format!("job {:?} already has {MAX_CONSOLES} consoles: close one", parent.id)));
    }
    let mut job = console::reduce(parent, group, task);
    // With a running instance, `exec` reaches the same volumes.
    if !state.allocs_of_job(&parent.key()).any(|alloc| alloc.task_group == group.name && !alloc.is_terminal()) {
        ctx.check_mounts(&job)?;
    }
    // Its warnings were shown when the job was submitted.
    ctx.admit(Operation::Revert, Some(&mut job), &[], &state)?;
    job.task_groups.iter_mut().try_for_each(|group| place_beside(&state, parent, group))?;
    let child = job.child(&format!("{CONSOLE_INFIX}{}", short(&uuid::Uuid::new_v4().to_string())));
    match ctx.write(Command::OpenConsole(Box::new(child))).await? {
        (index, Outcome::Child { id, eval_id, .. }) => Reply::written(&ConsoleResponse { id, eval_id }, index),
        (_, other) => Err(Failure::internal(format!("unexpected outcome of opening a console: {other:?}"))),
    }
}

/// Requires the node that has the data of the parent's first instance, and otherwise prefers one that has its program.
fn place_beside(state: &State, parent: &Job, group: &mut TaskGroup) -> Result<(), Failure> {
    let (key, first) = (parent.key(), alloc_name(&parent.id, &group.name, 0));
    let live = state.allocs_of_job(&key).find(|alloc| alloc.name == first && !alloc.client_status.is_terminal());
    let own = Writer::all(parent, group, &first);
    let writers = live.map(|alloc| Writer::of_alloc(alloc, state.node(&alloc.node_id).map(|node| &**node))).unwrap_or_default();
    let exclusive = writers.into_iter().find(|writer| own.iter().any(|own| own.volume == writer.volume && own.excludes(writer)));
    if let Some((Writer { volume, .. }, writer)) = exclusive.zip(live) {
        let id = writer.id.short();
        return Err(Failure::bad(format!(
            "allocation {id} is the single writer of {volume}: enter it with floe exec {id}, or stop the job"
        )));
    }
    let volumes = DataVolume::of_group(group, &first);
    let claim = state.claims_of_job(&key).find(|claim| claim.alloc_name == first && volumes.iter().any(|volume| volume.matches(claim)));
    if let Some(claim) = claim {
        group.constraints.push(console::equals(NODE_ID, state.claimed_volume(claim).node_id.as_str()));
    } else if let Some(alloc) = live {
        let node = console::equals(NODE_ID, alloc.node_id.as_str());
        group.affinities.push(Affinity { l_target: node.l_target, r_target: node.r_target, operand: node.operand, weight: Some(100) });
    }
    Ok(())
}

pub(super) async fn renew(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    Reply::written(&json!({}), ctx.write(Command::RenewConsole(ctx.job_key(&id))).await?.0)
}

pub(super) async fn close(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let key = ctx.job_key(&id);
    if !linearizable(ctx.server()?).await?.job(&key).is_some_and(|job| job.is_console()) {
        return Err(Failure::not_found("console"));
    }
    Reply::written(&json!({}), ctx.delete(Command::DeregisterJob { key, purge: true, no_shutdown_delay: true }).await?.0)
}
