//! Cluster membership and membership changes.
//!
//! The leader makes one change at a time; other servers forward their requests to it. Each step adds or removes one voter, so no joint
//! configuration is needed. After any failure the cluster has either the membership before the step or the one after it.

mod error;
mod execute;
mod plan;

pub use error::ChangeError;

use crate::{
    Consensus, Rpc, Server, ServerAddress, ServerId,
    consensus::search::{Leader, LeaderSearch, deadline_in},
    network::{
        peers::CallError,
        wire::{Change, ChangeRequest, ChangeResponse},
    },
    raft_types::{StoredMembership, WatchReceiver},
};
use futures::future::BoxFuture;
use std::{fmt, time::Duration};
use tokio::time::{Instant, sleep};

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The server's ID.
    pub id: ServerId,
    /// The address recorded in the membership.
    pub address: ServerAddress,
    /// Whether the member votes. A non-voter is a learner, which only replicates entries.
    pub is_voter: bool,
}

pub(crate) fn members_of(membership: &StoredMembership) -> Vec<Member> {
    let membership = membership.membership();
    let voters: Vec<ServerId> = membership.voter_ids().collect();
    let member =
        |(id, address): (&ServerId, &ServerAddress)| Member { id: id.clone(), address: address.clone(), is_voter: voters.contains(id) };
    membership.nodes().map(member).collect()
}

impl Consensus {
    /// The members of the last committed membership known to this server, ordered by ID. Empty before it joins a cluster.
    pub fn members(&self) -> Vec<Member> {
        members_of(&self.raft().metrics().borrow_watched().committed_membership_config)
    }

    /// Adds a server as a learner. Once it has caught up, [`Consensus::promote`] makes it a voter. For an existing member this only updates
    /// the address.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn add_learner(&self, id: ServerId, address: ServerAddress) -> Result<(), ChangeError> {
        self.change(Change::AddLearner { id, address }).await
    }

    /// Promotes a learner to voter. Does nothing for a voter.
    ///
    /// # Errors
    /// See [`ChangeError`]; mainly if the learner is lagging or unreachable.
    pub async fn promote(&self, id: ServerId) -> Result<(), ChangeError> {
        self.change(Change::Promote(id)).await
    }

    /// Removes a voter or learner. A leader that is being removed transfers leadership first. The removed server is notified if it is
    /// reachable.
    ///
    /// # Errors
    /// See [`ChangeError`]; mainly if it is the last voter or too few of the others are reachable.
    pub async fn remove(&self, id: ServerId) -> Result<(), ChangeError> {
        self.change(Change::Remove(id)).await
    }

    /// Like [`Consensus::remove`], but if an election interrupts the removal, it is completed under the next leader.
    ///
    /// # Errors
    /// As for [`Consensus::remove`].
    pub async fn remove_across_elections(&self, id: ServerId) -> Result<(), ChangeError> {
        let end = deadline_in(self.timings().deadline);
        let first = self.remove(id.clone()).await;
        while matches!(first, Err(ChangeError::Unknown { .. })) && id != *self.id() && Instant::now() < end {
            let is_gone = self.linearizable().await.is_ok() && self.members().iter().all(|member| member.id != id);
            // Whatever fails here, the outcome of the first attempt remains unknown.
            if is_gone || self.remove(id.clone()).await.is_ok() {
                return Ok(());
            }
            sleep(self.timings().heartbeat).await;
        }
        first
    }

    /// Checks whether [`Consensus::remove`] would be accepted. Only the leader knows which servers are reachable; other servers return
    /// `Ok`.
    ///
    /// # Errors
    /// The reason the removal would be rejected.
    pub async fn check_removal(&self, id: ServerId) -> Result<(), ChangeError> {
        match self.plan_change(&Change::Remove(id.clone()), deadline_in(self.timings().deadline)).await? {
            Some(plan::Plan::StepDown | plan::Plan::DemoteAndRemove(_)) => self.confirm_quorum_without(id).await,
            _ => Ok(()),
        }
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter.
    ///
    /// # Errors
    /// See [`ChangeError`]; mainly if the target is unreachable or does not become leader.
    pub async fn transfer_leadership(&self, to: Option<ServerId>) -> Result<(), ChangeError> {
        self.change(Change::Transfer(to)).await
    }

    /// Executes a change on the leader within the configured deadline.
    pub(crate) fn change(&self, change: Change) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let mut search = self.leader_search(self.timings().deadline);
            loop {
                if let Some(reason) = self.stop().get() {
                    return Err(ChangeError::Stopped { change: change.to_string(), reason: reason.to_string() });
                }
                let response = match search.leader(self) {
                    leader if !self.may_write_to(&leader) => ChangeResponse::NotLeader,
                    Leader::Local => self.execute_change(&change, search.end()).await,
                    Leader::Remote(leader) => self.forward_change(&leader, &change, &search).await,
                    Leader::Unknown => ChangeResponse::NotLeader,
                };
                match response {
                    ChangeResponse::Done => return Ok(()),
                    ChangeResponse::Failed(error) => return Err(error),
                    ChangeResponse::HandedOver => search.reset_retry_period(self),
                    ChangeResponse::NotLeader if search.wait(self).await => {}
                    ChangeResponse::NotLeader => return Err(ChangeError::NoLeader { change: change.to_string(), advice: self.advice() }),
                }
            }
        })
    }

    async fn forward_change(&self, leader: &Server, change: &Change, search: &LeaderSearch) -> ChangeResponse {
        let remaining = search.remaining();
        let request = ChangeRequest { within_ms: u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX), change: change.clone() };
        let response = tokio::select! {
            biased;
            response = self.peers().call(leader, Rpc::Change, &request, remaining) => response,
            () = self.leader_lost_or_stopped() => Err(CallError::Unknown("no contact with a leader".to_owned())),
        };
        match response {
            Ok(response) => response,
            Err(CallError::Absent(_) | CallError::Refused(_) | CallError::Removed) => ChangeResponse::NotLeader,
            Err(CallError::Unknown(_)) => ChangeResponse::Failed(ChangeError::Unknown { change: change.to_string() }),
        }
    }

    /// Handles a change forwarded by another server.
    pub(crate) async fn handle_change(&self, request: ChangeRequest) -> ChangeResponse {
        self.execute_change(&request.change, deadline_in(Duration::from_millis(request.within_ms))).await
    }

    /// If this server is the leader, tries to transfer leadership to another voter within the given time.
    pub(crate) async fn try_transfer_leadership(&self, within: Duration) {
        let has_other_voters = self.raft().voter_ids().any(|id| id != *self.id());
        if has_other_voters && let ChangeResponse::Failed(error) = self.execute_change(&Change::Transfer(None), deadline_in(within)).await {
            tracing::warn!("failed to transfer leadership; the other servers must hold an election: {error}");
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::AddLearner { id, address } => write!(f, "add server {id} ({} at {})", address.name, address.rpc),
            Change::Move { id, address } => write!(f, "record the address {} of server {id}", address.rpc),
            Change::Promote(id) => write!(f, "promote server {id}"),
            Change::Remove(id) => write!(f, "remove server {id}"),
            Change::Transfer(Some(id)) => write!(f, "transfer the leadership to server {id}"),
            Change::Finalize(version) => write!(f, "finalize the upgrade to cluster version {version}"),
            Change::Transfer(None) => write!(f, "transfer the leadership"),
        }
    }
}
