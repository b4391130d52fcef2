//! Tells a node which allocation must exit before a new one may start, where the node cannot know that itself.

use super::{Failure, REMOVED, RpcCtx, decode, encode, nodes::authorize_node, unavailable};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    response::{IntoResponse, Response},
};
use floe_api::rpc::AskPredecessor;
use floe_model::{AllocId, Allocation, data_volume::DataVolume, disconnect::group_of, ids::short, rollout::UpdateOrder};
use floe_rpc::Caller;
use floe_state::{Change, State, Topic};
use std::time::Duration;

/// How long a request waits for the predecessor to change. The next request notices that its node is down.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// How many replacements back a predecessor is looked for.
const MAX_ANCESTORS: usize = 32;

pub(super) async fn find(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let request: AskPredecessor = decode(&body)?;
    authorize_node(&caller, &request.node_id)?;
    let server = &ctx.server;
    if server.consensus().status().is_removed {
        return Err(unavailable(REMOVED));
    }
    let mut found = predecessor(&server.view(), &request)?;
    if let Some((id, _)) = found.as_ref().filter(|(_, description)| request.known.as_ref() == Some(description)) {
        let mut changes = server.consensus().subscribe(vec![Topic::Row(Change::Alloc(id.clone()))]);
        if predecessor(&server.view(), &request)? == found {
            server.stopping().run_until_cancelled(tokio::time::timeout(MAX_WAIT, changes.changed())).await;
        }
        found = predecessor(&server.view(), &request)?;
    }
    Ok(encode(&found.map(|(_, description)| description))?.into_response())
}

/// The ID and description of an allocation to wait for.
fn predecessor(state: &State, request: &AskPredecessor) -> Result<Option<(AllocId, String)>, Failure> {
    let on_node = |id: &AllocId| state.alloc(id).map(|alloc| &**alloc).filter(|alloc| alloc.node_id == request.node_id);
    // A server that has the new allocation also has every stop that preceded it.
    let new = on_node(&request.alloc).ok_or_else(|| unavailable("this server does not have that allocation on the node"))?;
    let writer = request.writers.iter().filter_map(on_node).find(|old| is_leaving(state, old) && !keeps_its_volumes(state, old));
    let found = writer.map(|old| (old, ", which writes the same volume".to_owned()));
    let found = found.or_else(|| replaced(state, new).map(|old| (old, format!(" on node {}", old.node_name))));
    Ok(found.map(|(old, detail)| {
        let name = if old.namespace == new.namespace { old.name.as_str() } else { "in another namespace" };
        (old.id.clone(), format!("allocation {} ({name}){detail}", short(old.id.as_str())))
    }))
}

/// Whether the allocation may still run, although it is stopped or its job's next evaluation will stop it.
fn is_leaving(state: &State, alloc: &Allocation) -> bool {
    let is_wanted = || state.job(&alloc.job_key()).is_some_and(|job| !job.stop && job.group(&alloc.task_group).is_some());
    alloc.holds_resources() && (alloc.is_server_terminal() || !is_wanted())
}

/// Whether the allocation serves until a replacement with the same volumes has been fetched. Its job shares them either way.
fn keeps_its_volumes(state: &State, alloc: &Allocation) -> bool {
    let next = state.job(&alloc.job_key()).filter(|job| !job.stop).and_then(|job| job.group(&alloc.task_group));
    let [old, new] = [group_of(alloc), next].map(|group| group.map(|group| DataVolume::written(group, &alloc.name)));
    state.awaits_successor(alloc) && old == new
}

/// An allocation on a reachable node that `new` replaces and must not overlap with.
fn replaced<'a>(state: &'a State, new: &Allocation) -> Option<&'a Allocation> {
    let job = new.job.as_deref()?;
    let group = job.group(&new.task_group)?;
    let blocks = |old: &Allocation| {
        is_leaving(state, old)
            && state.node(&old.node_id).is_some_and(|node| !node.status.is_unreachable())
            && !group_of(old).is_some_and(|old_group| group.may_overlap_with(old_group, true))
    };
    // The node itself waits for its own ancestors.
    let ancestors = std::iter::successors(state.alloc(&new.previous_allocation), |later| state.alloc(&later.previous_allocation));
    let ancestor = ancestors.take(MAX_ANCESTORS).find(|old| old.node_id != new.node_id && blocks(old));
    if ancestor.is_some() || group.update_order() != UpdateOrder::StopFirst {
        return ancestor.map(|old| &**old);
    }
    // Nothing links the allocations of a job that was stopped and run again, or of a renamed group.
    let is_replaced = |old: &Allocation| {
        (old.name == new.name || job.group(&old.task_group).is_none())
            && old.create_index < new.create_index
            && old.id != new.previous_allocation
            && (old.node_id == new.node_id || !job.job_type.is_system())
    };
    let id = state.allocs_of_job(&new.job_key()).find(|old| is_replaced(old) && blocks(old))?.id.clone();
    state.alloc(&id).map(|old| &**old)
}
