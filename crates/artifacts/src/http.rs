//! HTTP downloads.

use crate::error::FetchError;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_https::{Client, Settings, causes};
use floe_model::StringMap;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, StatusCode,
    header::{AUTHORIZATION, HeaderName, HeaderValue, LOCATION, USER_AGENT},
};
use percent_encoding::percent_decode_str;
use std::{io::Write, time::Duration};
use url::Url;

const CONNECT_DEADLINE: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 10;

/// Builds a client that uses the node's trusted CAs.
pub(crate) fn client() -> Result<Client, FetchError> {
    Ok(floe_https::client(Settings { ca_cert: None, connect_deadline: CONNECT_DEADLINE, keeps_connections: false })?)
}

pub(crate) fn address(text: &str) -> Result<Url, FetchError> {
    Url::parse(text).map_err(|e| FetchError::Call { address: "source".to_owned(), why: e.to_string() })
}

/// Downloads `address` into `to`, failing if the body exceeds `max_bytes`.
pub(crate) async fn download(
    client: &Client,
    address: &str,
    headers: &StringMap,
    to: &mut impl Write,
    most: u64,
) -> Result<(), FetchError> {
    let failed = |address: &Url, why: String| FetchError::Call { address: shown(address), why };
    let first = self::address(address)?;
    let mut at = first.clone();
    for _ in 0..=MAX_REDIRECTS {
        // Headers may hold credentials, so they only go to the original origin.
        let headers = if at.origin() == first.origin() { Some(headers) } else { None };
        let request = request(&at, headers).map_err(|why| failed(&at, why))?;
        let answer = client.request(request).await.map_err(|e| failed(&at, causes(&e)))?;
        let status = answer.status();
        if let (true, Some(location)) = (status.is_redirection(), answer.headers().get(LOCATION)) {
            let next = location.to_str().ok().and_then(|location| at.join(location).ok());
            let next = next.ok_or_else(|| failed(&at, "it redirects to an invalid URL".to_owned()))?;
            if at.scheme() == "https" && next.scheme() != "https" {
                return Err(failed(&at, format!("it redirects to {}, which is not encrypted", shown(&next))));
            }
            at = next;
            continue;
        }
        if status != StatusCode::OK {
            return Err(failed(&at, format!("the server returned {status}")));
        }
        let mut body = answer.into_body();
        let mut left = most;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| failed(&at, format!("the connection broke: {}", causes(&e))))?;
            let Some(piece) = frame.data_ref() else { continue };
            left = left.checked_sub(piece.len() as u64).ok_or(FetchError::TooLarge(most))?;
            to.write_all(piece).map_err(FetchError::io("write the download"))?;
        }
        return Ok(());
    }
    Err(failed(&first, format!("it redirects more than {MAX_REDIRECTS} times")))
}

fn request(at: &Url, headers: Option<&StringMap>) -> Result<Request<Full<Bytes>>, String> {
    let mut plain = at.clone();
    plain.set_fragment(None);
    // This only fails for URLs without a host, which cannot hold credentials.
    let _ = plain.set_username("").and_then(|()| plain.set_password(None));
    let mut request = Request::get(plain.as_str()).body(Full::default()).map_err(|e| e.to_string())?;
    let known = request.headers_mut();
    known.insert(USER_AGENT, HeaderValue::from_static("floe"));
    if !at.username().is_empty() || at.password().is_some() {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let user = format!("{}:{}", decoded(at.username()), decoded(at.password().unwrap_or_default()));
        known.insert(AUTHORIZATION, value(&format!("Basic {}", STANDARD.encode(user)))?);
    }
    for (name, text) in headers.into_iter().flatten() {
        known.insert(HeaderName::from_bytes(name.as_bytes()).map_err(|e| format!("header {name:?}: {e}"))?, value(text)?);
    }
    Ok(request)
}

fn value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| "a header contains invalid characters".to_owned())
}

/// Formats a URL without its credentials, query and fragment, which may be secret.
fn shown(address: &Url) -> String {
    format!(
        "{}://{}{}{}",
        address.scheme(),
        address.host_str().unwrap_or_default(),
        address.port().map(|p| format!(":{p}")).unwrap_or_default(),
        address.path()
    )
}
