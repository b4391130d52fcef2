//! Multipart uploads. The object appears only when the upload is completed. A failed upload is aborted, because stores keep and bill the
//! parts of incomplete uploads.

use crate::{
    content::Parts,
    error::{Reason, S3Error},
    sign::Call,
    store::{META_SHA256, Store, Upload},
    xml,
};
use bytes::Bytes;
use hyper::Method;
use sha2::{Digest, Sha256};

/// Maximum number of incomplete uploads read per listing.
const MAX_UPLOADS: usize = 1000;

/// The hex SHA-256 of `bytes`, computed on a blocking thread.
async fn sha256(bytes: Bytes) -> String {
    let digest = move || hex::encode(Sha256::digest(&bytes));
    tokio::task::spawn_blocking(digest).await.unwrap_or_default()
}

impl Store {
    /// Stores an object with a multipart upload.
    pub(crate) async fn put_multipart(&self, key: &str, parts: Parts, meta: Vec<(&'static str, String)>) -> Result<(), S3Error> {
        let object_sha256 = meta.iter().find(|(name, _)| *name == META_SHA256).map(|(_, digest)| digest.clone()).unwrap_or_default();
        let initiate = Call { headers: meta, ..Call::new("start the upload of", Method::POST, key).with_query("uploads", "") };
        let id = xml::upload_id(&self.call(&initiate).await?.body).map_err(|reason| self.call_error("start the upload of", key, reason))?;
        let result = match self.send_parts(key, &id, parts).await {
            Ok(etags) => self.complete(key, &id, &etags, &object_sha256).await,
            Err(error) => Err(error),
        };
        if result.is_err() {
            self.abort(key, &id).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to abort an upload; its parts may incur \
                storage costs")
            });
        }
        result
    }

    /// Uploads all parts in sequence and returns their ETags.
    async fn send_parts(&self, key: &str, id: &str, mut parts: Parts) -> Result<Vec<String>, S3Error> {
        let size = self.config.tuning.part_bytes.max(1);
        let mut etags = Vec::new();
        while !parts.is_empty() {
            let (part, rest) = parts.split(size).await.map_err(|reason| self.call_error("put a part of", key, reason))?;
            parts = rest;
            let number = etags.len() + 1;
            let call = Call::new("put a part of", Method::PUT, key).with_query("partNumber", number.to_string()).with_query("uploadId", id);
            let call = Call { sha256: sha256(part.clone()).await, body: part, ..call };
            let etag = self.call(&call).await?.header("etag").to_owned();
            if etag.is_empty() {
                return Err(self.call_error(call.action, key, Reason::InvalidResponse("the part has no ETag".to_owned())));
            }
            etags.push(etag);
        }
        Ok(etags)
    }

    /// Completes the upload. If the response is lost, the retry finds that the upload no longer exists; that counts as success if the
    /// object is there with the expected digest.
    async fn complete(&self, key: &str, id: &str, etags: &[String], object_sha256: &str) -> Result<(), S3Error> {
        let body = Bytes::from(xml::complete_body(etags));
        let call = Call::new("complete the upload of", Method::POST, key).with_query("uploadId", id);
        let call = Call { sha256: sha256(body.clone()).await, body, ..call };
        match self.call(&call).await {
            Ok(_) => Ok(()),
            Err(error) if error.is_not_found() => match self.head(key).await {
                Ok(head) if head.meta_sha256 == object_sha256 => Ok(()),
                _ => Err(error),
            },
            Err(error) => Err(error),
        }
    }

    async fn abort(&self, key: &str, id: &str) -> Result<(), S3Error> {
        match self.call(&Call::new("abort the upload of", Method::DELETE, key).with_query("uploadId", id)).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Lists the incomplete uploads whose names start with `prefix`, such as those left by a machine that crashed.
    ///
    /// # Errors
    /// If the request fails. Some stores do not support it.
    pub async fn incomplete_uploads(&self, prefix: &str) -> Result<Vec<Upload>, S3Error> {
        let found = self.list_uploads(&self.key(prefix)).await?;
        if !found.is_empty() {
            return Ok(found);
        }
        // Retry without the prefix, because MinIO treats the prefix as a whole key. Ignore errors: an access policy limited to the prefix
        // may deny this request.
        let all = self.list_uploads("").await.unwrap_or_default();
        Ok(all.into_iter().filter(|upload| upload.name.starts_with(prefix)).collect())
    }

    async fn list_uploads(&self, prefix: &str) -> Result<Vec<Upload>, S3Error> {
        let (mut seen, mut found, mut marker) = (0, Vec::new(), None::<(String, String)>);
        loop {
            let mut call = Call::new("list open uploads", Method::GET, "").with_query("uploads", "").with_query("prefix", prefix);
            if let Some((key, id)) = &marker {
                call = call.with_query("key-marker", key).with_query("upload-id-marker", id);
            }
            let page = xml::uploads(&self.call(&call).await?.body).map_err(|reason| self.call_error(call.action, "", reason))?;
            seen += page.entries.len();
            let is_last = page.entries.is_empty() || page.next.is_none();
            let names = page.entries.into_iter().filter_map(|(key, id)| Some((key.strip_prefix(&self.config.key_prefix)?.to_owned(), id)));
            found.extend(names.map(|(name, id)| Upload { name, id }));
            // Any remaining uploads are found by the next cleanup.
            if is_last || seen >= MAX_UPLOADS {
                return Ok(found);
            }
            marker = page.next;
        }
    }

    /// Aborts an incomplete upload.
    ///
    /// # Errors
    /// If the store does not abort it.
    pub async fn abort_upload(&self, upload: &Upload) -> Result<(), S3Error> {
        self.abort(&self.key(&upload.name), &upload.id).await
    }
}
