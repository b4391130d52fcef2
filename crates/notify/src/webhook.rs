//! Webhooks and heartbeats.

use crate::{CLOSE_TIMEOUT, Fault, SendError, TIMEOUT, blocking, read_ca_file, read_secret, within_timeout};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_model::problem::{NotificationStatus, Severity};
use floe_problems::message::Message;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, StatusCode, Uri, body::Incoming, header, http::request::Builder};
use std::{path::PathBuf, time::Duration};

/// ntfy turns a body of over 4,096 bytes into an attachment.
const MAX_NTFY_BYTES: usize = 3_900;
/// Discord's Slack-compatible webhook refuses longer text. It is counted in UTF-16 units, after escaping.
const MAX_SLACK_CHARS: usize = 2_000;
const CUT_MARK: &str = "\n... see floe problems";
/// A longer body of a 2xx response is not examined.
const MAX_RESPONSE_BYTES: usize = 4_096;

/// The body that a webhook expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The message as JSON.
    Json,
    /// A Slack incoming webhook, which Mattermost and others also accept.
    Slack,
    /// Plain text with ntfy's headers.
    Ntfy,
}

/// A URL, or the file that holds a secret one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Url {
    /// A URL from the configuration.
    Inline(String),
    /// A file with one line.
    File(PathBuf),
}

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The URL.
    pub url: Url,
    /// A file with a bearer token.
    pub token_file: Option<PathBuf>,
    /// The CAs to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
}

impl Endpoint {
    /// Checks an inline URL. Files are not read.
    ///
    /// # Errors
    /// What is wrong with the URL.
    pub fn check(&self) -> Result<(), String> {
        match &self.url {
            Url::Inline(text) => self.parse(text).map(drop),
            Url::File(_) => Ok(()),
        }
    }

    fn parse(&self, text: &str) -> Result<Uri, String> {
        let uri = text.trim().parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
        let uri = uri.ok_or("the URL is invalid: write https://HOST/PATH")?;
        if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err("the URL contains a user name or password: use token_file instead".to_owned());
        }
        if self.token_file.is_some() && uri.scheme_str() == Some("http") && !uri.host().is_some_and(floe_https::is_loopback) {
            return Err("the token would be sent in plaintext: use an https:// URL".to_owned());
        }
        Ok(uri)
    }

    /// The URL, which may be a secret. Blocks to read files.
    ///
    /// # Errors
    /// If one of the endpoint's files is unusable.
    pub fn destination(&self) -> Result<String, String> {
        self.ca_file.as_deref().map(read_ca_file).transpose()?;
        Ok(self.read_secrets()?.0.to_string())
    }

    /// Sends a heartbeat, which is a GET request.
    ///
    /// # Errors
    /// If there is no successful response within [`TIMEOUT`].
    pub async fn ping(&self) -> Result<(), SendError> {
        self.request(Request::builder().method(Method::GET), String::new()).await
    }

    pub(crate) async fn post(&self, format: Format, message: &Message) -> Result<(), SendError> {
        let request = Request::builder().method(Method::POST);
        let json = |request: Builder| request.header(header::CONTENT_TYPE, "application/json");
        match format {
            // The response of a user's own program has no agreed meaning beyond its status.
            Format::Json => {
                let body = serde_json::to_string(message).map_err(|error| error.to_string())?;
                within_timeout(self.exchange(json(request), body)).await.map(drop)
            }
            Format::Slack => self.request(json(request), slack_body(message)).await,
            Format::Ntfy => {
                let (priority, tag) = match (message.status, message.severity) {
                    (NotificationStatus::Firing, Severity::Critical) => ("high", "rotating_light"),
                    (NotificationStatus::Firing, Severity::Warning) => ("default", "warning"),
                    _ => ("default", "white_check_mark"),
                };
                let request =
                    request.header(header::CONTENT_TYPE, "text/plain; charset=utf-8").header("title", header_text(&message.title));
                self.request(
                    request.header("priority", priority).header("tags", tag),
                    truncate(&message.text, MAX_NTFY_BYTES, char::len_utf8),
                )
                .await
            }
        }
    }

    async fn request(&self, request: Builder, body: String) -> Result<(), SendError> {
        let (host, body) = within_timeout(self.exchange(request, body)).await?;
        // If the body is late, long or broken, the status stands.
        let read = async move { Limited::new(body, MAX_RESPONSE_BYTES).collect().await.ok() };
        let Ok(Some(body)) = tokio::time::timeout(CLOSE_TIMEOUT, read).await else { return Ok(()) };
        hidden_failure(&body.to_bytes()).map_or(Ok(()), |failure| Err(format!("{host} {failure}; check the URL and the token").into()))
    }

    /// Returns the host, and the body of its 2xx response.
    async fn exchange(&self, request: Builder, body: String) -> Result<(String, Incoming), SendError> {
        let endpoint = self.clone();
        let (uri, token, client) = blocking(move || endpoint.open()).await?;
        let host = uri.host().unwrap_or_default().to_owned();
        let mut request = request.uri(uri).header(header::USER_AGENT, "floe");
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
        }
        let request = request.body(Full::new(Bytes::from(body))).map_err(|error| error.to_string())?;
        let response =
            client.request(request).await.map_err(|error| format!("cannot reach {host}: {}", floe_https::error_chain(&error)))?;
        let status = response.status();
        if status.is_success() {
            return Ok((host, response.into_body()));
        }
        let advice = match status {
            _ if status.is_redirection() => "; redirects are not followed, so configure the final URL",
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => "; check the URL and the token",
            _ => "",
        };
        let retry_after = response.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
        let fault = match status.as_u16() {
            // A web application firewall refuses content with 403 or 406.
            400 | 403 | 406 | 413 | 422 | 431 | 451 => Fault::Message,
            500 | 502 => Fault::Internal,
            _ => Fault::Unavailable,
        };
        Err(SendError {
            message: format!("{host} responds with {status}{advice}"),
            retry_after: retry_after.map(Duration::from_secs),
            fault,
        })
    }

    fn read_secrets(&self) -> Result<(Uri, Option<String>), String> {
        let uri = match &self.url {
            Url::Inline(text) => self.parse(text)?,
            Url::File(path) => {
                self.parse(&read_secret("url_file", path)?).map_err(|error| format!("url_file {}: {error}", path.display()))?
            }
        };
        Ok((uri, self.token_file.as_deref().map(|path| read_secret("token_file", path)).transpose()?))
    }

    fn open(&self) -> Result<(Uri, Option<String>, floe_https::Client), String> {
        let (uri, token) = self.read_secrets()?;
        let settings = floe_https::Settings { ca_cert: self.ca_file.as_deref(), connect_timeout: TIMEOUT, keep_alive: false };
        Ok((uri, token, floe_https::client(settings).map_err(|error| error.to_string().replace("ca_cert", "ca_file"))?))
    }
}

/// Recognizes a failure in the body of a 2xx response. The body is not quoted, because it may repeat the URL.
///
/// Healthchecks' `OK (rate limited)` is no failure: the check gets more requests than it needs, and a retry would add to them.
fn hidden_failure(body: &[u8]) -> Option<&'static str> {
    if body.trim_ascii() == b"OK (not found)" {
        return Some("responds that it does not know this check");
    }
    let is_ok = serde_json::from_slice::<serde_json::Value>(body).ok()?.get("ok")?.as_bool()?;
    (!is_ok).then_some("responds with \"ok\": false")
}

/// Cuts text to at most `limit`, including the mark. `size` measures a character.
fn truncate(text: &str, limit: usize, size: fn(char) -> usize) -> String {
    if text.chars().map(size).sum::<usize>() <= limit {
        return text.to_owned();
    }
    let mut used = CUT_MARK.len();
    let fits = |c: &char| {
        used += size(*c);
        used <= limit
    };
    text.chars().take_while(fits).chain(CUT_MARK.chars()).collect()
}

/// Escapes Slack's control sequences. A zero-width space defuses the mentions and links that Mattermost and Discord parse in any text.
fn slack_body(message: &Message) -> String {
    let text = format!("{}\n\n{}", message.title, message.text);
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}").replace("](", "]\u{200b}(");
    let text = truncate(&text, MAX_SLACK_CHARS, char::len_utf16);
    serde_json::json!({ "text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false }).to_string()
}

/// Encodes a header value as RFC 2047 describes, unless it is plain ASCII.
fn header_text(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) && !text.contains("=?");
    if is_plain { text.to_owned() } else { format!("=?UTF-8?B?{}?=", STANDARD.encode(text)) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::problem::Notification;
    use floe_problems::message::Secrets;

    #[test]
    fn names_stay_text_in_chat_messages_and_headers() {
        let blank = Message::new(&Notification::default(), "prod", &Secrets::unknown(), &None);
        let body = slack_body(&Message { title: "<!channel> @all".to_owned(), text: "[a](b) &".to_owned(), ..blank });
        let body: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!(body.get("text").unwrap(), "&lt;!channel&gt; @\u{200b}all\n\n[a]\u{200b}(b) &amp;");
        assert_eq!(["a b", "é", "=?a"].map(header_text), ["a b", "=?UTF-8?B?w6k=?=", "=?UTF-8?B?PT9h?="]);
    }

    #[test]
    fn chat_messages_fit_their_limit_after_escaping() {
        let blank = Message::new(&Notification::default(), "prod", &Secrets::unknown(), &None);
        for (unit, count, is_cut) in [("é", 1_997, false), ("é", 1_998, true), ("&", 500, true), ("@", 1_000, true), ("🔥", 1_000, true)]
        {
            let body = slack_body(&Message { title: "t".to_owned(), text: unit.repeat(count), ..blank.clone() });
            let body: serde_json::Value = serde_json::from_str(&body).unwrap();
            let text = body.get("text").unwrap().as_str().unwrap();
            assert!((1_999..=2_000).contains(&text.encode_utf16().count()) && text.ends_with(CUT_MARK) == is_cut, "{count} of {unit}");
        }
        assert_eq!(truncate(&"é".repeat(MAX_NTFY_BYTES), MAX_NTFY_BYTES, char::len_utf8).len(), MAX_NTFY_BYTES);
    }

    #[test]
    fn only_known_bodies_turn_a_success_into_a_failure() {
        for body in ["OK (not found)\n", r#"{"ok":false,"msg":"unknown"}"#] {
            assert!(hidden_failure(body.as_bytes()).is_some(), "{body}");
        }
        for body in ["", "ok", "OK (rate limited)", r#"{"ok":true}"#, r#"{"message":"OK (not found)"}"#] {
            assert_eq!(hidden_failure(body.as_bytes()), None, "{body}");
        }
    }

    #[test]
    fn errors_do_not_quote_the_url() {
        let check = |url: &str| Endpoint { url: Url::Inline(url.to_owned()), token_file: Some("/t".into()), ca_file: None }.check();
        assert_eq!((check("https://a.example/secret?x=1"), check("http://127.0.0.1:1/secret")), (Ok(()), Ok(())));
        for (url, expected) in
            [("a.example/secret", "invalid"), ("https://u:secret@a.example", "password"), ("http://a/secret", "plaintext")]
        {
            let error = check(url).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }
}
