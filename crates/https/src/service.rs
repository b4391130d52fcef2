//! [`Service`]: client for a service that authenticates with a token from a file. Responses are buffered, with time and size limits.
//! Redirects are not followed, because the token is meant for one address only.

use crate::{
    Client, Settings, TlsOptions, error_chain, is_loopback,
    secret_file::{self, Readers},
};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request,
    body::Body,
    header::{CONTENT_TYPE, HeaderValue, LOCATION},
    http::Uri,
};
use serde::Deserialize;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use zeroize::{Zeroize, Zeroizing};

/// Maximum size of a token file.
const MAX_TOKEN_BYTES: usize = 4096;
/// Maximum number of response characters quoted in an error.
const MAX_QUOTED_CHARS: usize = 300;

/// Authentication, timeouts and limits for calls to a service.
#[derive(Clone, Debug)]
pub struct ServiceOptions {
    /// The header that carries the token. For `authorization`, the token is prefixed with `Bearer`.
    pub token_header: &'static str,
    /// The token file, read on every call so that it can be renewed externally. With `None`, no token is sent.
    pub token_file: Option<PathBuf>,
    /// Additional headers for every request.
    pub headers: Vec<(&'static str, String)>,
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// Timeout for a whole call, from connecting to the last response byte.
    pub timeout: Duration,
    /// Maximum size of a response body.
    pub max_response_bytes: usize,
    /// Whether idle connections are pooled.
    pub keep_alive: bool,
}

/// Why a call produced no response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The token could not be read.
    #[error("{0}")]
    Token(String),
    /// The call timed out.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The service is unreachable, or the connection broke.
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    /// The response exceeds the size limit.
    #[error("its response has more than {} KiB", .0 >> 10)]
    TooLarge(usize),
}

/// A buffered response.
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The `Location` header of a redirect.
    pub location: Option<String>,
    /// The headers.
    pub headers: hyper::HeaderMap,
    /// The body.
    pub body: Zeroizing<Vec<u8>>,
    token: Zeroizing<String>,
}

/// Client for one external service.
pub struct Service {
    origin: String,
    client: Client,
    options: ServiceOptions,
    username: Option<String>,
}

#[derive(Default, Deserialize)]
struct ErrorBody {
    #[serde(default)]
    errors: Vec<String>,
}

impl Service {
    /// Loads the CA certificates without contacting the service. `origin` is an address normalized by [`origin`].
    ///
    /// # Errors
    /// As [`crate::client`].
    pub fn new(origin: String, ca_cert: Option<&Path>, tls: &TlsOptions, options: ServiceOptions) -> Result<Self, crate::TrustError> {
        let (connect_timeout, keep_alive) = (options.connect_timeout, options.keep_alive);
        let client = Client::new(Settings { ca_cert, connect_timeout, keep_alive }, tls)?;
        Ok(Self { origin, client, options, username: None })
    }

    /// With a user name, the service uses Basic authentication and [`ServiceOptions::token_file`] holds the password.
    #[must_use]
    pub fn with_username(self, username: Option<String>) -> Self {
        Self { username, ..self }
    }

    /// The `scheme://host:port` that requests are sent to.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// Makes one call.
    ///
    /// # Errors
    /// [`CallError`] if no complete response arrives. An HTTP error status counts as a response.
    pub async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<Response, CallError> {
        self.send(self.token().map_err(CallError::Token)?, method, path, body).await
    }

    /// Makes one call with `token` instead of the token file's. If `token` is empty, no token is sent.
    ///
    /// # Errors
    /// As [`Service::call`].
    pub async fn call_with_token(&self, token: &str, method: Method, path: &str, body: Bytes) -> Result<Response, CallError> {
        self.send(Zeroizing::new(token.to_owned()), method, path, body).await
    }

    async fn send(&self, token: Zeroizing<String>, method: Method, path: &str, body: Bytes) -> Result<Response, CallError> {
        let request = self.request(method, path, &token, body).map_err(|e| CallError::Unreachable(e.to_string()))?;
        let timeout = self.options.timeout;
        tokio::time::timeout(timeout, self.execute(request, token)).await.unwrap_or(Err(CallError::Timeout(timeout)))
    }

    /// Reads the current token from its file.
    fn token(&self) -> Result<Zeroizing<String>, String> {
        let Some(path) = &self.options.token_file else { return Ok(Zeroizing::default()) };
        let bytes = secret_file::read(path, Readers::Group, MAX_TOKEN_BYTES);
        if let Some(username) = &self.username {
            let bytes = bytes.map_err(|reason| format!("password_file {} {reason}", path.display()))?;
            let password = std::str::from_utf8(&bytes).unwrap_or_default().trim_end_matches(['\r', '\n']);
            if password.is_empty() {
                return Err(format!("password_file {} holds no password", path.display()));
            }
            return Ok(Zeroizing::new(BASE64.encode(Zeroizing::new(format!("{username}:{password}")).as_bytes())));
        }
        let bytes = bytes.map_err(|reason| format!("token_file {} {reason}", path.display()))?;
        let text = std::str::from_utf8(bytes.trim_ascii()).ok().filter(|t| !t.is_empty() && t.bytes().all(|b| b.is_ascii_graphic()));
        text.map(|text| Zeroizing::new(text.to_owned())).ok_or_else(|| format!("token_file {} contains no token", path.display()))
    }

    fn request(&self, method: Method, path: &str, token: &str, body: Bytes) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.origin));
        if !token.is_empty() {
            let scheme = match (self.options.token_header, &self.username) {
                (_, Some(_)) => "Basic ",
                ("authorization", None) => "Bearer ",
                _ => "",
            };
            let mut token = HeaderValue::from_str(&Zeroizing::new(format!("{scheme}{token}")))?;
            token.set_sensitive(true);
            request = request.header(self.options.token_header, token);
        }
        for (name, value) in &self.options.headers {
            request = request.header(*name, value);
        }
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        request.body(Full::new(body))
    }

    async fn execute(&self, request: Request<Full<Bytes>>, token: Zeroizing<String>) -> Result<Response, CallError> {
        let max = self.options.max_response_bytes;
        let response = self.client.request(request).await.map_err(|e| CallError::Unreachable(error_chain(&e)))?;
        let status = response.status().as_u16();
        let location = response.headers().get(LOCATION).and_then(|l| l.to_str().ok()).map(str::to_owned);
        let (head, mut incoming) = response.into_parts();
        let content_length = incoming.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let mut body = Zeroizing::new(Vec::with_capacity(content_length.unwrap_or(0).min(max)));
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|e| CallError::Unreachable(error_chain(&e)))?;
            let chunk = frame.data_ref().map(Bytes::as_ref).unwrap_or_default();
            if body.len() + chunk.len() > max {
                return Err(CallError::TooLarge(max));
            }
            if body.len() + chunk.len() > body.capacity() {
                // Grow the buffer manually, because `Vec` would free its old buffer without zeroing it.
                let mut larger = Zeroizing::new(Vec::with_capacity(2 * (body.len() + chunk.len())));
                larger.extend_from_slice(&body);
                body = larger;
            }
            body.extend_from_slice(chunk);
        }
        Ok(Response { status, location, headers: head.headers, body, token })
    }
}

impl Response {
    /// The messages of an `{"errors": [...]}` body, sanitized for use in an error. Empty if there are none.
    pub fn errors(&self) -> String {
        self.sanitize(&serde_json::from_slice::<ErrorBody>(&self.body).unwrap_or_default().errors.join("; "))
    }

    /// Sanitizes text from the service for use in an error: one short line, with the token redacted.
    pub fn sanitize(&self, text: &str) -> String {
        let mut text = if self.token.is_empty() { text.to_owned() } else { text.replace(self.token.as_str(), "***") };
        let line: String = text.split_whitespace().collect::<Vec<_>>().join(" ");
        text.zeroize();
        line.chars().filter(|c| !c.is_control()).take(MAX_QUOTED_CHARS).collect()
    }
}

/// Normalizes an address to `scheme://host:port`. `http://` is allowed only for loopback; `secrets` names what it would expose, for the
/// error message.
///
/// # Errors
/// A message that starts with the option name and says what is wrong with the address.
pub fn origin(address: &str, secrets: &str) -> Result<String, String> {
    match split(address, Some(secrets))? {
        (origin, path) if path.is_empty() => Ok(origin),
        _ => Err(format!("address {address:?} has a path; write https://HOST:PORT")),
    }
}

/// Like [`origin`], but keeps a path prefix, and allows `http://` to any host when no `secrets` are sent.
///
/// # Errors
/// As [`origin`].
pub fn base_url(address: &str, secrets: Option<&str>) -> Result<String, String> {
    split(address, secrets).map(|(origin, path)| origin + &path)
}

fn split(address: &str, secrets: Option<&str>) -> Result<(String, String), String> {
    let invalid = |reason: &str| format!("address {address:?} {reason}; write https://HOST:PORT");
    // Checked first, because the other errors quote the address.
    if address.contains('@') {
        return Err("address contains a username or password; write https://HOST:PORT".to_owned());
    }
    let uri: Uri = address.parse().map_err(|e| invalid(&format!("is invalid: {e}")))?;
    let (Some(scheme), Some(host)) = (uri.scheme_str(), uri.host()) else { return Err(invalid("has no scheme or no host")) };
    if uri.query().is_some() {
        return Err(invalid("has a query"));
    }
    let port = match (scheme, secrets) {
        ("https", _) => 443,
        ("http", Some(secrets)) if !is_loopback(host) => {
            return Err(invalid(&format!("is not encrypted: {secrets} would be sent in plaintext")));
        }
        ("http", _) => 80,
        _ => return Err(invalid("has an unsupported scheme")),
    };
    let origin = format!("{scheme}://{}:{}", host.to_ascii_lowercase(), uri.port_u16().unwrap_or(port));
    Ok((origin, uri.path().trim_end_matches('/').to_owned()))
}
