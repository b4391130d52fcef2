//! Finding the leader, and saying why there is none.

use super::Consensus;
use crate::{
    Leadership, Server, ServerId,
    raft_types::{Instant as _, WatchReceiver},
};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

/// How long to wait before trying again, when nothing said that something changed: at most, and at first. A server that others follow already
/// takes nothing for some milliseconds yet.
const TRY_AGAIN: Duration = Duration::from_millis(50);
const TRY_SOON: Duration = Duration::from_millis(2);

/// Longer than anybody waits; also what a wait without an end becomes.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);

/// The moment after this span from now.
pub(crate) fn after(span: Duration) -> Instant {
    Instant::now() + span.min(LONGEST)
}

/// Who is to be asked.
pub(crate) enum Leader {
    /// This server, as far as openraft knows.
    Own,
    /// That one.
    Other(Server),
    /// Nobody is known.
    Unknown,
}

/// How long somebody who waits has left.
pub(crate) struct Search {
    end: Instant,
    /// After this nothing is tried any more.
    patience: Instant,
    /// Who led when the leader was last looked up.
    seen: Leadership,
    /// How long to wait the next time: twice as long as the last time.
    pause: Duration,
}

impl Search {
    /// Who is to be asked now.
    pub(crate) fn leader(&mut self, server: &Consensus) -> Leader {
        // Before it is looked up, so that no change is missed.
        self.seen = server.leadership().borrow().clone();
        server.leader()
    }

    /// Waits a moment, or until another leads than when it was last looked up. False when it has taken too long already.
    pub(crate) async fn wait(&mut self, server: &Consensus) -> bool {
        if Instant::now() >= self.patience || server.is_outside() {
            return false;
        }
        changed(server.leadership(), &self.seen, self.patience.min(after(self.pause))).await;
        self.pause = (self.pause * 2).min(TRY_AGAIN);
        true
    }

    /// Waits for a leader anew: one just made way for another.
    pub(crate) fn renew(&mut self, server: &Consensus) {
        self.patience = self.end.min(after(server.timings().leader_wait));
    }

    /// When the answer must be there.
    pub(crate) fn end(&self) -> Instant {
        self.end
    }

    /// How long until then.
    pub(crate) fn left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }
}

impl Consensus {
    /// Begins to look for a leader. For how long there has been none counts: when a quorum is gone, nobody waits again and again.
    pub(crate) fn search(&self, deadline: Duration) -> Search {
        let patience = self.timings().leader_wait.saturating_sub(self.last_contact());
        let patience = after(deadline.min(patience));
        Search { end: after(deadline), patience, seen: Leadership::default(), pause: TRY_SOON }
    }

    /// How long ago this server heard of a leader that can write; a leader itself, of a quorum. Since it was opened, if it never did.
    pub fn last_contact(&self) -> Duration {
        if self.inner.leadership.borrow().leader.as_ref().is_some_and(|leader| leader.id == *self.id()) {
            return Duration::ZERO;
        }
        let acked = self.raft().metrics().borrow_watched().last_quorum_acked;
        acked.map_or_else(|| self.peers().unheard(), |at| at.elapsed())
    }

    /// Who is to be asked now.
    pub(crate) fn leader(&self) -> Leader {
        if self.raft().metrics().borrow_watched().state.is_leader() {
            return Leader::Own;
        }
        let leader = self.leadership().borrow().leader.clone();
        leader.filter(|leader| leader.id != *self.id()).map_or(Leader::Unknown, Leader::Other)
    }

    /// Returns once no leader was known for so long that whoever waits for one should not wait any more. Never, once this server stopped: then
    /// openraft says so.
    pub(crate) async fn stranded(&self) {
        let mut leadership = self.leadership();
        let patience = self.timings().leader_wait;
        let has_leader = |now: &Leadership| now.leader.is_some();
        loop {
            let is_open = leadership.wait_for(|now| !has_leader(now)).await.is_ok();
            let found = match is_open {
                true => timeout(patience, leadership.wait_for(has_leader)).await.map(|found| found.is_ok()),
                false => Ok(false),
            };
            match found {
                Ok(true) => {}
                Ok(false) => std::future::pending().await,
                Err(_) => return,
            }
        }
    }

    /// Returns once another server leads than the one that was asked, and an answer of that one would be here if there was any.
    pub(super) async fn succeeded(&self, asked: &ServerId) {
        let mut leadership = self.leadership();
        if leadership.wait_for(|now| now.leader.as_ref().is_some_and(|leader| leader.id != *asked)).await.is_err() {
            std::future::pending::<()>().await;
        }
        sleep(self.timings().election_min).await;
    }

    /// Returns once an answer of another server need not be waited for any more.
    pub(crate) async fn given_up(&self) {
        tokio::select! {
            biased;
            () = self.stranded() => {}
            _ = self.stopped() => {}
        }
    }

    /// Whether waiting for a leader is of no use, because this server is in no cluster, or not any more.
    fn is_outside(&self) -> bool {
        self.peers().is_removed() || self.raft().metrics().borrow_watched().membership_config.membership().nodes().next().is_none()
    }

    /// What to do when nobody leads.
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
        let silence = self.timings().silence();
        let silent: Vec<&Server> = voters.iter().filter(|voter| !self.peers().answers(&voter.id, silence)).collect();
        let advice = quorum_advice(&silent, voters.len());
        match self.peers().trouble() {
            Some(trouble) => format!("{advice}. {trouble}"),
            None => advice,
        }
    }
}

/// Returns when not the same leads as `seen` says, or at a given time: whether it changed, the next try shows.
async fn changed(mut leadership: watch::Receiver<Leadership>, seen: &Leadership, until: Instant) {
    let other = async { leadership.wait_for(|now| now != seen).await.is_ok() };
    if let Ok(false) = timeout_at(until, other).await {
        // Nobody will tell any more.
        sleep(TRY_AGAIN).await;
    }
}

/// Names the servers that do not answer, if they are missed.
fn quorum_advice(silent: &[&Server], voters: usize) -> String {
    let needed = voters / 2 + 1;
    let here = voters.saturating_sub(silent.len());
    if here >= needed {
        return "a quorum is reachable, so wait for the election to finish and try again".to_owned();
    }
    let names: Vec<String> = silent.iter().map(|server| format!("{} ({})", server.address.name, server.address.rpc)).collect();
    let are = if here == 1 { "is" } else { "are" };
    let (servers, do_not, run) =
        if names.len() == 1 { ("server", "does not", "it is running and") } else { ("servers", "do not", "they are running and") };
    format!(
        "{servers} {} {do_not} respond; {here} of {voters} {are} reachable, {needed} are needed for quorum; check that {run} reachable",
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_during_the_try_is_not_waited_for() {
        let before = Leadership { term: 1, ..Leadership::default() };
        let (tell, leadership) = watch::channel(before.clone());
        let began = Instant::now();
        changed(leadership.clone(), &before, after(TRY_AGAIN)).await;
        assert_eq!(began.elapsed(), TRY_AGAIN);
        tell.send_modify(|now| now.term = 2);
        changed(leadership, &before, after(TRY_AGAIN)).await;
        assert_eq!(began.elapsed(), TRY_AGAIN, "told before it began to wait");
    }
}
