//! The content of an upload, which is read one part at a time.

use crate::error::Reason;
use bytes::Bytes;
use sha2::{Digest, Sha256};
use std::io::{Cursor, Read};

/// What an object is to contain.
pub struct Content {
    /// The size in bytes.
    pub size: u64,
    /// The digest. An upload fails before its last part if the reader's bytes have another.
    pub sha256: [u8; 32],
    /// The bytes. It may block.
    pub reader: Box<dyn Read + Send>,
}

impl From<Bytes> for Content {
    fn from(bytes: Bytes) -> Self {
        Self { size: bytes.len() as u64, sha256: Sha256::digest(&bytes).into(), reader: Box::new(Cursor::new(bytes)) }
    }
}

/// The unread rest of a [`Content`].
pub(crate) struct Parts {
    rest: Content,
    read: Sha256,
}

impl Parts {
    pub(crate) fn new(content: Content) -> Self {
        Self { rest: content, read: Sha256::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.size == 0
    }

    /// Splits off up to `max_bytes`, on a blocking thread.
    pub(crate) async fn split(mut self, max_bytes: usize) -> Result<(Bytes, Self), Reason> {
        let read = move || {
            let mut part = vec![0; max_bytes.min(usize::try_from(self.rest.size).unwrap_or(usize::MAX))];
            self.rest.reader.read_exact(&mut part).map_err(|error| Reason::Request(format!("read the content: {error}")))?;
            self.rest.size -= part.len() as u64;
            self.read.update(&part);
            if self.is_empty() && self.read.finalize_reset().as_slice() != self.rest.sha256 {
                return Err(Reason::Request("the content does not match its digest".to_owned()));
            }
            Ok((part.into(), self))
        };
        tokio::task::spawn_blocking(read).await.map_err(|error| Reason::Request(error.to_string()))?
    }
}
