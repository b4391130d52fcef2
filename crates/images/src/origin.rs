//! The two sources of layer downloads: a registry, and the cluster's servers.

use crate::{
    digest::Digest,
    error::ImageError,
    manifest::Blob,
    registry::{BlobStream, Repository},
    uploads::{BlobChunks, PushedImage},
};
use bytes::Bytes;
use futures::StreamExt;
use std::sync::Arc;

/// Where an image's layers are downloaded from.
#[derive(Clone)]
pub(crate) enum Origin {
    Registry(Arc<Repository>),
    Servers(Arc<PushedImage>),
}

/// A layer's content, as it arrives.
pub(crate) enum Download<'a> {
    Registry(&'a Repository, Box<BlobStream>),
    Servers(&'a PushedImage, BlobChunks),
}

impl Origin {
    /// The scope of the image's cached layers and downloads. Those from registries have none, and are shared by all jobs.
    pub(crate) fn scope(&self) -> Option<Digest> {
        match self {
            Self::Registry(_) => None,
            Self::Servers(image) => Some(image.scope),
        }
    }

    /// The name of a blob's file in the store.
    pub(crate) fn file_id(&self, blob: &Blob) -> Digest {
        self.scope().map_or(blob.digest, |scope| Digest::of(format!("{scope} blob {}", blob.digest).as_bytes()))
    }

    pub(crate) fn image(&self) -> String {
        match self {
            Self::Registry(repository) => repository.image(),
            Self::Servers(image) => image.name.clone(),
        }
    }

    /// Requests a layer from `offset` on.
    pub(crate) async fn layer(&self, blob: &Blob, offset: u64) -> Result<Download<'_>, ImageError> {
        Ok(match self {
            Self::Registry(repository) => Download::Registry(repository, Box::new(repository.layer(blob, offset).await?)),
            Self::Servers(image) => Download::Servers(image, image.open(blob.digest, offset).await?),
        })
    }

    /// The error for a layer that ended early.
    pub(crate) fn truncated(&self, blob: &Blob) -> ImageError {
        match self {
            Self::Registry(repository) => repository.truncated(blob),
            Self::Servers(image) => image.failed(format!("layer {} ended before all {} bytes were received", blob.digest, blob.size)),
        }
    }

    /// The error for a layer that exceeds its declared size.
    pub(crate) fn too_long(&self, blob: &Blob) -> ImageError {
        match self {
            Self::Registry(repository) => repository.too_long(blob),
            Self::Servers(image) => image.too_long(blob.digest, blob.size),
        }
    }
}

impl Download<'_> {
    /// Whether the content starts at the requested offset. A registry may send the whole layer instead.
    pub(crate) fn is_resumed(&self) -> bool {
        match self {
            Self::Registry(_, stream) => stream.is_resumed,
            Self::Servers(..) => true,
        }
    }

    pub(crate) async fn next_chunk(&mut self) -> Result<Option<Bytes>, ImageError> {
        match self {
            Self::Registry(repository, stream) => repository.next_chunk(stream).await,
            Self::Servers(image, chunks) => chunks.next().await.transpose().map_err(|e| image.failed(e)),
        }
    }
}
