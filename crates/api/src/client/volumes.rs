//! Host volumes.

use super::{ApiClient, ApiError, Body, Method, RESPONSE_TIMEOUT, Rows, decode, escape};
use crate::types::{HostVolumeDetails, HostVolumeRequest, HostVolumeResponse, HostVolumeStub};
use floe_model::{HostVolume, host_volume::VolumeClaim};
use std::time::Duration;

/// Additional response time allowed while a node creates or deletes a volume.
const NODE_TIMEOUT: Duration = Duration::from_secs(90);

impl ApiClient {
    /// Lists created and registered host volumes.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn host_volumes(&self, rows: Rows<'_>, extra: &[(&str, &str)]) -> Result<Vec<HostVolumeStub>, ApiError> {
        let mut query = rows.query(extra);
        query.push(("type", "host".to_owned()));
        Ok(self.get("/v1/volumes", &query).await?.value)
    }

    /// Reads a host volume.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn host_volume(&self, id: &str) -> Result<HostVolumeDetails, ApiError> {
        Ok(self.get(&format!("/v1/volume/host/{}", escape(id)), &[]).await?.value)
    }

    /// Creates a volume, or registers it if `verb` is `register`.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn put_host_volume(&self, verb: &str, volume: HostVolume) -> Result<HostVolumeResponse, ApiError> {
        let path = format!("/v1/volume/host/{verb}");
        let body = Body::json(&path, &HostVolumeRequest { volume: Some(volume), ..HostVolumeRequest::default() })?;
        let response = self.send(Method::PUT, &path, &[], Some(body), Some(RESPONSE_TIMEOUT + NODE_TIMEOUT)).await?;
        Ok(decode(&path, response).await?.value)
    }

    /// Deletes a volume and its data. With `force`, the volume is removed even if its node cannot delete it.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn delete_host_volume(&self, id: &str, force: bool) -> Result<(), ApiError> {
        let path = format!("/v1/volume/host/{}", escape(id));
        let query = [("force", force.to_string())];
        self.send(Method::DELETE, &path, &query, None, Some(RESPONSE_TIMEOUT + NODE_TIMEOUT)).await.map(drop)
    }

    /// Lists the claims that tie allocations to sticky volumes.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn volume_claims(&self, rows: Rows<'_>, extra: &[(&str, &str)]) -> Result<Vec<VolumeClaim>, ApiError> {
        Ok(self.get("/v1/volumes/claims", &rows.query(extra)).await?.value)
    }

    /// Deletes a volume claim.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn delete_volume_claim(&self, id: &str) -> Result<(), ApiError> {
        self.send(Method::DELETE, &format!("/v1/volumes/claim/{}", escape(id)), &[], None, Some(RESPONSE_TIMEOUT)).await.map(drop)
    }
}
