//! Image errors, worded for the job's submitter.

use crate::{
    config::BadConfig, digest::Digest, layer::BadPath, limits::MAX_ENTRIES, limits::MAX_UNPACKED_BYTES, manifest::BadManifest,
    reference::BadReference,
};
use std::{io, path::PathBuf, time::Duration};

/// Failure to obtain an image.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The image reference is invalid.
    #[error(transparent)]
    Name(#[from] BadReference),
    /// The image does not exist, or is hidden from anonymous clients.
    #[error("image {image} does not exist in {location}, or needs credentials: check its name and tag, or give auth")]
    NotFound {
        /// The image.
        image: String,
        /// The registry or path that was searched.
        location: String,
    },
    /// The credentials were rejected.
    #[error("{location} refuses image {image} (status {status}): check the credentials in auth or in client.images.registry")]
    Denied {
        /// The image.
        image: String,
        /// The server that rejected them.
        location: String,
        /// The HTTP status.
        status: u16,
    },
    /// The registry's pull rate limit was exceeded.
    #[error(
        "registry {location} rate-limits pulls of image {image} (status 429): log in (auth, or client.images.registry) or use a mirror"
    )]
    RateLimited {
        /// The image.
        image: String,
        /// The registry.
        location: String,
    },
    /// Wraps another error, adding the registry's error message.
    #[error("{0}; registry message: {1}")]
    Explained(Box<ImageError>, String),
    /// The registry cannot be reached.
    #[error("registry {location} cannot be reached for image {image}: {reason}")]
    Unreachable {
        /// The image.
        image: String,
        /// The registry.
        location: String,
        /// The cause.
        reason: String,
    },
    /// The registry returned an invalid or unexpected response.
    #[error("registry {location} returned an invalid response for image {image}: {reason}")]
    InvalidResponse {
        /// The image.
        image: String,
        /// The registry.
        location: String,
        /// The problem with the response.
        reason: String,
    },
    /// A pushed image cannot be read from the servers.
    #[error("read image {image} from the servers: {reason}")]
    Upload {
        /// The image.
        image: String,
        /// The cause.
        reason: String,
        /// Whether a retry would fail the same way.
        is_fatal: bool,
    },
    /// Downloaded content does not match its digest.
    #[error(
        "{what} of image {image} has the digest {found}, but {expected} was expected: it was modified in transit or in the registry; push it \
         again"
    )]
    Digest {
        /// The image.
        image: String,
        /// The affected part of the image.
        what: String,
        /// The digest of the received content.
        found: Digest,
        /// The expected digest.
        expected: Digest,
    },
    /// This node cannot run the image.
    #[error("image {image} cannot be run: {reason}")]
    Unusable {
        /// The image.
        image: String,
        /// The reason.
        reason: String,
    },
    /// A layer is malformed or malicious.
    #[error("layer {layer} of image {image} was refused: {reason}")]
    BadLayer {
        /// The image.
        image: String,
        /// The layer's digest.
        layer: Digest,
        /// The reason.
        reason: String,
    },
    /// A local image is outside the allowed directories.
    #[error("image {image}: {path} is not in an allowed image directory: add one to client.images.sources")]
    PathNotAllowed {
        /// The image.
        image: String,
        /// The image's directory or file.
        path: PathBuf,
    },
    /// A local I/O operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation.
        what: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The pull timed out.
    #[error("pulling image {image} timed out after {} s: raise image_pull_timeout; the next attempt resumes the download", after.as_secs())]
    Timeout {
        /// The image.
        image: String,
        /// The timeout.
        after: Duration,
    },
    /// The pull was cancelled because no caller is waiting for it.
    #[error("the pull of image {image} was cancelled")]
    Cancelled {
        /// The image.
        image: String,
    },
    /// A shared pull of the same image failed.
    #[error("{0}")]
    Shared(std::sync::Arc<ImageError>),
}

impl ImageError {
    /// The underlying error, without the `Shared` and `Explained` wrappers.
    pub fn inner(&self) -> &ImageError {
        match self {
            ImageError::Shared(error) => error.inner(),
            ImageError::Explained(error, _) => error.inner(),
            error => error,
        }
    }

    /// Whether a retry would fail the same way.
    pub fn is_fatal(&self) -> bool {
        match self {
            ImageError::Shared(error) => error.is_fatal(),
            ImageError::Explained(error, _) => error.is_fatal(),
            ImageError::Upload { is_fatal, .. } => *is_fatal,
            ImageError::Name(_)
            | ImageError::NotFound { .. }
            | ImageError::Denied { .. }
            | ImageError::Unusable { .. }
            | ImageError::BadLayer { .. }
            | ImageError::PathNotAllowed { .. } => true,
            ImageError::Unreachable { .. }
            | ImageError::RateLimited { .. }
            | ImageError::InvalidResponse { .. }
            | ImageError::Digest { .. }
            | ImageError::Io { .. }
            | ImageError::Timeout { .. }
            | ImageError::Cancelled { .. } => false,
        }
    }
}

/// Failure to unpack a layer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LayerError {
    #[error("{0}")]
    Path(#[from] BadPath),
    #[error("{0}")]
    Invalid(String),
    #[error("it has more than {MAX_ENTRIES} entries")]
    TooManyEntries,
    #[error("the unpacked image has more than {MAX_UNPACKED_BYTES} bytes: possible decompression bomb")]
    Bomb,
    #[error("it is damaged: {0}")]
    Corrupt(io::Error),
    #[error("it was cancelled")]
    Cancelled,
    #[error("received {found} instead of {expected}")]
    Digest { found: Digest, expected: Digest },
    #[error("{what}: {source}")]
    Io {
        what: String,
        #[source]
        source: io::Error,
    },
}

impl LayerError {
    pub(crate) fn io(what: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self::Io { what: what.into(), source: source.into() }
    }

    /// Converts to an [`ImageError`] for the given image and layer.
    pub(crate) fn into_image_error(self, image: &str, layer: Digest) -> ImageError {
        let image = image.to_owned();
        match self {
            Self::Io { what, source } => ImageError::Io { what: format!("unpack image {image}: {what}"), source },
            Self::Cancelled => ImageError::Cancelled { image },
            Self::Digest { found, expected } => ImageError::Digest { image, what: format!("layer {layer}"), found, expected },
            other => ImageError::BadLayer { image, layer, reason: other.to_string() },
        }
    }
}

/// Constructors for unusable manifests and configurations.
impl ImageError {
    pub(crate) fn manifest(image: &str, error: &BadManifest) -> Self {
        Self::Unusable { image: image.to_owned(), reason: error.to_string() }
    }

    pub(crate) fn config(image: &str, error: &BadConfig) -> Self {
        Self::Unusable { image: image.to_owned(), reason: error.to_string() }
    }
}
