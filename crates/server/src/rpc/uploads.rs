//! Serves the blobs of uploads to nodes and other servers.

use super::{Failure, RpcCtx, decode, nodes::authorize_node};
use crate::core::uploads::StoreError;
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::State as Shared,
    http::StatusCode,
};
use floe_api::rpc::{FetchBlob, ReadBlob};
use floe_model::upload::{Upload, references};
use floe_rpc::Caller;
use std::sync::Arc;

fn failure(error: StoreError) -> Failure {
    (error.status(), error.to_string())
}

/// Streams a blob to a node, if the job of one of its allocations uses it.
pub(super) async fn fetch(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Body, Failure> {
    let FetchBlob { node_id, alloc, digest, offset } = decode(&body)?;
    authorize_node(&caller, &node_id)?;
    let view = ctx.server.view();
    // The node may have learned of the allocation from a server that is further ahead.
    let alloc = view.alloc(&alloc).ok_or_else(|| (StatusCode::CONFLICT, format!("allocation {alloc} is not known here")))?;
    let digests = alloc.job.iter().flat_map(|job| references(job)).filter_map(|reference| reference.digest);
    let is_used =
        digests.filter_map(|used| view.upload(&alloc.namespace, used)).flat_map(|upload| &upload.blobs).any(|blob| blob.digest == digest);
    if alloc.node_id != node_id || !is_used {
        let message = format!("{digest} is not part of an upload that this job uses; send it again with floe deploy or floe image push");
        return Err((StatusCode::FORBIDDEN, message));
    }
    let request = ReadBlob { namespace: alloc.namespace.clone(), digest, offset };
    ctx.server.uploads().map_err(failure)?.read(&request).await.map_err(failure)
}

pub(super) async fn read_local(Shared(ctx): Shared<RpcCtx>, body: Bytes) -> Result<Body, Failure> {
    let found = ctx.server.uploads().map_err(failure)?.read_local(&decode(&body)?).await.map_err(failure)?;
    found.ok_or_else(|| (StatusCode::NOT_FOUND, "no such blob".to_owned()))
}

/// Responds with 200 once this server has all blobs, and with 202 while it copies them.
pub(super) async fn copy(Shared(ctx): Shared<RpcCtx>, body: Bytes) -> Result<StatusCode, Failure> {
    let upload: Upload = decode(&body)?;
    let is_complete = ctx.server.uploads().map_err(failure)?.start_copy(Arc::new(upload)).await.map_err(failure)?;
    Ok(if is_complete { StatusCode::OK } else { StatusCode::ACCEPTED })
}
