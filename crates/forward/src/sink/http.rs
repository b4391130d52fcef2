//! Servers that take lines by a POST: who asks, for how long, and what an answer means.

use super::Answer;
use crate::{
    Batch,
    config::{self, Credentials},
    count,
};
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use floe_https::{Client, Settings, causes};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Request, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue},
};
use serde_json::Value;
use std::{collections::BTreeMap, fs, io::Read, os::unix::fs::MetadataExt, path::Path, time::Duration};

/// How long a request may take, with everything from the connection to the last byte.
const DEADLINE: Duration = Duration::from_secs(30);
/// How long a connection may take to be made.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// The most bytes of an answer.
const MAX_ANSWER_BYTES: usize = 64 << 10;
/// The most bytes of a secret.
const MAX_SECRET_BYTES: u64 = 16 << 10;
/// The most characters of an answer that are repeated.
const MAX_SAID_CHARS: usize = 300;

/// Makes the body of a request.
type Encode = fn(&Batch, &BTreeMap<String, String>) -> Value;
/// Reads the body of an answer that says that all is well.
type Decode = fn(&[u8]) -> Answer;

pub(crate) struct Http {
    config: config::Http,
    encode: Encode,
    decode: Decode,
    /// Made when it is needed, and anew after a failure: the file of the authorities may have changed.
    client: Option<Client>,
}

impl Http {
    pub(super) fn new(config: &config::Http, encode: Encode, decode: Decode) -> Self {
        Self { config: config.clone(), encode, decode, client: None }
    }

    pub(super) fn pace(&self) -> (usize, Duration) {
        (self.config.batch_bytes, self.config.batch_wait)
    }

    pub(super) async fn send(&mut self, batch: &Batch, labels: &BTreeMap<String, String>) -> Answer {
        let body = (self.encode)(batch, labels).to_string();
        let answer = tokio::time::timeout(DEADLINE, self.post(body.into())).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no response within {} s", DEADLINE.as_secs())));
        if answer.is_err() {
            self.client = None;
        }
        match answer {
            Ok((status, body)) if status.is_success() => (self.decode)(&body),
            Ok((status, body)) => refusal(status, &body, count(batch)),
            Err(why) => Answer::Away(why),
        }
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
        let response = self.client().await?.request(request).await.map_err(|e| causes(&e))?;
        let status = response.status();
        // What is too long is no answer of such a server; its status is.
        let body = Limited::new(response.into_body(), MAX_ANSWER_BYTES).collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        Ok((status, body))
    }

    async fn client(&mut self) -> Result<Client, String> {
        if let Some(client) = &self.client {
            return Ok(client.clone());
        }
        let ca_cert = self.config.ca_cert.clone();
        let made = tokio::task::spawn_blocking(move || {
            floe_https::client(Settings { ca_cert: ca_cert.as_deref(), connect_deadline: CONNECT_DEADLINE, keeps_connections: true })
        });
        let client = made.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
        self.client = Some(client.clone());
        Ok(client)
    }
}

/// What an answer means that is no success. What is wrong with the lines stays wrong; what is wrong with the request can be mended by somebody.
fn refusal(status: StatusCode, body: &[u8], lines: u64) -> Answer {
    let said: String =
        String::from_utf8_lossy(body).trim().chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_SAID_CHARS).collect();
    let advice = match status.as_u16() {
        401 | 403 => " (check token_file, or username and password_file)",
        404 | 405 => " (is this its address?)",
        413 => " (make batch_size smaller)",
        _ => "",
    };
    let why = format!("it returned {}{}{said}{advice}", status.as_u16(), if said.is_empty() { "" } else { ": " });
    match status.as_u16() {
        400 | 413 | 422 => Answer::Refused(lines, why),
        _ => Answer::Away(why),
    }
}

fn authorization(credentials: &Credentials) -> Result<HeaderValue, String> {
    let text = match credentials {
        Credentials::Token(file) => format!("Bearer {}", secret(file)?),
        Credentials::Password { username, file } => format!("Basic {}", BASE64.encode(format!("{username}:{}", secret(file)?))),
    };
    let mut value =
        HeaderValue::from_str(&text).map_err(|_| "the secret contains characters that are invalid in an HTTP header".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}

/// What is in a file, without the line break that editors leave.
fn secret(path: &Path) -> Result<String, String> {
    let failed = |why: String| format!("{}: {why}", path.display());
    let file = fs::File::open(path).map_err(|e| failed(e.to_string()))?;
    let about = file.metadata().map_err(|e| failed(e.to_string()))?;
    if !about.is_file() || about.len() > MAX_SECRET_BYTES {
        return Err(failed("is not a valid secret file".to_owned()));
    }
    if about.mode() & 0o007 != 0 {
        return Err(failed("is world-readable: chmod 0640 it, and replace the secret if it may have been exposed".to_owned()));
    }
    let mut text = String::new();
    file.take(MAX_SECRET_BYTES).read_to_string(&mut text).map_err(|e| failed(e.to_string()))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(failed("is empty".to_owned())),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{
        super::{loki, tests::batch},
        *,
    };
    use std::os::unix::fs::PermissionsExt;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    /// Answers requests one after the other, each on a connection of its own; gives back what they were.
    async fn server(answers: &'static [&'static str]) -> (String, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/loki/api/v1/push", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let mut requests = Vec::new();
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                // The body of every request here ends so.
                while !request.ends_with(b"]}") {
                    let mut piece = vec![0; 4096];
                    let read = stream.read(&mut piece).await.unwrap();
                    request.extend_from_slice(&piece[..read]);
                }
                requests.push(String::from_utf8(request).unwrap());
                let (status, body) = answer.split_once(' ').unwrap();
                let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
                stream.write_all(text.as_bytes()).await.unwrap();
            }
            requests
        });
        (url, task)
    }

    #[tokio::test]
    async fn answers_say_whether_to_send_again() {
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
        let mut http = Http::new(&config, loki::encode, |_| Answer::Taken);
        let (batch, labels) = (batch(), BTreeMap::new());
        assert!(matches!(http.send(&batch, &labels).await, Answer::Away(why) if why.contains("token: No such file")));
        fs::write(&file, "s3cret\n").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(http.send(&batch, &labels).await, Answer::Away(why) if why.contains("chmod 0640")));
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        let expected = [
            Answer::Taken,
            Answer::Away("it returned 429: slow down".to_owned()),
            Answer::Away("it returned 401 (check token_file, or username and password_file)".to_owned()),
            Answer::Refused(3, "it returned 400: too old".to_owned()),
            Answer::Refused(3, "it answered 413 (make batch_size smaller)".to_owned()),
        ];
        for answer in expected {
            assert_eq!(http.send(&batch, &labels).await, answer);
        }
        let first = &requests.await.unwrap()[0].to_ascii_lowercase();
        assert!(first.starts_with("post /loki/api/v1/push http/1.1\r\n"), "{first}");
        assert!(first.contains("\r\nauthorization: bearer s3cret\r\n") && first.contains("\r\nx-scope-orgid: me\r\n"), "{first}");
        assert!(matches!(http.send(&batch, &labels).await, Answer::Away(_)), "nobody listens any more");
    }

    #[test]
    fn a_password_is_told_as_browsers_do() {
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
