//! Checks the server IDs and the token's permission to write before a failover needs them. It never moves the address.

use super::{FloatingIpConfig, REQUEST_TIMEOUT, Shared, read_holder};
use crate::{
    controllers::{Controller, Pass, Term, hcloud::Api, idle_unless},
    core::Server,
};
use bytes::Bytes;
use floe_errors::Backoff;
use floe_model::{NodeStatus, endpoint::node_address};
use floe_state::State;
use hyper::Method;
use serde_json::Value;
use std::{sync::Arc, time::Duration};

/// The time between checks that pass.
const INTERVAL: Duration = Duration::from_secs(600);
/// Minimum and maximum of the backoff after any other check. Hetzner allows a project 3,600 requests per hour.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));
/// The API's error codes for a token that may not write.
const DENIED: [&str; 3] = ["token_readonly", "forbidden", "unauthorized"];

pub(crate) struct Preflight(pub(crate) Arc<Shared>);

impl Controller for Preflight {
    type Context = Term;
    const NAME: &str = "floating-ip-preflight";
    const PERIOD: Duration = INTERVAL;
    const BACKOFF: Backoff = RETRY_BACKOFF;
    const HAS_OWN_PROBLEM: bool = true;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let config = &self.0.config;
        // After an error, the last result stands. The assigner reports an API that stays unavailable.
        let found =
            obstacles(server, config).await.map_err(|error| format!("failed to check whether the floating IP can fail over: {error}"))?;
        let warning = |text: &String| format!("floating IP {}: {text}", config.address).replace(char::is_control, " ");
        server.observed().floating_ip.lock().obstacles = found.iter().map(warning).collect();
        idle_unless(&found).map_err(|problems| format!("the floating IP may not fail over: {problems}"))
    }

    async fn end(term: &Term) {
        term.server.observed().floating_ip.lock().obstacles.clear();
    }
}

/// Each obstacle is a problem and its fix, separated by `; `.
async fn obstacles(server: &Server, config: &FloatingIpConfig) -> Result<Vec<String>, String> {
    let api = Api::new(&config.hcloud, "floating_ip.hcloud", REQUEST_TIMEOUT)?;
    // A floating IP with another address is not touched.
    read_holder(&api, config).await?;
    let mut found = Vec::from_iter(check_token(&api, config.id).await?);
    for (name, id) in &config.servers {
        let fault = match api.call(Method::GET, &format!("/servers/{id}"), Bytes::new()).await {
            Ok(body) => other_node(&server.view(), name, &body).map(|other| format!("has the address of node {other}")),
            Err(failure) if failure.code.as_deref() == Some("not_found") => Some("is not in the token's project".to_owned()),
            Err(failure) => return Err(format!("read server {id}: {}", failure.message)),
        };
        found.extend(fault.map(|fault| format!("server {id} ({name}) {fault}; correct the host's hetzner.id, or floating_ip.servers")));
    }
    Ok(found)
}

/// The API does not describe a token, so this sends an update without any field.
async fn check_token(api: &Api, id: u64) -> Result<Option<String>, String> {
    let Err(failure) = api.call(Method::PUT, &format!("/floating_ips/{id}"), Bytes::from_static(b"{}")).await else { return Ok(None) };
    match failure.code.as_deref() {
        Some(code) if DENIED.contains(&code) => {
            Ok(Some(format!("the API token may not write (code {code:?}); put a Read & Write token into floating_ip.hcloud.token_file")))
        }
        // The request was authorized.
        Some("invalid_input") => Ok(None),
        _ => Err(format!("update floating IP {id}: {}", failure.message)),
    }
}

/// The node that has an address of this Hetzner server, unless that is node `name`. No match proves nothing: nodes may use a VPN.
fn other_node(state: &State, name: &str, body: &Value) -> Option<String> {
    let private = body.pointer("/server/private_net").and_then(Value::as_array).into_iter().flatten();
    let addresses: Vec<_> = private.chain(body.pointer("/server/public_net/ipv4")).filter_map(|net| net.get("ip")?.as_str()).collect();
    let owners: Vec<_> = state.nodes().filter(|node| addresses.contains(&node_address(node).as_str())).collect();
    let ready = owners.iter().find(|node| node.status == NodeStatus::Ready)?;
    owners.iter().all(|node| node.name != name).then(|| ready.name.clone())
}
