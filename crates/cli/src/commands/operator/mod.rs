//! `floe operator ...`.

pub(super) mod from_repository;
pub(super) mod keyring;
#[cfg(feature = "agent")]
pub(super) mod recover;
#[cfg(feature = "agent")]
pub(super) mod reset;
pub(super) mod snapshot;
pub(super) mod upgrade;

use crate::{
    args::{AddPeerArgs, PeerArgs},
    output::{self, REGION, View, row, table},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, ApiError,
    types::{LeadershipTransferResponse, OperatorHealthReply, RaftConfiguration},
};
use floe_control::autopilot::even_voters_warning;
use std::process::ExitCode;

pub(super) async fn list_peers(client: &ApiClient, json: bool) -> anyhow::Result<View> {
    let raft: RaftConfiguration = client.get("/v1/operator/raft/configuration", &[]).await?.value;
    View::json_or(json, &raft, |raft| {
        table(["Node", "ID", "Address", "State", "Voter", "RaftProtocol"], &raft.servers, |s| {
            row![s.node, s.id, s.address, if s.leader { "leader" } else { "follower" }, s.voter, s.raft_protocol]
        })
        .warnings(even_voters_warning(raft.servers.iter().filter(|s| s.voter).count()))
    })
}

/// Warns if the cluster will have an even number of voters once its learners are promoted. The requested change has already succeeded, so a
/// failed query is only a warning.
async fn check_voter_count(client: &ApiClient) -> View {
    View::default().warnings(match client.get::<RaftConfiguration>("/v1/operator/raft/configuration", &[]).await {
        Ok(raft) => even_voters_warning(raft.value.servers.len()),
        Err(error) => Some(format!("failed to list the current voters ({error}); see: floe operator raft list-peers{REGION}")),
    })
}

fn query(args: &PeerArgs) -> Vec<(&'static str, String)> {
    let given = [("id", &args.peer_id), ("address", &args.peer_address)];
    given.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect()
}

pub(super) async fn remove_peer(client: &ApiClient, args: &PeerArgs) -> anyhow::Result<View> {
    let query = query(args);
    if query.is_empty() {
        bail!("specify the server with -peer-id or -peer-address; floe operator raft list-peers{REGION} shows both");
    }
    client.delete("/v1/operator/raft/peer", &query).await?;
    output::line("Removed the server");
    Ok(check_voter_count(client).await)
}

pub(super) async fn add_peer(client: &ApiClient, args: &AddPeerArgs) -> anyhow::Result<View> {
    let query = [("id", args.peer_id.clone()), ("address", args.peer_address.clone())];
    let _: serde_json::Value = client.put("/v1/operator/raft/peer", &query, &()).await?.value;
    output::line("Re-added the server; it becomes a voter once it has caught up");
    Ok(check_voter_count(client).await)
}

pub(super) async fn transfer_leadership(client: &ApiClient, args: &PeerArgs) -> anyhow::Result<View> {
    let response: LeadershipTransferResponse = client.put("/v1/operator/raft/transfer-leadership", &query(args), &()).await?.value;
    let leader = format!("{} ({} at {})", response.to.id, response.to.node, response.to.address);
    Ok(View::line(if response.noop { format!("{leader} is already the leader") } else { format!("{leader} is now the leader") }))
}

/// Fetches the leader's view of server health.
pub(super) async fn fetch_health(client: &ApiClient) -> anyhow::Result<OperatorHealthReply> {
    match client.get("/v1/operator/autopilot/health", &[]).await {
        Ok(response) => Ok(response.value),
        // An unhealthy cluster returns the same body with status 429.
        Err(ApiError::Refused { status: 429, message, .. }) => serde_json::from_str(&message).context("read the health of the servers"),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn health(client: &ApiClient, json: bool) -> anyhow::Result<View> {
    let health = fetch_health(client).await?;
    let view = View::json_or(json, &health, |health| {
        let servers = table(["Name", "ID", "Address", "Healthy", "Voter", "Leader", "Last contact", "Index"], &health.servers, |s| {
            row![s.name, s.id, s.address, s.healthy, s.voter, s.leader, s.last_contact, s.last_index]
        });
        View::line(format!("Healthy: {}\nFailure tolerance: {}\n", health.healthy, health.failure_tolerance)).then(servers)
    })?;
    Ok(if health.healthy { view } else { view.exit(ExitCode::FAILURE) })
}
