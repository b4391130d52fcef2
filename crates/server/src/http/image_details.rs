//! Reads what an image declares, from the uploads or through a node.

use super::{
    Ctx,
    reply::{Failure, Reply},
};
use crate::core::environment::Environment;
use axum::{body::to_bytes, http::StatusCode};
use floe_api::rpc::{ReadBlob, ReadRecords};
use floe_model::{
    Value,
    container::{compose::COMPOSE_ATTRIBUTE, image_details::ImageDetails},
    upload::UploadRef,
};

/// The largest manifest or configuration that is read.
const MAX_DOCUMENT_BYTES: usize = 8 << 20;

pub(super) async fn read(ctx: &Ctx) -> Result<Reply, Failure> {
    let (namespace, state) = (ctx.query.namespace(), ctx.current_state().await?);
    ctx.check_namespace(&namespace)?;
    let image = ctx.query.get("image").ok_or_else(|| Failure::bad("query parameter image: name an image"))?;
    let Some(reference) = UploadRef::image(image) else {
        let pools = state.namespace(&namespace).ok_or_else(|| Failure::not_found("namespace"))?;
        let named =
            state.nodes().filter(|node| Some(node.name.as_str()) == ctx.query.get("node") && pools.allows_pool(node.node_pool.as_str()));
        let node = named.min_by_key(|node| node.status.is_unreachable()).ok_or_else(|| Failure::not_found("node"))?;
        if !node.attributes.contains_key(COMPOSE_ATTRIBUTE) {
            return Err(Failure::bad(format!("node {} runs an older version: upgrade it", node.name)));
        }
        let records = ctx.agent.read_records(node, ReadRecords::Image(image.to_owned())).await.map_err(Failure::bad)?;
        return Reply::plain(&records.image.ok_or_else(|| Failure::not_found("image"))?);
    };
    let (pinned, upload) = floe_admission::pushed_image(reference, &namespace, &state).map_err(Failure::bad)?;
    let unavailable = |error: &dyn std::fmt::Display| Failure::text(StatusCode::SERVICE_UNAVAILABLE, format!("read {image}: {error}"));
    let uploads = ctx.server()?.uploads().map_err(|error| unavailable(&error))?;
    let document = async |digest: String| {
        let body =
            uploads.read(&ReadBlob { namespace: namespace.clone(), digest, offset: 0 }).await.map_err(|error| unavailable(&error))?;
        to_bytes(body, MAX_DOCUMENT_BYTES).await.map_err(|error| unavailable(&error))
    };
    let manifest: Value = serde_json::from_slice(&document(upload.digest.clone()).await?).map_err(Failure::bad)?;
    let config = upload.blobs.iter().find(|blob| manifest.pointer("/config/digest").is_some_and(|digest| *digest == blob.digest));
    let config = config.ok_or_else(|| Failure::bad(format!("{image} has no configuration")))?;
    Reply::plain(&ImageDetails::parse(pinned, &document(config.digest.clone()).await?).map_err(Failure::bad)?)
}
