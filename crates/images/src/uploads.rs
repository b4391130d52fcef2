//! Reads pushed images from the cluster's servers, through a reader that the caller supplies.

use crate::{digest::Digest, error::ImageError};
use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use std::{fmt, io, sync::Arc};

/// The content of a blob, as it arrives.
pub type BlobChunks = BoxStream<'static, io::Result<Bytes>>;

/// Failure to open a blob.
#[derive(Clone, Debug)]
pub struct BlobError {
    /// The cause.
    pub message: String,
    /// Whether a retry would fail the same way.
    pub is_fatal: bool,
}

/// A source of the blobs of pushed images. Its content is verified like a registry's.
pub trait BlobReader: Send + Sync {
    /// Opens a blob, starting at byte `offset`.
    fn read(&self, digest: Digest, offset: u64) -> BoxFuture<'_, Result<BlobChunks, BlobError>>;
}

/// Access to the images that were pushed to one namespace.
#[derive(Clone)]
pub struct Uploads {
    /// The namespace. Cached images and layers are never shared with another.
    pub namespace: String,
    /// The source of the blobs.
    pub reader: Arc<dyn BlobReader>,
}

impl fmt::Debug for Uploads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Uploads").field("namespace", &self.namespace).finish_non_exhaustive()
    }
}

/// A pushed image that is being pulled.
pub(crate) struct PushedImage {
    pub(crate) name: String,
    pub(crate) reader: Arc<dyn BlobReader>,
    /// The namespace's secret scope; see [`crate::store::Store::scope`].
    pub(crate) scope: Digest,
}

impl PushedImage {
    /// An error after which a retry may succeed.
    pub(crate) fn failed(&self, reason: impl fmt::Display) -> ImageError {
        ImageError::Upload { image: self.name.clone(), reason: reason.to_string(), is_fatal: false }
    }

    /// The error for a blob with more than `max_bytes`.
    pub(crate) fn too_long(&self, digest: Digest, max_bytes: u64) -> ImageError {
        ImageError::Unusable { image: self.name.clone(), reason: format!("its blob {digest} has more than {max_bytes} bytes") }
    }

    /// Opens a blob at `offset`.
    pub(crate) async fn open(&self, digest: Digest, offset: u64) -> Result<BlobChunks, ImageError> {
        let opened = self.reader.read(digest, offset).await;
        opened.map_err(|BlobError { message, is_fatal }| ImageError::Upload { image: self.name.clone(), reason: message, is_fatal })
    }

    /// Reads and verifies a manifest or a configuration.
    pub(crate) async fn document(&self, digest: Digest, what: &str, max_bytes: usize) -> Result<Vec<u8>, ImageError> {
        let (mut chunks, mut content) = (self.open(digest, 0).await?, Vec::new());
        while let Some(chunk) = chunks.next().await {
            content.extend_from_slice(&chunk.map_err(|e| self.failed(e))?);
            if content.len() > max_bytes {
                return Err(self.too_long(digest, max_bytes as u64));
            }
        }
        let found = Digest::of(&content);
        if found == digest {
            return Ok(content);
        }
        Err(ImageError::Digest { image: self.name.clone(), what: what.to_owned(), found, expected: digest })
    }
}
