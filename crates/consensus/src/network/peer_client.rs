//! Implements openraft's network traits on top of [`Peers`].

use super::{
    Rpc,
    peers::{CallError, Peers},
    raft_messages::{AppendResponse, VoteCall},
    snapshot_sender,
};
use crate::{
    Config, Server, ServerAddress, ServerId,
    raft_types::{
        AppendRequest, AppendResult, OptionalSend, RPCOption, RaftNetworkFactory, RaftNetworkV2, ReplicationClosed, RpcError, Snapshot,
        SnapshotResponse, StreamingError, TransferRequest, TransferResponse, TypeConfig, Unreachable, Vote, VoteRequest, VoteResponse,
    },
};
use floe_store::{
    SnapshotFile,
    fault_injection::{self, Bug},
};
use serde::{Serialize, de::DeserializeOwned};
use std::{future::Future, sync::Arc, time::Duration};

/// Creates a [`PeerClient`] for each peer, on openraft's request.
#[derive(Clone)]
pub(crate) struct Network {
    peers: Arc<Peers>,
    append_deadline: Duration,
    chunk_bytes: usize,
}

impl Network {
    pub(crate) fn new(peers: Arc<Peers>, config: &Config) -> Self {
        Self { peers, append_deadline: config.timings.election_max, chunk_bytes: config.snapshot_chunk_bytes.max(1) }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;
    async fn new_client(&mut self, target: ServerId, address: &ServerAddress) -> PeerClient {
        let target = Server { id: target, address: address.clone() };
        PeerClient { peers: Arc::clone(&self.peers), target, append_deadline: self.append_deadline, chunk_bytes: self.chunk_bytes }
    }
}

/// openraft's RPC client for one peer.
pub(crate) struct PeerClient {
    pub(super) peers: Arc<Peers>,
    pub(super) target: Server,
    append_deadline: Duration,
    /// Snapshot bytes per RPC.
    pub(super) chunk_bytes: usize,
}

impl PeerClient {
    pub(super) async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        rpc: Rpc,
        request: &Q,
        deadline: Duration,
    ) -> Result<A, Unreachable> {
        if self.peers.is_replication_paused() && matches!(rpc, Rpc::Append | Rpc::Snapshot) {
            return Err(Unreachable::from_string("this leader cannot reach a quorum; allowing the other servers to elect a new one"));
        }
        self.peers.call(&self.target, rpc, request, deadline).await.map_err(|e: CallError| Unreachable::new(&e))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> Result<AppendResult, RpcError> {
        // Extend the timeout for requests with entries. openraft allows one heartbeat interval, but a follower may need longer to persist
        // them. If the response always arrived after the timeout, the same entries would be resent indefinitely.
        let deadline = if request.entries.is_empty() { option.soft_ttl() } else { self.append_deadline.max(option.soft_ttl()) };
        let mut response = self.call(Rpc::Append, &request, deadline).await;
        if fault_injection::is_on(Bug::LostResponseIsSuccess)
            || (fault_injection::is_on(Bug::QuorumOffByOne) && self.peers.is_first_other_voter(&self.target.id))
        {
            response = response.or(Ok(AppendResponse::Success));
        }
        Ok(response?.result_of(&request).ok_or_else(|| Unreachable::from_string("the follower reports a conflict with an empty log"))?)
    }
    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RpcError> {
        Ok(self.call(Rpc::Vote, &VoteCall::of(request), option.soft_ttl()).await?)
    }
    async fn pre_vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RpcError> {
        Ok(self.call(Rpc::PreVote, &VoteCall::of(request), option.soft_ttl()).await?)
    }
    async fn transfer_leader(&mut self, request: TransferRequest, option: RPCOption) -> Result<TransferResponse, RpcError> {
        Ok(self.call(Rpc::TransferLeader, &request, option.soft_ttl()).await?)
    }
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = snapshot_sender::send(self, vote, snapshot.snapshot) => sent,
        }
    }
}
