//! Asks the nodes for the files that would end with replaced tasks, and has them copied into a release's new volumes.
//! `floe_control::apps::image_files` decides. A copy changes no job, so it is safe whether or not the release then starts.

use crate::{
    core::Environment,
    http::{Ctx, page::run_blocking, reply::Failure},
};
use axum::http::StatusCode;
use floe_api::rpc::{AskVolume, VolumeAnswer};
use floe_control::apps::image_files::{Transfer, ending_allocs, is_guarded, review, review_replacement};
use floe_model::{
    AllocId, Allocation, NodeId,
    acl::Capability,
    image_files::{IMAGE_FILES_ATTRIBUTE, ImageFiles},
    release::Release,
};
use floe_state::State;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How long a node may take to respond to one request.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a silent node is asked. By then its agent has restarted, or the node counts as down.
const NODE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a request waits for a copy, which goes on afterwards.
const COPY_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The files that `release` takes along. Fails if it would lose any that the request's `leave` does not name.
pub(super) async fn check(ctx: &Ctx, state: &State, release: &Release) -> Result<Vec<Transfer>, Failure> {
    let found = find_all(ctx, run_blocking(|| ending_allocs(state, release))).await?;
    let leave: Vec<_> = ctx.query.all("leave").map(str::to_owned).collect();
    review(state, release, &found, &leave).map_err(|reason| Failure::text(StatusCode::UNPROCESSABLE_ENTITY, reason))
}

/// Fails if `change`, which replaces `allocs` outside a release, would lose files of an app that `leave` does not name.
pub(super) async fn check_replacement(
    ctx: &Ctx,
    state: &State,
    allocs: Vec<&Allocation>,
    leave: &[&str],
    change: &str,
) -> Result<(), Failure> {
    let found = find_all(ctx, allocs.into_iter().filter(|alloc| is_guarded(alloc)).collect()).await?;
    review_replacement(state, &found, leave, |namespace| ctx.check_capability(namespace, Capability::ReadJob).is_ok())
        .map_err(|reason| Failure::text(StatusCode::UNPROCESSABLE_ENTITY, format!("nothing was changed, because {change}:{reason}")))
}

async fn find_all(ctx: &Ctx, allocs: Vec<&Allocation>) -> Result<Vec<ImageFiles>, Failure> {
    let mut by_node = BTreeMap::<&NodeId, Vec<AllocId>>::new();
    for alloc in allocs {
        by_node.entry(&alloc.node_id).or_default().push(alloc.id.clone());
    }
    Ok(futures::future::try_join_all(by_node.into_iter().map(|(node, allocs)| find(ctx, node, allocs))).await?.concat())
}

/// The tasks of a node that is down are replaced with or without a release, and an older node cannot tell.
async fn find(ctx: &Ctx, id: &NodeId, allocs: Vec<AllocId>) -> Result<Vec<ImageFiles>, Failure> {
    let started = Instant::now();
    loop {
        let node = ctx.server()?.view().node(id).cloned();
        let Some(node) = node.filter(|node| !node.status.is_unreachable() && node.attributes.contains_key(IMAGE_FILES_ATTRIBUTE)) else {
            return Ok(Vec::new());
        };
        let reason = match timeout(CALL_TIMEOUT, ctx.agent.call_node(&node, AskVolume::FindImageFiles(allocs.clone()))).await {
            Ok(Ok(VolumeAnswer::ImageFiles(found))) => return Ok(found),
            Ok(Ok(VolumeAnswer::Refused(reason)) | Err(reason)) => reason,
            Ok(Ok(_)) => "invalid response".to_owned(),
            Err(_) => format!("no response within {} s", CALL_TIMEOUT.as_secs()),
        };
        if started.elapsed() >= NODE_TIMEOUT {
            let message = format!("ask node {} which files its tasks would lose: {reason}; nothing was changed, so try again", node.name);
            return Err(Failure::text(StatusCode::FAILED_DEPENDENCY, message));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn pending(transfers: &[Transfer]) -> impl Iterator<Item = &Transfer> {
    transfers.iter().filter(|transfer| transfer.files.kept_in.is_empty())
}

/// Says what [`copy`] does.
pub(super) fn warnings(transfers: &[Transfer]) -> Vec<String> {
    let describe = |Transfer { files, volume }: &Transfer| {
        format!("task {:?} restarts first, so that its files in {} are copied into {volume}", files.task, files.path)
    };
    pending(transfers).map(describe).collect()
}

/// Returns once the files are in their volumes.
pub(super) async fn copy(ctx: &Ctx, state: &State, transfers: &[Transfer]) -> Result<(), Failure> {
    for Transfer { files, volume } in pending(transfers) {
        let failed = |reason: &str| {
            let message = format!("copy the files in {} of task {:?} into {volume}: {reason}", files.path, files.task);
            Failure::text(StatusCode::FAILED_DEPENDENCY, message)
        };
        let node = state.node(&volume.node_id).ok_or_else(|| failed("its node is gone"))?;
        let mut wanted = files.clone();
        wanted.kept_in.clone_from(&volume.name);
        let answer = timeout(CALL_TIMEOUT, ctx.agent.call_node(node, AskVolume::KeepImageFiles(Box::new(wanted)))).await;
        // A timeout is no failure: the node may have begun without responding.
        if let Ok(Ok(VolumeAnswer::Refused(reason)) | Err(reason)) = answer {
            return Err(failed(&reason));
        }
        let is_copied = |found: &ImageFiles| (&found.task, &found.path, &found.kept_in) == (&files.task, &files.path, &volume.name);
        let started = Instant::now();
        while !find(ctx, &volume.node_id, vec![files.alloc.clone()]).await?.iter().any(is_copied) {
            if started.elapsed() >= COPY_TIMEOUT {
                return Err(failed(&format!("it has not ended: see floe alloc status {}, and repeat the command", files.alloc.short())));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}
