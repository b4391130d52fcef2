//! Operations on the objects of a bucket.

use crate::{
    config::Config,
    content::{Content, Parts},
    encryption::CustomerKey,
    error::{Reason, S3Error},
    sign::Call,
    transport::{Response, Transport},
    xml,
};
use aws_credential_types::Credentials;
use hyper::Method;

/// Maximum number of keys read per listing.
const MAX_KEYS: usize = 100_000;
/// Maximum number of pages per listing. A store may return empty pages.
const MAX_PAGES: usize = 1000;
/// Metadata header with the object's SHA-256.
pub(crate) const META_SHA256: &str = "x-amz-meta-floe-sha256";
/// Metadata header with the object's size in bytes.
pub(crate) const META_BYTES: &str = "x-amz-meta-floe-bytes";

/// A client for one bucket. It is meant to be short-lived: credentials and CA certificates are loaded once, on creation.
#[derive(Debug)]
pub struct Store {
    pub(crate) config: Config,
    pub(crate) credentials: Credentials,
    pub(crate) customer_key: Option<CustomerKey>,
    pub(crate) transport: Transport,
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The object key, without [`Config::key_prefix`].
    pub name: String,
    /// Its size in bytes.
    pub bytes: u64,
}

/// An incomplete multipart upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The name of the object being uploaded.
    pub name: String,
    pub(crate) id: String,
}

/// An object's size and metadata, from a HEAD request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ObjectHead {
    pub(crate) bytes: String,
    pub(crate) meta_bytes: String,
    pub(crate) meta_sha256: String,
}

impl ObjectHead {
    /// Whether the size matches the metadata. An object without that metadata was written by another tool and is assumed complete.
    fn is_complete(&self) -> bool {
        self.meta_bytes.is_empty() || self.meta_bytes == self.bytes
    }
}

impl Store {
    /// Loads credentials and CA certificates without contacting the store. Blocks on file I/O.
    ///
    /// # Errors
    /// If the credentials or certificates are unreadable or invalid.
    pub fn open(config: Config) -> Result<Self, S3Error> {
        let credentials = config.credentials.read()?;
        let transport = Transport::open(config.ca_cert.as_deref())?;
        let customer_key = config.sse_customer_key_file.as_deref().map(CustomerKey::read).transpose()?;
        Ok(Self { config, credentials, customer_key, transport })
    }

    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.config.key_prefix)
    }

    /// Lists the objects whose names start with `prefix`, in the store's order.
    ///
    /// # Errors
    /// If a request fails, or there are more than 100,000 objects.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Object>, S3Error> {
        let (prefix, mut objects, mut token) = (self.key(prefix), Vec::new(), None);
        let list_error = |reason| self.call_error("list", "", reason);
        for _ in 0..MAX_PAGES {
            let mut call = Call::new("list", Method::GET, "").with_query("encoding-type", "url").with_query("list-type", "2");
            call = call.with_query("max-keys", self.config.tuning.page_size.to_string()).with_query("prefix", &prefix);
            if let Some((token, _)) = &token {
                call = call.with_query("continuation-token", token);
            }
            let page = xml::objects(&self.call(&call).await?.body).map_err(list_error)?;
            let names =
                page.entries.into_iter().filter_map(|(key, bytes)| Some((key.strip_prefix(&self.config.key_prefix)?.to_owned(), bytes)));
            objects.extend(names.map(|(name, bytes)| Object { name, bytes }));
            token = page.next;
            if token.is_none() {
                return Ok(objects);
            }
            if objects.len() >= MAX_KEYS {
                break;
            }
        }
        Err(list_error(Reason::TooManyKeys(objects.len())))
    }

    /// Uploads an object, in parts if it is large, and verifies that the store has it.
    ///
    /// # Errors
    /// If the object was not stored completely. A partial object is removed, but a complete one written concurrently by another client
    /// stays.
    pub async fn put(&self, name: &str, content: impl Into<Content>) -> Result<(), S3Error> {
        let key = self.key(name);
        let content = content.into();
        let size = content.size;
        let digest = hex::encode(content.sha256);
        let meta = vec![(META_BYTES, size.to_string()), (META_SHA256, digest.clone())];
        let result = if size > self.config.tuning.multipart_threshold as u64 {
            self.put_multipart(&key, Parts::new(content), meta).await
        } else {
            let (body, _) = Parts::new(content).split(usize::MAX).await.map_err(|reason| self.call_error("put", &key, reason))?;
            self.call(&Call { headers: meta, body, sha256: digest.clone(), ..Call::new("put", Method::PUT, &key) }).await.map(drop)
        };
        match result {
            Ok(()) => self.verify(&key, size, &digest).await,
            Err(error) => {
                // Remove any partial object, because a failed request may still have taken effect.
                let _ = self.remove_if_partial(name).await;
                Err(error)
            }
        }
    }

    /// Checks that the stored size and SHA-256 metadata match the upload.
    async fn verify(&self, key: &str, bytes: u64, sha256: &str) -> Result<(), S3Error> {
        let head = self.head(key).await?;
        if head.bytes == bytes.to_string() && head.meta_sha256 == sha256 {
            return Ok(());
        }
        if !head.is_complete() {
            self.call(&Call::new("remove", Method::DELETE, key)).await?;
        }
        let detail = format!("{} bytes with SHA-256 {:?} in place of {bytes} with {sha256:?}", head.bytes, head.meta_sha256);
        Err(self.call_error("check", key, Reason::Mismatch(detail)))
    }

    pub(crate) async fn head(&self, key: &str) -> Result<ObjectHead, S3Error> {
        let response: Response = self.call(&Call::new("inspect", Method::HEAD, key)).await?;
        let header = |name: &str| response.header(name).to_owned();
        Ok(ObjectHead { bytes: header("content-length"), meta_bytes: header(META_BYTES), meta_sha256: header(META_SHA256) })
    }

    /// Removes an object whose size differs from its metadata. Returns whether it was removed or did not exist.
    ///
    /// # Errors
    /// If the object cannot be inspected or removed.
    pub async fn remove_if_partial(&self, name: &str) -> Result<bool, S3Error> {
        let key = self.key(name);
        match self.head(&key).await {
            Ok(head) if head.is_complete() => Ok(false),
            Ok(_) => self.remove(name).await.map(|()| true),
            Err(error) if error.is_not_found() => Ok(true),
            // Keep an object that was written with another SSE-C key, or without one, because it cannot be inspected.
            Err(S3Error::Call { reason: Reason::Rejected { status: 400, .. }, .. }) => Ok(false),
            Err(S3Error::Call { reason: Reason::Rejected { status: 403, .. }, .. }) if self.customer_key.is_some() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes an object. A missing object is not an error.
    ///
    /// # Errors
    /// If the store does not remove it.
    pub async fn remove(&self, name: &str) -> Result<(), S3Error> {
        match self.call(&Call::new("remove", Method::DELETE, &self.key(name))).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}
