//! Proposing a command from any server.
//!
//! The leader stamps and appends the command; other servers forward it to the leader. A forwarded command is retried only if it was
//! definitely not appended, because it was not delivered or was rejected. Any other failure is [`ProposeError::OutcomeUnknown`].

use super::{
    Consensus,
    search::{Leader, Search, after},
};
use crate::{
    ProposeError, Rpc, Server, StopReason,
    codec::{DecodeError, STAMP_ROOM},
    config::{ENTRY_BYTES, PROPOSALS_IN_FLIGHT},
    machine::Answered,
    network::{
        peers::CallError,
        wire::{Proposal, ProposeAnswer},
    },
    raft_types::{ClientWriteError, Metrics, RaftError, WatchReceiver},
    wish::{Encoded, Wish},
};
use floe_state::{Command, Outcome};
use floe_store::planted::{self, Bug};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::PoisonError,
    time::Duration,
};
use tokio::{
    sync::SemaphorePermit,
    time::{Instant, timeout, timeout_at},
};

/// Number of forwarded proposal IDs retained to detect duplicate delivery. Network duplicates arrive shortly after the original.
const SEEN: usize = 2 * PROPOSALS_IN_FLIGHT;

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
    fn new(log_index: u64, answered: Answered) -> Self {
        Self { index: answered.index, log_index, outcome: answered.outcome }
    }
}

/// The result of one attempt to write a command.
enum Try {
    Done(Proposed),
    /// The command was not appended.
    NotTaken,
    Failed(ProposeError),
}

/// IDs of the most recent proposals forwarded by other servers.
#[derive(Default)]
pub(super) struct Seen {
    ids: BTreeSet<(u64, u64)>,
    order: VecDeque<(u64, u64)>,
}

impl Seen {
    /// Records `id` and returns whether it is new.
    fn is_first(&mut self, id: (u64, u64)) -> bool {
        let is_first = self.ids.insert(id);
        if is_first {
            self.order.push_back(id);
        }
        if self.order.len() > SEEN
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
        is_first
    }
}

impl Consensus {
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
    pub async fn propose_within(&self, command: Command, deadline: Duration) -> Result<Proposed, ProposeError> {
        let name = command.name();
        self.check_version(&command)?;
        let mut search = self.search(deadline);
        let command = encoded(command)?;
        let _turn = self.turn(name, deadline).await?;
        loop {
            if let Some(reason) = self.stop().get() {
                return Err(ProposeError::Stopped { command: name, reason });
            }
            let tried = match search.leader(self) {
                Leader::Own => self.write_here(&command, search.end(), deadline).await,
                Leader::Other(leader) => self.write_there(&leader, &command, &search, deadline).await,
                Leader::Unknown => Try::NotTaken,
            };
            match tried {
                Try::Done(proposed) => return Ok(proposed),
                Try::Failed(error) => return Err(error),
                Try::NotTaken if search.wait(self).await => {}
                Try::NotTaken => return Err(ProposeError::Unavailable { command: name, advice: self.advice() }),
            }
        }
    }

    /// Proposes a decision that this server made as leader, without forwarding. Losing leadership voids the decision: the new leader must
    /// decide from its own state and must not receive the stale one.
    ///
    /// # Errors
    /// [`ProposeError::NotLeading`] if this server is not the leader; otherwise the same as [`Consensus::propose`].
    pub async fn propose_as_leader(&self, command: Command) -> Result<Proposed, ProposeError> {
        let (name, deadline) = (command.name(), self.timings().deadline);
        if planted::is_on(Bug::DeskPassesOn) {
            return self.propose_within(command, deadline).await;
        }
        self.check_version(&command)?;
        let end = Instant::now() + deadline;
        let command = encoded(command)?;
        let _turn = self.turn(name, deadline).await?;
        let tried = match self.leader() {
            Leader::Own => self.write_here(&command, end, deadline).await,
            Leader::Other(_) | Leader::Unknown => Try::NotTaken,
        };
        match tried {
            Try::Done(proposed) => Ok(proposed),
            Try::Failed(error) => Err(error),
            Try::NotTaken => Err(ProposeError::NotLeading { command: name }),
        }
    }

    /// Waits for an in-flight proposal permit.
    async fn turn(&self, name: &'static str, deadline: Duration) -> Result<SemaphorePermit<'_>, ProposeError> {
        let turn = timeout(deadline, self.inner.in_flight.acquire()).await;
        let overloaded = |_| ProposeError::Overloaded { command: name, limit: PROPOSALS_IN_FLIGHT, after: deadline };
        turn.map_err(overloaded)?.map_err(|_| ProposeError::Stopped { command: name, reason: StopReason::Closed })
    }

    /// Rejects a command that the cluster version does not support yet. Before the version is set, commands pass here and wait for it
    /// later.
    fn check_version(&self, command: &Command) -> Result<(), ProposeError> {
        match (command.since(), self.view().cluster_version()) {
            (needed, present) if present > 0 && needed > present => Err(ProposeError::NotYet { command: command.name(), needed, present }),
            _ => Ok(()),
        }
    }

    /// Appends the command as leader. A newly elected leader accepts writes only after a quorum has acknowledged it.
    async fn write_here(&self, command: &Encoded, end: Instant, deadline: Duration) -> Try {
        match self.append(command, end, deadline).await {
            Try::NotTaken if self.first_quorum(end).await => self.append(command, end, deadline).await,
            tried => tried,
        }
    }

    /// Waits for a new leader's first quorum acknowledgement. Returns false if this server is not a new leader or none arrives.
    async fn first_quorum(&self, end: Instant) -> bool {
        let mut metrics = self.raft().metrics();
        let end = end.min(after(self.timings().election_min));
        let is_new = |now: &Metrics| now.state.is_leader() && now.last_quorum_acked.is_none();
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

    async fn append(&self, command: &Encoded, end: Instant, deadline: Duration) -> Try {
        let name = command.command.name();
        if self.view().cluster_version() == 0 && !matches!(command.command, Command::SetClusterVersion { .. }) {
            // A cluster's first command must set its version, which the leader is about to do.
            return Try::NotTaken;
        }
        if let Err(refused) = self.check_version(&command.command) {
            return Try::Failed(refused);
        }
        let wish = match Wish::new(self.inner.stamper.stamp(), command) {
            Ok(wish) => wish,
            Err(error) => return Try::Failed(ProposeError::encode(name, error)),
        };
        let written = tokio::select! {
            biased;
            written = timeout_at(end, self.raft().client_write(wish)) => written,
            () = self.stranded() => return Try::Failed(ProposeError::OutcomeUnknown { command: name }),
        };
        match written {
            Err(_) => Try::Failed(match self.stop().get() {
                // openraft may never respond to a command that is sent just as its core ends.
                Some(reason) => ProposeError::Interrupted { command: name, reason },
                None => ProposeError::Timeout { command: name, after: deadline },
            }),
            Ok(Ok(written)) => Try::Done(Proposed::new(written.log_id.index, written.data)),
            Ok(Err(RaftError::Fatal(_))) if planted::is_on(Bug::InterruptedIsRefused) => {
                Try::Failed(ProposeError::Stopped { command: name, reason: self.stop_reason() })
            }
            // openraft does not report whether it accepted the command before it stopped.
            Ok(Err(RaftError::Fatal(_))) => Try::Failed(ProposeError::Interrupted { command: name, reason: self.stop_reason() }),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Try::NotTaken,
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
                Try::Failed(ProposeError::OutcomeUnknown { command: name })
            }
            Ok(Err(RaftError::APIError(other))) => {
                tracing::error!("openraft refused a command with an error for changes of membership: {other}");
                Try::Failed(ProposeError::Unavailable { command: name, advice: self.advice() })
            }
        }
    }

    /// Forwards the command to the leader and waits until it is applied locally.
    async fn write_there(&self, leader: &Server, command: &Encoded, search: &Search, deadline: Duration) -> Try {
        let name = command.command.name();
        let unknown = || Try::Failed(ProposeError::OutcomeUnknown { command: name });
        let left = search.left();
        let within_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
        let request = Proposal { id: self.inner.stamper.draw(), within_ms, command: command.bytes.clone() };
        let answer = tokio::select! {
            biased;
            answer = self.peers().call(leader, Rpc::Propose, &request, left) => answer,
            () = self.given_up() => return unknown(),
            () = self.succeeded(&leader.id) => return unknown(),
        };
        match answer {
            Ok(ProposeAnswer::Done { log_index, answered }) => match self.applied(log_index, search.end()).await {
                Some(true) => Try::Done(Proposed::new(log_index, answered)),
                Some(false) => Try::Failed(ProposeError::Behind { command: name, index: log_index, after: deadline }),
                None => Try::Failed(ProposeError::Interrupted { command: name, reason: self.stop_reason() }),
            },
            Ok(ProposeAnswer::NotTaken) | Err(CallError::Absent(_) | CallError::Refused(_) | CallError::Removed) => Try::NotTaken,
            Ok(ProposeAnswer::Overloaded) => {
                Try::Failed(ProposeError::Overloaded { command: name, limit: PROPOSALS_IN_FLIGHT, after: deadline })
            }
            Ok(ProposeAnswer::Unknown) | Err(CallError::Unknown(_)) if planted::is_on(Bug::ForwardRepeatedInDoubt) => Try::NotTaken,
            Ok(ProposeAnswer::Unknown) | Err(CallError::Unknown(_)) => unknown(),
        }
    }

    /// Waits until log entry `index` is applied locally. Returns `Some(true)` on success, `Some(false)` on timeout and `None` if this
    /// server stopped.
    pub(super) async fn applied(&self, index: u64, end: Instant) -> Option<bool> {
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

    /// Handles a forwarded proposal. If this server is not the leader, the sender is responsible for finding the leader.
    pub(crate) async fn propose_for(&self, proposal: Proposal) -> Result<ProposeAnswer, DecodeError> {
        let command = Encoded::received(proposal.command)?;
        let deadline = Duration::from_millis(proposal.within_ms);
        let end = after(deadline);
        let Ok(Ok(_turn)) = timeout_at(end, self.inner.in_flight.acquire()).await else { return Ok(ProposeAnswer::Overloaded) };
        let is_first = self.inner.seen.lock().unwrap_or_else(PoisonError::into_inner).is_first(proposal.id);
        if !is_first && !planted::is_on(Bug::DuplicateProposalTaken) {
            return Ok(ProposeAnswer::Unknown);
        }
        Ok(match self.write_here(&command, end, deadline).await {
            Try::Done(Proposed { index, log_index, outcome }) => ProposeAnswer::Done { log_index, answered: Answered { index, outcome } },
            Try::NotTaken => ProposeAnswer::NotTaken,
            Try::Failed(_) => ProposeAnswer::Unknown,
        })
    }
}

/// Encodes the command and checks that its entry stays within the size limit for any stamp.
fn encoded(command: Command) -> Result<Encoded, ProposeError> {
    let name = command.name();
    let encoded = Encoded::new(command).map_err(|e| ProposeError::encode(name, e))?;
    let bytes = encoded.bytes.len() + STAMP_ROOM;
    if bytes > ENTRY_BYTES { Err(ProposeError::TooLarge { command: name, bytes, limit: ENTRY_BYTES }) } else { Ok(encoded) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_is_known_again_until_as_many_came_after_it() {
        let mut seen = Seen::default();
        assert!(seen.is_first((0, 0)));
        for n in 1..SEEN as u64 {
            assert!(seen.is_first((n, 0)));
        }
        assert!(!seen.is_first((0, 0)));
        assert!(seen.is_first((SEEN as u64, 0)));
        assert!(seen.is_first((0, 0)), "the oldest is forgotten");
        assert_eq!((seen.ids.len(), seen.order.len()), (SEEN, SEEN));
    }
}
