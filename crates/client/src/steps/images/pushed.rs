//! Gives the image cache access to the images that were pushed to an allocation's namespace.

use floe_images::{BlobChunks, BlobError, BlobReader, Digest, Source, Uploads};
use floe_model::{Allocation, upload::IMAGE_REGISTRY};
use floe_node::{link::Link, uploads::UploadReader};
use futures::future::BoxFuture;
use std::sync::Arc;

struct ServerBlobs(UploadReader);

impl BlobReader for ServerBlobs {
    fn read(&self, digest: Digest, offset: u64) -> BoxFuture<'_, Result<BlobChunks, BlobError>> {
        Box::pin(async move {
            self.0.read(&digest.to_string(), offset).await.map_err(|error| BlobError { message: error.message, is_fatal: error.is_fatal })
        })
    }
}

/// The source of a pushed image's blobs. `None` for any other image.
pub(in crate::steps) fn uploads_for(source: &Source, link: &Link, alloc: &Allocation) -> Option<Uploads> {
    let is_pushed = matches!(source, Source::Registry(reference) if reference.registry.eq_ignore_ascii_case(IMAGE_REGISTRY));
    is_pushed.then(|| Uploads {
        namespace: alloc.namespace.to_string(),
        reader: Arc::new(ServerBlobs(UploadReader::new(link.clone(), alloc.id.clone()))),
    })
}
