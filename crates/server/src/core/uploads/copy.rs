//! Copies blobs between servers.

use super::{StoreError, Uploads, files::file_name};
use axum::{body::Body, http::StatusCode};
use floe_api::rpc::{self, ReadBlob};
use floe_consensus::{Member, Server};
use floe_model::{
    Namespace,
    upload::{Blob, Upload},
};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, FuturesUnordered},
};
use hyper::{Response, body::Incoming};
use serde::Serialize;
use std::{
    io,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::timeout;

/// How long a request to copy waits for the result. The copy continues afterwards.
const COPY_WAIT: Duration = Duration::from_secs(10);
/// How long a server may take to start a response, or to send the next part.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
const CONCURRENT_BLOBS: usize = 4;
const WRITE_BYTES: usize = 4 << 20;
const MAX_MESSAGE_BYTES: usize = 4 << 10;

impl Uploads {
    fn other_members(&self) -> Vec<Member> {
        self.consensus.members().into_iter().filter(|member| member.id != *self.consensus.id()).collect()
    }

    /// Returns a successful response, or else the status, if there is one, and a message that names the server.
    async fn call(
        &self,
        to: &Member,
        path: &str,
        body: &impl Serialize,
        wait: Duration,
    ) -> Result<Response<Incoming>, (Option<StatusCode>, String)> {
        let failed = |status, cause: &dyn std::fmt::Display| (status, format!("server {}: {cause}", to.address.name));
        let (server, body) = (Server { id: to.id.clone(), address: to.address.clone() }, floe_model::msgpack::to_vec(body));
        let response = self.peers.post(&server, path, &[], body.map_err(|e| failed(None, &e))?.into(), wait).await;
        let response = response.map_err(|e| failed(None, &floe_errors::chain(&e)))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let message = floe_rpc::read_body(response.into_body(), MAX_MESSAGE_BYTES, RESPONSE_TIMEOUT).await.map_err(|e| failed(None, &e))?;
        Err(failed(Some(status), &String::from_utf8_lossy(&message)))
    }

    /// Has the other servers copy an upload that this one has. Returns whether a majority has it yet.
    pub(crate) async fn replicate(&self, upload: &Upload) -> Result<bool, StoreError> {
        let needed = self.consensus.members().iter().filter(|member| member.is_voter).count() / 2 + 1;
        let others = self.other_members();
        let ask = async |member: &Member| {
            let response = self.call(member, rpc::COPY_UPLOAD, upload, COPY_WAIT + RESPONSE_TIMEOUT).await.map_err(|(_, cause)| cause)?;
            Ok::<_, String>(response.status() == StatusCode::OK)
        };
        let mut responses = FuturesUnordered::new();
        others.iter().for_each(|member| responses.push(ask(member)));
        let (mut copies, mut failures) = (1, Vec::new());
        while copies < needed {
            match responses.next().await {
                Some(Ok(is_complete)) => copies += usize::from(is_complete),
                Some(Err(cause)) => failures.push(cause),
                None if others.len() + 1 - failures.len() >= needed => return Ok(false),
                None => return Err(StoreError::NotCopied(format!("{needed} servers must store the upload; {}", failures.join("; ")))),
            }
        }
        Ok(true)
    }

    /// Copies an upload in the background. Returns whether that finished within [`COPY_WAIT`].
    pub(crate) async fn start_copy(self: &Arc<Self>, upload: Arc<Upload>) -> Result<bool, StoreError> {
        let this = self.clone();
        let copy = tokio::spawn(async move {
            this.begin(&upload, Vec::new()).await?;
            this.copy(&upload).await
        });
        let Ok(finished) = timeout(COPY_WAIT, copy).await else { return Ok(false) };
        finished.map_err(io::Error::other)?.map(|()| true)
    }

    /// Copies the blobs of an upload that this server lacks.
    pub(super) async fn copy(self: &Arc<Self>, upload: &Arc<Upload>) -> Result<(), StoreError> {
        let listed = upload.clone();
        let missing = self.on_disk(move |this| this.missing(&listed)).await?;
        let blobs = upload.blobs.iter().filter(|blob| missing.iter().any(|status| status.digest == blob.digest));
        let copies: Vec<_> = blobs.map(|blob| self.copy_blob(&upload.namespace, blob)).collect();
        stream::iter(copies).buffer_unordered(CONCURRENT_BLOBS).try_collect().await
    }

    async fn copy_blob(self: &Arc<Self>, namespace: &Namespace, blob: &Blob) -> Result<(), StoreError> {
        let mutex = {
            let mut copying = self.copying.lock();
            copying.retain(|_, mutex| mutex.strong_count() > 0);
            let entry = copying.entry(file_name(namespace, &blob.digest)?).or_default();
            let mutex = Weak::upgrade(entry).unwrap_or_default();
            *entry = Arc::downgrade(&mutex);
            mutex
        };
        let _guard = mutex.lock().await;
        let (mut failures, mut sources) = (Vec::new(), self.other_members().into_iter());
        loop {
            let (owner, wanted) = (namespace.clone(), blob.clone());
            let Some(offset) = self.on_disk(move |this| this.files.resume_at(&owner, &wanted)).await? else { return Ok(()) };
            let Some(source) = sources.next() else { return Err(no_copy(&failures)) };
            let request = ReadBlob { namespace: namespace.clone(), digest: blob.digest.clone(), offset };
            let Some(body) = self.read_from(&source, &request, &mut failures).await else { continue };
            match self.write(&request, blob, body).await {
                Err(error @ (StoreError::Full { .. } | StoreError::Io(_))) => return Err(error),
                Err(error) => failures.push(format!("server {}: {error}", source.address.name)),
                Ok(()) => {}
            }
        }
    }

    async fn write(self: &Arc<Self>, request: &ReadBlob, blob: &Blob, body: Body) -> Result<(), StoreError> {
        let (mut chunks, mut buffer, mut offset) = (body.into_data_stream(), Vec::new(), request.offset);
        let interrupted = |cause: &dyn std::fmt::Display| StoreError::Unavailable(format!("the transfer was interrupted: {cause}"));
        loop {
            let chunk = timeout(RESPONSE_TIMEOUT, chunks.try_next()).await.map_err(|e| interrupted(&e))?.map_err(|e| interrupted(&e))?;
            buffer.extend_from_slice(chunk.as_deref().unwrap_or_default());
            if chunk.is_some() && buffer.len() < WRITE_BYTES {
                continue;
            }
            let end = offset + buffer.len() as u64;
            offset = self.append(&request.namespace, blob, offset, std::mem::take(&mut buffer)).await?;
            if offset == blob.size {
                return Ok(());
            } else if offset != end || chunk.is_none() {
                return Err(interrupted(&"the blob is incomplete"));
            }
        }
    }

    /// Opens a blob on another server. Any failure but the blob's absence is added to `failures`.
    async fn read_from(&self, source: &Member, request: &ReadBlob, failures: &mut Vec<String>) -> Option<Body> {
        let response = self.call(source, rpc::BLOB_HERE, request, RESPONSE_TIMEOUT).await;
        let record = |(status, cause)| failures.extend((status != Some(StatusCode::NOT_FOUND)).then_some(cause));
        response.map_err(record).ok().map(|response| Body::new(response.into_body()))
    }

    /// Streams a blob from this server, or else from the first other one that has it.
    pub(crate) async fn read(self: &Arc<Self>, request: &ReadBlob) -> Result<Body, StoreError> {
        if let Some(body) = self.read_local(request).await? {
            return Ok(body);
        }
        let mut failures = Vec::new();
        for source in self.other_members() {
            if let Some(body) = self.read_from(&source, request, &mut failures).await {
                return Ok(body);
            }
        }
        Err(no_copy(&failures))
    }
}

fn no_copy(failures: &[String]) -> StoreError {
    StoreError::Unavailable(match failures {
        [] => "no server has its content; send it again with floe deploy or floe image push".to_owned(),
        _ => format!("no reachable server has its content; {}", failures.join("; ")),
    })
}
