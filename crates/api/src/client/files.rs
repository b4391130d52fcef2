//! Allocation file system access.

use super::{ApiClient, ApiError, RESPONSE_TIMEOUT, decode, escape};
use crate::node::AllocFileInfo;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use reqwest::Method;

impl ApiClient {
    /// Lists a directory of an allocation.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn list_files(&self, alloc: &str, path: &str) -> Result<Vec<AllocFileInfo>, ApiError> {
        Ok(self.get(&format!("/v1/client/fs/ls/{}", escape(alloc)), &[("path", path.to_owned())]).await?.value)
    }

    /// Reads the metadata of a file or directory of an allocation.
    ///
    /// # Errors
    /// As [`ApiClient::get`].
    pub async fn file_info(&self, alloc: &str, path: &str) -> Result<AllocFileInfo, ApiError> {
        let url_path = format!("/v1/client/fs/stat/{}", escape(alloc));
        let response = self.send(Method::GET, &url_path, &[("path", path.to_owned())], None, Some(RESPONSE_TIMEOUT)).await?;
        Ok(decode(&url_path, response).await?.value)
    }

    /// Streams a file of an allocation, starting `offset` bytes from its start or end, and following it as it grows.
    ///
    /// # Errors
    /// If the agent is unreachable or rejects the request. Each chunk may fail too.
    pub async fn read_file(
        &self,
        alloc: &str,
        query: &[(&str, String)],
    ) -> Result<impl Stream<Item = Result<Bytes, ApiError>> + use<>, ApiError> {
        let path = format!("/v1/client/fs/stream/{}", escape(alloc));
        let mut query = query.to_vec();
        query.push(("plain", "true".to_owned()));
        let response = self.send(Method::GET, &path, &query, None, None).await?;
        Ok(response.bytes_stream().map(move |chunk| chunk.map_err(|e| ApiError::BadAnswer { path: path.clone(), cause: e.to_string() })))
    }
}
