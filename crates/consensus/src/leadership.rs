//! Leadership tracking. An elected server counts as leader only after it has applied all entries of earlier terms, so code that runs on the
//! leader can trust its view. It stops counting as leader after the maximum election timeout without a quorum, even though openraft still
//! reports it as leader, because another may have been elected. A follower reports a leader only while it hears from it.

use crate::{
    Consensus, Server, ServerId, StopReason, Timings,
    raft_types::{Instant, Raft, ReadPolicy, ServerMetrics, StoredMembership, WatchReceiver},
    stop::StopCell,
};
use floe_store::planted::{self, Bug};
use std::time::Duration;
use tokio::{sync::watch, time::sleep};

/// Delay before retrying a failed leadership confirmation.
const CONFIRM_AGAIN: Duration = Duration::from_millis(50);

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
struct Follower {
    server: Consensus,
    /// The term in which this server's leadership was confirmed, unless it has lost quorum since.
    confirmed_term: Option<u64>,
    /// The last term in which openraft reported this server as leader, and when that was first observed.
    elected: Option<(u64, tokio::time::Instant)>,
}

/// Publishes leadership changes until openraft stops. Also keeps the address book in sync with the membership.
pub(crate) async fn follow(server: Consensus, tell: watch::Sender<Leadership>) {
    let (raft, stop) = (server.raft().clone(), server.stop().clone());
    let tick = server.timings().heartbeat;
    let (mut metrics, mut heard) = (raft.server_metrics(), server.peers().watch_leader());
    let mut follower = Follower { server, confirmed_term: None, elected: None };
    loop {
        heard.mark_unchanged();
        let now = metrics.borrow_watched().clone();
        let next = follower.look(&now);
        let must_confirm = now.state.is_leader() && !next.is_leader;
        // openraft reports a new leader slightly before the contact with it is recorded.
        let may_be_heard = !now.state.is_leader() && next.leader.is_none();
        // Without other servers nothing depends on time, so the timers are suspended until the membership changes.
        let is_resting = next.is_leader && is_sole_member(&now);
        raft.runtime_config().tick(!is_resting);
        tell.send_if_modified(|present| {
            let is_new = *present != next;
            *present = next;
            is_new
        });
        let is_alive = tokio::select! {
            biased;
            confirmed = confirm(&raft), if must_confirm => {
                follower.confirmed_term = confirmed.then_some(now.vote.leader_id.term).or(follower.confirmed_term);
                true
            }
            changed = metrics.changed() => changed.is_ok(),
            _ = heard.changed(), if may_be_heard => true,
            () = sleep(tick), if !must_confirm && !is_resting => true,
        };
        if !is_alive {
            break;
        }
    }
    tell.send_modify(|present| *present = Leadership { term: present.term, ..Leadership::default() });
    note_end(&raft, &stop);
}

impl Follower {
    fn look(&mut self, now: &ServerMetrics) -> Leadership {
        let server = self.server.clone();
        let peers = server.peers();
        peers.set_membership(now.membership_config.membership());
        server.receiving().expire();
        let term = now.vote.leader_id.term;
        let is_heard = if now.state.is_leader() {
            let unheard = self.without_quorum(term);
            peers.mute(is_quiet(unheard, server.timings()));
            unheard < server.timings().election_max
        } else {
            peers.mute(false);
            peers.leader_heard().is_some_and(|ago| ago <= server.timings().silence())
        };
        if !is_heard {
            self.confirmed_term = None;
        }
        let is_confirmed = self.confirmed_term == Some(term) || planted::is_on(Bug::UnconfirmedLeaderActs);
        let is_leader = now.state.is_leader() && is_confirmed;
        let leader = now.current_leader.as_ref().filter(|_| is_heard).and_then(|id| server_of(&now.membership_config, id));
        Leadership { is_leader, leader, term }
    }

    /// Time since a quorum last acknowledged this leader or, if none has, since its election.
    fn without_quorum(&mut self, term: u64) -> Duration {
        if self.server.is_alone() {
            return Duration::ZERO;
        }
        let elected = self.elected.filter(|(elected, _)| *elected == term).unwrap_or_else(|| (term, tokio::time::Instant::now()));
        self.elected = Some(elected);
        let metrics = self.server.raft().metrics().borrow_watched().clone();
        metrics.last_quorum_acked.map_or_else(|| elected.1.elapsed(), |at| at.elapsed())
    }
}

/// Whether a leader that has had no quorum for `unheard` should stop sending, so that the others can elect a new one. A leader that can
/// send but not receive would otherwise be followed forever. openraft withholds heartbeats in alternating periods long enough for an
/// election. It does not withhold entries, so they are muted here on the same schedule.
fn is_quiet(unheard: Duration, timings: &Timings) -> bool {
    let Some(over) = unheard.checked_sub(timings.election_max) else { return false };
    (over.as_nanos() / timings.silence().as_nanos().max(1)).is_multiple_of(2)
}

/// Confirms leadership with a quorum and waits until all committed entries are applied locally.
async fn confirm(raft: &Raft) -> bool {
    let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok();
    if !confirmed {
        sleep(CONFIRM_AGAIN).await;
    }
    confirmed
}

/// Records openraft's exit as a failure unless a stop reason is already set.
fn note_end(raft: &Raft, stop: &StopCell) {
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
    fn a_leader_without_a_quorum_falls_silent_by_turns() {
        let timings = Timings::default();
        let (lease, turn) = (timings.election_max, timings.silence());
        let just_before = |span: Duration| span.saturating_sub(Duration::from_nanos(1));
        assert!(!is_quiet(Duration::ZERO, &timings));
        assert!(!is_quiet(just_before(lease), &timings));
        assert!(is_quiet(lease, &timings));
        assert!(is_quiet(just_before(lease + turn), &timings));
        assert!(!is_quiet(lease + turn, &timings));
        assert!(is_quiet(lease + 2 * turn, &timings));
    }
}
