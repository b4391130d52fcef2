//! Joining with a host secret: a server exchanges it for a join token. The agent keeps retrying, because the servers may start, or add this
//! host to their configuration, at any later time.

use super::{AgentConfig, PendingJoin, Record, join, now};
use anyhow::{Context, bail};
use bytes::Bytes;
use floe_api::rpc::{ENROLL, Enroll, Standing};
use floe_pki::{AgentId, Clock, HostSecret, Keypair, unpinned_client_config};
use floe_rpc::{Channels, read_body};
use floe_server::rpc::{decrypt_response, encrypt_request};
use http_body_util::Full;
use std::time::Duration;

/// Delay before all servers are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a server may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Tries the configured servers until one admits this machine or permanently rejects its secret.
pub(super) async fn join(
    config: &AgentConfig,
    secret: &HostSecret,
    key: &Keypair,
    pending: &PendingJoin<'_>,
) -> anyhow::Result<(Record, Vec<String>)> {
    let own_address = config.advertised(pending.rpc.address);
    let configured = if config.server { &config.retry_join } else { &config.file.client.servers };
    let servers: Vec<&str> = configured.iter().map(String::as_str).filter(|server| *server != own_address).collect();
    if servers.is_empty() {
        bail!("a host secret is set, but server.retry_join names no other server: list the servers' RPC addresses (host:port)");
    }
    // Connect without a pinned CA: the secret authenticates the response, and the join token in the response identifies the CA.
    let channels = Channels::with_config(unpinned_client_config(&Clock::new(now)));
    let mut logged = String::new();
    loop {
        let mut reasons = Vec::new();
        for server in &servers {
            match request_token(&channels, server, config, secret, key.id()).await {
                Ok(Standing::Member { token }) => return join::join(config, &token, key, &[(*server).to_owned()], pending).await,
                Ok(Standing::Refused { why: reason }) => bail!("server {server} rejected the join request: {reason}"),
                Ok(Standing::Waiting { .. }) => reasons.push(format!("{server}: it has not joined a cluster yet")),
                Ok(Standing::NotNow { why: reason }) | Err(reason) => reasons.push(format!("{server}: {reason}")),
            }
        }
        let reasons = reasons.join("; ");
        pending.wait_for(&format!("waiting to join the cluster through {}", servers.join(", ")))?;
        if reasons != logged {
            tracing::warn!("not joined yet: {reasons}");
            pending.report(format!("this machine has not joined a cluster yet: {reasons}"));
            logged = reasons;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn request_token(
    channels: &Channels,
    server: &str,
    config: &AgentConfig,
    secret: &HostSecret,
    id: AgentId,
) -> Result<Standing, String> {
    let (challenge, question) = encrypt_request(secret.key(), id)?;
    let enroll = Enroll { name: config.name.clone(), server: config.server, serial: secret.serial().to_vec(), question };
    let body = rmp_serde::to_vec_named(&enroll).map_err(|e| e.to_string())?;
    let request = hyper::Request::post(channels.uri(server, ENROLL)).body(Full::new(Bytes::from(body)));
    let request = request.context("invalid address").map_err(|e| format!("{e:#}"))?;
    let response = channels.call(server, request, TIMEOUT).await.map_err(|e| e.to_string())?;
    let status = response.status();
    let body = read_body(response.into_body(), MAX_RESPONSE_BYTES, TIMEOUT).await.map_err(|e| e.to_string())?;
    if !status.is_success() {
        return Err(String::from_utf8_lossy(&body).into_owned());
    }
    decrypt_response(secret.key(), &challenge, &body).map(|(_, standing)| standing)
}
