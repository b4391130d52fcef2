//! Leader lookup with retries, and the troubleshooting advice included in "no leader" errors.

use super::Consensus;
use crate::{
    Leadership, Server, ServerId,
    raft_types::{Instant as _, WatchReceiver},
};
use floe_errors::Backoff;
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

/// Maximum and initial delay between retries while leadership is unchanged. A new leader rejects writes for a few milliseconds after the
/// others start following it.
const MAX_BACKOFF: Duration = Duration::from_millis(50);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), MAX_BACKOFF);

/// Upper bound for any wait, including unbounded ones.
const MAX_WAIT: Duration = Duration::from_secs(24 * 60 * 60);

/// The instant `duration` from now.
pub(crate) fn deadline_in(duration: Duration) -> Instant {
    Instant::now() + duration.min(MAX_WAIT)
}

/// Destination of a request that only the leader can handle.
pub(crate) enum Leader {
    /// This server is the leader, according to openraft.
    Local,
    /// Another server is the leader.
    Remote(Server),
    /// No leader is known.
    Unknown,
}

/// Deadlines and backoff for one request that needs the leader.
pub(crate) struct LeaderSearch {
    end: Instant,
    /// No retries are made after this instant.
    retry_until: Instant,
    /// Leadership at the last lookup.
    seen: Leadership,
    backoff: Backoff,
}

impl LeaderSearch {
    /// Looks up the current leader.
    pub(crate) fn leader(&mut self, server: &Consensus) -> Leader {
        // Record this before the lookup, so that no change is missed.
        self.seen = server.leadership().borrow().clone();
        server.leader()
    }

    /// Waits for the backoff delay or a leadership change since the last lookup. Returns false if the caller should give up.
    pub(crate) async fn wait(&mut self, server: &Consensus) -> bool {
        if Instant::now() >= self.retry_until || server.is_outside_cluster() {
            return false;
        }
        wait_for_change(server.leadership(), &self.seen, self.retry_until.min(deadline_in(self.backoff.peek()))).await;
        self.backoff.advance();
        true
    }

    /// Restarts the retry period. Called after a leadership transfer.
    pub(crate) fn reset_retry_period(&mut self, server: &Consensus) {
        self.retry_until = self.end.min(deadline_in(server.timings().leader_wait));
    }

    /// The request's deadline.
    pub(crate) fn end(&self) -> Instant {
        self.end
    }

    /// Time remaining until the deadline.
    pub(crate) fn remaining(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }
}

impl Consensus {
    /// Starts a leader search. Time already spent without a leader is deducted from the retry period, so requests fail fast once quorum is
    /// lost.
    pub(crate) fn leader_search(&self, deadline: Duration) -> LeaderSearch {
        let retry_until = self.timings().leader_wait.saturating_sub(self.last_contact());
        let retry_until = deadline_in(deadline.min(retry_until));
        LeaderSearch { end: deadline_in(deadline), retry_until, seen: Leadership::default(), backoff: BACKOFF }
    }

    /// Time since the last contact with a functioning leader or, on a leader, with a quorum. Measured from startup if there was none.
    pub fn last_contact(&self) -> Duration {
        if self.inner.leadership.borrow().leader.as_ref().is_some_and(|leader| leader.id == *self.id()) {
            return Duration::ZERO;
        }
        let acked = self.raft().metrics().borrow_watched().last_quorum_acked;
        acked.map_or_else(|| self.peers().time_without_leader(), |at| at.elapsed())
    }

    /// The current leader.
    pub(crate) fn leader(&self) -> Leader {
        if self.raft().metrics().borrow_watched().state.is_leader() {
            return Leader::Local;
        }
        let leader = self.leadership().borrow().leader.clone();
        leader.filter(|leader| leader.id != *self.id()).map_or(Leader::Unknown, Leader::Remote)
    }

    /// Resolves once no leader has been known for `leader_wait`. Never resolves after this server has stopped, because the caller's pending
    /// openraft call then returns an error.
    pub(crate) async fn leader_lost(&self) {
        let mut leadership = self.leadership();
        let leader_wait = self.timings().leader_wait;
        let has_leader = |current: &Leadership| current.leader.is_some();
        loop {
            let is_open = leadership.wait_for(|current| !has_leader(current)).await.is_ok();
            let found = match is_open {
                true => timeout(leader_wait, leadership.wait_for(has_leader)).await.map(|found| found.is_ok()),
                false => Ok(false),
            };
            match found {
                Ok(true) => {}
                Ok(false) => std::future::pending().await,
                Err(_) => return,
            }
        }
    }

    /// Resolves once a server other than `target` is the leader and any response from `target` would have arrived.
    pub(super) async fn leader_replaced(&self, target: &ServerId) {
        let mut leadership = self.leadership();
        if leadership.wait_for(|current| current.leader.as_ref().is_some_and(|leader| leader.id != *target)).await.is_err() {
            std::future::pending::<()>().await;
        }
        sleep(self.timings().election_min).await;
    }

    /// Resolves once waiting for another server's response is pointless: there is no leader, or this server has stopped.
    pub(crate) async fn leader_lost_or_stopped(&self) {
        tokio::select! {
            biased;
            () = self.leader_lost() => {}
            _ = self.stopped() => {}
        }
    }

    /// Whether this server has not joined a cluster or was removed, so that waiting for a leader is pointless.
    fn is_outside_cluster(&self) -> bool {
        self.peers().is_removed() || self.raft().metrics().borrow_watched().membership_config.membership().nodes().next().is_none()
    }

    /// Advice for the operator when there is no leader.
    pub(crate) fn advice(&self) -> String {
        if self.peers().is_removed() {
            return "this server was removed from the cluster; to rejoin, stop the agent and run `floe operator reset -data-dir DIR`"
                .to_owned();
        }
        let metrics = self.raft().metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        if membership.get_node(self.id()).is_none() {
            return "this server has not joined a cluster yet; bootstrap a new cluster with it, or join an existing one".to_owned();
        }
        let voters: Vec<Server> = membership
            .voter_ids()
            .filter_map(|id| membership.get_node(&id).map(|known| Server { address: self.peers().address(&id, known), id: id.clone() }))
            .collect();
        let contact_timeout = self.timings().contact_timeout();
        let unreachable: Vec<&Server> = voters.iter().filter(|voter| !self.peers().is_reachable(&voter.id, contact_timeout)).collect();
        let advice = quorum_advice(&unreachable, voters.len());
        match self.peers().diagnosis() {
            Some(diagnosis) => format!("{advice}. {diagnosis}"),
            None => advice,
        }
    }
}

/// Waits until leadership differs from `seen`, or at most until `until`. The caller retries in either case.
async fn wait_for_change(mut leadership: watch::Receiver<Leadership>, seen: &Leadership, until: Instant) {
    let changed = async { leadership.wait_for(|current| current != seen).await.is_ok() };
    if let Ok(false) = timeout_at(until, changed).await {
        // The sender was dropped, so the wait returned immediately. Sleep to avoid a busy loop.
        sleep(MAX_BACKOFF).await;
    }
}

/// Builds the advice for a "no leader" error. Names the unreachable servers if the remaining voters lack a quorum.
fn quorum_advice(unreachable: &[&Server], voters: usize) -> String {
    let needed = voters / 2 + 1;
    let reachable = voters.saturating_sub(unreachable.len());
    if reachable >= needed {
        return "a quorum is reachable, so wait for the election to finish and try again".to_owned();
    }
    let names: Vec<String> = unreachable.iter().map(|server| format!("{} ({})", server.address.name, server.address.rpc)).collect();
    let are = if reachable == 1 { "is" } else { "are" };
    let (servers, do_not, run) =
        if names.len() == 1 { ("server", "does not", "it is running and") } else { ("servers", "do not", "they are running and") };
    format!(
        "{servers} {} {do_not} respond; {reachable} of {voters} {are} reachable, {needed} are needed for quorum; check that {run} reachable",
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn change_during_attempt_skips_the_backoff() {
        let before = Leadership { term: 1, ..Leadership::default() };
        let (sender, leadership) = watch::channel(before.clone());
        let start = Instant::now();
        wait_for_change(leadership.clone(), &before, deadline_in(MAX_BACKOFF)).await;
        assert_eq!(start.elapsed(), MAX_BACKOFF);
        sender.send_modify(|current| current.term = 2);
        wait_for_change(leadership, &before, deadline_in(MAX_BACKOFF)).await;
        assert_eq!(start.elapsed(), MAX_BACKOFF, "the change preceded the wait");
    }
}
