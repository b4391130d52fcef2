//! Reads keys and services from Consul.

use super::{Failure, encoded, get};
use crate::config::StoreSettings;
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use floe_api::types::consul::{ConsulHealthEntry, ConsulServices};
use floe_https::service::{Answer, Service, Terms};
use floe_template::{Found, ServiceName};
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pair {
    key: String,
    value: Option<String>,
}

pub(crate) fn terms(settings: &StoreSettings) -> Terms {
    super::terms(settings, "x-consul-token", Vec::new())
}

/// The value at `path`.
pub(super) async fn key(service: &Service, path: &str) -> Result<Found, Failure> {
    let answer = get(service, &format!("/v1/kv/{}?raw", encoded(path)), words, &right(path)).await?;
    Ok(answer.map_or(Found::Absent, |answer| Found::Key(answer.body.as_slice().into())))
}

/// All keys under `prefix`. Keys that end with a slash are only directory placeholders.
pub(super) async fn tree(service: &Service, folder: &str) -> Result<Found, Failure> {
    let asked = format!("/v1/kv/{}/?recurse", encoded(folder));
    let Some(answer) = get(service, &asked, words, &right(folder)).await? else { return Ok(Found::Tree(Arc::default())) };
    let strange = || Failure::Trouble("not a Consul response: check the address".to_owned());
    let pairs: Vec<Pair> = serde_json::from_slice(&answer.body).map_err(|_| strange())?;
    let mut below = BTreeMap::new();
    for Pair { key, value } in pairs {
        let Some(name) = key.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/')).filter(|n| !n.is_empty() && !n.ends_with('/'))
        else {
            continue;
        };
        let value = BASE64.decode(value.unwrap_or_default()).map_err(|_| strange())?;
        below.insert(name.to_owned(), value);
    }
    Ok(Found::Tree(Arc::new(below)))
}

/// The instances of `NAME` or `NAME@DATACENTER`, whatever their status.
pub(super) async fn instances(service: &Service, wanted: &str) -> Result<Found, Failure> {
    let (name, datacenter) = wanted.split_once('@').unwrap_or((wanted, ""));
    let path = format!("/v1/health/service/{}?dc={}", encoded(name), encoded(datacenter));
    let entries: Vec<ConsulHealthEntry> = json(service, &path).await?;
    Ok(Found::Service(Arc::new(entries.into_iter().map(Into::into).collect())))
}

/// The names of all services.
pub(super) async fn names(service: &Service) -> Result<Found, Failure> {
    let services: ConsulServices = json(service, "/v1/catalog/services").await?;
    Ok(Found::Services(Arc::new(services.into_iter().map(|(name, tags)| ServiceName { name, tags }).collect())))
}

async fn json<T: serde::de::DeserializeOwned>(service: &Service, path: &str) -> Result<T, Failure> {
    let response = get(service, path, words, "\"read\" on services and nodes").await?;
    // Consul writes null for empty lists and maps.
    let parsed = response.and_then(|response| floe_model::wire::from_slice(&response.body).ok());
    parsed.map(|decoded| decoded.value).ok_or_else(|| Failure::Trouble("not a Consul response: check the address".to_owned()))
}

fn right(path: &str) -> String {
    format!("\"read\" on {path}")
}

/// Consul's error responses are plain text.
fn words(answer: &Answer) -> String {
    answer.clean(&String::from_utf8_lossy(&answer.body))
}
