//! The request that the agent sends to the helper, and the helper's result.

use floe_model::StringMap;
use serde::{Deserialize, Serialize};
use std::{io, time::Duration};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Maximum size of an encoded request, in bytes. It fits in a pipe buffer, so the write never blocks.
pub const MAX_REQUEST_BYTES: usize = 60 << 10;

/// The artifacts for the helper to fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// Size and time limits.
    pub limits: Limits,
    /// Host directories that files may be copied from. The helper sees them under [`crate::SHARED_DIR`].
    pub folders: Vec<String>,
    /// The artifacts, fetched in this order.
    pub artifacts: Vec<Artifact>,
}

/// Limits that apply to each artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Timeout of an HTTP download, including unpacking.
    pub http_read_timeout: Duration,
    /// Timeout of an S3 download, including unpacking.
    pub s3_timeout: Duration,
    /// Timeout of a git clone.
    pub git_timeout: Duration,
    /// Maximum download size, in bytes.
    pub http_max_size: u64,
    /// Maximum number of files in an archive.
    pub decompression_file_count_limit: u64,
    /// Maximum unpacked size of an archive, in bytes.
    pub decompression_size_limit: u64,
}

impl Default for Limits {
    fn default() -> Self {
        let (timeout, max_bytes) = (Duration::from_secs(30 * 60), 100_000_000_000);
        Self {
            http_read_timeout: timeout,
            s3_timeout: timeout,
            git_timeout: timeout,
            http_max_size: max_bytes,
            decompression_file_count_limit: 4096,
            decompression_size_limit: max_bytes,
        }
    }
}

/// An artifact to fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Artifact {
    /// The artifact's number, used as its file name in the helper's output directory.
    pub number: usize,
    /// The source URL.
    pub source: String,
    /// Options in addition to those in the source URL.
    pub options: StringMap,
    /// HTTP request headers.
    pub headers: StringMap,
    /// The `mode` of the job's `artifact` block: whether the result is a file or a directory.
    pub shape: FetchMode,
}

/// The `mode` of a job's `artifact` block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchMode {
    /// A directory. A single file is placed inside it.
    #[default]
    Any,
    /// A single file.
    File,
    /// A directory, from an archive or a repository.
    Folder,
}

/// The result of a [`FetchRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The numbers of the fetched artifacts.
    pub fetched: Vec<usize>,
    /// The number of the artifact that failed, and the error. Later artifacts were not attempted.
    pub failure: Option<(usize, String)>,
}

impl Outcome {
    /// Parses the helper's output; `None` if it is invalid.
    pub fn read(text: &str) -> Option<Outcome> {
        serde_json::from_str(text).ok()
    }
}

impl FetchRequest {
    /// Encodes the request for the pipe; `None` if it exceeds [`MAX_REQUEST_BYTES`].
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        let json = serde_json::to_vec(self).ok()?;
        let length = u32::try_from(json.len()).ok()?.to_le_bytes();
        Some([&length[..], &json].concat()).filter(|bytes| bytes.len() <= MAX_REQUEST_BYTES)
    }

    pub(crate) async fn read(pipe: &mut (impl AsyncRead + Unpin)) -> io::Result<FetchRequest> {
        let length = usize::try_from(pipe.read_u32_le().await?).ok().filter(|n| *n <= MAX_REQUEST_BYTES);
        let mut json = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
        pipe.read_exact(&mut json).await?;
        Ok(serde_json::from_slice(&json)?)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn requests_round_trip_up_to_the_size_limit() {
        let request_of = |bytes: usize| FetchRequest { folders: vec!["x".repeat(bytes)], ..FetchRequest::default() };
        let empty = request_of(0).to_bytes().unwrap().len();
        let largest = request_of(MAX_REQUEST_BYTES - empty);
        let bytes = largest.to_bytes().unwrap();
        assert_eq!(bytes.len(), MAX_REQUEST_BYTES);
        assert_eq!(FetchRequest::read(&mut bytes.as_slice()).await.unwrap(), largest);
        assert_eq!(request_of(MAX_REQUEST_BYTES - empty + 1).to_bytes(), None);
        assert!(FetchRequest::read(&mut &u32::MAX.to_le_bytes()[..]).await.is_err());
    }
}
