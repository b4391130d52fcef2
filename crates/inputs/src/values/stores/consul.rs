//! Reads keys and services from Consul.

use super::{Failure, encode_path, get};
use crate::settings::StoreSettings;
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use floe_api::types::consul::{ConsulHealthEntry, ConsulServices};
use floe_https::service::{Response, Service, ServiceOptions};
use floe_template::{Found, ServiceName};
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KvPair {
    key: String,
    value: Option<String>,
}

/// The options of an HTTP client for this Consul agent.
pub fn client_options(settings: &StoreSettings) -> ServiceOptions {
    super::client_options(settings, "x-consul-token", Vec::new())
}

/// The value at `path`.
pub(super) async fn key(service: &Service, path: &str) -> Result<Found, Failure> {
    let response = get(service, &format!("/v1/kv/{}?raw", encode_path(path)), error_text, &permission(path)).await?;
    Ok(response.map_or(Found::Absent, |response| Found::Key(response.body.as_slice().into())))
}

/// All keys under `prefix`. Keys that end with a slash are only directory placeholders.
pub(super) async fn tree(service: &Service, prefix: &str) -> Result<Found, Failure> {
    let url = format!("/v1/kv/{}/?recurse", encode_path(prefix));
    let Some(response) = get(service, &url, error_text, &permission(prefix)).await? else { return Ok(Found::Tree(Arc::default())) };
    let invalid = || Failure::Transient("not a Consul response: check the address".to_owned());
    let pairs: Vec<KvPair> = serde_json::from_slice(&response.body).map_err(|_| invalid())?;
    let mut entries = BTreeMap::new();
    for KvPair { key, value } in pairs {
        let Some(name) = key.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/')).filter(|n| !n.is_empty() && !n.ends_with('/'))
        else {
            continue;
        };
        let value = BASE64.decode(value.unwrap_or_default()).map_err(|_| invalid())?;
        entries.insert(name.to_owned(), value);
    }
    Ok(Found::Tree(Arc::new(entries)))
}

/// The instances of `NAME` or `NAME@DATACENTER`, whatever their status.
pub(super) async fn instances(service: &Service, query: &str) -> Result<Found, Failure> {
    let (name, datacenter) = query.split_once('@').unwrap_or((query, ""));
    let path = format!("/v1/health/service/{}?dc={}", encode_path(name), encode_path(datacenter));
    let entries: Vec<ConsulHealthEntry> = json(service, &path).await?;
    Ok(Found::Service(Arc::new(entries.into_iter().map(Into::into).collect())))
}

/// The names of all services.
pub(super) async fn names(service: &Service) -> Result<Found, Failure> {
    let services: ConsulServices = json(service, "/v1/catalog/services").await?;
    Ok(Found::Services(Arc::new(services.into_iter().map(|(name, tags)| ServiceName { name, tags }).collect())))
}

async fn json<T: serde::de::DeserializeOwned>(service: &Service, path: &str) -> Result<T, Failure> {
    let response = get(service, path, error_text, "\"read\" on services and nodes").await?;
    // Use the lenient decoder, because Consul writes null for empty lists and maps.
    let parsed = response.and_then(|response| floe_model::wire::from_slice(&response.body).ok());
    parsed.map(|decoded| decoded.value).ok_or_else(|| Failure::Transient("not a Consul response: check the address".to_owned()))
}

fn permission(path: &str) -> String {
    format!("\"read\" on {path}")
}

/// Extracts the message of an error response, which Consul sends as plain text.
fn error_text(response: &Response) -> String {
    response.sanitize(&String::from_utf8_lossy(&response.body))
}
