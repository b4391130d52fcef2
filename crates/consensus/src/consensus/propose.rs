//! Proposing a command from any server.
//!
//! The leader adds a timestamp and random seed (the stamp) to the command and appends it; other servers forward it to the leader. A
//! forwarded command is retried only if it was definitely not appended, because it was not delivered or was rejected. Any other failure is
//! [`ProposeError::OutcomeUnknown`].

use super::{
    Consensus,
    search::{Leader, LeaderSearch, deadline_in},
};
use crate::{
    ProposeError, Rpc, Server, StopReason,
    codec::{DecodeError, RECORD_OVERHEAD},
    config::{MAX_ENTRY_BYTES, PROPOSALS_IN_FLIGHT},
    encoded_command::{EncodedCommand, PreparedCommand},
    machine::ApplyResult,
    network::{
        peers::CallError,
        wire::{Proposal, ProposeResponse},
    },
    raft_call,
    raft_types::{ClientWriteError, Metrics, RaftError, WatchReceiver},
};
use floe_state::{Command, Outcome, command::PREVIOUS_VERSION};
use floe_store::fault_injection::{self, Bug};
use futures::future::BoxFuture;
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};
use tokio::{
    sync::SemaphorePermit,
    time::{Instant, timeout, timeout_at},
};

/// Number of forwarded proposal IDs retained to detect duplicate delivery. Network duplicates arrive shortly after the original.
const DEDUP_WINDOW: usize = 2 * PROPOSALS_IN_FLIGHT;

/// The result of a successful proposal.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposed {
    /// The state index right after the entry, as used in rows and API responses. See [`floe_state::State::index`].
    pub index: u64,
    /// The entry's log index.
    pub log_index: u64,
    /// The outcome of applying the command.
    pub outcome: Outcome,
}

impl Proposed {
    fn new(log_index: u64, result: ApplyResult) -> Self {
        Self { index: result.index, log_index, outcome: result.outcome }
    }
}

/// The result of one attempt to write a command.
enum Attempt {
    Done(Proposed),
    /// The command was not appended.
    NotAppended,
    Failed(ProposeError),
}

/// IDs of the most recent proposals forwarded by other servers.
#[derive(Default)]
pub(super) struct SeenProposals {
    ids: BTreeSet<(u64, u64)>,
    order: VecDeque<(u64, u64)>,
}

impl SeenProposals {
    /// Records `id` and returns whether it is new.
    fn is_new(&mut self, id: (u64, u64)) -> bool {
        let is_new = self.ids.insert(id);
        if is_new {
            self.order.push_back(id);
        }
        if self.order.len() > DEDUP_WINDOW
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
        is_new
    }
}

impl Consensus {
    /// A handle that proposes commands and membership changes only while this server leads in `term`, and so never forwards them.
    #[must_use]
    pub fn for_term(&self, term: u64) -> Self {
        Self { inner: self.inner.clone(), term: Some(term) }
    }

    /// Whether this handle may write through `leader`.
    pub(crate) fn may_write_to(&self, leader: &Leader) -> bool {
        self.term.is_none_or(|term| matches!(leader, Leader::Local) && self.leadership().borrow().term == term)
    }

    /// Proposes a command with the configured deadline. On success the entry is durable on a quorum and visible in this server's
    /// [`Consensus::view`], whichever server is the leader.
    ///
    /// # Errors
    /// See [`ProposeError`]. The command may still take effect only after [`ProposeError::Timeout`], [`ProposeError::OutcomeUnknown`] or
    /// [`ProposeError::Interrupted`]. After [`ProposeError::Behind`] it has been committed.
    pub async fn propose(&self, command: Command) -> Result<Proposed, ProposeError> {
        self.propose_within(command, self.timings().deadline).await
    }

    /// Like [`Consensus::propose`], with a caller-supplied deadline.
    ///
    /// # Errors
    /// Same as [`Consensus::propose`].
    pub fn propose_within(&self, command: Command, deadline: Duration) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        Box::pin(async move {
            let name = command.name();
            self.await_version(&command, deadline).await?;
            let mut search = self.leader_search(deadline);
            let command = prepared(command)?;
            let _permit = self.permit(name, deadline).await?;
            loop {
                if let Some(reason) = self.stop().get() {
                    return Err(ProposeError::Stopped { command: name, reason });
                }
                let attempt = match search.leader(self) {
                    leader if !self.may_write_to(&leader) => return Err(ProposeError::NotLeading { command: name }),
                    Leader::Local => self.write_local(&command, search.end(), deadline).await,
                    Leader::Remote(leader) => self.forward_proposal(&leader, &command, &search, deadline).await,
                    Leader::Unknown => Attempt::NotAppended,
                };
                match attempt {
                    Attempt::Done(proposed) => return Ok(proposed),
                    Attempt::Failed(error) => return Err(error),
                    Attempt::NotAppended if search.wait(self).await => {}
                    Attempt::NotAppended => return Err(ProposeError::Unavailable { command: name, advice: self.advice() }),
                }
            }
        })
    }

    /// Proposes a command that this server computed as leader, and never forwards it. After a leadership change the command may be stale,
    /// so the new leader must compute its own from its own state.
    ///
    /// # Errors
    /// [`ProposeError::NotLeading`] if this server is not the leader; otherwise the same as [`Consensus::propose`].
    pub fn propose_as_leader(&self, command: Command) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        Box::pin(async move {
            let (name, deadline) = (command.name(), self.timings().deadline);
            if fault_injection::is_on(Bug::LeaderDecisionForwarded) {
                return self.propose_within(command, deadline).await;
            }
            self.await_version(&command, deadline).await?;
            let end = Instant::now() + deadline;
            let command = prepared(command)?;
            let _permit = self.permit(name, deadline).await?;
            let attempt = match self.leader() {
                leader if !self.may_write_to(&leader) => Attempt::NotAppended,
                Leader::Local => self.write_local(&command, end, deadline).await,
                Leader::Remote(_) | Leader::Unknown => Attempt::NotAppended,
            };
            match attempt {
                Attempt::Done(proposed) => Ok(proposed),
                Attempt::Failed(error) => Err(error),
                Attempt::NotAppended => Err(ProposeError::NotLeading { command: name }),
            }
        })
    }

    /// Waits for an in-flight proposal permit.
    async fn permit(&self, name: &'static str, deadline: Duration) -> Result<SemaphorePermit<'_>, ProposeError> {
        let permit = timeout(deadline, self.inner.in_flight.acquire()).await;
        let overloaded = |_| ProposeError::Overloaded { command: name, limit: PROPOSALS_IN_FLIGHT, after: deadline };
        permit.map_err(overloaded)?.map_err(|_| ProposeError::Stopped { command: name, reason: StopReason::Closed })
    }

    /// Like [`Consensus::check_version`], but first waits for a raise that needs no operator: that of an old cluster whose
    /// servers have just been upgraded.
    async fn await_version(&self, command: &Command, deadline: Duration) -> Result<(), ProposeError> {
        if (1..command.since().min(PREVIOUS_VERSION)).contains(&self.view().cluster_version()) {
            let mut states = self.watch();
            let raised = states.wait_for(|state| state.cluster_version() >= command.since().min(PREVIOUS_VERSION));
            // The check below reports a raise that has not come.
            drop(timeout(deadline, raised).await);
        }
        self.check_version(command)
    }

    /// Rejects a command that the cluster version does not support yet. Accepts every command while the version is unset, because the
    /// leader checks again before appending.
    fn check_version(&self, command: &Command) -> Result<(), ProposeError> {
        match (command.since(), self.view().cluster_version()) {
            (needed, present) if present > 0 && needed > present => {
                Err(ProposeError::NotYetSupported { command: command.name(), needed, present })
            }
            _ => Ok(()),
        }
    }

    /// Appends the command as leader. A newly elected leader accepts writes only after a quorum has acknowledged it.
    async fn write_local(&self, command: &PreparedCommand, end: Instant, deadline: Duration) -> Attempt {
        match self.append(command, end, deadline).await {
            Attempt::NotAppended if self.wait_for_first_quorum(end).await => self.append(command, end, deadline).await,
            attempt => attempt,
        }
    }

    /// Waits for a new leader's first quorum acknowledgement. Returns false if this server is not a new leader or none arrives.
    async fn wait_for_first_quorum(&self, end: Instant) -> bool {
        let mut metrics = self.raft().metrics();
        let end = end.min(deadline_in(self.timings().election_min));
        let is_new = |current: &Metrics| current.state.is_leader() && current.last_quorum_acked.is_none();
        if !is_new(&metrics.borrow_watched()) {
            return false;
        }
        while is_new(&metrics.borrow_watched()) {
            if !matches!(timeout_at(end, metrics.changed()).await, Ok(Ok(()))) {
                return false;
            }
        }
        metrics.borrow_watched().state.is_leader()
    }

    async fn append(&self, command: &PreparedCommand, end: Instant, deadline: Duration) -> Attempt {
        let name = command.command.name();
        if self.view().cluster_version() == 0 && !matches!(command.command, Command::SetClusterVersion { .. }) {
            // Make the caller retry. A cluster's first command must set the cluster version, and the leader is about to propose it.
            return Attempt::NotAppended;
        }
        if let Err(rejection) = self.check_version(&command.command) {
            return Attempt::Failed(rejection);
        }
        let stamped = match EncodedCommand::new(self.inner.stamper.stamp(), command) {
            Ok(stamped) => stamped,
            Err(error) => return Attempt::Failed(ProposeError::encode(name, error)),
        };
        let written = tokio::select! {
            biased;
            written = timeout_at(end, raft_call::call(self.raft(), |raft| async move { raft.client_write(stamped).await })) => written,
            () = self.leader_lost() => return Attempt::Failed(ProposeError::OutcomeUnknown { command: name }),
        };
        match written {
            Err(_) => Attempt::Failed(match self.stop().get() {
                // Report a stop rather than a timeout: openraft may never respond to a command that is sent just as its core exits.
                Some(reason) => ProposeError::Interrupted { command: name, reason },
                None => ProposeError::Timeout { command: name, after: deadline },
            }),
            Ok(Ok(written)) => Attempt::Done(Proposed::new(written.log_id.index, written.data)),
            Ok(Err(RaftError::Fatal(_))) if fault_injection::is_on(Bug::InterruptedReportedAsRejected) => {
                Attempt::Failed(ProposeError::Stopped { command: name, reason: self.stop_reason() })
            }
            // The outcome is unknown, because openraft does not report whether it accepted the command before it stopped.
            Ok(Err(RaftError::Fatal(_))) => Attempt::Failed(ProposeError::Interrupted { command: name, reason: self.stop_reason() }),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Attempt::NotAppended,
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
                Attempt::Failed(ProposeError::OutcomeUnknown { command: name })
            }
            Ok(Err(RaftError::APIError(other))) => {
                tracing::error!("openraft refused a command with an error for changes of membership: {other}");
                Attempt::Failed(ProposeError::Unavailable { command: name, advice: self.advice() })
            }
        }
    }

    /// Forwards the command to the leader and waits until it is applied locally.
    async fn forward_proposal(&self, leader: &Server, command: &PreparedCommand, search: &LeaderSearch, deadline: Duration) -> Attempt {
        let name = command.command.name();
        let unknown = || Attempt::Failed(ProposeError::OutcomeUnknown { command: name });
        let remaining = search.remaining();
        let within_ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        let request = Proposal { id: self.inner.stamper.random(), within_ms, command: command.bytes.clone() };
        let response = tokio::select! {
            biased;
            response = self.peers().call(leader, Rpc::Propose, &request, remaining) => response,
            () = self.leader_lost_or_stopped() => return unknown(),
            () = self.leader_replaced(&leader.id) => return unknown(),
        };
        match response {
            Ok(ProposeResponse::Done { log_index, answered }) => match self.wait_applied(log_index, search.end()).await {
                Some(true) => Attempt::Done(Proposed::new(log_index, answered)),
                Some(false) => Attempt::Failed(ProposeError::Behind { command: name, index: log_index, after: deadline }),
                None => Attempt::Failed(ProposeError::Interrupted { command: name, reason: self.stop_reason() }),
            },
            Ok(ProposeResponse::NotTaken) | Err(CallError::Absent(_) | CallError::Refused(_) | CallError::Removed) => Attempt::NotAppended,
            Ok(ProposeResponse::Overloaded) => {
                Attempt::Failed(ProposeError::Overloaded { command: name, limit: PROPOSALS_IN_FLIGHT, after: deadline })
            }
            Ok(ProposeResponse::Unknown) | Err(CallError::Unknown(_)) if fault_injection::is_on(Bug::ForwardRetriedAfterUnknownOutcome) => {
                Attempt::NotAppended
            }
            Ok(ProposeResponse::Unknown) | Err(CallError::Unknown(_)) => unknown(),
        }
    }

    /// Waits until log entry `index` is applied locally. Returns `Some(true)` on success, `Some(false)` on timeout and `None` if this
    /// server stopped.
    pub(super) async fn wait_applied(&self, index: u64, end: Instant) -> Option<bool> {
        let mut views = self.watch();
        tokio::select! {
            biased;
            seen = timeout_at(end, views.wait_for(|state| state.log_index() >= index)) => match seen {
                Ok(Ok(_)) => Some(true),
                Ok(Err(_)) => None,
                Err(_) => Some(false),
            },
            _ = self.stopped() => None,
        }
    }

    /// Records a forwarded proposal, and returns whether it has arrived before.
    pub(crate) fn is_duplicate(&self, proposal: &Proposal) -> bool {
        let is_first = self.inner.seen_proposals.lock().is_new(proposal.id);
        !is_first && !fault_injection::is_on(Bug::DuplicateProposalApplied)
    }

    /// Handles a forwarded proposal. If this server is not the leader, the sender is responsible for finding the leader.
    pub(crate) async fn handle_proposal(&self, proposal: Proposal) -> Result<ProposeResponse, DecodeError> {
        let command = PreparedCommand::from_bytes(proposal.command)?;
        let deadline = Duration::from_millis(proposal.within_ms);
        let end = deadline_in(deadline);
        let Ok(Ok(_permit)) = timeout_at(end, self.inner.in_flight.acquire()).await else { return Ok(ProposeResponse::Overloaded) };
        Ok(match self.write_local(&command, end, deadline).await {
            Attempt::Done(Proposed { index, log_index, outcome }) => {
                ProposeResponse::Done { log_index, answered: ApplyResult { index, outcome } }
            }
            Attempt::NotAppended => ProposeResponse::NotTaken,
            Attempt::Failed(_) => ProposeResponse::Unknown,
        })
    }
}

/// Encodes the command and checks that its entry stays within the size limit, whatever timestamp and seed the leader adds.
fn prepared(command: Command) -> Result<PreparedCommand, ProposeError> {
    let name = command.name();
    let prepared = PreparedCommand::new(command).map_err(|e| ProposeError::encode(name, e))?;
    let bytes = prepared.bytes.len() + RECORD_OVERHEAD;
    if bytes > MAX_ENTRY_BYTES { Err(ProposeError::TooLarge { command: name, bytes, limit: MAX_ENTRY_BYTES }) } else { Ok(prepared) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_are_detected_within_the_window() {
        let mut seen = SeenProposals::default();
        assert!(seen.is_new((0, 0)));
        for n in 1..DEDUP_WINDOW as u64 {
            assert!(seen.is_new((n, 0)));
        }
        assert!(!seen.is_new((0, 0)));
        assert!(seen.is_new((DEDUP_WINDOW as u64, 0)));
        assert!(seen.is_new((0, 0)), "the oldest ID was evicted");
        assert_eq!((seen.ids.len(), seen.order.len()), (DEDUP_WINDOW, DEDUP_WINDOW));
    }
}
