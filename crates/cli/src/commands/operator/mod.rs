//! `floe operator ...`.

pub(super) mod keyring;
pub(super) mod recover;
pub(super) mod reset;
pub(super) mod snapshot;

use crate::{
    args::{AddPeerArgs, PeerArgs},
    output::{self, REGION, columns},
};
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, ApiError,
    types::{LeadershipTransferResponse, OperatorHealthReply, RaftConfiguration},
};
use floe_control::autopilot::even_voters_warning;
use std::process::ExitCode;

pub(super) async fn list_peers(client: &ApiClient, json: bool) -> anyhow::Result<ExitCode> {
    let raft: RaftConfiguration = client.get("/v1/operator/raft/configuration", &[]).await?.value;
    if json {
        output::json(&raft)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = vec![["Node", "ID", "Address", "State", "Voter", "RaftProtocol"].map(output::bold).to_vec()];
    for server in &raft.servers {
        let state = if server.leader { "leader" } else { "follower" };
        let cells = [server.node.clone(), server.id.clone(), server.address.clone(), state.to_owned(), server.voter.to_string()];
        rows.push([cells.to_vec(), vec![server.raft_protocol.clone()]].concat());
    }
    output::line(columns(&rows));
    warn_if_even(raft.servers.iter().filter(|s| s.voter).count());
    Ok(ExitCode::SUCCESS)
}

fn warn_if_even(voters: usize) {
    if let Some(warning) = even_voters_warning(voters) {
        output::warning(&warning);
    }
}

/// Warns if the cluster will have an even number of voters once its learners are promoted. The requested change has already succeeded, so a
/// failed query is only a warning.
async fn check_voter_count(client: &ApiClient) {
    match client.get::<RaftConfiguration>("/v1/operator/raft/configuration", &[]).await {
        Ok(raft) => warn_if_even(raft.value.servers.len()),
        Err(error) => output::warning(&format!("failed to list the current voters ({error}); see: floe operator raft list-peers{REGION}")),
    }
}

fn query(args: &PeerArgs) -> Vec<(&'static str, String)> {
    let given = [("id", &args.peer_id), ("address", &args.peer_address)];
    given.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect()
}

pub(super) async fn remove_peer(client: &ApiClient, args: &PeerArgs) -> anyhow::Result<ExitCode> {
    let query = query(args);
    if query.is_empty() {
        bail!("specify the server with -peer-id or -peer-address; floe operator raft list-peers{REGION} shows both");
    }
    client.delete("/v1/operator/raft/peer", &query).await?;
    output::line("Removed the server");
    check_voter_count(client).await;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn add_peer(client: &ApiClient, args: &AddPeerArgs) -> anyhow::Result<ExitCode> {
    let query = [("id", args.peer_id.clone()), ("address", args.peer_address.clone())];
    let _: serde_json::Value = client.put("/v1/operator/raft/peer", &query, &()).await?.value;
    output::line("Re-added the server; it becomes a voter once it has caught up");
    check_voter_count(client).await;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn transfer_leadership(client: &ApiClient, args: &PeerArgs) -> anyhow::Result<ExitCode> {
    let response: LeadershipTransferResponse = client.put("/v1/operator/raft/transfer-leadership", &query(args), &()).await?.value;
    let leader = format!("{} ({} at {})", response.to.id, response.to.node, response.to.address);
    output::line(if response.noop { format!("{leader} is already the leader") } else { format!("{leader} is now the leader") });
    Ok(ExitCode::SUCCESS)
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

pub(super) async fn health(client: &ApiClient, json: bool) -> anyhow::Result<ExitCode> {
    let health = fetch_health(client).await?;
    let code = if health.healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if json {
        output::json(&health)?;
        return Ok(code);
    }
    output::line(format!("Healthy: {}\nFailure tolerance: {}\n", health.healthy, health.failure_tolerance));
    let header = ["Name", "ID", "Address", "Healthy", "Voter", "Leader", "Last contact", "Index"];
    let mut rows = vec![header.map(output::bold).to_vec()];
    for s in &health.servers {
        let cells = vec![s.name.clone(), s.id.clone(), s.address.clone(), s.healthy.to_string(), s.voter.to_string(), s.leader.to_string()];
        rows.push([cells, vec![s.last_contact.to_string(), s.last_index.to_string()]].concat());
    }
    output::line(columns(&rows));
    Ok(code)
}
