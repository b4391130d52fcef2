//! Linearizable reads.

use super::{
    Consensus,
    search::{Leader, LeaderSearch},
};
use crate::{
    ReadError, Rpc, Server,
    network::wire::ReadIndexResponse,
    raft_call,
    raft_types::{ReadPolicy, WatchReceiver, position},
};
use floe_state::State;
use floe_store::fault_injection::{self, Bug};
use futures::future::BoxFuture;
use tokio::time::{timeout, timeout_at};

const ACTION: &str = "linearizable read";

impl Consensus {
    /// Returns a state that includes every write acknowledged by any server before this call. A follower gets the read index from the
    /// leader.
    ///
    /// # Errors
    /// If no leader is found, the leader cannot reach a quorum in time, or this server has stopped.
    pub fn linearizable(&self) -> BoxFuture<'_, Result<State, ReadError>> {
        Box::pin(async move {
            let after = self.timings().deadline;
            let timed_out = || ReadError::Timeout { action: ACTION, after };
            let mut search = None;
            loop {
                if let Some(reason) = self.stop().get() {
                    return Err(ReadError::Stopped { action: ACTION, reason });
                }
                if self.can_skip_read_index() {
                    return Ok(self.view());
                }
                let search = search.get_or_insert_with(|| self.leader_search(after));
                let index = match search.leader(self) {
                    Leader::Local => timeout_at(search.end(), self.local_read_index()).await.map_err(|_| timed_out())?,
                    Leader::Remote(_) if fault_injection::is_on(Bug::FollowerServesReads) => Some(self.view().log_index()),
                    Leader::Remote(leader) => timeout_at(search.end(), self.remote_read_index(leader)).await.map_err(|_| timed_out())?,
                    Leader::Unknown => None,
                };
                match index {
                    Some(index) => return self.wait_for_view(index, search).await,
                    None if search.wait(self).await => {}
                    None => return Err(ReadError::Unavailable { action: ACTION, advice: self.advice() }),
                }
            }
        })
    }

    /// The number of entries that this server missed while it was stopped or cut off, and has not applied yet. Linearizable reads wait for
    /// them.
    pub fn missed_entries(&self) -> u64 {
        self.peers().catch_up_index().saturating_sub(self.view().log_index())
    }

    /// Whether this server is the confirmed leader and only member of its cluster. Such a server acknowledges and exposes a write only
    /// after publishing it in the local state, so that state is always current.
    fn can_skip_read_index(&self) -> bool {
        let metrics = self.raft().server_metrics().borrow_watched().clone();
        // Require a committed membership: until the removal of the last other server is committed, the old majority still applies.
        let is_committed = || {
            let membership = metrics.membership_config.log_id().as_ref();
            membership.is_some_and(|id| position(id).index <= self.view().log_index())
        };
        let is_confirmed = || {
            let leadership = self.inner.leadership.borrow();
            leadership.is_leader && leadership.term == metrics.vote.leader_id.term
        };
        crate::leadership::is_sole_member(&metrics) && is_confirmed() && is_committed()
    }

    async fn wait_for_view(&self, index: u64, search: &LeaderSearch) -> Result<State, ReadError> {
        match self.wait_applied(index, search.end()).await {
            Some(true) => Ok(self.view()),
            Some(false) => Err(ReadError::Timeout { action: ACTION, after: self.timings().deadline }),
            None => Err(ReadError::Stopped { action: ACTION, reason: self.stop_reason() }),
        }
    }

    /// Confirms the read index with a quorum. Returns `None` if this server is not the leader or has stopped. Local and forwarded reads
    /// share the same confirmation round.
    async fn local_read_index(&self) -> ReadIndexResponse {
        if fault_injection::is_on(Bug::MissingReadIndex) {
            return Some(self.view().log_index());
        }
        let raft = self.raft().clone();
        let request = async move || {
            let confirmed = raft_call::call(&raft, |raft| async move { raft.get_read_linearizer(ReadPolicy::ReadIndex).await }).await;
            confirmed.ok().map(|read| position(read.read_log_id().log_id()).index)
        };
        self.inner.local_reads.send(request).await
    }

    /// Gets the read index from the leader. Retrying is cheap, so the RPC times out after `leader_wait`.
    async fn remote_read_index(&self, leader: Server) -> ReadIndexResponse {
        let server = self.clone();
        let request = async move || {
            let response = tokio::select! {
                biased;
                response = server.peers().call::<_, ReadIndexResponse>(&leader, Rpc::ReadIndex, &(), server.timings().leader_wait) => response,
                () = server.leader_lost_or_stopped() => return None,
            };
            response.ok().flatten()
        };
        self.inner.forwarded_reads.send(request).await
    }

    /// Handles a read index request from another server.
    pub(crate) async fn handle_read_index(&self) -> ReadIndexResponse {
        timeout(self.timings().leader_wait, self.local_read_index()).await.ok().flatten()
    }
}
