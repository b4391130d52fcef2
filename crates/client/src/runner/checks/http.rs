//! The HTTP check.

use super::probe::{Connection, Outcome};
use bytes::Bytes;
use floe_model::service::{CheckStatus, ServiceCheck};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Incoming, header};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use url::Url;

/// The output of a passing check. Nomad's clients match this string.
const HTTP_OK: &str = "nomad: http ok";
/// How many bytes of the response body are kept as a failing check's output.
const MAX_OUTPUT_BYTES: usize = 3 << 10;
/// The size and time limits for reading a response body. Exceeding them does not fail the check.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of requests per attempt, as in Nomad and Consul.
pub(super) const MAX_REQUESTS: usize = 10;
/// Headers that are sent unless the check sets them, because some servers refuse requests without them.
const DEFAULT_HEADERS: [(&str, &str); 2] = [("user-agent", "floe health check"), ("accept", "*/*")];

/// One HTTP request of a check attempt: the initial request, or one that follows a redirect.
pub(super) struct CheckRequest<'a> {
    check: &'a ServiceCheck,
    /// The host and port to connect to.
    address: &'a str,
    method: &'a str,
    path: String,
    body: &'a str,
}

/// The result of one request.
pub(super) enum RequestOutcome<'a> {
    Done(Outcome),
    Redirect(CheckRequest<'a>),
}

impl<'a> CheckRequest<'a> {
    pub(super) fn new(check: &'a ServiceCheck, address: &'a str) -> Self {
        Self { check, address, method: &check.method, path: format!("/{}", check.path.trim_start_matches('/')), body: &check.body }
    }

    /// Sends the request. Status 2xx and 3xx pass, 429 is a warning, and anything else is critical. The body is not read after `deadline`.
    pub(super) async fn send(&self, stream: Box<dyn Connection>, deadline: Instant) -> Result<RequestOutcome<'a>, String> {
        let read = |response: Response<Incoming>| async move {
            let (head, body) = response.into_parts();
            let status_code = head.status.as_u16();
            let location = head.headers.get(header::LOCATION).filter(|_| matches!(status_code, 301..=303 | 307 | 308));
            let output = match location.map(|value| String::from_utf8_lossy(value.as_bytes())) {
                Some(location) => match self.redirected(status_code, &location) {
                    Some(next) => return RequestOutcome::Redirect(next),
                    None => format!("not following the redirect to another server: {location:.512}"),
                },
                None => {
                    // Read the body of a success too, so that the service does not see a reset connection.
                    let start = read_body_start(body, deadline.min(Instant::now() + BODY_TIMEOUT)).await;
                    if self.check.asks_patroni_for_primary() && status_code == 200 && is_being_promoted(&start) {
                        let output = "it is being promoted, and takes no writes yet".to_owned();
                        return RequestOutcome::Done(Outcome { status: CheckStatus::Critical, status_code, output });
                    }
                    if (200..400).contains(&status_code) { HTTP_OK.to_owned() } else { start }
                }
            };
            let status = match status_code {
                200..400 => CheckStatus::Passing,
                429 => CheckStatus::Warning,
                _ => CheckStatus::Critical,
            };
            RequestOutcome::Done(Outcome { status, status_code, output })
        };
        floe_https::direct::http1(stream, self.request()?, read).await.map_err(|e| e.to_string())
    }

    /// Builds the redirected request, or returns `None` if the location is on another server. Another server's response would not reflect
    /// this instance's health, and a task must not be able to direct the agent's requests elsewhere.
    fn redirected(&self, status_code: u16, location: &str) -> Option<Self> {
        let scheme = if self.check.protocol == "https" { "https" } else { "http" };
        let url_at = |host: &str| Url::parse(&format!("{scheme}://{host}{}", self.path)).ok();
        let same_server_urls: Vec<_> = [self.address].into_iter().chain(self.header("host")).filter_map(url_at).collect();
        let target = same_server_urls
            .first()?
            .join(location)
            .ok()
            .filter(|target| same_server_urls.iter().any(|url| url.origin() == target.origin()))?;
        let (method, body) = match (status_code, self.method) {
            (307 | 308, method) => (method, self.body),
            (_, "HEAD") => ("HEAD", ""),
            _ => ("GET", ""),
        };
        let path = target.query().map_or_else(|| target.path().to_owned(), |query| format!("{}?{query}", target.path()));
        Some(Self { method, body, path, ..*self })
    }

    fn header(&self, name: &str) -> Option<&'a str> {
        self.check.header.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?.1.first().map(String::as_str)
    }

    fn request(&self) -> Result<Request<Full<Bytes>>, String> {
        let defaults = [("host", self.address)].into_iter().chain(DEFAULT_HEADERS).filter(|(name, _)| self.header(name).is_none());
        let configured =
            self.check.header.iter().flat_map(|(name, values)| values.iter().map(move |value| (name.as_str(), value.as_str())));
        let request = Request::builder().method(self.method).uri(&self.path);
        let request = defaults.chain(configured).fold(request, |request, (name, value)| request.header(name, value));
        request.body(Full::new(Bytes::from(self.body.to_owned()))).map_err(|e| format!("cannot run the check: {e}"))
    }
}

/// Patroni calls a member the primary as soon as that has the key, while its server may replay its log for many more seconds.
fn is_being_promoted(status: &str) -> bool {
    serde_json::from_str::<serde_json::Value>(status).is_ok_and(|status| status.get("role").is_some_and(|role| role == "replica"))
}

/// Reads the start of a body until `deadline`.
async fn read_body_start(mut body: Incoming, deadline: Instant) -> String {
    let mut bytes = Vec::new();
    while bytes.len() < MAX_RESPONSE_BYTES
        && Instant::now() < deadline
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        bytes.extend(frame.data_ref().into_iter().flatten());
    }
    bytes.truncate(MAX_OUTPUT_BYTES);
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_with_the_key_takes_no_traffic_while_its_server_is_a_standby() {
        let statuses =
            [r#"{"state": "running", "role": "replica"}"#, r#"{"state": "running", "role": "primary"}"#, r#"{"state": "unknown"}"#];
        assert_eq!(statuses.map(is_being_promoted), [true, false, false]);
    }

    #[test]
    fn redirects_are_followed_on_the_same_server() {
        let header = [("Host".to_owned(), vec!["shop.test".to_owned()])].into();
        let check = ServiceCheck { method: "POST".into(), path: "a/b".into(), body: "x".into(), header, ..ServiceCheck::default() };
        for (status_code, location, expected) in [
            (302, "c?d=e#f", Some("GET /a/c?d=e ")),
            (307, "http://10.0.0.1:81/", Some("POST / x")),
            (301, "http://SHOP.test:80/z", Some("GET /z ")),
            (301, "https://shop.test/", None),
            (302, "//10.0.0.1:82/", None),
            (302, "http://[", None),
        ] {
            let next = CheckRequest::new(&check, "10.0.0.1:81").redirected(status_code, location);
            assert_eq!(next.map(|call| format!("{} {} {}", call.method, call.path, call.body)).as_deref(), expected, "{location}");
        }
    }
}
