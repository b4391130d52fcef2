//! Reads the blobs of pushed images and closures from the servers.

use crate::link::{Link, LinkError};
use bytes::Bytes;
use floe_api::rpc::{self, FetchBlob};
use floe_model::AllocId;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use http_body_util::BodyExt;
use hyper::{StatusCode, body::Incoming};
use std::{io, time::Duration};

/// How often a request is tried, each time with the next server, and how often an interrupted response is resumed.
const ATTEMPTS: u32 = 6;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a server may send nothing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a blob cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ReadError {
    /// The cause, for the task's events.
    pub message: String,
    /// Whether trying again cannot help.
    pub is_fatal: bool,
}

/// Reads the blobs of the uploads that one allocation's job refers to.
#[derive(Clone)]
pub struct UploadReader {
    link: Link,
    alloc: AllocId,
}

impl UploadReader {
    /// Creates a reader for an allocation on this node.
    pub fn new(link: Link, alloc: AllocId) -> Self {
        Self { link, alloc }
    }

    /// Streams a blob from `offset` on. If the server fails meanwhile, another one continues. The caller verifies the digest.
    ///
    /// # Errors
    /// If no server has the blob, or the job does not refer to it.
    pub async fn read(&self, digest: &str, offset: u64) -> Result<BoxStream<'static, io::Result<Bytes>>, ReadError> {
        let request = FetchBlob { node_id: self.link.node_id().clone(), alloc: self.alloc.clone(), digest: digest.to_owned(), offset };
        let body = open(&self.link, &request).await?;
        Ok(stream::try_unfold((self.link.clone(), request, body), next_chunk).boxed())
    }
}

type Download = (Link, FetchBlob, Incoming);

async fn next_chunk((link, mut request, mut body): Download) -> io::Result<Option<(Bytes, Download)>> {
    let mut cause = String::new();
    for _ in 0..ATTEMPTS {
        cause = match tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await {
            Ok(None) => return Ok(None),
            Ok(Some(Ok(frame))) => {
                let chunk = frame.into_data().unwrap_or_default();
                request.offset += chunk.len() as u64;
                return Ok(Some((chunk, (link, request, body))));
            }
            Ok(Some(Err(error))) => floe_errors::chain(&error),
            Err(_) => "the server stopped sending".to_owned(),
        };
        body = open(&link, &request).await.map_err(io::Error::other)?;
    }
    Err(io::Error::other(format!("read {} from the servers: {cause}", request.digest)))
}

async fn open(link: &Link, request: &FetchBlob) -> Result<Incoming, ReadError> {
    let is_fatal = |error: &LinkError| matches!(error, LinkError::Refused { status: StatusCode::FORBIDDEN, .. });
    let pause = |error: &LinkError, attempts| (!is_fatal(error) && attempts < ATTEMPTS).then(|| tokio::time::sleep(RETRY_DELAY));
    match floe_errors::retry(|| link.post("read an upload", rpc::BLOB, request), pause).await {
        Ok((_, response)) => Ok(response.into_body()),
        Err(error) => Err(ReadError { message: error.to_string(), is_fatal: is_fatal(&error) }),
    }
}
