//! Operator endpoints: Raft membership, autopilot, node revocation and join tokens.

use super::{
    Ctx, builds, proxy,
    reply::{Failure, Reply},
};
use axum::http::{Method, StatusCode};
use floe_api::types::{
    JoinTokenRequest, JoinTokenResponse, LeadershipTransferResponse, OperatorHealthReply, RaftConfiguration, RaftServer, ServerHealth,
};
use floe_consensus::{ChangeError, Consensus, Member, ServerAddress, ServerId, Status};
use floe_control::autopilot;
use floe_model::{Nanos, Timestamp, acl::TextDuration};
use floe_state::{Command, tokens::JoinRole};
use std::{collections::BTreeMap, time::Duration};

/// Default lifetime of a join token.
const TOKEN_LIFETIME: Nanos = Nanos::from_mins(60);
/// How long to wait for this server to learn the current leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum lifetime of a join token.
const MAX_TOKEN_LIFETIME: Nanos = Nanos::from_mins(30 * 24 * 60);

pub(super) fn autopilot_config(ctx: &Ctx) -> Result<Reply, Failure> {
    let config = &ctx.server()?.config().autopilot;
    Reply::plain(&floe_api::types::AutopilotConfig {
        cleanup_dead_servers: config.cleanup_dead_servers,
        last_contact_threshold: TextDuration(config.last_contact_threshold),
        max_trailing_logs: config.max_trailing_logs,
        min_quorum: config.min_quorum as u64,
        server_stabilization_time: TextDuration(config.server_stabilization_time),
        dead_server_timeout: TextDuration(config.dead_after),
    })
}

/// Returns this server's view of the Raft configuration.
pub(super) fn configuration(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let status = server.consensus().status();
    if status.is_removed && !ctx.query.flag("stale").map_err(Failure::bad)? {
        let reason = "this server was removed from the cluster and no longer knows its members: query another server (or use stale for the \
            last known members)";
        return Err(Failure::internal(reason));
    }
    let leader = status.leader.map(|l| l.id);
    let servers = server.consensus().members().into_iter().map(|m| raft_server(&m, leader.as_ref())).collect();
    Reply::plain(&RaftConfiguration { servers, index: server.view().log_index() })
}

fn raft_server(member: &Member, leader: Option<&ServerId>) -> RaftServer {
    RaftServer {
        id: member.id.to_string(),
        node: member.address.name.clone(),
        address: member.address.rpc.clone(),
        leader: leader == Some(&member.id),
        voter: member.is_voter,
        raft_protocol: "3".to_owned(),
    }
}

/// Returns the member that the query selects by `id` or `address`.
fn selected_member(ctx: &Ctx) -> Result<Option<Member>, Failure> {
    let param = |name| ctx.query.get(name).filter(|v| !v.is_empty());
    let members = ctx.server()?.consensus().members();
    let unknown = |value: &str| {
        let known: Vec<String> = members.iter().map(|m| format!("{} ({} at {})", m.id, m.address.name, m.address.rpc)).collect();
        let field = if param("id").is_some() { "id" } else { "address" };
        Failure::bad(format!("{field} {value:?} was not found in the Raft configuration; its members are: {}", known.join(", ")))
    };
    match (param("id"), param("address")) {
        (None, None) => Ok(None),
        (Some(id), None) => members.iter().find(|m| m.id.as_str() == id).cloned().map(Some).ok_or_else(|| unknown(id)),
        (None, Some(address)) => members.iter().find(|m| m.address.rpc == address).cloned().map(Some).ok_or_else(|| unknown(address)),
        (Some(_), Some(_)) => Err(Failure::bad("specify the id or address of the server, not both")),
    }
}

/// Permanently removes a server.
pub(super) async fn remove(ctx: &Ctx) -> Result<Reply, Failure> {
    let member = selected_member(ctx)?.ok_or_else(|| Failure::bad("specify the id or address of the server to remove"))?;
    let consensus = ctx.server()?.consensus();
    let status = consensus.status();
    // Forward to the leader, because only the leader knows which servers are reachable.
    if !ctx.forwarded && status.leader.as_ref().is_some_and(|leader| leader.id != status.id) {
        let response = proxy::to_leader(ctx, Method::DELETE, "/v1/operator/raft/peer").await?;
        if member.id != status.id {
            wait_for_change(consensus).await;
        }
        return Ok(Reply::Raw(response));
    }
    // Check first: a server that is revoked but cannot be removed would still count toward the quorum size.
    consensus.check_removal(member.id.clone()).await.map_err(failure)?;
    // Revoke before removing, so that the server cannot rejoin in between.
    ctx.server()?.propose(Command::RefuseAgent { id: member.id.to_string() }).await?;
    let is_another = member.id != *consensus.id();
    consensus.remove_across_elections(member.id).await.map_err(failure)?;
    if is_another {
        wait_for_change(consensus).await;
    }
    Reply::plain(&serde_json::Value::Null)
}

/// Waits until this server has applied the leader's membership change, so that the next read here shows it. The change is committed even if
/// the wait fails.
async fn wait_for_change(consensus: &Consensus) {
    if let Err(error) = consensus.linearizable().await {
        tracing::debug!(%error, "a committed membership change may not be visible on this server yet");
    }
}

/// Re-adds a server that was permanently removed.
pub(super) async fn add(ctx: &Ctx) -> Result<Reply, Failure> {
    let param = |name: &str| ctx.query.get(name).filter(|v| !v.is_empty()).map(str::to_owned);
    let (Some(id), Some(rpc)) = (param("id"), param("address")) else {
        return Err(Failure::bad("specify the id and address (host:port) of the server to re-add"));
    };
    if !rpc.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)) {
        return Err(Failure::bad(format!("{rpc:?} is not an RPC address: use host:port, as shown by list-peers")));
    }
    let server = ctx.server()?;
    let read_failed = |e: floe_consensus::ReadError| Failure::internal(e);
    let state = server.consensus().linearizable().await.map_err(read_failed)?;
    let member = server.consensus().members().into_iter().find(|m| m.id.as_str() == id);
    match (&member, state.is_server_revoked(&id)) {
        (_, true) => {}
        (Some(member), false) => {
            return Err(Failure::bad(format!("{id} is already a member: {} at {}", member.address.name, member.address.rpc)));
        }
        (None, false) => {
            return Err(Failure::bad(format!(
                "no server {id:?} was removed from this cluster, so it cannot be re-added; a new server joins with a token (floe server \
                 token -server, set as its join_token_file)"
            )));
        }
    }
    // Add before lifting the revocation: a member is accepted even while revoked, and a failed request can be retried as long as the server
    // is revoked.
    if member.is_none() {
        // Use the ID as a placeholder name: the server reports its name and version when it connects, and shuts itself down if its build is
        // outdated.
        let address = ServerAddress::new(id.clone(), rpc);
        server.consensus().add_learner(ServerId::from(id.clone()), address).await.map_err(failure)?;
        wait_for_change(server.consensus()).await;
    }
    server.propose(Command::AcceptServer { id }).await?;
    Reply::plain(&serde_json::Value::Null)
}

/// Permanently revokes a client, so that its certificate is no longer accepted.
pub(super) async fn revoke(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    if let Err(reason) = id.parse::<floe_pki::AgentId>() {
        return Err(Failure::bad(format!("revoke node {id:?}: {reason}")));
    }
    if server.consensus().members().iter().any(|m| m.id.as_str() == id) {
        return Err(Failure::bad(format!(
            "{id} is a server: remove it from Raft, which also revokes it (floe operator raft remove-peer -peer-id {id})"
        )));
    }
    server.propose(Command::RefuseClient { id }).await?;
    Reply::plain(&serde_json::Value::Null)
}

/// Transfers leadership to another server.
pub(super) async fn transfer(ctx: &Ctx) -> Result<Reply, Failure> {
    let to = selected_member(ctx)?;
    let consensus = ctx.server()?.consensus();
    let current_leader = || {
        let leader = consensus.status().leader.map(|l| l.id);
        consensus.members().into_iter().find(|m| Some(&m.id) == leader.as_ref()).map(|m| raft_server(&m, leader.as_ref()))
    };
    let from = current_leader();
    consensus.transfer_leadership(to.map(|m| m.id)).await.map_err(failure)?;
    // Wait for the new leader, because this server may be the last to learn of it.
    let mut leadership = consensus.leadership();
    let _ = tokio::time::timeout(LEADER_TIMEOUT, leadership.wait_for(|l| l.leader.is_some())).await;
    let to = current_leader();
    let noop = from == to;
    Reply::plain(&LeadershipTransferResponse { from: from.unwrap_or_default(), to: to.unwrap_or_default(), noop })
}

fn failure(error: ChangeError) -> Failure {
    let is_bad_request = matches!(error, ChangeError::NotMember { .. } | ChangeError::NotVoter { .. } | ChangeError::LastVoter { .. });
    Failure::text(if is_bad_request { StatusCode::BAD_REQUEST } else { StatusCode::INTERNAL_SERVER_ERROR }, error.to_string())
}

/// Creates a token that lets one machine join.
pub(super) async fn join_token(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let request = if ctx.body.is_empty() { JoinTokenRequest::default() } else { ctx.decode::<JoinTokenRequest>()?.value };
    let role = match request.role.as_str() {
        "" | "client" => JoinRole::Client,
        "server" => JoinRole::Server,
        other => return Err(Failure::bad(format!("Role {other:?} is neither client nor server"))),
    };
    let ttl = if request.ttl == Nanos::ZERO { TOKEN_LIFETIME } else { request.ttl };
    if ttl < Nanos::ZERO || ttl > MAX_TOKEN_LIFETIME {
        return Err(Failure::bad(format!("TTL {ttl} must be more than 0 and at most {MAX_TOKEN_LIFETIME}")));
    }
    let handler = server.join_handler().ok_or_else(|| {
        Failure::bad("this agent runs without TLS (-dev, or tls.rpc = false), on this machine only: other machines cannot join")
    })?;
    let (token, hash) = handler.generate_token(&server.view()).map_err(|(status, reason)| Failure::text(status, reason))?;
    let expires = Timestamp(server.now().0.saturating_add(ttl.0));
    server.propose(Command::CreateJoinToken { hash, role, expires }).await?;
    let servers = server.rpc_addresses();
    Reply::plain(&JoinTokenResponse { token: token.text().to_string(), role: role.to_string(), expires, servers })
}

/// Reports server health as the leader sees it.
pub(super) async fn health(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let status = server.consensus().status();
    if status.leader.as_ref().is_some_and(|leader| leader.id != status.id) {
        return proxy::to_leader(ctx, Method::GET, "/v1/operator/autopilot/health").await.map(Reply::Raw);
    }
    // Wait briefly for the first health poll, which a new leader runs within a second.
    let polled = tokio::time::timeout(LEADER_TIMEOUT, server.wait_for_servers_health()).await.ok().flatten();
    let health = polled.ok_or_else(|| Failure::internal("No cluster leader"))?;
    let builds = builds::versions(ctx, &status.peers, &status.id).await;
    let servers: Vec<ServerHealth> = health.servers.iter().map(|h| server_health(h, &status, &builds)).collect();
    let reply = OperatorHealthReply {
        healthy: health.healthy,
        failure_tolerance: health.failure_tolerance as u64,
        leader: status.id.to_string(),
        voters: servers.iter().filter(|s| s.voter).map(|s| s.id.clone()).collect(),
        servers,
    };
    let code = if health.healthy { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
    Ok(Reply::plain(&reply)?.with_status(code))
}

fn server_health(health: &autopilot::ServerHealth<String>, status: &Status, builds: &BTreeMap<ServerId, String>) -> ServerHealth {
    let peer = status.peers.iter().find(|p| p.server.id.as_str() == health.id);
    let address = peer.map(|p| p.server.address.clone()).unwrap_or_default();
    ServerHealth {
        id: health.id.clone(),
        name: address.name,
        address: address.rpc,
        serf_status: if health.healthy { "alive" } else { "failed" }.to_owned(),
        version: peer.and_then(|p| builds.get(&p.server.id)).cloned().unwrap_or_default(),
        leader: health.is_leader,
        last_contact: health.last_contact.unwrap_or(Nanos::ZERO),
        // The leader has no match index for itself.
        last_term: peer.and_then(|p| p.matched).map_or(if health.is_leader { status.term } else { 0 }, |at| at.term),
        last_index: health.last_index.unwrap_or(0),
        healthy: health.healthy,
        voter: health.is_voter,
        stable_since: health.stable_since,
    }
}
