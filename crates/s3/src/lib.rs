//! A client for S3-compatible object stores: Amazon S3, Hetzner Object Storage, MinIO, Garage, Ceph.
//!
//! Objects are stored completely or not at all, and [`Store::put`] succeeds only after verifying that the store has the object. Every call
//! is signed (Signature Version 4, including the body's SHA-256), has a timeout, is retried on transient errors, and has a response size
//! limit. The crate treats object content as opaque, shares no state between `Store`s, and never prints credentials.
//!
//! | module | holds |
//! |---|---|
//! | `config` | the bucket, its endpoint and the key prefix |
//! | `credentials` | access keys, read from files |
//! | `sign` | request signing |
//! | `transport` | HTTP over TLS, with timeouts and size limits |
//! | `calls` | retries and error messages |
//! | `store`, `upload` | object operations and multipart uploads |
//! | `xml` | response parsing |
#![forbid(unsafe_code)]

mod calls;
mod config;
mod content;
mod credentials;
mod encryption;
mod error;
mod sign;
mod store;
mod transport;
mod upload;
mod xml;

pub use config::{Config, ConfigError, Endpoint, Tuning};
pub use content::Content;
pub use credentials::CredentialFiles;
pub use error::{Reason, S3Error};
pub use sign::signed_get;
pub use store::{Object, Store, Upload};
