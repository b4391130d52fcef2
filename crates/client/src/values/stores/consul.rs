//! Keys and values of Consul.

use super::{Failure, encoded, get};
use crate::config::StoreSettings;
use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use floe_https::service::{Answer, Service, Terms};
use floe_template::Found;
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pair {
    key: String,
    value: Option<String>,
}

pub(super) fn terms(settings: &StoreSettings) -> Terms {
    super::terms(settings, "x-consul-token", Vec::new())
}

/// The value at `path`.
pub(super) async fn key(service: &Service, path: &str) -> Result<Found, Failure> {
    let answer = get(service, &format!("/v1/kv/{}?raw", encoded(path)), words, &right(path)).await?;
    Ok(answer.map_or(Found::Absent, |answer| Found::Key(answer.body.as_slice().into())))
}

/// All that is below `folder`. Keys that end with a slash only hold a place.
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

fn right(path: &str) -> String {
    format!("\"read\" on {path}")
}

/// It explains itself in plain words.
fn words(answer: &Answer) -> String {
    answer.clean(&String::from_utf8_lossy(&answer.body))
}
