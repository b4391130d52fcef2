//! Server-side encryption with a customer-provided key (SSE-C), the only kind that some stores offer.

use crate::error::S3Error;
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use floe_https::secret_file::{self, Readers};
use md5::{Digest, Md5};
use std::{fmt, path::Path};
use zeroize::Zeroizing;

const KEY_BYTES: usize = 32;
const MAX_FILE_BYTES: usize = 1024;

/// An AES-256 key, encoded for the SSE-C request headers. Never printed.
pub(crate) struct CustomerKey {
    pub(crate) base64: Zeroizing<String>,
    md5: String,
}

impl CustomerKey {
    /// Reads a file that holds the key as raw bytes or in base64.
    pub(crate) fn read(path: &Path) -> Result<Self, S3Error> {
        let invalid = |reason: String| S3Error::KeyFile { path: path.to_owned(), reason };
        let content = secret_file::read(path, Readers::Group, MAX_FILE_BYTES).map_err(|reason| invalid(reason.to_string()))?;
        let key =
            if content.len() == KEY_BYTES { content } else { Zeroizing::new(BASE64.decode(content.trim_ascii()).unwrap_or_default()) };
        if key.len() != KEY_BYTES {
            return Err(invalid("sse_customer_key_file must hold 32 bytes, raw or in base64: openssl rand -base64 32".to_owned()));
        }
        Ok(Self { base64: Zeroizing::new(BASE64.encode(key.as_slice())), md5: md5_base64(&key) })
    }

    pub(crate) fn headers(&self) -> [(&'static str, String); 3] {
        [
            ("x-amz-server-side-encryption-customer-algorithm", "AES256".to_owned()),
            ("x-amz-server-side-encryption-customer-key", self.base64.to_string()),
            ("x-amz-server-side-encryption-customer-key-md5", self.md5.clone()),
        ]
    }
}

impl fmt::Debug for CustomerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CustomerKey").finish_non_exhaustive()
    }
}

/// The base64-encoded MD5 digest of `bytes`, as used in S3 headers.
pub(crate) fn md5_base64(bytes: &[u8]) -> String {
    BASE64.encode(Md5::digest(bytes))
}
