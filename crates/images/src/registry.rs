//! Registry client for version 2 of the distribution API, with token authentication, redirects and retries.

use crate::{
    challenge::{self, Challenge},
    digest::Digest,
    error::ImageError,
    limits::{MAX_CONFIG_BYTES, MAX_MANIFEST_BYTES, MAX_TOKEN_BYTES},
    manifest::{ACCEPT, Blob},
    reference::{Reference, Version},
    settings::{Credentials, Endpoint, Settings},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_https::{Client, error_chain};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode, Uri,
    body::Incoming,
    header::{ACCEPT as ACCEPT_HEADER, AUTHORIZATION, LOCATION, RANGE, RETRY_AFTER, USER_AGENT, WWW_AUTHENTICATE},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time without data while reading a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts per request while the registry is busy or unreachable.
const MAX_ATTEMPTS: u32 = 4;
/// Delay before the first retry; it doubles each time.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
/// Maximum retry delay, including one that the registry requests.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Maximum redirects per request.
const MAX_REDIRECTS: usize = 5;
/// Largest error response that is read.
const MAX_ERROR_BYTES: usize = 64 << 10;
/// Maximum number of characters of a registry's error message to report.
const MAX_MESSAGE_CHARS: usize = 400;

/// A repository at one endpoint: the registry itself or a mirror.
pub(crate) struct Repository {
    settings: Arc<Settings>,
    endpoint: Endpoint,
    client: Client,
    reference: Reference,
    /// The `Authorization` header value of each origin that has asked for one: the endpoint, and registries that it redirects to.
    authorizations: Mutex<BTreeMap<String, String>>,
}

/// A response extension: the URL that responded, after any redirects.
#[derive(Clone)]
struct Responder(String);

/// A request relative to the repository.
struct RepoRequest<'a> {
    method: Method,
    path: String,
    accept: &'a str,
    /// Start of the requested byte range.
    offset: u64,
}

/// A streaming response body.
pub(crate) struct BlobStream {
    body: Incoming,
    /// Whether the body starts at the requested offset rather than at byte zero.
    pub(crate) is_resumed: bool,
}

impl Repository {
    /// Creates the client without connecting.
    pub(crate) fn open(settings: Arc<Settings>, endpoint: Endpoint, reference: Reference) -> Result<Self, ImageError> {
        let client = floe_https::client(floe_https::Settings {
            ca_cert: endpoint.ca_cert.as_deref(),
            connect_timeout: CONNECT_TIMEOUT,
            keep_alive: true,
        });
        let client = client.map_err(|e| ImageError::Unreachable {
            image: reference.to_string(),
            location: endpoint.host().to_owned(),
            reason: e.to_string(),
        })?;
        Ok(Self { settings, endpoint, client, reference, authorizations: Mutex::default() })
    }

    /// The endpoint's host, for messages.
    pub(crate) fn host(&self) -> &str {
        self.endpoint.host()
    }

    /// The image reference, for messages.
    pub(crate) fn image(&self) -> String {
        self.reference.to_string()
    }

    /// The error for a layer that ended early.
    pub(crate) fn truncated(&self, blob: &Blob) -> ImageError {
        self.unreachable(format!("layer {} ended before all {} bytes were received", blob.digest, blob.size))
    }

    /// The error for a layer that exceeds its declared size.
    pub(crate) fn too_long(&self, blob: &Blob) -> ImageError {
        self.invalid_response(format!("layer {} has more than the {} bytes that its manifest declares", blob.digest, blob.size))
    }

    fn manifest_path(&self) -> String {
        match &self.reference.version {
            Version::Tag(tag) => format!("manifests/{tag}"),
            Version::Digest(digest) => format!("manifests/{digest}"),
        }
    }

    /// Gets the image's digest with a HEAD request, which Docker Hub does not count as a pull. Returns `None` if a GET is needed to learn
    /// it.
    pub(crate) async fn current_digest(&self) -> Result<Option<Digest>, ImageError> {
        let response =
            self.request_with_auth(&RepoRequest { method: Method::HEAD, path: self.manifest_path(), accept: ACCEPT, offset: 0 }).await?;
        if is_busy(response.status()) {
            return Err(self.status_error(response).await);
        }
        let digest = response.headers().get("docker-content-digest").filter(|_| response.status().is_success());
        Ok(digest.and_then(|digest| digest.to_str().ok()?.parse().ok()))
    }

    /// Fetches the image's manifest or index, and computes its digest.
    pub(crate) async fn manifest(&self) -> Result<(Bytes, Digest), ImageError> {
        let content = self.get_bounded(&self.manifest_path(), ACCEPT, MAX_MANIFEST_BYTES).await?;
        let digest = Digest::of(&content);
        match self.reference.version {
            Version::Digest(expected) => self.verify_digest("the manifest", digest, expected)?,
            Version::Tag(_) => {}
        }
        Ok((content, digest))
    }

    /// Fetches a manifest that an index refers to.
    pub(crate) async fn manifest_of(&self, blob: &Blob) -> Result<Bytes, ImageError> {
        let content = self.get_bounded(&format!("manifests/{}", blob.digest), ACCEPT, MAX_MANIFEST_BYTES).await?;
        self.verify_digest("the manifest", Digest::of(&content), blob.digest)?;
        Ok(content)
    }

    /// Fetches an image's configuration.
    pub(crate) async fn config(&self, blob: &Blob) -> Result<Bytes, ImageError> {
        let content = self.get_bounded(&format!("blobs/{}", blob.digest), "*/*", MAX_CONFIG_BYTES).await?;
        self.verify_digest("the configuration", Digest::of(&content), blob.digest)?;
        Ok(content)
    }

    /// Starts downloading a layer at byte `offset`.
    pub(crate) async fn layer(&self, blob: &Blob, offset: u64) -> Result<BlobStream, ImageError> {
        let repo_request = RepoRequest { method: Method::GET, path: format!("blobs/{}", blob.digest), accept: "*/*", offset };
        let response = self.request_ok(&repo_request).await?;
        let is_resumed = response.status() == StatusCode::PARTIAL_CONTENT;
        Ok(BlobStream { body: response.into_body(), is_resumed })
    }

    /// Reads the next chunk of a layer; `None` at the end.
    pub(crate) async fn next_chunk(&self, stream: &mut BlobStream) -> Result<Option<Bytes>, ImageError> {
        loop {
            let frame = tokio::time::timeout(IDLE_TIMEOUT, stream.body.frame()).await;
            let frame = frame.map_err(|_| self.unreachable(format!("no data received for {} s", IDLE_TIMEOUT.as_secs())))?;
            match frame {
                None => return Ok(None),
                Some(Err(error)) => return Err(self.unreachable(format!("the connection broke: {}", error_chain(&error)))),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }

    fn verify_digest(&self, what: &str, found: Digest, expected: Digest) -> Result<(), ImageError> {
        if found == expected {
            return Ok(());
        }
        Err(ImageError::Digest { image: self.reference.to_string(), what: what.to_owned(), found, expected })
    }

    fn unreachable(&self, reason: String) -> ImageError {
        ImageError::Unreachable { image: self.reference.to_string(), location: self.host().to_owned(), reason }
    }

    fn invalid_response(&self, reason: impl Into<String>) -> ImageError {
        ImageError::InvalidResponse { image: self.reference.to_string(), location: self.host().to_owned(), reason: reason.into() }
    }

    async fn get_bounded(&self, path: &str, accept: &str, max_bytes: usize) -> Result<Bytes, ImageError> {
        let repo_request = RepoRequest { method: Method::GET, path: path.to_owned(), accept, offset: 0 };
        for _ in 1..MAX_ATTEMPTS {
            let response = self.request_ok(&repo_request).await?;
            match self.body(response, max_bytes).await {
                // Only reading the body failed, so a retry is worthwhile.
                Err(ImageError::Unreachable { reason, .. }) => {
                    tracing::debug!(image = %self.reference, why = %reason, "retrying the registry request")
                }
                outcome => return outcome,
            }
        }
        self.body(self.request_ok(&repo_request).await?, max_bytes).await
    }

    async fn body(&self, response: Response<Incoming>, max_bytes: usize) -> Result<Bytes, ImageError> {
        let read = tokio::time::timeout(IDLE_TIMEOUT, Limited::new(response.into_body(), max_bytes).collect()).await;
        match read {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(e)) if e.is::<http_body_util::LengthLimitError>() => {
                Err(self.invalid_response(format!("it is larger than {max_bytes} bytes")))
            }
            Ok(Err(e)) => Err(self.unreachable(format!("the connection broke: {e}"))),
            Err(_) => Err(self.unreachable(format!("its response took longer than {} s", IDLE_TIMEOUT.as_secs()))),
        }
    }

    /// Sends a request and fails unless the response is successful.
    async fn request_ok(&self, repo_request: &RepoRequest<'_>) -> Result<Response<Incoming>, ImageError> {
        let response = self.request_with_auth(repo_request).await?;
        if response.status().is_success() { Ok(response) } else { Err(self.status_error(response).await) }
    }

    /// Sends a request and returns the final response, authenticating first if the registry requires it.
    async fn request_with_auth(&self, repo_request: &RepoRequest<'_>) -> Result<Response<Incoming>, ImageError> {
        let mut challengers = BTreeSet::new();
        loop {
            let response = self.retry(|| self.follow_redirects(repo_request)).await?;
            let responder = response.extensions().get::<Responder>().filter(|_| response.status() == StatusCode::UNAUTHORIZED);
            let Some(Responder(address)) = responder.cloned() else { return Ok(response) };
            let challenger = origin(&address).to_owned();
            let is_new = challengers.len() <= MAX_REDIRECTS && challengers.insert(challenger.clone());
            let authorization = match (challenger == self.endpoint.base, is_new) {
                (true, true) => self.authenticate(challenge_of(&response)).await?,
                (true, false) => return Ok(response),
                (false, true) => self.authenticate_anonymously(&address, challenge_of(&response)).await?,
                (false, false) => return Err(self.private_redirect(&address)),
            };
            self.authorizations.lock().insert(challenger, authorization);
        }
    }

    /// Repeats a request while the server is busy or unreachable.
    async fn retry<F>(&self, send: impl Fn() -> F) -> Result<Response<Incoming>, ImageError>
    where
        F: Future<Output = Result<Response<Incoming>, ImageError>>,
    {
        let mut backoff = floe_errors::Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        for attempt in 1..MAX_ATTEMPTS {
            match send().await {
                Ok(response) if is_busy(response.status()) && !is_quota_exhausted(&response) => {
                    backoff.set(backoff.peek().max(retry_after(&response)).min(MAX_BACKOFF))
                }
                Err(error) if !error.is_fatal() => {}
                outcome => return outcome,
            }
            tracing::debug!(image = %self.reference, attempt, "registry request failed; retrying");
            tokio::time::sleep(backoff.advance()).await;
        }
        send().await
    }

    async fn status_error(&self, response: Response<Incoming>) -> ImageError {
        let (image, location, status) = (self.reference.to_string(), self.host().to_owned(), response.status());
        let error = match status {
            StatusCode::NOT_FOUND => ImageError::NotFound { image, location },
            StatusCode::UNAUTHORIZED if self.endpoint.credentials.is_none() => ImageError::NotFound { image, location },
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ImageError::Denied { image, location, status: status.as_u16() },
            StatusCode::TOO_MANY_REQUESTS => ImageError::RateLimited { image, location },
            _ => self.invalid_response(format!("it returned status {status}")),
        };
        self.with_registry_message(error, response).await
    }

    /// Attaches the message of an error response to `error`, redacting any credentials in it.
    async fn with_registry_message(&self, error: ImageError, response: Response<Incoming>) -> ImageError {
        let body = self.body(response, MAX_ERROR_BYTES).await.unwrap_or_default();
        let Some(mut message) = error_message(&body) else { return error };
        let sent = self.authorizations.lock().clone();
        let credentials = self.endpoint.credentials.iter().flat_map(|c| [basic_auth(c), c.password.clone()]);
        for secret in sent.into_values().chain(credentials).filter(|secret| !secret.is_empty()) {
            message = message.replace(secret.trim_start_matches("Basic ").trim_start_matches("Bearer "), "***");
        }
        let message = message.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_MESSAGE_CHARS).collect();
        ImageError::Explained(Box::new(error), message)
    }

    /// Sends a request and follows redirects. Each origin gets only its own authorization.
    async fn follow_redirects(&self, repo_request: &RepoRequest<'_>) -> Result<Response<Incoming>, ImageError> {
        let mut address = format!("{}/v2/{}{}/{}", self.endpoint.base, self.endpoint.prefix, self.reference.repository, repo_request.path);
        let mut authorization = self.authorizations.lock().get(&self.endpoint.base).cloned();
        for _ in 0..=MAX_REDIRECTS {
            let uri: Uri =
                address.parse().map_err(|_| self.invalid_response(format!("it redirects to {address:?}, which is not a valid URL")))?;
            let mut request = Request::builder().method(&repo_request.method).uri(uri).header(ACCEPT_HEADER, repo_request.accept);
            if repo_request.offset > 0 {
                request = request.header(RANGE, format!("bytes={}-", repo_request.offset));
            }
            if let Some(authorization) = &authorization {
                request = request.header(AUTHORIZATION, authorization);
            }
            let mut response = self.send(request).await?;
            if !response.status().is_redirection() || response.status() == StatusCode::NOT_MODIFIED {
                response.extensions_mut().insert(Responder(address));
                return Ok(response);
            }
            let to = response.headers().get(LOCATION).and_then(|l| l.to_str().ok()).unwrap_or_default();
            let next = self.resolve_redirect(&address, to)?;
            if origin(&next) != origin(&address) {
                // Another origin must not choose where the endpoint's credentials are used.
                authorization = self.authorizations.lock().get(origin(&next)).filter(|_| origin(&next) != self.endpoint.base).cloned();
            }
            address = next;
        }
        Err(self.invalid_response(format!("it redirects more than {MAX_REDIRECTS} times")))
    }

    /// Resolves a redirect target, refusing downgrades from HTTPS to HTTP.
    fn resolve_redirect(&self, from: &str, to: &str) -> Result<String, ImageError> {
        // Normalize relative URLs only: an absolute URL may carry a signature, which normalizing could invalidate.
        let is_relative = !to.is_empty() && !to.starts_with("https://") && !to.starts_with("http://");
        let resolved = url::Url::parse(from).and_then(|from| from.join(to)).ok().filter(|_| is_relative);
        let address = match resolved {
            Some(url) if to.starts_with("//") => url.into(),
            Some(url) if url::Url::parse(to).is_err() => format!("{}{}", origin(from), &url[url::Position::BeforePath..]),
            _ => to.to_owned(),
        };
        match self.is_allowed(&address) {
            true => Ok(address),
            false => Err(self.invalid_response(format!("it redirects to {to:?}, which is not encrypted or not a valid URL"))),
        }
    }

    fn is_allowed(&self, address: &str) -> bool {
        let host = |rest: &str| rest.split('/').next().unwrap_or_default().to_owned();
        match (address.strip_prefix("https://"), address.strip_prefix("http://")) {
            (Some(rest), _) => !host(rest).contains('@'),
            // A redirect back to the plain HTTP endpoint itself is not a downgrade.
            (_, Some(rest)) => {
                !host(rest).contains('@') && (self.settings.uses_plain_http(&host(rest)) || origin(address) == self.endpoint.base)
            }
            _ => false,
        }
    }

    async fn send(&self, request: hyper::http::request::Builder) -> Result<Response<Incoming>, ImageError> {
        let request = request.header(USER_AGENT, concat!("floe/", env!("CARGO_PKG_VERSION")));
        let request = request.body(Full::new(Bytes::new())).map_err(|e| self.invalid_response(e.to_string()))?;
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.client.request(request)).await {
            Ok(response) => response.map_err(|e| self.unreachable(explain_plain_http(error_chain(&e), &host))),
            Err(_) => Err(self.unreachable(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()))),
        }
    }

    /// Answers the endpoint's authentication challenge, and returns the `Authorization` value.
    async fn authenticate(&self, challenge: Option<Challenge>) -> Result<String, ImageError> {
        let credentials = self.endpoint.credentials.as_ref();
        match challenge {
            Some(Challenge::Bearer { realm, service }) => {
                let repository = format!("{}{}", self.endpoint.prefix, self.reference.repository);
                self.bearer(&realm, service.as_deref(), &repository, credentials).await
            }
            Some(Challenge::Basic) => {
                credentials.map(basic_auth).ok_or_else(|| ImageError::NotFound { image: self.image(), location: self.host().to_owned() })
            }
            None => Err(self.invalid_response("it requires credentials but sent no usable authentication challenge")),
        }
    }

    /// Answers the challenge of another registry, which the endpoint redirected to. Its token service gets no credentials.
    async fn authenticate_anonymously(&self, address: &str, challenge: Option<Challenge>) -> Result<String, ImageError> {
        let (Some(Challenge::Bearer { realm, service }), Some(repository)) = (challenge, repository_of(address)) else {
            return Err(self.private_redirect(address));
        };
        self.bearer(&realm, service.as_deref(), repository, None).await.map_err(|error| match error.inner() {
            ImageError::NotFound { .. } | ImageError::Denied { .. } => self.private_redirect(address),
            _ => error,
        })
    }

    fn private_redirect(&self, address: &str) -> ImageError {
        self.invalid_response(format!(
            "it redirects to {}, which refuses an anonymous pull; name that registry in the image",
            origin(address)
        ))
    }

    /// Gets a pull token from a token service, and returns the `Authorization` value.
    async fn bearer(
        &self,
        realm: &str,
        service: Option<&str>,
        repository: &str,
        credentials: Option<&Credentials>,
    ) -> Result<String, ImageError> {
        #[derive(serde::Deserialize)]
        struct TokenResponse {
            #[serde(default)]
            token: String,
            #[serde(default)]
            access_token: String,
        }
        if !self.is_allowed(realm) {
            return Err(self.invalid_response(format!("its token endpoint {realm:?} is not encrypted or not a valid URL")));
        }
        let scope = format!("repository:{repository}:pull");
        let service = service.map(|s| format!("service={}&", percent_encode(s))).unwrap_or_default();
        let separator = if realm.contains('?') { '&' } else { '?' };
        let request = || {
            let request = Request::get(format!("{realm}{separator}{service}scope={}", percent_encode(&scope)));
            match credentials {
                Some(credentials) => request.header(AUTHORIZATION, basic_auth(credentials)),
                None => request,
            }
        };
        let response = self.retry(|| self.send(request())).await?;
        match response.status() {
            status if status.is_success() => {}
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => {
                return Err(self.status_error(response).await);
            }
            status => {
                return Err(self
                    .with_registry_message(self.invalid_response(format!("the token service responded with status {status}")), response)
                    .await);
            }
        }
        let content = self.body(response, MAX_TOKEN_BYTES).await?;
        let response: TokenResponse =
            serde_json::from_slice(&content).map_err(|e| self.invalid_response(format!("its token cannot be read: {e}")))?;
        let token = if response.token.is_empty() { response.access_token } else { response.token };
        let is_valid = !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic());
        if is_valid { Ok(format!("Bearer {token}")) } else { Err(self.invalid_response("its token is invalid".to_owned())) }
    }
}

fn challenge_of(response: &Response<Incoming>) -> Option<Challenge> {
    response.headers().get_all(WWW_AUTHENTICATE).iter().find_map(|header| challenge::parse(header.to_str().ok()?))
}

/// The `NAME` in a URL with the path `/v2/NAME/manifests/REFERENCE` or `/v2/NAME/blobs/DIGEST`.
fn repository_of(address: &str) -> Option<&str> {
    address.strip_prefix(origin(address))?.split('?').next()?.strip_prefix("/v2/")?.rsplitn(3, '/').nth(2)
}

fn is_busy(status: StatusCode) -> bool {
    (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED)
        || status == StatusCode::TOO_MANY_REQUESTS
        || status == StatusCode::REQUEST_TIMEOUT
}

/// Whether a rate limit lasts longer than a pull would wait. Docker Hub sends `ratelimit-remaining: 0;w=21600`.
fn is_quota_exhausted(response: &Response<Incoming>) -> bool {
    let none_left = response.headers().get("ratelimit-remaining").is_some_and(|value| value.as_bytes().starts_with(b"0;"));
    response.status() == StatusCode::TOO_MANY_REQUESTS && (none_left || retry_after(response) > MAX_BACKOFF)
}

/// Extracts the message from an error body: `errors[].message` (distribution API) or `details` (Docker Hub's token service).
fn error_message(body: &[u8]) -> Option<String> {
    let json: serde_json::Value = serde_json::from_slice(body).ok()?;
    let errors = json.get("errors").and_then(|errors| errors.as_array()).into_iter().flatten();
    let messages: Vec<&str> = errors.filter_map(|e| e.get("message")).chain(json.get("details")).filter_map(|m| m.as_str()).collect();
    Some(messages.join("; ")).filter(|message| !message.is_empty())
}

fn retry_after(response: &Response<Incoming>) -> Duration {
    let seconds = response.headers().get(RETRY_AFTER).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
    Duration::from_secs(seconds.unwrap_or(0))
}

fn basic_auth(credentials: &Credentials) -> String {
    format!("Basic {}", STANDARD.encode(format!("{}:{}", credentials.username, credentials.password)))
}

/// The scheme, host and port of a URL.
fn origin(address: &str) -> &str {
    let start = address.find("://").map_or(0, |at| at + 3);
    let end = address.get(start..).and_then(|rest| rest.find(['/', '?', '#'])).map_or(address.len(), |at| start + at);
    address.get(..end).unwrap_or(address)
}

/// Percent-encodes a query value.
fn percent_encode(text: &str) -> String {
    text.bytes().fold(String::new(), |out, b| match b {
        b if b.is_ascii_alphanumeric() || b"-._~:/".contains(&b) => out + char::from(b).encode_utf8(&mut [0; 4]),
        b => out + &format!("%{b:02X}"),
    })
}

/// Replaces the TLS error that results when `host` responds in plain HTTP.
fn explain_plain_http(reason: String, host: &str) -> String {
    if !reason.contains("InvalidContentType") {
        return reason;
    }
    format!(
        "{host} does not use TLS; if the network is trusted, allow plain HTTP with registry {host:?} {{ insecure = true }} in the agent's \
         client.images block"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_and_percent_encoding() {
        assert_eq!(origin("https://a.b:5/c?d"), "https://a.b:5");
        assert_eq!(origin("https://a.b"), "https://a.b");
        assert_eq!(percent_encode("repository:a/b:pull,x y&"), "repository:a/b:pull%2Cx%20y%26");
    }
}
