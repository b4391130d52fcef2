//! Webhooks and heartbeats.

use crate::{SendError, TIMEOUT, blocking, read_secret, within_timeout};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use floe_model::problem::{NotificationStatus, Severity};
use floe_problems::message::Message;
use http_body_util::Full;
use hyper::{Method, Request, StatusCode, Uri, header, http::request::Builder};
use std::{path::PathBuf, time::Duration};

/// Chat messages are cut to this size. ntfy turns a body of over 4,096 bytes into an attachment, and Slack splits long messages.
const MAX_CHAT_BYTES: usize = 3_900;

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

    /// Sends a heartbeat, which is a GET request.
    ///
    /// # Errors
    /// If there is no successful response within [`TIMEOUT`].
    pub async fn ping(&self) -> Result<(), SendError> {
        within_timeout(self.request(Request::builder().method(Method::GET), String::new())).await
    }

    pub(crate) async fn post(&self, format: Format, message: &Message) -> Result<(), SendError> {
        let request = Request::builder().method(Method::POST);
        let json = |request: Builder| request.header(header::CONTENT_TYPE, "application/json");
        match format {
            Format::Json => self.request(json(request), serde_json::to_string(message).map_err(|error| error.to_string())?).await,
            Format::Slack => self.request(json(request), slack_body(message)).await,
            Format::Ntfy => {
                let (priority, tag) = match (message.status, message.severity) {
                    (NotificationStatus::Firing, Severity::Critical) => ("high", "rotating_light"),
                    (NotificationStatus::Firing, Severity::Warning) => ("default", "warning"),
                    _ => ("default", "white_check_mark"),
                };
                let request =
                    request.header(header::CONTENT_TYPE, "text/plain; charset=utf-8").header("title", header_text(&message.title));
                self.request(request.header("priority", priority).header("tags", tag), truncate(&message.text)).await
            }
        }
    }

    async fn request(&self, request: Builder, body: String) -> Result<(), SendError> {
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
            return Ok(());
        }
        let advice = match status {
            _ if status.is_redirection() => "; redirects are not followed, so configure the final URL",
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => "; check the URL and the token",
            _ => "",
        };
        let retry_after = response.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
        Err(SendError { message: format!("{host} responds with {status}{advice}"), retry_after: retry_after.map(Duration::from_secs) })
    }

    fn open(&self) -> Result<(Uri, Option<String>, floe_https::Client), String> {
        let uri = match &self.url {
            Url::Inline(text) => self.parse(text)?,
            Url::File(path) => {
                self.parse(&read_secret("url_file", path)?).map_err(|error| format!("url_file {}: {error}", path.display()))?
            }
        };
        let token = self.token_file.as_deref().map(|path| read_secret("token_file", path)).transpose()?;
        let settings = floe_https::Settings { ca_cert: self.ca_file.as_deref(), connect_timeout: TIMEOUT, keep_alive: false };
        Ok((uri, token, floe_https::client(settings).map_err(|error| error.to_string().replace("ca_cert", "ca_file"))?))
    }
}

fn truncate(text: &str) -> String {
    let end = text.floor_char_boundary(MAX_CHAT_BYTES);
    if end < text.len() { format!("{}\n... see floe problems", text.split_at(end).0) } else { text.to_owned() }
}

/// Escapes Slack's control sequences. A zero-width space defuses the mentions and links that Mattermost and Discord parse in any text.
fn slack_body(message: &Message) -> String {
    let text = truncate(&format!("{}\n\n{}", message.title, message.text));
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}").replace("](", "]\u{200b}(");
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
        assert_eq!(truncate(&"x".repeat(MAX_CHAT_BYTES)).len(), MAX_CHAT_BYTES);
        assert!(truncate(&format!("x{}", "é".repeat(MAX_CHAT_BYTES))).ends_with("é\n... see floe problems"));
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
