//! Reads secrets from the KV engine (versions 1 and 2) of Vault and OpenBao. Other engines generate a secret on each read, with a lease
//! that must be renewed, so they are detected and refused before anything is read.

use super::{Failure, encode_path, get};
use crate::settings::StoreSettings;
use floe_https::service::{Response, Service, ServiceOptions};
use floe_template::{Found, is_kv2_api_path};
use parking_lot::Mutex;
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Deserialize)]
struct Envelope<T> {
    data: T,
    #[serde(default)]
    lease_id: String,
    #[serde(default)]
    lease_duration: u64,
}

/// A secrets engine's mount point and type.
#[derive(Deserialize)]
struct Mount {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    options: Option<BTreeMap<String, serde_json::Value>>,
}

/// The mount points that were found to be KV v2.
#[derive(Default)]
pub(super) struct Kv2Mounts(Mutex<Vec<String>>);

impl Kv2Mounts {
    fn record(&self, mount: Mount, path: &str) {
        let version = mount.options.as_ref().and_then(|options| options.get("version"));
        let mut known = self.0.lock();
        known.retain(|old| *old != mount.path && !path.starts_with(old));
        if version.is_some_and(|version| version == "2" || version == 2) {
            known.push(mount.path);
        }
    }

    /// Inserts `data/` after a KV v2 mount point, as `vault kv get` does.
    fn api_path(&self, path: &str) -> String {
        let known = self.0.lock();
        match known.iter().find_map(|mount| Some((mount, path.strip_prefix(mount)?))) {
            Some((mount, relative)) if !is_kv2_api_path(relative) => format!("{mount}data/{relative}"),
            _ => path.to_owned(),
        }
    }
}

pub(super) fn client_options(settings: &StoreSettings) -> ServiceOptions {
    let always = [("x-vault-request", "true".to_owned())].into_iter();
    let headers = always.chain(settings.namespace.clone().map(|name| ("x-vault-namespace", name))).collect();
    super::client_options(settings, "x-vault-token", headers)
}

/// Reads the secret at `path`. The engine check is skipped for a secret that was read before.
pub(super) async fn secret(service: &Service, mounts: &Kv2Mounts, path: &str, was_read_before: bool) -> Result<Found, Failure> {
    if !was_read_before {
        let url = format!("/v1/sys/internal/ui/mounts/{}", encode_path(path));
        // Name both permissions in the error: any token may query the mounts that it can use, but some policies hide them.
        let permission = format!("\"read\" on {path} or on sys/internal/ui/mounts/{path}");
        let response = get(service, &url, Response::errors, &permission).await?;
        let mount = response.ok_or_else(|| {
            Failure::Transient("it did not report a secrets engine for this path: is this the address of a Vault?".to_owned())
        })?;
        let mount = parse::<Mount>(&mount.body)?.data;
        require_kv(&mount, path)?;
        mounts.record(mount, path);
    }
    let path = &mounts.api_path(path);
    let permission = format!("\"read\" on {path}");
    let Some(response) = get(service, &format!("/v1/{}", encode_path(path)), Response::errors, &permission).await? else {
        return Ok(Found::Absent);
    };
    let secret = parse::<serde_json::Value>(&response.body)?;
    if !secret.lease_id.is_empty() {
        return Err(Failure::Refused(unsupported(path, "that has a lease")));
    }
    Ok(Found::Secret(Arc::new(secret.data), secret.lease_duration))
}

/// Permanently refuses engines other than KV.
fn require_kv(mount: &Mount, path: &str) -> Result<(), Failure> {
    if !matches!(mount.kind.as_str(), "kv" | "generic") {
        return Err(Failure::Refused(unsupported(path, &format!("of the engine {:?}", mount.kind))));
    }
    Ok(())
}

fn unsupported(path: &str, what: &str) -> String {
    format!("not supported yet with the node's token: {path} is a secret {what}; add vault {{}} to the task, so that it renews the lease")
}

fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<Envelope<T>, Failure> {
    // Omit the parser's message, which may quote the secret.
    serde_json::from_slice(body).map_err(|_| Failure::Transient("not a Vault response: check the address".to_owned()))
}
