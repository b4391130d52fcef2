//! Server-side Signature Version 4 verification, computed from the request on the wire and independent of floe's signing code.

use super::{KEY_ID, REGION, SECRET, handler::Reply};
use bytes::Bytes;
use hyper::http::request::Parts;
use ring::{digest, hmac};
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum clock skew, in seconds.
const MAX_SKEW: i64 = 15 * 60;

fn now(ahead: i64) -> jiff::Timestamp {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    jiff::Timestamp::from_second(i64::try_from(seconds).unwrap() + ahead).unwrap()
}

/// The `Date` header of a store whose clock is `ahead` seconds ahead.
pub fn date(ahead: i64) -> String {
    now(ahead).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

/// A field of the `Authorization` header.
fn field<'a>(authorization: &'a str, name: &str) -> &'a str {
    authorization.split([' ', ',']).find_map(|part| part.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

/// Rejects a request that is not correctly signed.
pub fn verify(parts: &Parts, body: &Bytes, ahead: i64) -> Result<(), Reply> {
    let header = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let reject = |code: &str, message: &str| Err(Reply::error(403, code, message));
    let (authorization, timestamp) = (header("authorization"), header("x-amz-date"));
    let sent = timestamp
        .get(..8)
        .and_then(|day| Some(format!("{day}T{}Z", timestamp.get(9..15)?)))
        .and_then(|text| text.parse::<jiff::Timestamp>().ok());
    let Some(sent) = sent else { return reject("AccessDenied", "no x-amz-date") };
    if (sent.as_second() - now(ahead).as_second()).abs() > MAX_SKEW {
        return reject("RequestTimeTooSkewed", "The difference between the request time and the current time is too large.");
    }
    let payload_hash = hex(digest::digest(&digest::SHA256, body).as_ref());
    if header("x-amz-content-sha256") != payload_hash {
        return reject("XAmzContentSHA256Mismatch", "the body is another one");
    }
    let day = &timestamp[..8];
    let scope = format!("{day}/{REGION}/s3/aws4_request");
    if field(authorization, "Credential") != format!("{KEY_ID}/{scope}") {
        return reject("InvalidAccessKeyId", "of another key, day, region or service");
    }
    let names = field(authorization, "SignedHeaders");
    let must_be_signed = |name: &str| name == "host" || name.starts_with("x-amz-");
    if parts.headers.keys().any(|name| must_be_signed(name.as_str()) && !names.split(';').any(|n| n == name.as_str())) {
        return reject("AccessDenied", "a header that matters is not signed");
    }
    let mut query: Vec<&str> = parts.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()).collect();
    query.sort_unstable();
    let lines: String = names.split(';').map(|name| format!("{name}:{}\n", header(name).trim())).collect();
    let request = format!("{}\n{}\n{}\n{lines}\n{names}\n{payload_hash}", parts.method, parts.uri.path(), query.join("&"));
    let text = format!("AWS4-HMAC-SHA256\n{timestamp}\n{scope}\n{}", hex(digest::digest(&digest::SHA256, request.as_bytes()).as_ref()));
    let steps = [day, REGION, "s3", "aws4_request"];
    let key = steps.iter().fold(format!("AWS4{SECRET}").into_bytes(), |key, step| mac(&key, step));
    match field(authorization, "Signature") == hex(&mac(&key, &text)) {
        true => Ok(()),
        false => reject("SignatureDoesNotMatch", &format!("the secret is not {SECRET}")),
    }
}
