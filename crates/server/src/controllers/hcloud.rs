//! Hetzner Cloud API client, for node autoscaling and the floating IP.

use bytes::Bytes;
use floe_https::service::{Service, ServiceOptions};
use hyper::Method;
use serde_json::Value;
use std::{path::PathBuf, time::Duration};

const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Hetzner Cloud API settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HcloudConfig {
    /// The base URL, including `/v1`.
    pub address: String,
    /// The file with the API token.
    pub token_file: PathBuf,
    /// The CAs to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
}

pub(crate) struct Api {
    service: Service,
    /// The name of the configuration block that holds the token.
    block: &'static str,
}

pub(crate) struct Failure {
    /// The API's error code, if the request was definitely rejected.
    pub(crate) code: Option<String>,
    /// The API's own explanation.
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Api {
    pub(crate) fn new(config: &HcloudConfig, block: &'static str, timeout: Duration) -> Result<Self, String> {
        let options = ServiceOptions {
            token_header: "authorization",
            token_file: Some(config.token_file.clone()),
            headers: vec![("user-agent", "floe".to_owned())],
            connect_timeout: timeout,
            timeout,
            max_response_bytes: MAX_RESPONSE_BYTES,
            // Do not reuse connections: a stale one would leave the outcome of a create request unknown.
            keep_alive: false,
        };
        let service = Service::new(config.address.clone(), config.ca_file.as_deref(), &Default::default(), options);
        Ok(Self { service: service.map_err(|e| e.to_string())?, block })
    }

    pub(crate) fn origin(&self) -> &str {
        self.service.origin()
    }

    pub(crate) async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<Value, Failure> {
        let message = |detail: String| format!("Hetzner API at {}: {detail}", self.origin());
        let response = self.service.call(method, path, body).await;
        let response = response.map_err(|e| Failure { code: None, reason: String::new(), message: message(e.to_string()) })?;
        let (status, body) = (response.status, serde_json::from_slice::<Value>(&response.body).unwrap_or_default());
        if (200..300).contains(&status) {
            return Ok(body);
        }
        let field = |name: &str| response.sanitize(body.get("error").and_then(|error| error.get(name)?.as_str()).unwrap_or_default());
        let advice = if status == 401 { format!("; check {}.token_file", self.block) } else { String::new() };
        let (code, reason) = (field("code"), field("message"));
        let message = message(format!("{reason} (status {status}, code {code:?}){advice}"));
        Err(Failure { code: (400..500).contains(&status).then_some(code), reason, message })
    }

    /// Returns the result of an action; `None` while it is running or cannot be read.
    pub(crate) async fn action_result(&self, action: u64) -> Option<Result<(), String>> {
        let body = self.call(Method::GET, &format!("/actions/{action}"), Bytes::new()).await.ok()?;
        let field = |path: &str| body.pointer(path).and_then(Value::as_str).unwrap_or_default();
        match field("/action/status") {
            "success" => Some(Ok(())),
            "error" => Some(Err(format!(
                "{} (action {:?}, code {:?})",
                field("/action/error/message"),
                field("/action/command"),
                field("/action/error/code")
            ))),
            _ => None,
        }
    }
}
