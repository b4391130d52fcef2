//! The requests and responses of the routes for pushed images and Nix closures.

use floe_model::{
    JobId, Namespace, Timestamp,
    upload::{Blob, UploadKind},
    wire,
};

/// Maximum size of a blob's chunk, before and after compression.
pub const MAX_CHUNK_BYTES: usize = 8 << 20;

wire! {
    /// An image or closure in a list.
    pub struct UploadListStub {
        "Namespace" namespace: Namespace,
        "Kind" kind: UploadKind,
        "Digest" digest: String,
        "Name" name: String,
        "Tags" tags: Vec<String>,
        "Architecture" architecture: String,
        /// In bytes, including the blobs that it shares with others.
        "Size" size: u64,
        /// The jobs with a running or revertible version that uses it.
        "Jobs" jobs: Vec<JobId>,
        "PushTime" push_time: Timestamp,
        /// When garbage collection first found it unused.
        "UnusedSince" unused_since: Option<Timestamp>,
    }

    /// An image or closure to store.
    pub struct UploadRequest {
        "Kind" kind: UploadKind,
        /// The digest of the manifest, which is one of the blobs.
        "Digest" digest: String,
        "Name" name: String,
        "Tags" tags: Vec<String>,
        "Architecture" architecture: String,
        "Blobs" blobs: Vec<Blob>,
    }

    /// How far an upload is. If it is not stored and nothing is missing, the servers are still copying it.
    pub struct UploadStatus {
        "Stored" stored: bool,
        "Missing" missing: Vec<BlobStatus>,
    }

    /// How much of a blob a server has.
    pub struct BlobStatus {
        "Digest" digest: String,
        /// Where the next chunk must start.
        "Offset" offset: u64,
    }
}
