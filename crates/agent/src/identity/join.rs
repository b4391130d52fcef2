//! Joining a cluster: a server exchanges a join token and a certificate request for a certificate.

use super::{AgentConfig, PendingJoin, Record, name, now};
use anyhow::{Context, bail};
use bytes::Bytes;
use floe_api::rpc::{self, Join, Joined};
use floe_pki::{Clock, JoinToken, Keypair, pinned_client_config};
use floe_rpc::{Channels, read_body};
use floe_state::command::CLUSTER_VERSION;
use http_body_util::Full;
use hyper::{Request, StatusCode};
use std::time::Duration;

/// How long a server may take to respond.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before all servers are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The result of one join attempt.
enum Attempt {
    Joined(Box<Joined>),
    /// A permanent rejection.
    Rejected(String),
    /// A temporary failure: another server, or a later attempt, may succeed.
    Retry(String),
}

/// Tries each server in turn until one admits or rejects this machine. The addresses in `first` are tried before the configured ones.
///
/// If no server is reachable, the agent reports through `pending` that it is waiting, and does not fail.
pub(super) async fn join(
    config: &AgentConfig,
    token: &str,
    key: &Keypair,
    first: &[String],
    pending: &PendingJoin<'_>,
) -> anyhow::Result<(Record, Vec<String>)> {
    let token: JoinToken = token.parse().context("join token")?;
    let configured = if config.server { &config.retry_join } else { &config.file.client.servers };
    let mut servers = first.to_vec();
    // Skip this server's own address: all servers may share one list, and this server is not serving RPC yet.
    let own_address = config.advertised(pending.rpc.address);
    servers.extend(configured.iter().filter(|s| !first.contains(s) && **s != own_address).cloned());
    if servers.is_empty() {
        let setting = if config.server { "server.retry_join" } else { "client.servers" };
        bail!("a join token is set, but no server address: list the servers' RPC addresses (host:port) in {setting}");
    }
    let join =
        Join { token: token.text().to_string(), server: config.server, request: key.request(&name(config)?), version: CLUSTER_VERSION };
    let channels = Channels::with_config(pinned_client_config(token.fingerprint(), &Clock::new(now)));
    tracing::info!(servers = servers.join(", "), id = %key.id(), "joining the cluster");
    loop {
        for server in &servers {
            match try_join(&channels, server, &join).await? {
                Attempt::Joined(joined) => return Ok(to_record(key, *joined)),
                Attempt::Rejected(why) => bail!("server {server} rejected the join request: {why}"),
                Attempt::Retry(why) => tracing::warn!(server, why, "not joined yet"),
            }
        }
        pending.wait_for(&format!("waiting to join the cluster through {}", servers.join(", ")))?;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn to_record(key: &Keypair, joined: Joined) -> (Record, Vec<String>) {
    let record = Record {
        key: key.pkcs8().to_vec(),
        certificate: joined.certificate,
        authorities: joined.authorities,
        authority_key: joined.authority_key,
        ..Record::default()
    };
    (record, joined.servers)
}

async fn try_join(channels: &Channels, server: &str, join: &Join) -> anyhow::Result<Attempt> {
    let body = Bytes::from(rmp_serde::to_vec_named(join).context("encode the join request")?);
    let request =
        Request::post(channels.uri(server, rpc::JOIN)).body(Full::new(body)).with_context(|| format!("server address {server:?}"))?;
    let response = match channels.call(server, request, TIMEOUT).await {
        Ok(response) => response,
        Err(error) => return Ok(Attempt::Retry(error.to_string())),
    };
    let status = response.status();
    let body = match read_body(response.into_body(), MAX_RESPONSE_BYTES, TIMEOUT).await {
        Ok(body) => body,
        Err(error) => return Ok(Attempt::Retry(error.to_string())),
    };
    let text = || String::from_utf8_lossy(&body).into_owned();
    Ok(match status {
        StatusCode::OK => match floe_model::msgpack::from_slice(&body) {
            Ok(joined) => Attempt::Joined(Box::new(joined)),
            Err(error) => Attempt::Rejected(format!("cannot decode its response ({error}): is it running a newer version?")),
        },
        status if status.is_client_error() => Attempt::Rejected(text()),
        _ => Attempt::Retry(text()),
    })
}
