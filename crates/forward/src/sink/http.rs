//! HTTP sinks: authentication, timeouts and classification of responses.

use super::{SendResult, loki, otlp, requests::RequestSplitter};
use crate::{
    Batch,
    config::{self, Credentials},
};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use floe_https::{Client, Settings, error_chain};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER},
};
use std::{collections::BTreeMap, fs, io::Read, os::unix::fs::MetadataExt, path::Path, time::Duration};

/// Timeout for a whole request, from connecting to the last byte.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_SECRET_BYTES: u64 = 16 << 10;
/// Maximum length of the response excerpt in an error message.
const MAX_EXCERPT_CHARS: usize = 300;
/// Upper bound on a server's `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Loki,
    Otlp,
}

pub(crate) struct Http {
    config: config::Http,
    protocol: Protocol,
    requests: RequestSplitter,
    /// The last response was 429.
    is_throttled: bool,
    /// Overrides the retry backoff: the server's `Retry-After`, or zero if the last attempt completed part of the batch.
    pub(super) retry_after: Option<Duration>,
    /// Created lazily, and again after a failure because the CA file may have changed.
    client: Option<Client>,
}

impl Http {
    pub(super) fn new(config: &config::Http, protocol: Protocol) -> Self {
        let requests = RequestSplitter::new(config.batch_bytes);
        Self { config: config.clone(), protocol, requests, is_throttled: false, retry_after: None, client: None }
    }

    pub(super) fn batch_limits(&self) -> (usize, Duration) {
        (self.config.batch_bytes, self.config.batch_wait)
    }

    pub(super) async fn send(&mut self, batch: &Batch, labels: &BTreeMap<String, String>) -> SendResult {
        let is_loki = self.protocol == Protocol::Loki;
        let encode = if is_loki { loki::encode } else { otlp::encode };
        self.retry_after = None;
        self.requests.start(|| if is_loki { loki::with_distinct_times(batch.clone()) } else { batch.clone() });
        while let Some((body, lines)) = self.requests.next(|batch| encode(batch, labels).to_string()) {
            match self.attempt(body, lines).await {
                None => {}
                Some(unavailable @ SendResult::Unavailable(_)) => return unavailable,
                Some(result) => {
                    self.requests.complete(result);
                    self.retry_after = Some(Duration::ZERO);
                }
            }
        }
        self.requests.finish()
    }

    /// Sends one request. Returns `None` if it was too large and can be retried immediately as smaller requests.
    async fn attempt(&mut self, body: String, lines: u64) -> Option<SendResult> {
        let bytes = body.len();
        let result = tokio::time::timeout(REQUEST_TIMEOUT, self.post(body.into())).await;
        let (status, body) = match result.unwrap_or_else(|_| Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()))) {
            Ok(response) => response,
            Err(reason) => {
                self.client = None;
                return Some(SendResult::Unavailable(reason));
            }
        };
        // Shrink the requests after two consecutive 429s: Loki always responds 429 to a request above its burst size, however long the
        // sender waits.
        let was_throttled = std::mem::replace(&mut self.is_throttled, status == StatusCode::TOO_MANY_REQUESTS);
        if was_throttled && self.is_throttled {
            self.requests.shrink(bytes, lines);
        }
        if status == StatusCode::PAYLOAD_TOO_LARGE && self.requests.shrink(bytes, lines) {
            return None;
        }
        Some(match self.protocol {
            protocol if !status.is_success() => classify_failure(protocol, status, &body, lines),
            Protocol::Loki => SendResult::Accepted,
            Protocol::Otlp => otlp::parse_response(&body),
        })
    }

    async fn post(&mut self, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        let mut request = Request::post(&self.config.url).header(CONTENT_TYPE, "application/json");
        for (name, value) in &self.config.headers {
            request = request.header(name, value);
        }
        if let Some(credentials) = self.config.credentials.clone() {
            let read = tokio::task::spawn_blocking(move || authorization(&credentials));
            request = request.header(AUTHORIZATION, read.await.map_err(|e| e.to_string())??);
        }
        let request = request.body(Full::new(body)).map_err(|e| e.to_string())?;
        let response = self.client().await?.request(request).await.map_err(|e| error_chain(&e))?;
        let status = response.status();
        let requested = response.headers().get(RETRY_AFTER).and_then(|value| retry_after(value.to_str().ok()?, jiff::Timestamp::now()));
        self.retry_after = requested.or(self.retry_after);
        // Ignore an oversized body, which is not a valid Loki or OTLP response. The status code is still used.
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        Ok((status, body))
    }

    async fn client(&mut self) -> Result<Client, String> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let ca_cert = self.config.ca_cert.clone();
        let built = tokio::task::spawn_blocking(move || {
            floe_https::client(Settings { ca_cert: ca_cert.as_deref(), connect_timeout: CONNECT_TIMEOUT, keep_alive: true })
        });
        let client = built.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
        self.client = Some(client.clone());
        Ok(client)
    }
}

/// Parses `Retry-After`, which is seconds or a date.
fn retry_after(value: &str, now: jiff::Timestamp) -> Option<Duration> {
    let until_date = || now.duration_until(jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?).try_into().ok();
    value.parse().ok().map(Duration::from_secs).or_else(until_date).map(|delay| delay.min(MAX_RETRY_AFTER))
}

/// Classifies an unsuccessful response. Invalid lines are dropped, because a retry cannot help; failures that an operator can fix are
/// retried.
fn classify_failure(protocol: Protocol, status: StatusCode, body: &[u8], lines: u64) -> SendResult {
    let excerpt: String =
        String::from_utf8_lossy(body).trim().chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_EXCERPT_CHARS).collect();
    let advice = match status.as_u16() {
        401 | 403 => " (check token_file, or username and password_file)",
        404 | 405 => " (is this its address?)",
        413 => " (raise the server's request size limit)",
        _ => "",
    };
    let reason = format!("it returned {}{}{excerpt}{advice}", status.as_u16(), if excerpt.is_empty() { "" } else { ": " });
    match status.as_u16() {
        400 | 413 | 422 => SendResult::Rejected(lines, reason),
        // A wrong address or expired credentials must not cost logs, although OTLP would not retry these.
        300..=399 | 401 | 403..=405 | 407 => SendResult::Unavailable(reason),
        code if protocol == Protocol::Otlp && !matches!(code, 429 | 502..=504) => SendResult::Rejected(lines, reason),
        _ => SendResult::Unavailable(reason),
    }
}

fn authorization(credentials: &Credentials) -> Result<HeaderValue, String> {
    let text = match credentials {
        Credentials::Token(file) => format!("Bearer {}", read_secret(file)?),
        Credentials::Password { username, file } => format!("Basic {}", BASE64.encode(format!("{username}:{}", read_secret(file)?))),
    };
    let mut value =
        HeaderValue::from_str(&text).map_err(|_| "the secret contains characters that are invalid in an HTTP header".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}

/// Reads a secret from a file, without the trailing newline that editors add.
fn read_secret(path: &Path) -> Result<String, String> {
    let failed = |reason: String| format!("{}: {reason}", path.display());
    let file = fs::File::open(path).map_err(|e| failed(e.to_string()))?;
    let metadata = file.metadata().map_err(|e| failed(e.to_string()))?;
    if !metadata.is_file() || metadata.len() > MAX_SECRET_BYTES {
        return Err(failed("is not a valid secret file".to_owned()));
    }
    if metadata.mode() & 0o007 != 0 {
        return Err(failed("is world-readable: chmod 0640 it, and replace the secret if it may have been exposed".to_owned()));
    }
    let mut text = String::new();
    file.take(MAX_SECRET_BYTES).read_to_string(&mut text).map_err(|e| failed(e.to_string()))?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(failed("is empty".to_owned())),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{
        super::tests::{START_TIME, batch, part},
        *,
    };
    use std::os::unix::fs::PermissionsExt;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    /// Serves the given responses in order, one per connection. The task returns the requests it received.
    pub(crate) async fn server(responses: &'static [&'static str]) -> (String, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/loki/api/v1/push", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let mut requests = Vec::new();
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                // Every request body in these tests ends with these bytes.
                while !request.ends_with(b"]}") {
                    let mut chunk = vec![0; 4096];
                    let read = stream.read(&mut chunk).await.unwrap();
                    request.extend_from_slice(&chunk[..read]);
                }
                requests.push(String::from_utf8(request).unwrap());
                let (status, body) = response.split_once(' ').unwrap();
                let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
                stream.write_all(text.as_bytes()).await.unwrap();
            }
            requests
        });
        (url, task)
    }

    #[tokio::test]
    async fn status_decides_whether_to_retry() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        let (url, requests) = server(&["204 ", "429 slow\ndown", "401 ", "400 too old", "413 "]).await;
        let config = config::Http {
            url,
            ca_cert: None,
            headers: [("X-Scope-OrgID".to_owned(), "me".to_owned())].into(),
            credentials: Some(Credentials::Token(file.clone())),
            batch_bytes: 1,
            batch_wait: Duration::ZERO,
        };
        let mut http = Http::new(&config, Protocol::Loki);
        let (batch, labels) = (batch(), BTreeMap::new());
        assert!(matches!(http.send(&batch, &labels).await, SendResult::Unavailable(reason) if reason.contains("token: No such file")));
        fs::write(&file, "s3cret\n").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(http.send(&batch, &labels).await, SendResult::Unavailable(reason) if reason.contains("chmod 0640")));
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        let expected = [
            SendResult::Accepted,
            SendResult::Unavailable("it returned 429: slow down".to_owned()),
            SendResult::Unavailable("it returned 401 (check token_file, or username and password_file)".to_owned()),
            SendResult::Rejected(3, "it returned 400: too old".to_owned()),
            SendResult::Rejected(3, "it returned 413 (raise the server's request size limit)".to_owned()),
        ];
        for result in expected {
            assert_eq!(http.send(&batch, &labels).await, result);
        }
        let first = &requests.await.unwrap()[0].to_ascii_lowercase();
        assert!(first.starts_with("post /loki/api/v1/push http/1.1\r\n"), "{first}");
        assert!(first.contains("\r\nauthorization: bearer s3cret\r\n") && first.contains("\r\nx-scope-orgid: me\r\n"), "{first}");
        assert!(matches!(http.send(&batch, &labels).await, SendResult::Unavailable(_)), "the server has stopped");
    }

    /// Starts a fake Loki that responds `status` to requests above `limit` bytes, and reports the timestamps of the lines that it accepts.
    async fn limited_loki(status: u16, limit: usize) -> (String, std::sync::mpsc::Receiver<i64>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (accepted, times) = std::sync::mpsc::channel();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                while !request.ends_with(b"]}]}") && stream.read_buf(&mut request).await.unwrap() > 0 {}
                let body = std::str::from_utf8(&request).unwrap().split_once("\r\n\r\n").unwrap().1;
                let status = if body.len() > limit { status } else { 204 };
                let push: serde_json::Value = serde_json::from_str(body).unwrap();
                for entry in push["streams"][0]["values"].as_array().unwrap().iter().filter(|_| status == 204) {
                    accepted.send(entry[0].as_str().unwrap().parse().unwrap()).unwrap();
                }
                let response = format!("HTTP/1.1 {status} X\r\nretry-after: 7\r\nconnection: close\r\n\r\n");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        (url, times)
    }

    #[tokio::test]
    async fn a_batch_above_the_server_limit_arrives_once_and_in_order() {
        // The 1 KB of text grows to 73 KB once it is encoded with its labels.
        let mut batch = vec![part("a1", crate::Stream::Stdout, &[b"x".as_slice(); 1000])];
        batch[0].lines.iter_mut().for_each(|line| line.time.0 = START_TIME);
        for (status, batch_bytes, retries) in [(429, 20_000, 0), (413, 1 << 20, 0), (429, 1 << 20, 3)] {
            let (url, times) = limited_loki(status, 20_000).await;
            let config =
                config::Http { url, ca_cert: None, headers: BTreeMap::new(), credentials: None, batch_bytes, batch_wait: Duration::ZERO };
            let mut http = Http::new(&config, Protocol::Loki);
            for _ in 0..retries {
                assert!(matches!(http.send(&batch, &BTreeMap::new()).await, SendResult::Unavailable(_)));
                assert_eq!(http.retry_after, Some(Duration::from_secs(7)));
            }
            assert_eq!(http.send(&batch, &BTreeMap::new()).await, SendResult::Accepted);
            assert!(times.try_iter().eq(START_TIME..START_TIME + 1000), "{status} {batch_bytes}");
        }
    }

    #[test]
    fn retries_depend_on_the_protocol_and_retry_after() {
        let retried =
            |protocol, code| matches!(classify_failure(protocol, StatusCode::from_u16(code).unwrap(), b"", 1), SendResult::Unavailable(_));
        assert!([401, 404, 429, 502, 503, 504].into_iter().all(|code| retried(Protocol::Otlp, code)));
        assert!(![400, 415, 500, 501].into_iter().any(|code| retried(Protocol::Otlp, code)));
        assert!(retried(Protocol::Loki, 500));
        let seconds = |value: &str| retry_after(value, jiff::Timestamp::UNIX_EPOCH).map(|delay| delay.as_secs());
        assert_eq!(["Thu, 01 Jan 1970 00:01:00 GMT", "86400", "soon"].map(seconds), [Some(60), Some(300), None]);
    }

    #[test]
    fn password_is_sent_as_basic_auth() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        fs::write(&file, "b\n").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        let credentials = Credentials::Password { username: "a".to_owned(), file: file.clone() };
        assert_eq!(authorization(&credentials).unwrap(), "Basic YTpi");
        fs::write(&file, "\n").unwrap();
        assert!(authorization(&credentials).unwrap_err().contains("is empty"));
    }
}
