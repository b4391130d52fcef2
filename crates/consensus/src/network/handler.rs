//! Handlers for incoming Raft RPCs.

use super::{
    HandleError, Rpc,
    raft_messages::{AppendResponse, VoteCall},
    wire::{Candidacy, ChangeRequest, Chunk, IncomingCall, Proposal, ProposeResponse, RemovalNotice, Response},
};
use crate::{
    Consensus, ServerId, codec, leader_probe, raft_call,
    raft_types::{AppendRequest, LogId, TransferRequest, WatchReceiver, log_id, position},
};
use floe_store::{
    Position,
    fault_injection::{self, Bug},
};
use serde::{Serialize, de::DeserializeOwned};

/// Dispatches an RPC addressed to this server.
pub(crate) async fn reply(server: &Consensus, rpc: Rpc, body: &[u8]) -> Result<Vec<u8>, HandleError> {
    let stopped = || HandleError::Stopped(server.stop_reason());
    match rpc {
        Rpc::Append => {
            let call: IncomingCall<AppendRequest> = decode_and_validate(server, rpc, body).await?;
            let committed = call.request.leader_commit.as_ref().map_or(0, |id| position(id).index);
            let reply = raft_call::call(server.raft(), |raft| async move { raft.append_entries(call.request).await })
                .await
                .map(AppendResponse::of)
                .map_err(|_| stopped())?;
            if !matches!(reply, AppendResponse::HigherVote(_)) {
                server.peers().record_leader_contact(committed, server.timings().contact_timeout());
            }
            encode_response(rpc, Response::Done(reply))
        }
        Rpc::Vote | Rpc::PreVote => {
            let call: IncomingCall<VoteCall> = decode_and_validate(server, rpc, body).await?;
            let mut request = call.request.request(|| server.raft().metrics().borrow_watched().vote.clone());
            if fault_injection::is_on(Bug::ShortLogGetsVotes) {
                request.last_log_id = Some(log_id(Position { term: u64::MAX, index: u64::MAX }));
            }
            if is_removed_candidate(server, &call.from, request.last_log_id.as_ref()) {
                return encode_response(rpc, Response::<()>::Removed);
            }
            let reply = raft_call::call(server.raft(), |raft| async move {
                if rpc == Rpc::Vote { raft.vote(request).await } else { raft.pre_vote(request).await }
            })
            .await;
            encode_response(rpc, Response::Done(reply.map_err(|_| stopped())?))
        }
        Rpc::TransferLeader => {
            let call: IncomingCall<TransferRequest> = decode_and_validate(server, rpc, body).await?;
            wait_for_leader_entries(server, &call.request).await;
            let reply = raft_call::call(server.raft(), |raft| async move { raft.handle_transfer_leader(call.request).await }).await;
            encode_response(rpc, Response::Done(reply.map_err(|_| stopped())?))
        }
        Rpc::Snapshot => {
            let call: IncomingCall<Chunk> = decode_and_validate(server, rpc, body).await?;
            encode_response(rpc, Response::Done(server.snapshot_receiver().receive(server.raft(), call.request).await))
        }
        Rpc::Candidacy => {
            let call: IncomingCall<Candidacy> = decode_and_validate(server, rpc, body).await?;
            encode_response(rpc, Response::Done(leader_probe::handle_candidacy(server, &call.from, &call.request).await))
        }
        Rpc::Leads => {
            let _call: IncomingCall<()> = decode_and_validate(server, rpc, body).await?;
            encode_response(rpc, Response::Done(server.leader_term()))
        }
        Rpc::Propose | Rpc::ReadIndex | Rpc::Change => handle_forwarded(server, rpc, body).await,
        Rpc::Removed => {
            let call: IncomingCall<RemovalNotice> = decode_and_validate(server, rpc, body).await?;
            tracing::info!(leader = %call.request.leader, "the leader reports that this server was removed");
            server.peers().set_removed();
            encode_response(rpc, Response::Done(()))
        }
    }
}

/// Waits for the entries that the leader had written when it transferred leadership to this server. They arrive in separate RPCs, which the
/// transfer request may overtake. openraft would then ignore the request, leaving no leader until an election timeout.
async fn wait_for_leader_entries(server: &Consensus, request: &TransferRequest) {
    let Some(last) = request.last_log_id().filter(|_| request.to_node_id() == server.id()) else { return };
    let within = server.timings().election_min;
    if server.raft().wait(Some(within)).log_index_at_least(Some(last.index), "the last entries").await.is_err() {
        tracing::info!(last = last.index, ?within, "the leader's last entries did not arrive during the leadership transfer");
    }
}

/// Handles requests that another server forwards to the leader.
async fn handle_forwarded(server: &Consensus, rpc: Rpc, body: &[u8]) -> Result<Vec<u8>, HandleError> {
    match rpc {
        Rpc::Propose => {
            let call: IncomingCall<Proposal> = decode_and_validate(server, rpc, body).await?;
            // This precedes every refusal, or one copy could be refused and the other applied.
            if server.is_duplicate(&call.request) {
                return encode_response(rpc, Response::Done(ProposeResponse::Unknown));
            }
            if is_non_member(server, &call.from) {
                return encode_response(rpc, Response::<()>::Removed);
            }
            let response = server.handle_proposal(call.request).await;
            encode_response(rpc, Response::Done(response.map_err(|e| HandleError::Malformed { rpc, source: Box::new(e) })?))
        }
        Rpc::Change => {
            let call: IncomingCall<ChangeRequest> = decode_and_validate(server, rpc, body).await?;
            if is_non_member(server, &call.from) {
                return encode_response(rpc, Response::<()>::Removed);
            }
            encode_response(rpc, Response::Done(server.handle_change(call.request).await))
        }
        _ => {
            let call: IncomingCall<()> = decode_and_validate(server, rpc, body).await?;
            if is_non_member(server, &call.from) {
                return encode_response(rpc, Response::<()>::Removed);
            }
            encode_response(rpc, Response::Done(server.handle_read_index().await))
        }
    }
}

/// Decodes and validates an RPC. A server without a cluster joins the one that sends it entries or a snapshot.
async fn decode_and_validate<Q: DeserializeOwned>(server: &Consensus, rpc: Rpc, body: &[u8]) -> Result<IncomingCall<Q>, HandleError> {
    let call: IncomingCall<Q> = codec::decode("call", body).map_err(|e| HandleError::Malformed { rpc, source: Box::new(e) })?;
    match (server.peers().cluster(), &call.cluster) {
        (Some(own), Some(theirs)) if own == theirs => Ok(call),
        (Some(own), theirs) => {
            let theirs = theirs.as_ref().map_or_else(|| "(none)".to_owned(), ToString::to_string);
            Err(HandleError::ForeignCluster { from: call.from, theirs, own: own.clone() })
        }
        (None, _) if call.to_voter && !fault_injection::is_on(Bug::LostLogVotes) => {
            let error = HandleError::LostLog { own: server.id().clone() };
            tracing::error!("{error}");
            Err(error)
        }
        (None, Some(theirs)) if matches!(rpc, Rpc::Append | Rpc::Snapshot) => {
            server.save_cluster_id(theirs.clone()).await.map_err(HandleError::Stopped)?;
            Ok(call)
        }
        (None, _) => Ok(call),
    }
}

/// Whether a candidate was removed without knowing it: its log ends before the committed membership that excludes it.
fn is_removed_candidate(server: &Consensus, candidate: &ServerId, last: Option<&LogId>) -> bool {
    let metrics = server.raft().metrics().borrow_watched().clone();
    let membership = &metrics.committed_membership_config;
    let is_newer = membership.log_id().as_ref().map(|id| position(id).index) > last.map(|id| position(id).index);
    is_newer && membership.membership().get_node(candidate).is_none()
}

/// Whether the caller is definitely not a member, which only the leader can tell.
fn is_non_member(server: &Consensus, caller: &ServerId) -> bool {
    let metrics = server.raft().metrics().borrow_watched().clone();
    server.leadership().borrow().is_leader && metrics.committed_membership_config.membership().get_node(caller).is_none()
}

fn encode_response<A: Serialize>(rpc: Rpc, response: Response<A>) -> Result<Vec<u8>, HandleError> {
    codec::encode("answer", &response).map_err(|e| HandleError::Malformed { rpc, source: Box::new(e) })
}
