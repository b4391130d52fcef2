//! Allocation file system access.

use super::{ApiClient, ApiError, RESPONSE_TIMEOUT, decode, escape};
use crate::node::{AllocFileInfo, LOG_TIMES_HEADER, LogPiece, TimedLogChunk};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_model::Timestamp;
use futures::{Stream, StreamExt, stream::BoxStream};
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

    /// Streams a task's log as batches of chunks, with their positions and times. Also returns whether the node applied the parameters
    /// `timestamps`, `tail_lines` and `since`, which older nodes ignore.
    ///
    /// # Errors
    /// If the agent is unreachable or rejects the request. Each batch may fail too.
    pub async fn log_frames(
        &self,
        alloc: &str,
        query: &[(&str, String)],
    ) -> Result<(bool, BoxStream<'static, Result<Vec<TimedLogChunk>, ApiError>>), ApiError> {
        let path = format!("/v1/client/fs/logs/{}", escape(alloc));
        let response = self.send(Method::GET, &path, query, None, None).await?;
        let has_times = response.headers().contains_key(LOG_TIMES_HEADER);
        let mut buffer = Vec::new();
        let batches = response.bytes_stream().map(move |bytes| {
            let batch = bytes.map_err(|e| e.to_string()).and_then(|bytes| {
                buffer.extend_from_slice(&bytes);
                take_log_frames(&mut buffer)
            });
            batch.map_err(|cause| ApiError::BadAnswer { path: path.clone(), cause })
        });
        Ok((has_times, batches.boxed()))
    }
}

/// Removes the complete JSON frames from `buffer`, and decodes those with data.
fn take_log_frames(buffer: &mut Vec<u8>) -> Result<Vec<TimedLogChunk>, String> {
    let mut frames = serde_json::Deserializer::from_slice(buffer).into_iter::<serde_json::Value>();
    let mut chunks = Vec::new();
    for frame in frames.by_ref() {
        let frame = match frame {
            Err(error) if error.is_eof() => break,
            frame => frame.map_err(|e| e.to_string())?,
        };
        let Some(data) = frame.get("Data").and_then(|data| data.as_str()) else { continue };
        let chunk = LogPiece {
            file: frame.get("File").and_then(|file| file.as_str()).ok_or("a frame has no File")?.to_owned(),
            offset: frame.get("Offset").and_then(|offset| offset.as_u64()).ok_or("a frame has no Offset")?,
            data: STANDARD.decode(data).map_err(|e| e.to_string())?.into(),
        };
        chunks.push(TimedLogChunk { chunk, time: frame.get("Time").and_then(|time| time.as_i64()).map(Timestamp) });
    }
    let used = frames.byte_offset();
    buffer.drain(..used);
    Ok(chunks)
}
