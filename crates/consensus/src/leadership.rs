//! Leadership tracking. An elected server counts as leader only after it has applied all entries of earlier terms, so code that runs on the
//! leader can trust the local state. It stops counting as leader after the maximum election timeout without a quorum, even though openraft
//! still reports it as leader, because another server may have been elected. A follower reports a leader only while it receives that
//! leader's heartbeats.

use crate::{
    Consensus, Server, ServerId, StopReason, Timings, raft_call,
    raft_types::{Instant, Raft, ReadPolicy, ServerMetrics, StoredMembership, WatchReceiver},
    stop::StopCell,
};
use floe_store::fault_injection::{self, Bug};
use std::time::Duration;
use tokio::{sync::watch, time::sleep};

/// Delay before retrying a failed leadership confirmation.
const CONFIRM_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// This server's view of the current leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// This server is the leader, has applied everything committed before its term, and is in contact with a quorum.
    pub is_leader: bool,
    /// The leader, if it is known and in contact.
    pub leader: Option<Server>,
    /// The current term.
    pub term: u64,
}

pub(crate) fn server_of(membership: &StoredMembership, id: &ServerId) -> Option<Server> {
    membership.membership().get_node(id).map(|address| Server { id: id.clone(), address: address.clone() })
}

/// Whether this server leads a cluster without other voters or learners.
pub(crate) fn is_sole_member(metrics: &ServerMetrics) -> bool {
    let is_sole = metrics.membership_config.membership().nodes().map(|(id, _)| id).eq([&metrics.id]);
    is_sole && metrics.state.is_leader()
}

/// State of the [`track`] task.
struct Tracker {
    server: Consensus,
    /// The term in which this server's leadership was confirmed, unless it has lost quorum since.
    confirmed_term: Option<u64>,
    /// The last term in which openraft reported this server as leader, and when that was first observed.
    elected: Option<(u64, tokio::time::Instant)>,
}

/// Publishes leadership changes until openraft stops. Also keeps the peer addresses in sync with the membership.
pub(crate) async fn track(server: Consensus, sender: watch::Sender<Leadership>) {
    let (raft, stop) = (server.raft().clone(), server.stop().clone());
    let (tick, confirm_timeout) = (server.timings().heartbeat, server.timings().election_max * 2);
    let (mut metrics, mut contact) = (raft.server_metrics(), server.peers().watch_leader_contact());
    let mut tracker = Tracker { server, confirmed_term: None, elected: None };
    loop {
        contact.mark_unchanged();
        let current = metrics.borrow_watched().clone();
        let next = tracker.update(&current);
        let must_confirm = current.state.is_leader() && !next.is_leader;
        // A follower without a leader also wakes on leader contact, because openraft reports a new leader slightly before the contact is
        // recorded.
        let awaits_contact = !current.state.is_leader() && next.leader.is_none();
        // Suspend the timers until the membership changes, because a single-server cluster needs no heartbeats or elections.
        let is_idle = next.is_leader && is_sole_member(&current);
        raft.runtime_config().tick(!is_idle);
        sender.send_if_modified(|published| {
            let is_new = *published != next;
            *published = next;
            is_new
        });
        let is_alive = tokio::select! {
            biased;
            confirmed = confirm(&raft), if must_confirm => {
                tracker.confirmed_term = confirmed.then_some(current.vote.leader_id.term).or(tracker.confirmed_term);
                true
            }
            changed = metrics.changed() => changed.is_ok(),
            _ = contact.changed(), if awaits_contact => true,
            // A confirmation never ends if the quorum is lost before the term's first entry is committed.
            () = sleep(if must_confirm { confirm_timeout } else { tick }), if !is_idle => true,
        };
        if !is_alive {
            break;
        }
    }
    sender.send_modify(|published| *published = Leadership { term: published.term, ..Leadership::default() });
    record_exit(&raft, &stop);
}

impl Tracker {
    fn update(&mut self, current: &ServerMetrics) -> Leadership {
        let server = self.server.clone();
        let peers = server.peers();
        peers.set_membership(current.membership_config.membership());
        server.snapshot_receiver().expire();
        let term = current.vote.leader_id.term;
        let has_contact = if current.state.is_leader() {
            let without_quorum = self.time_without_quorum(term);
            peers.set_replication_paused(should_pause_replication(without_quorum, server.timings()));
            without_quorum < server.timings().election_max
        } else {
            peers.set_replication_paused(false);
            peers.since_leader_contact().is_some_and(|ago| ago <= server.timings().contact_timeout())
        };
        if !has_contact {
            self.confirmed_term = None;
        }
        let is_confirmed = self.confirmed_term == Some(term) || fault_injection::is_on(Bug::UnconfirmedLeaderActs);
        let is_leader = current.state.is_leader() && is_confirmed;
        let leader = current.current_leader.as_ref().filter(|_| has_contact).and_then(|id| server_of(&current.membership_config, id));
        Leadership { is_leader, leader, term }
    }

    /// Time since a quorum last acknowledged this leader or, if none has, since its election.
    fn time_without_quorum(&mut self, term: u64) -> Duration {
        if self.server.is_sole_voter() {
            return Duration::ZERO;
        }
        let elected = self.elected.filter(|(elected, _)| *elected == term).unwrap_or_else(|| (term, tokio::time::Instant::now()));
        self.elected = Some(elected);
        let metrics = self.server.raft().metrics().borrow_watched().clone();
        metrics.last_quorum_acked.map_or_else(|| elected.1.elapsed(), |at| at.elapsed())
    }
}

/// Whether a leader that has had no quorum for `without_quorum` should pause replication, so that the other servers can elect a new leader.
/// A leader that can send but not receive would otherwise be followed forever. openraft pauses heartbeats in alternating periods that are
/// long enough for an election, but keeps sending entries. This function pauses the entries on the same schedule.
fn should_pause_replication(without_quorum: Duration, timings: &Timings) -> bool {
    let Some(excess) = without_quorum.checked_sub(timings.election_max) else { return false };
    (excess.as_nanos() / timings.contact_timeout().as_nanos().max(1)).is_multiple_of(2)
}

/// Confirms leadership with a quorum and waits until all committed entries are applied locally.
async fn confirm(raft: &Raft) -> bool {
    let confirmed = raft_call::call(raft, |raft| async move { raft.ensure_linearizable(ReadPolicy::ReadIndex).await }).await.is_ok();
    if !confirmed {
        sleep(CONFIRM_RETRY_INTERVAL).await;
    }
    confirmed
}

/// Records openraft's exit as a failure unless a stop reason is already set.
fn record_exit(raft: &Raft, stop: &StopCell) {
    if stop.get().is_some() {
        return;
    }
    let reason = match raft.metrics().borrow_watched().running_state.clone() {
        Err(fatal) => StopReason::Failed(format!("the Raft core ended: {fatal}")),
        Ok(()) => StopReason::Failed("the Raft core stopped without an error".to_owned()),
    };
    stop.set(reason);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_quorum_pauses_replication_in_alternating_periods() {
        let timings = Timings::default();
        let (lease, period) = (timings.election_max, timings.contact_timeout());
        let just_before = |duration: Duration| duration.saturating_sub(Duration::from_nanos(1));
        assert!(!should_pause_replication(Duration::ZERO, &timings));
        assert!(!should_pause_replication(just_before(lease), &timings));
        assert!(should_pause_replication(lease, &timings));
        assert!(should_pause_replication(just_before(lease + period), &timings));
        assert!(!should_pause_replication(lease + period, &timings));
        assert!(should_pause_replication(lease + 2 * period, &timings));
    }
}
