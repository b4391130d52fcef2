//! Reading what was acknowledged anywhere before.

use super::{
    Consensus,
    search::{Leader, Search},
};
use crate::{
    ReadError, Rpc, Server,
    network::wire::ReadAnswer,
    raft_types::{ReadPolicy, WatchReceiver, position},
};
use floe_state::State;
use floe_store::planted::{self, Bug};
use tokio::time::{timeout, timeout_at};

const ACTION: &str = "linearizable read";

impl Consensus {
    /// The state with everything that was acknowledged anywhere before this call. Works on every server: one that does not lead asks the leader
    /// how far it must have read.
    ///
    /// # Errors
    /// When no leader is found, none can reach a quorum in time, or this server stopped.
    pub async fn linearizable(&self) -> Result<State, ReadError> {
        let after = self.timings().deadline;
        let late = || ReadError::Timeout { action: ACTION, after };
        let mut search = self.search(after);
        loop {
            if let Some(reason) = self.stop().get() {
                return Err(ReadError::Stopped { action: ACTION, reason });
            }
            if self.has_all_writes() {
                return Ok(self.view());
            }
            let index = match search.leader(self) {
                Leader::Own => timeout_at(search.end(), self.index_here()).await.map_err(|_| late())?,
                Leader::Other(_) if planted::is_on(Bug::FollowerServesReads) => Some(self.view().log_index()),
                Leader::Other(leader) => timeout_at(search.end(), self.index_there(leader)).await.map_err(|_| late())?,
                Leader::Unknown => None,
            };
            match index {
                Some(index) => return self.view_at(index, &search).await,
                None if search.wait(self).await => {}
                None => return Err(ReadError::Unavailable { action: ACTION, advice: self.advice() }),
            }
        }
    }

    /// The only server of a cluster acknowledges and shows a write only once it is in its view, so it need not ask for a read index.
    fn has_all_writes(&self) -> bool {
        let metrics = self.raft().server_metrics().borrow_watched().clone();
        // Until the removal of the last other server is committed, the old majority still counts.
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

    async fn view_at(&self, index: u64, search: &Search) -> Result<State, ReadError> {
        match self.applied(index, search.end()).await {
            Some(true) => Ok(self.view()),
            Some(false) => Err(ReadError::Timeout { action: ACTION, after: self.timings().deadline }),
            None => Err(ReadError::Stopped { action: ACTION, reason: self.stop_reason() }),
        }
    }

    /// The entry that a read must have seen, as a leader that asked a quorum knows; nothing when this server does not lead, or stopped. Reads of other
    /// servers share the question with those made here.
    async fn index_here(&self) -> ReadAnswer {
        if planted::is_on(Bug::MissingReadIndex) {
            return Some(self.view().log_index());
        }
        let raft = self.raft().clone();
        let ask = async move || {
            let confirmed = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
            confirmed.ok().map(|read| position(read.read_log_id().log_id()).index)
        };
        self.inner.asked_here.ask(ask).await
    }

    /// As the leader says. To ask again costs nothing, so it is asked for no longer than one waits for a leader.
    async fn index_there(&self, leader: Server) -> ReadAnswer {
        let server = self.clone();
        let ask = async move || {
            let answer = tokio::select! {
                biased;
                answer = server.peers().call::<_, ReadAnswer>(&leader, Rpc::ReadIndex, &(), server.timings().leader_wait) => answer,
                () = server.given_up() => return None,
            };
            answer.ok().flatten()
        };
        self.inner.asked_there.ask(ask).await
    }

    /// What a leader answers to another server.
    pub(crate) async fn read_index_for(&self) -> ReadAnswer {
        timeout(self.timings().leader_wait, self.index_here()).await.ok().flatten()
    }
}
