//! Saving and restoring cluster snapshots.

use super::{ApiClient, ApiError, Body, decode};
use crate::{
    recovery::{RecoveryPlan, RecoveryRequest},
    route::{Endpoint, endpoint},
    types::SnapshotRestoreResponse,
};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use reqwest::Method;
use std::time::Duration;

const PATH: &str = "/v1/operator/snapshot";
/// Restore timeout. Every server has to replicate the snapshot through its log and then load it.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);

impl ApiClient {
    /// Streams a snapshot. The file has its own integrity check.
    ///
    /// # Errors
    /// If the agent is unreachable or rejects the request. Each chunk may fail too.
    pub async fn save_snapshot(&self) -> Result<impl Stream<Item = Result<Bytes, ApiError>> + use<>, ApiError> {
        let response = self.send(Method::GET, PATH, &[], None, None).await?;
        Ok(response.bytes_stream().map(|chunk| chunk.map_err(|e| ApiError::BadAnswer { path: PATH.to_owned(), cause: e.to_string() })))
    }

    /// Restores the cluster state from a snapshot. `force` allows a redacted snapshot, or one from another cluster, to replace jobs.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn restore_snapshot(&self, bytes: Vec<u8>, force: bool, revive_tokens: bool) -> Result<SnapshotRestoreResponse, ApiError> {
        let body = Body { content_type: "application/octet-stream", bytes: bytes.into() };
        let query = [("force", force.to_string()), ("revive_tokens", revive_tokens.to_string())];
        let response = self.send(Method::PUT, PATH, &query, Some(body), Some(RESTORE_TIMEOUT)).await?;
        Ok(decode(PATH, response).await?.value)
    }

    /// Recovers a lost cluster from the backup repository. There is no deadline, because the server downloads all uploads.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn recover(&self, request: &RecoveryRequest) -> Result<RecoveryPlan, ApiError> {
        let path = endpoint::Recover.path();
        let response = self.send(Method::PUT, &path, &[], Some(Body::json(&path, request)?), None).await?;
        Ok(decode(&path, response).await?.value)
    }
}
