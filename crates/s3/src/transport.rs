//! HTTP over TLS, with timeouts and a response size limit.

use crate::error::{Reason, S3Error};
use bytes::Bytes;
use floe_https::{Client, Settings, error_chain};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{HeaderMap, Request};
use std::{path::Path, time::Duration};

/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum response size. A list page takes a few hundred bytes per key.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Connections to a store.
#[derive(Clone, Debug)]
pub(crate) struct Transport(Client);

/// A buffered response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Response {
    /// A header's value, or an empty string if it is absent.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

impl Transport {
    /// Creates a transport that trusts the CAs in `ca_cert`, or the system trust store if it is `None`.
    pub(crate) fn open(ca_cert: Option<&Path>) -> Result<Self, S3Error> {
        Ok(Self(floe_https::client(Settings { ca_cert, connect_timeout: CONNECT_TIMEOUT, keep_alive: true })?))
    }

    /// Sends a request and reads the whole response.
    pub(crate) async fn send(&self, request: Request<Full<Bytes>>, timeout: Duration) -> Result<Response, Reason> {
        tokio::time::timeout(timeout, self.exchange(request)).await.map_err(|_| Reason::Timeout(timeout))?
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Response, Reason> {
        let response = self.0.request(request).await.map_err(|e| Reason::Connection(error_chain(&e)))?;
        let (parts, body) = response.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|e| {
            let is_too_large = e.is::<http_body_util::LengthLimitError>();
            if is_too_large {
                Reason::InvalidResponse(format!("it is larger than {MAX_RESPONSE_BYTES} bytes"))
            } else {
                Reason::Connection(e.to_string())
            }
        })?;
        Ok(Response { status: parts.status.as_u16(), headers: parts.headers, body: body.to_bytes() })
    }
}
