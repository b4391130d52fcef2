//! Sending the blobs of images and closures.

use super::{ApiClient, ApiError, Body, decode};
use crate::{
    route::{Endpoint, endpoint},
    types::{VolumeBackup, VolumeSelector},
    uploads::BlobStatus,
};
use floe_model::upload::Blob;
use reqwest::Method;
use std::time::Duration;

/// Covers the check of the whole blob after its last chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5 * 60);

impl ApiClient {
    /// Sends the chunk of a blob that starts at `offset`. Returns how much of the blob the server has then.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn send_chunk(&self, blob: &Blob, offset: u64, chunk: Vec<u8>, is_gzip: bool) -> Result<u64, ApiError> {
        let path = endpoint::PutUploadBlob(blob.digest.clone()).path();
        let query = [("size", blob.size.to_string()), ("offset", offset.to_string()), ("gzip", is_gzip.to_string())];
        let body = Body { content_type: "application/octet-stream", bytes: chunk.into() };
        let response = self.send(Method::PUT, &path, &query, Some(body), Some(CHUNK_TIMEOUT)).await?;
        Ok(decode::<BlobStatus>(&path, response).await?.value.offset)
    }

    /// Stores a blob that was sent as a dump of a volume. There is no deadline, because the server writes it to the backup repository.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn import_dump(&self, volume: &VolumeSelector, digest: &str) -> Result<VolumeBackup, ApiError> {
        let path = endpoint::ImportVolumeDump.path();
        let response = self.send(Method::PUT, &path, &[("digest", digest.to_owned())], Some(Body::json(&path, volume)?), None).await?;
        Ok(decode(&path, response).await?.value)
    }
}
