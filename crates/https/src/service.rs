//! [`Service`]: a service that is shown a token from a file. One answer at a time, bounded in time and bytes; no redirect is followed, because the
//! token is for one address.

use crate::{
    Client, Settings, TlsOptions, causes, is_loopback,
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

/// The most bytes of a token's file.
const MAX_TOKEN_BYTES: usize = 4096;
/// The most characters of an answer that are repeated in an error.
const MAX_SAID_CHARS: usize = 300;

/// How a service is called.
#[derive(Clone, Debug)]
pub struct Terms {
    /// The header that has the token; `authorization` has the word Bearer before it.
    pub token_header: &'static str,
    /// The file that holds the token, read at every call: whoever renews it writes it there. Without one, no token is shown.
    pub token_file: Option<PathBuf>,
    /// What each call says besides.
    pub headers: Vec<(&'static str, String)>,
    /// How long a connection may take to be made.
    pub connect_deadline: Duration,
    /// How long a call may take, with everything from the connection to the last byte.
    pub deadline: Duration,
    /// The most bytes of an answer.
    pub max_answer_bytes: usize,
    /// Whether a connection waits for the next call.
    pub keeps_connections: bool,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// There is nothing to show.
    #[error("{0}")]
    Token(String),
    /// It took too long.
    #[error("no response within {} s", .0.as_secs())]
    Deadline(Duration),
    /// Nobody is there, or the connection broke.
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    /// More than anybody would want to know.
    #[error("its response has more than {} KiB", .0 >> 10)]
    TooLarge(usize),
}

/// What came back.
pub struct Answer {
    /// The status of HTTP.
    pub status: u16,
    /// Where it sends the caller instead.
    pub location: Option<String>,
    /// The body.
    pub body: Zeroizing<Vec<u8>>,
    token: Zeroizing<String>,
}

/// A service that is called.
pub struct Service {
    origin: String,
    client: Client,
    terms: Terms,
    username: Option<String>,
}

#[derive(Default, Deserialize)]
struct Refusal {
    #[serde(default)]
    errors: Vec<String>,
}

impl Service {
    /// Reads the authorities; nobody is called. `origin` is what [`origin`] made of an address.
    ///
    /// # Errors
    /// As [`crate::client`].
    pub fn new(origin: String, ca_cert: Option<&Path>, tls: &TlsOptions, terms: Terms) -> Result<Self, crate::TrustError> {
        let (connect_deadline, keeps_connections) = (terms.connect_deadline, terms.keeps_connections);
        let client = Client::new(Settings { ca_cert, connect_deadline, keeps_connections }, tls)?;
        Ok(Self { origin, client, terms, username: None })
    }

    /// With a user name, the service uses Basic authentication and [`Terms::token_file`] holds the password.
    #[must_use]
    pub fn with_username(self, username: Option<String>) -> Self {
        Self { username, ..self }
    }

    /// `scheme://host:port`, as it is called.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// Makes one call.
    ///
    /// # Errors
    /// [`CallError`] when there is no whole answer. One that refuses is an answer.
    pub async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<Answer, CallError> {
        self.send(self.token().map_err(CallError::Token)?, method, path, body).await
    }

    /// Makes one call with this token instead of the file's; with an empty one, none is sent.
    ///
    /// # Errors
    /// As [`Service::call`].
    pub async fn call_with(&self, token: &str, method: Method, path: &str, body: Bytes) -> Result<Answer, CallError> {
        self.send(Zeroizing::new(token.to_owned()), method, path, body).await
    }

    async fn send(&self, token: Zeroizing<String>, method: Method, path: &str, body: Bytes) -> Result<Answer, CallError> {
        let request = self.request(method, path, &token, body).map_err(|e| CallError::Unreachable(e.to_string()))?;
        let deadline = self.terms.deadline;
        tokio::time::timeout(deadline, self.answer(request, token)).await.unwrap_or(Err(CallError::Deadline(deadline)))
    }

    /// The token, as the file has it now.
    fn token(&self) -> Result<Zeroizing<String>, String> {
        let Some(path) = &self.terms.token_file else { return Ok(Zeroizing::default()) };
        let bytes = secret_file::read(path, Readers::Group, MAX_TOKEN_BYTES);
        if let Some(username) = &self.username {
            let bytes = bytes.map_err(|why| format!("password_file {} {why}", path.display()))?;
            let password = std::str::from_utf8(&bytes).unwrap_or_default().trim_end_matches(['\r', '\n']);
            if password.is_empty() {
                return Err(format!("password_file {} holds no password", path.display()));
            }
            return Ok(Zeroizing::new(BASE64.encode(Zeroizing::new(format!("{username}:{password}")).as_bytes())));
        }
        let bytes = bytes.map_err(|why| format!("token_file {} {why}", path.display()))?;
        let text = std::str::from_utf8(bytes.trim_ascii()).ok().filter(|t| !t.is_empty() && t.bytes().all(|b| b.is_ascii_graphic()));
        text.map(|text| Zeroizing::new(text.to_owned())).ok_or_else(|| format!("token_file {} contains no token", path.display()))
    }

    fn request(&self, method: Method, path: &str, token: &str, body: Bytes) -> Result<Request<Full<Bytes>>, hyper::http::Error> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.origin));
        if !token.is_empty() {
            let scheme = match (self.terms.token_header, &self.username) {
                (_, Some(_)) => "Basic ",
                ("authorization", None) => "Bearer ",
                _ => "",
            };
            let mut token = HeaderValue::from_str(&Zeroizing::new(format!("{scheme}{token}")))?;
            token.set_sensitive(true);
            request = request.header(self.terms.token_header, token);
        }
        for (name, value) in &self.terms.headers {
            request = request.header(*name, value);
        }
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        request.body(Full::new(body))
    }

    async fn answer(&self, request: Request<Full<Bytes>>, token: Zeroizing<String>) -> Result<Answer, CallError> {
        let max = self.terms.max_answer_bytes;
        let response = self.client.request(request).await.map_err(|e| CallError::Unreachable(causes(&e)))?;
        let status = response.status().as_u16();
        let location = response.headers().get(LOCATION).and_then(|l| l.to_str().ok()).map(str::to_owned);
        let mut incoming = response.into_body();
        let says = incoming.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let mut body = Zeroizing::new(Vec::with_capacity(says.unwrap_or(0).min(max)));
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|e| CallError::Unreachable(causes(&e)))?;
            let piece = frame.data_ref().map(Bytes::as_ref).unwrap_or_default();
            if body.len() + piece.len() > max {
                return Err(CallError::TooLarge(max));
            }
            if body.len() + piece.len() > body.capacity() {
                // A Vec that grows by itself frees its old buffer without zeroing it.
                let mut larger = Zeroizing::new(Vec::with_capacity(2 * (body.len() + piece.len())));
                larger.extend_from_slice(&body);
                body = larger;
            }
            body.extend_from_slice(piece);
        }
        Ok(Answer { status, location, body, token })
    }
}

impl Answer {
    /// The reasons of a refusal in the form `{"errors": [...]}`, fit for an error; empty when there are none.
    pub fn errors(&self) -> String {
        self.clean(&serde_json::from_slice::<Refusal>(&self.body).unwrap_or_default().errors.join("; "))
    }

    /// Words of the service, fit for an error: one short line without the token.
    pub fn clean(&self, text: &str) -> String {
        let mut text = if self.token.is_empty() { text.to_owned() } else { text.replace(self.token.as_str(), "***") };
        let line: String = text.split_whitespace().collect::<Vec<_>>().join(" ");
        text.zeroize();
        line.chars().filter(|c| !c.is_control()).take(MAX_SAID_CHARS).collect()
    }
}

/// An address in the form that requests begin with: `scheme://host:port`. `secrets` is what would cross the network for all to see without TLS, which
/// is only left out on this machine.
///
/// # Errors
/// What is wrong with the address, beginning with the option's name.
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
    let wrong = |why: &str| format!("address {address:?} {why}; write https://HOST:PORT");
    // Before anything repeats it.
    if address.contains('@') {
        return Err("address contains a username or password; write https://HOST:PORT".to_owned());
    }
    let uri: Uri = address.parse().map_err(|e| wrong(&format!("is invalid: {e}")))?;
    let (Some(scheme), Some(host)) = (uri.scheme_str(), uri.host()) else { return Err(wrong("has no scheme or no host")) };
    if uri.query().is_some() {
        return Err(wrong("has a query"));
    }
    let port = match (scheme, secrets) {
        ("https", _) => 443,
        ("http", Some(secrets)) if !is_loopback(host) => {
            return Err(wrong(&format!("is not encrypted: {secrets} would be sent in plaintext")));
        }
        ("http", _) => 80,
        _ => return Err(wrong("has an unsupported scheme")),
    };
    let origin = format!("{scheme}://{}:{}", host.to_ascii_lowercase(), uri.port_u16().unwrap_or(port));
    Ok((origin, uri.path().trim_end_matches('/').to_owned()))
}
