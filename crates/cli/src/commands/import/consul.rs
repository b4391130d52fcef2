//! Copies Consul's keys into the variables that `key` and related template functions read.

use super::{false_if_not_found, report, str_field};
use crate::{args::import::ImportArgs, output};
use anyhow::{Context, anyhow, bail};
use floe_api::{ApiClient, client::escape};
use floe_https::service::{Service, ServiceOptions, base_url};
use floe_model::variable::{self, kv};
use serde_json::{Value, json};
use std::{path::PathBuf, time::Duration};

/// Maximum size of Consul's response: all that the variables can hold, in Base64.
const MAX_RESPONSE_BYTES: usize = 384 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Copies the keys into the target's namespace. Returns the number that could not be copied.
pub(super) async fn copy_keys(address: &str, target: &ApiClient, args: &ImportArgs) -> anyhow::Result<usize> {
    let pairs = read_keys(address, args.consul_prefix.as_deref().unwrap_or_default()).await.context("read the keys from Consul")?;
    if pairs.is_empty() {
        output::warning("Consul lists no keys; it hides those that CONSUL_HTTP_TOKEN may not read");
    }
    let mut failures = 0;
    // A key that ends with a slash is only a directory placeholder.
    for pair in pairs.iter().filter(|pair| !str_field(pair, "Key").ends_with('/')) {
        failures += report(&format!("Consul key {:?}", str_field(pair, "Key")), copy(pair, target, args).await);
    }
    Ok(failures)
}

async fn read_keys(address: &str, prefix: &str) -> anyhow::Result<Vec<Value>> {
    let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    // Consul's own tools omit the scheme.
    let address = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let options = ServiceOptions {
        token_header: "x-consul-token",
        token_file: None,
        headers: Vec::new(),
        connect_timeout: CONNECT_TIMEOUT,
        timeout: TIMEOUT,
        max_response_bytes: MAX_RESPONSE_BYTES,
        keep_alive: false,
    };
    let (url, ca_cert) = (base_url(&address, None).map_err(|error| anyhow!(error))?, env("CONSUL_CACERT").map(PathBuf::from));
    let consul = Service::new(url, ca_cert.as_deref(), &floe_https::TlsOptions::default(), options)?;
    let prefix = prefix.trim_start_matches('/').split('/').map(escape).collect::<Vec<_>>().join("/");
    let (token, path) = (env("CONSUL_HTTP_TOKEN").unwrap_or_default(), format!("/v1/kv/{prefix}?recurse"));
    let response = consul.call_with_token(&token, hyper::Method::GET, &path, bytes::Bytes::new()).await.context(address.clone())?;
    if response.status == 200 && response.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true") {
        output::warning("some keys are not copied: Consul hides those that CONSUL_HTTP_TOKEN may not read");
    }
    match response.status {
        200 => serde_json::from_slice(&response.body).map_err(|_| anyhow!("{address} is not a Consul agent")),
        404 if response.body.is_empty() => Ok(Vec::new()),
        status => bail!("{address} returned {status}: {}", response.sanitize(&String::from_utf8_lossy(&response.body))),
    }
}

async fn copy(pair: &Value, target: &ApiClient, args: &ImportArgs) -> anyhow::Result<String> {
    let path = kv::path_of(str_field(pair, "Key"));
    let items = floe_template::keys::items_from_base64(str_field(pair, "Value")).context("its value is not Base64")?;
    variable::check_path(&path)?;
    variable::check_items(&items)?;
    let route = format!("/v1/var/{path}");
    if !args.overwrite && target.get::<Value>(&route, &[]).await.map(|_| true).or_else(false_if_not_found)? {
        return Ok(format!("kept, because floe already has {path}"));
    }
    if args.dry_run {
        return Ok(format!("would be copied to {path}"));
    }
    target.put::<Value>(&route, &[], &json!({ "Items": items })).await?;
    Ok(format!("copied to {path}"))
}
