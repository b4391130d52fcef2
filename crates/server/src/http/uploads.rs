//! Pushed images and closures.

use super::{
    Ctx,
    page::{Key, Order, Row},
    reply::{Failure, Reply},
};
use crate::core::uploads::StoreError;
use floe_api::uploads::{BlobStatus, MAX_CHUNK_BYTES, UploadListStub, UploadRequest, UploadStatus};
use floe_model::{
    Namespace,
    acl::Capability,
    stage::STAGE_KEY,
    upload::{Blob, MAX_UPLOAD_BYTES, Upload, UploadKind},
};
use floe_state::{Command, State, Table, uploads::UploadChange};
use std::{collections::BTreeMap, io::Read, sync::Arc};

impl Row for UploadListStub {
    fn key(&self) -> Key<'_> {
        Key { created: 0, namespace: self.namespace.as_str(), id: &self.digest }
    }
}

pub(super) async fn list(ctx: &Ctx) -> Result<Reply, Failure> {
    let kind = ctx.query.get("kind").filter(|kind| !kind.is_empty());
    if kind.is_some_and(|kind| !UploadKind::NAMES.contains(&kind)) {
        return Err(Failure::bad("query parameter kind: use image or closure"));
    }
    let is_selected = |upload: &&Arc<Upload>| {
        ctx.selects_namespace(&upload.namespace)
            && ctx.matches_prefix(&upload.digest)
            && kind.is_none_or(|kind| upload.kind.as_str() == kind)
    };
    let rows = |state: &State| {
        if !state.uploads().any(|upload| is_selected(&upload)) {
            return Ok(Vec::new());
        }
        let mut users = super::page::run_blocking(|| state.upload_users());
        let stub = |upload: &Arc<Upload>| {
            let (size, jobs) = (upload.size(), users.remove(&upload.key()).into_iter().flatten().collect());
            let Upload { namespace, kind, digest, name, tags, architecture, push_time, unused_since, .. } = Upload::clone(upload);
            UploadListStub { namespace, kind, digest, name, tags, architecture, size, jobs, push_time, unused_since }
        };
        Ok(state.uploads().filter(is_selected).map(stub).collect())
    };
    ctx.list(&[Table::Uploads, Table::Jobs], Order::Id, rows, |_, stub| stub.clone()).await
}

pub(super) async fn architectures(ctx: &Ctx) -> Result<Reply, Failure> {
    let namespace = ctx.query.namespace();
    ctx.check_capability(&namespace, Capability::ListJobs).or_else(|_| ctx.check_capability(&namespace, Capability::SubmitJob))?;
    Reply::plain(&ctx.current_state().await?.architectures())
}

/// The namespace to upload to.
fn destination(ctx: &Ctx, state: &State) -> Result<Namespace, Failure> {
    let namespace = ctx.query.namespace();
    ctx.check_namespace(&namespace)?;
    state.namespace(&namespace).ok_or_else(|| Failure::bad(format!("namespace {:?} does not exist", namespace.as_str())))?;
    Ok(namespace)
}

fn failure(ctx: &Ctx, error: StoreError) -> Failure {
    let message = match (&error, &ctx.agent.server) {
        (StoreError::Full { .. } | StoreError::Io(_), Some(server)) => {
            let others = if server.rpc_addresses().len() > 2 { "; meanwhile, another server can take the upload (-address)" } else { "" };
            format!("server {}: {error}{others}", server.config().name)
        }
        _ => error.to_string(),
    };
    Failure::text(error.status(), message)
}

/// The blobs that a stage need not be sent. They are in a namespace where the caller could run them, so it learns nothing new.
fn reusable(ctx: &Ctx, state: &State, upload: &Upload) -> Vec<(Namespace, Blob)> {
    if state.namespace(&upload.namespace).is_none_or(|own| !own.meta.contains_key(STAGE_KEY)) {
        return Vec::new();
    }
    let mut wanted: BTreeMap<_, _> = upload.blobs.iter().map(|blob| (&blob.digest, blob)).collect();
    let mut found = Vec::new();
    for other in state.uploads().filter(|other| ctx.check_capability(&other.namespace, Capability::SubmitJob).is_ok()) {
        found.extend(other.blobs.iter().filter_map(|blob| wanted.remove(&blob.digest)).map(|blob| (other.namespace.clone(), blob.clone())));
    }
    found
}

pub(super) async fn put(ctx: &Ctx) -> Result<Reply, Failure> {
    let decoded = ctx.decode::<UploadRequest>()?;
    if let Some(field) = decoded.unknown.first() {
        return Err(Failure::bad(format!("unknown field {field}")));
    }
    let (UploadRequest { kind, digest, name, tags, architecture, mut blobs }, state) = (decoded.value, ctx.current_state().await?);
    if let Some(from) = ctx.query.get("from").map(Namespace::new) {
        ctx.check_capability(&from, Capability::SubmitJob)?;
        let original =
            state.upload(&from, &digest).ok_or_else(|| Failure::bad(format!("namespace {:?} has no upload {digest}", from.as_str())))?;
        blobs.clone_from(&original.blobs);
    }
    let namespace = destination(ctx, &state)?;
    let upload = Arc::new(Upload { namespace, kind, digest, name, tags, architecture, blobs, ..Upload::default() });
    upload.validate().map_err(Failure::bad)?;
    if let Some(mismatch) = state.architecture_mismatch(&upload) {
        return Err(Failure::bad(mismatch));
    }
    let uploads = ctx.server()?.uploads().map_err(|e| failure(ctx, e))?;
    let missing = uploads.begin(&upload, reusable(ctx, &state, &upload)).await.map_err(|e| failure(ctx, e))?;
    if !missing.is_empty() || !uploads.replicate(&upload).await.map_err(|e| failure(ctx, e))? {
        return Reply::plain(&UploadStatus { stored: false, missing });
    }
    let (index, _) = ctx.write(Command::Uploads(Box::new(UploadChange::Put(Upload::clone(&upload))))).await?;
    Reply::written(&UploadStatus { stored: true, missing }, index)
}

pub(super) async fn append(ctx: &Ctx, digest: String) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let namespace = destination(ctx, &server.view())?;
    let size = ctx.query.number("size").map_err(Failure::bad)?.filter(|size| *size <= MAX_UPLOAD_BYTES);
    let size = size.ok_or_else(|| Failure::bad(format!("query parameter size: give the blob's size, at most {MAX_UPLOAD_BYTES}")))?;
    let offset = ctx.query.number("offset").map_err(Failure::bad)?.unwrap_or(0);
    let (body, is_gzip) = (ctx.body.clone(), ctx.query.flag("gzip").map_err(Failure::bad)?);
    let chunk = tokio::task::spawn_blocking(move || if is_gzip { decompress(&body) } else { Ok(body.into()) });
    let (blob, chunk) = (Blob { digest, size }, chunk.await.map_err(Failure::bad)??);
    let uploads = server.uploads().map_err(|e| failure(ctx, e))?;
    let offset = uploads.append(&namespace, &blob, offset, chunk).await.map_err(|e| failure(ctx, e))?;
    Reply::plain(&BlobStatus { digest: blob.digest, offset })
}

fn decompress(body: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut chunk = Vec::new();
    let read = flate2::read::GzDecoder::new(body).take(MAX_CHUNK_BYTES as u64 + 1).read_to_end(&mut chunk);
    match read.map_err(|error| Failure::bad(format!("decompress the chunk: {error}")))? {
        ..=MAX_CHUNK_BYTES => Ok(chunk),
        _ => Err(Failure::bad(format!("the chunk has more than {MAX_CHUNK_BYTES} bytes after decompression"))),
    }
}

pub(super) async fn remove(ctx: &Ctx, digest: String) -> Result<Reply, Failure> {
    let (namespace, tag) = (ctx.query.namespace(), ctx.query.get("tag").filter(|tag| !tag.is_empty()).map(str::to_owned));
    ctx.check_namespace(&namespace)?;
    let (index, _) = ctx.write(Command::Uploads(Box::new(UploadChange::Remove { namespace, digest, tag }))).await?;
    Reply::written(&(), index)
}
