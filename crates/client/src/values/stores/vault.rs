//! Secrets of Vault and OpenBao: those of its engines for keys and values, both versions. Others make each secret for whoever reads it, with a lease
//! that somebody has to renew; they are found out before anything is read.

use super::{Failure, encoded, get};
use crate::config::StoreSettings;
use floe_https::service::{Answer, Service, Terms};
use floe_template::Found;
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Deserialize)]
struct Data<T> {
    data: T,
    #[serde(default)]
    lease_id: String,
}

/// Where an engine is mounted, and what it is.
#[derive(Deserialize)]
struct Mount {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    options: Option<BTreeMap<String, serde_json::Value>>,
}

pub(super) fn terms(settings: &StoreSettings) -> Terms {
    let always = [("x-vault-request", "true".to_owned())].into_iter();
    let headers = always.chain(settings.namespace.clone().map(|name| ("x-vault-namespace", name))).collect();
    super::terms(settings, "x-vault-token", headers)
}

/// The secret at `path`. One that was read before is of the right engine.
pub(super) async fn secret(service: &Service, path: &str, is_known: bool) -> Result<Found, Failure> {
    let right = format!("\"read\" on {path}");
    if !is_known {
        let asked = format!("/v1/sys/internal/ui/mounts/{}", encoded(path));
        // Every token may ask for the engines that it may use. Some policies hide that.
        let right = format!("{right} or on sys/internal/ui/mounts/{path}");
        let answer = get(service, &asked, Answer::errors, &right).await?;
        let mount = answer.ok_or_else(|| {
            Failure::Trouble("it did not report a secrets engine for this path: is this the address of a Vault?".to_owned())
        })?;
        check(&read::<Mount>(&mount.body)?.data, path)?;
    }
    let Some(answer) = get(service, &format!("/v1/{}", encoded(path)), Answer::errors, &right).await? else { return Ok(Found::Absent) };
    let secret = read::<serde_json::Value>(&answer.body)?;
    if !secret.lease_id.is_empty() {
        return Err(Failure::Refused(not_yet(path, "that has a lease")));
    }
    Ok(Found::Secret(Arc::new(secret.data)))
}

/// Refuses what no later look makes a secret of keys and values.
fn check(mount: &Mount, path: &str) -> Result<(), Failure> {
    if !matches!(mount.kind.as_str(), "kv" | "generic") {
        return Err(Failure::Refused(not_yet(path, &format!("of the engine {:?}", mount.kind))));
    }
    let version = mount.options.as_ref().and_then(|options| options.get("version"));
    let is_versioned = version.is_some_and(|version| version == "2" || version == 2);
    let inside = path.strip_prefix(&mount.path).unwrap_or_default();
    if is_versioned && !inside.starts_with("data/") {
        let right = format!("{}data/{}", mount.path, inside.strip_prefix("metadata/").unwrap_or(inside));
        return Err(Failure::Refused(format!("{} keeps versions (KV v2): write {right:?}, and read .Data.data", mount.path)));
    }
    Ok(())
}

fn not_yet(path: &str, what: &str) -> String {
    format!("not supported yet: {path} is a secret {what}, which would have to be renewed; templates read keys and values (kv)")
}

fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<Data<T>, Failure> {
    // Not the reader's words: they may quote what was read.
    serde_json::from_slice(body).map_err(|_| Failure::Trouble("not a Vault response: check the address".to_owned()))
}
