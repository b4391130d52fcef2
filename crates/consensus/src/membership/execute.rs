//! Executes membership changes on the leader.

use super::{
    ChangeError, members_of,
    plan::{MemberState, Plan, Planner},
};
use crate::{
    Consensus, Rpc, Server, ServerAddress, ServerId,
    network::wire::{Change, ChangeResponse, ReadIndexResponse, RemovalNotice},
    raft_call,
    raft_types::{
        ChangeMembers, ChangeMembershipError, ClientWriteError, LogId, Membership, MembershipError, Metrics, Payload, Precondition,
        RaftError, StoredMembership, TypeConfig, WatchReceiver,
    },
};
use floe_store::fault_injection::{self, Bug};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Delay before retrying a change that is blocked, for example by an uncommitted entry.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Time to wait for a server before treating it as unreachable. Also the timeout for notifying a removed server.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason a step failed.
enum StepError {
    /// This server is not the leader. Nothing was written.
    NotLeader,
    /// The membership has changed since the step was prepared, or an earlier entry is still uncommitted.
    Conflict,
    /// The outcome is unknown.
    Unknown,
}

/// The membership that a step produces.
struct NextMembership {
    voters: BTreeSet<ServerId>,
    nodes: BTreeMap<ServerId, ServerAddress>,
}

type WriteResult = Result<LogId, RaftError<TypeConfig, ClientWriteError>>;

impl Consensus {
    /// Executes a change if this server is the leader.
    pub(super) async fn execute_change(&self, change: &Change, end: Instant) -> ChangeResponse {
        let lock = timeout_at(end, self.membership_lock().lock()).await;
        let Ok(_guard) = lock.map(|lock| (!fault_injection::is_on(Bug::ChangeUsesStaleMembership)).then_some(lock)) else {
            return ChangeResponse::Failed(ChangeError::Busy { change: change.to_string() });
        };
        match self.plan_change(change, end).await {
            Ok(Some(plan)) => self.execute_plan(change, plan, end).await,
            Ok(None) => ChangeResponse::NotLeader,
            Err(error) => ChangeResponse::Failed(error),
        }
    }

    /// Plans a change. Returns `None` if this server is not the leader.
    pub(super) async fn plan_change(&self, change: &Change, end: Instant) -> Result<Option<Plan>, ChangeError> {
        let retry_until = end.min(Instant::now() + PEER_TIMEOUT);
        while self.leadership().borrow().is_leader {
            match self.planner().plan(change) {
                Ok(plan) => return Ok(Some(plan)),
                // Retry briefly, to allow for a server that has just restarted or runs on a busy machine.
                Err(error) if error.is_transient() && Instant::now() < retry_until => sleep(RETRY_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Calls the voters that remain after a removal. One that died a moment ago still counts as reachable by its last response.
    pub(super) async fn confirm_quorum_without(&self, removed: ServerId) -> Result<(), ChangeError> {
        let (mut planner, within) = (self.planner(), self.timings().contact_timeout().max(PEER_TIMEOUT));
        let others = planner.members.values_mut().filter(|state| ![&removed, self.id()].contains(&&state.member.id));
        let mut calls = Vec::new();
        for state in others.filter(|state| state.member.is_voter && state.is_reachable) {
            calls.push(async move {
                let server = Server { id: state.member.id.clone(), address: state.member.address.clone() };
                state.is_reachable = self.peers().call::<_, ReadIndexResponse>(&server, Rpc::ReadIndex, &(), within).await.is_ok();
            });
        }
        futures::future::join_all(calls).await;
        planner.plan(&Change::Remove(removed)).map(drop)
    }

    fn planner(&self) -> Planner {
        let metrics = self.raft().metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = |id: &ServerId| metrics.replication.as_ref().and_then(|r| r.get(id)).and_then(|at| at.as_ref().map(|at| at.index()));
        let contact_timeout = self.timings().contact_timeout();
        let member_state = |member: super::Member| {
            let lag = if member.id == *self.id() { Some(0) } else { matched(&member.id).map(|at| last.saturating_sub(at)) };
            (member.id.clone(), MemberState { is_reachable: self.peers().is_reachable(&member.id, contact_timeout), lag, member })
        };
        let members = members_of(&metrics.membership_config).into_iter().map(member_state).collect();
        Planner { own_id: self.id().clone(), cluster_version: self.view().cluster_version(), members }
    }

    async fn execute_plan(&self, change: &Change, plan: Plan, end: Instant) -> ChangeResponse {
        let done = match plan {
            Plan::Nothing => return ChangeResponse::Done,
            Plan::Finalize(version) => return self.execute_finalization(version).await,
            Plan::StepDown => return self.transfer_for_change(change, end).await,
            Plan::Transfer(to) => return self.transfer(change, to, end).await,
            Plan::Add | Plan::UpdateAddress => match change {
                Change::AddLearner { id, address } | Change::Move { id, address } => {
                    self.put_member(id, address, plan == Plan::Add, end).await
                }
                _ => Ok(()),
            },
            Plan::Promote(id) => self.edit_membership(|next| next.voters.extend([id.clone()]), end).await,
            Plan::DemoteAndRemove(id) if fault_injection::is_on(Bug::TwoVotersLeaveAtOnce) => self.remove_two_voters(&id, end).await,
            Plan::DemoteAndRemove(id) => match self.edit_membership(|next| next.voters.retain(|voter| *voter != id), end).await {
                Ok(()) => self.remove_learner(&id, end).await,
                failed => failed,
            },
            Plan::Remove(id) => self.remove_learner(&id, end).await,
        };
        match done {
            Ok(()) => ChangeResponse::Done,
            Err(StepError::NotLeader) => ChangeResponse::NotLeader,
            Err(StepError::Conflict) => ChangeResponse::Failed(ChangeError::Busy { change: change.to_string() }),
            Err(StepError::Unknown) => ChangeResponse::Failed(ChangeError::Unknown { change: change.to_string() }),
        }
    }

    /// Transfers leadership before a change that removes this server, so that the new leader can make the change.
    async fn transfer_for_change(&self, change: &Change, end: Instant) -> ChangeResponse {
        let to = match self.planner().plan(&Change::Transfer(None)) {
            Ok(Plan::Transfer(to)) => to,
            Ok(_) => Vec::new(),
            Err(error) => return ChangeResponse::Failed(error),
        };
        match self.transfer(change, to, end).await {
            ChangeResponse::Done => ChangeResponse::HandedOver,
            other => other,
        }
    }

    /// Adds a new member or updates an existing member's address.
    async fn put_member(&self, id: &ServerId, address: &ServerAddress, is_new: bool, end: Instant) -> Result<(), StepError> {
        if is_new {
            return self
                .edit_membership(
                    |next| {
                        next.nodes.extend([(id.clone(), address.clone())]);
                        if fault_injection::is_on(Bug::LearnerIsVoter) {
                            next.voters.insert(id.clone());
                        }
                    },
                    end,
                )
                .await;
        }
        self.write_with_retry(end, || async {
            let change = ChangeMembers::SetNodes(BTreeMap::from([(id.clone(), address.clone())]));
            raft_call::call(self.raft(), |raft| async move { raft.change_membership(change, true).await })
                .await
                .map(|written| written.log_id)
        })
        .await
    }

    async fn remove_learner(&self, id: &ServerId, end: Instant) -> Result<(), StepError> {
        let address = self.effective_membership().get_node(id).cloned();
        self.edit_membership(|next| next.nodes.retain(|member, _| member != id), end).await?;
        let leader = self.leadership().borrow().leader.clone();
        if let (Some(address), Some(leader)) = (address, leader) {
            let server = Server { id: id.clone(), address };
            if let Err(error) = self.peers().call::<_, ()>(&server, Rpc::Removed, &RemovalNotice { leader }, PEER_TIMEOUT).await {
                tracing::info!(%server, "failed to notify the removed server: {error}");
            }
        }
        Ok(())
    }

    fn effective_membership(&self) -> StoredMembership {
        StoredMembership::clone(&self.raft().metrics().borrow_watched().membership_config)
    }

    /// Updates voters and members in one entry. At most one voter may change.
    async fn edit_membership(&self, edit: impl Fn(&mut NextMembership), end: Instant) -> Result<(), StepError> {
        let old = fault_injection::is_on(Bug::ChangeUsesStaleMembership).then(|| self.effective_membership());
        self.write_with_retry(end, || async {
            let current = old.clone().unwrap_or_else(|| self.effective_membership());
            let nodes = current.nodes().map(|(id, address)| (id.clone(), address.clone())).collect();
            let mut next = NextMembership { voters: current.voter_ids().collect(), nodes };
            edit(&mut next);
            let next = Membership::new(vec![next.voters], next.nodes)
                .map_err(MembershipError::from)
                .map_err(|e| RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::from(e))))?;
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() };
            let conditions = old.is_none().then_some(unchanged);
            raft_call::call(self.raft(), |raft| async move { raft.append_membership(next, Payload::Blank, conditions).await })
                .await
                .map(|written| written.log_id)
        })
        .await
    }

    /// Injected bug that removes two voters at once. It uses a joint configuration, because openraft itself rejects doing so in a single
    /// entry.
    async fn remove_two_voters(&self, id: &ServerId, end: Instant) -> Result<(), StepError> {
        let other = self.effective_membership().voter_ids().find(|voter| voter != id && voter != self.id());
        let removed: BTreeSet<ServerId> = [id.clone()].into_iter().chain(other).collect();
        self.write_with_retry(end, || async {
            let change = ChangeMembers::RemoveVoters(removed.clone());
            raft_call::call(self.raft(), |raft| async move { raft.change_membership(change, false).await })
                .await
                .map(|written| written.log_id)
        })
        .await
    }

    /// Retries a membership write while it conflicts with an earlier entry, until `end`.
    async fn write_with_retry<F: Future<Output = WriteResult>>(&self, end: Instant, write: impl Fn() -> F) -> Result<(), StepError> {
        loop {
            let written = tokio::select! {
                biased;
                written = timeout_at(end, write()) => written,
                () = self.leader_lost() => return Err(StepError::Unknown),
            };
            match written.map_err(|_| StepError::Unknown)?.map_err(step_error) {
                Ok(at) => {
                    self.wait_until_visible(at, end).await;
                    return Ok(());
                }
                Err(StepError::Conflict) if Instant::now() < end => sleep(RETRY_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until [`Consensus::members`] reflects a change, because openraft's metrics may lag behind its responses.
    async fn wait_until_visible(&self, at: LogId, end: Instant) {
        let is_visible = |m: &Metrics| *m.committed_membership_config.log_id() >= Some(at);
        let remaining = end.saturating_duration_since(Instant::now());
        if self.raft().wait(Some(remaining)).metrics(is_visible, "the membership").await.is_err() {
            tracing::debug!("a membership change was committed but is not visible yet");
        }
    }

    /// Transfers leadership to the first reachable server in `to`.
    async fn transfer(&self, change: &Change, to: Vec<ServerId>, end: Instant) -> ChangeResponse {
        let membership = self.effective_membership();
        let mut unreachable = String::new();
        for id in to {
            let Some(address) = membership.get_node(&id).cloned() else { continue };
            let server = Server { id: id.clone(), address };
            // The leader stops accepting writes once the transfer starts, so check first that the target is reachable.
            if self.peers().call::<_, ReadIndexResponse>(&server, Rpc::ReadIndex, &(), PEER_TIMEOUT).await.is_ok() {
                return self.transfer_to(change, id, end).await;
            }
            unreachable = server.to_string();
        }
        ChangeResponse::Failed(ChangeError::Silent { change: change.to_string(), server: unreachable })
    }

    async fn transfer_to(&self, change: &Change, to: ServerId, end: Instant) -> ChangeResponse {
        let mut leadership = self.leadership();
        let target = to.clone();
        if raft_call::call(self.raft(), |raft| async move { raft.trigger().transfer_leader(target).await }).await.is_err() {
            return ChangeResponse::Failed(ChangeError::Stopped { change: change.to_string(), reason: self.stop_reason().to_string() });
        }
        let within = self.timings().contact_timeout().min(end.saturating_duration_since(Instant::now()));
        let elected = leadership.wait_for(|current| current.leader.as_ref().is_some_and(|leader| leader.id == to));
        match timeout(within, elected).await {
            Ok(Ok(_)) => ChangeResponse::Done,
            Ok(Err(_)) => {
                ChangeResponse::Failed(ChangeError::Stopped { change: change.to_string(), reason: self.stop_reason().to_string() })
            }
            Err(_) => {
                let after_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
                ChangeResponse::Failed(ChangeError::NotTakenOver { change: change.to_string(), to, after_ms })
            }
        }
    }
}

fn step_error(error: RaftError<TypeConfig, ClientWriteError>) -> StepError {
    match error {
        RaftError::Fatal(_) => StepError::Unknown,
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => StepError::NotLeader,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => StepError::Unknown,
        RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => StepError::Conflict,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => StepError::Conflict,
            other => {
                tracing::error!("openraft rejected a validated membership change: {other}");
                StepError::Conflict
            }
        },
    }
}
