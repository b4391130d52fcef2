//! HTTP downloads.

use crate::error::FetchError;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_https::{Client, Settings, error_chain};
use floe_model::StringMap;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, StatusCode,
    header::{AUTHORIZATION, HeaderName, HeaderValue, LOCATION, USER_AGENT},
};
use percent_encoding::percent_decode_str;
use std::{io::Write, time::Duration};
use url::Url;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 10;

/// Builds a client that uses the node's trusted CAs.
pub(crate) fn client() -> Result<Client, FetchError> {
    Ok(floe_https::client(Settings { ca_cert: None, connect_timeout: CONNECT_TIMEOUT, keep_alive: false })?)
}

pub(crate) fn parse_url(text: &str) -> Result<Url, FetchError> {
    Url::parse(text).map_err(|e| FetchError::Request { address: "source".to_owned(), reason: e.to_string() })
}

/// Downloads `address` into `to`, failing if the body exceeds `max_bytes`.
pub(crate) async fn download(
    client: &Client,
    address: &str,
    headers: &StringMap,
    to: &mut impl Write,
    max_bytes: u64,
) -> Result<(), FetchError> {
    let failed = |address: &Url, reason: String| FetchError::Request { address: redact(address), reason };
    let original = self::parse_url(address)?;
    let mut url = original.clone();
    for _ in 0..=MAX_REDIRECTS {
        // Headers may hold credentials, so they only go to the original origin.
        let headers = if url.origin() == original.origin() { Some(headers) } else { None };
        let request = request(&url, headers).map_err(|reason| failed(&url, reason))?;
        let response = client.request(request).await.map_err(|e| failed(&url, error_chain(&e)))?;
        let status = response.status();
        if let (true, Some(location)) = (status.is_redirection(), response.headers().get(LOCATION)) {
            let next = location.to_str().ok().and_then(|location| url.join(location).ok());
            let next = next.ok_or_else(|| failed(&url, "it redirects to an invalid URL".to_owned()))?;
            if url.scheme() == "https" && next.scheme() != "https" {
                return Err(failed(&url, format!("it redirects to {}, which is not encrypted", redact(&next))));
            }
            url = next;
            continue;
        }
        if status != StatusCode::OK {
            return Err(failed(&url, format!("the server returned {status}")));
        }
        let mut body = response.into_body();
        let mut remaining = max_bytes;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| failed(&url, format!("the connection broke: {}", error_chain(&e))))?;
            let Some(chunk) = frame.data_ref() else { continue };
            remaining = remaining.checked_sub(chunk.len() as u64).ok_or(FetchError::TooLarge(max_bytes))?;
            to.write_all(chunk).map_err(FetchError::io("write the download"))?;
        }
        return Ok(());
    }
    Err(failed(&original, format!("it redirects more than {MAX_REDIRECTS} times")))
}

fn request(url: &Url, headers: Option<&StringMap>) -> Result<Request<Full<Bytes>>, String> {
    let mut stripped = url.clone();
    stripped.set_fragment(None);
    // This only fails for URLs without a host, which cannot hold credentials.
    let _ = stripped.set_username("").and_then(|()| stripped.set_password(None));
    let mut request = Request::get(stripped.as_str()).body(Full::default()).map_err(|e| e.to_string())?;
    let request_headers = request.headers_mut();
    request_headers.insert(USER_AGENT, HeaderValue::from_static("floe"));
    if !url.username().is_empty() || url.password().is_some() {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let user = format!("{}:{}", decoded(url.username()), decoded(url.password().unwrap_or_default()));
        request_headers.insert(AUTHORIZATION, header_value(&format!("Basic {}", STANDARD.encode(user)))?);
    }
    for (name, text) in headers.into_iter().flatten() {
        request_headers.insert(HeaderName::from_bytes(name.as_bytes()).map_err(|e| format!("header {name:?}: {e}"))?, header_value(text)?);
    }
    Ok(request)
}

fn header_value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| "a header contains invalid characters".to_owned())
}

/// Formats a URL without its credentials, query and fragment, which may be secret.
fn redact(address: &Url) -> String {
    format!(
        "{}://{}{}{}",
        address.scheme(),
        address.host_str().unwrap_or_default(),
        address.port().map(|p| format!(":{p}")).unwrap_or_default(),
        address.path()
    )
}
