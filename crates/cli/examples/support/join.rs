//! Joins a simulated node to a cluster.

use anyhow::ensure;
use floe_api::rpc::{self, Join, Joined};
use floe_model::{NodeId, msgpack};
use floe_pki::{Clock, Credentials, JoinToken, Keypair, Trust, pinned_client_config};
use floe_rpc::Channels;
use floe_state::command::CLUSTER_VERSION;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use std::time::Duration;

/// Redeems a join token at the RPC address `server`. Returns the new node's identity.
pub(crate) async fn join(server: &str, token: &str, name: &str) -> anyhow::Result<(NodeId, Credentials)> {
    let clock = Clock::new(floe_node::clock::now);
    let pinned = Channels::with_config(pinned_client_config(token.parse::<JoinToken>().unwrap().fingerprint(), &clock));
    let key = Keypair::generate();
    let join = Join { token: token.to_owned(), server: false, request: key.request(&name.parse().unwrap()), version: CLUSTER_VERSION };
    let request = Request::post(pinned.uri(server, rpc::JOIN)).body(Full::from(rmp_serde::to_vec_named(&join)?))?;
    let response = pinned.call(server, request, Duration::from_secs(30)).await?;
    let (status, body) = (response.status(), response.into_body().collect().await?.to_bytes());
    ensure!(status.is_success(), "join {name}: {status}: {}", String::from_utf8_lossy(&body));
    let joined: Joined = msgpack::from_slice(&body)?;
    let (id, trust) = (key.id().to_string().into(), Trust::new(joined.authorities.into_iter().map(Into::into).collect()).unwrap());
    Ok((id, Credentials::new(key, joined.certificate.into(), trust, clock).unwrap()))
}
