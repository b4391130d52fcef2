//! Queries each server for its build version. Versions differ during an upgrade, and each is known only to the server itself.

use super::{Agent, Ctx, proxy};
use floe_api::{CLOCK_TAG, INGRESS_WARNINGS_TAG, SNAPSHOT_TAG, types::AgentSelf};
use floe_consensus::{Peer, ServerId};
use floe_model::StringMap;
use floe_rpc::Channels;
use futures::future::join_all;
use http_body_util::{BodyExt, Limited};
use std::{collections::BTreeMap, time::Duration};

/// Timeout for a peer's response. All peers are queried concurrently.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Size limit of a peer's response, which includes its whole configuration.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Returns the build of each server that reports one.
pub(super) async fn versions(ctx: &Ctx, peers: &[Peer], own_id: &ServerId) -> BTreeMap<ServerId, String> {
    tags_of(&ctx.agent, peers, own_id).await.into_iter().filter_map(|(id, mut tags)| Some((id, tags.remove("build")?))).collect()
}

/// Returns the member tags that each peer reports about itself. Peers that do not respond are omitted.
pub(crate) async fn tags_of(agent: &Agent, peers: &[Peer], own_id: &ServerId) -> BTreeMap<ServerId, StringMap> {
    let channels = agent.servers.channels();
    let query = async |peer: &Peer| {
        let tags =
            if peer.server.id == *own_id { Some(own_tags(agent).await) } else { fetch_tags(channels, &peer.server.address.rpc).await };
        Some((peer.server.id.clone(), tags?))
    };
    join_all(peers.iter().map(query)).await.into_iter().flatten().collect()
}

/// The tags that only this server knows: its build, NixOS generation, clock and ingress warnings, and on the leader its newest scheduled
/// snapshot.
pub(super) async fn own_tags(agent: &Agent) -> StringMap {
    let mut tags = tokio::task::spawn_blocking(floe_api::nixos::attributes).await.unwrap_or_default();
    tags.insert("build".to_owned(), agent.version.to_owned());
    if let Some(server) = &agent.server {
        tags.insert("revision".to_owned(), server.config().revision.to_owned());
        let data_dir = agent.config.read().get("DataDir").and_then(|dir| Some(dir.as_str()?.to_owned()));
        tags.extend(crate::core::problems::tags::own_tags(server, data_dir).await);
        tags.insert(CLOCK_TAG.to_owned(), server.now().0.to_string());
        let oldest = server.snapshots().into_iter().map(|(_, status)| status.last.map_or(0, |last| last.0)).min();
        tags.extend(oldest.map(|time| (SNAPSHOT_TAG.to_owned(), time.to_string())));
        let mut warnings = server.ingress_warnings(&server.view());
        warnings.extend(server.observed().floating_ip.lock().warnings().cloned());
        tags.extend((!warnings.is_empty()).then(|| (INGRESS_WARNINGS_TAG.to_owned(), warnings.join("\n"))));
    }
    tags
}

pub(super) async fn fetch_tags(channels: &Channels, address: &str) -> Option<StringMap> {
    let request = async {
        let response = proxy::read(channels, address, "/v1/agent/self", TIMEOUT).await.ok()?;
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.ok()?.to_bytes();
        let about: AgentSelf = serde_json::from_slice(&body).ok()?;
        Some(about.member.tags).filter(|tags| tags.contains_key("build"))
    };
    tokio::time::timeout(TIMEOUT, request).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::{Json, Router, routing::get};
    use floe_rpc::Security;
    use serde_json::json;

    #[tokio::test]
    async fn peer_reports_its_build_unless_unreachable() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address").to_string();
        let about = Json(json!({ "config": { "name": "old" }, "member": { "Tags": { "build": "0.0.9" } } }));
        let server = Router::new().route("/v1/agent/self", get(async move || about));
        tokio::spawn(async move { axum::serve(listener, server).await });
        let channels = Channels::new(Security::Plain);
        assert_eq!(fetch_tags(&channels, &address).await, Some(StringMap::from([("build".to_owned(), "0.0.9".to_owned())])));
        assert_eq!(fetch_tags(&channels, "127.0.0.1:1").await, None);
    }
}
