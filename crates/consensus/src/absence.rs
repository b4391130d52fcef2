//! Detects that the leader's process has exited before its lease expires.
//!
//! A follower that has not heard from the leader for 1.5 heartbeats probes it. The leader is absent if nothing listens at its address, or
//! if the server there reports that it is not the leader of that term. The lease then protects nothing, and waiting for it to expire only
//! costs time. A machine that is powered off or partitioned does not respond at all, which is inconclusive, so the lease and the election
//! timeout apply as usual.
//!
//! A follower that finds the leader absent asks the other voters whether they agree and would vote for it. With a majority it starts an
//! election that ignores leases, as in a leadership transfer. A follower that alone cannot reach the leader therefore has no effect.
//! Followers try in ID order, half a heartbeat apart, so that two rarely campaign at once.

use crate::{
    Consensus, Rpc, Server,
    leadership::server_of,
    network::{peers::CallError, wire::Candidacy},
    raft_types::{TransferRequest, Vote, WatchReceiver, log_id, position},
};
use futures::future::join_all;
use tokio::time::sleep;

/// Time without a heartbeat after which the leader is probed, in half heartbeat intervals.
const OVERDUE_HALVES: u32 = 3;

/// An overdue leader, identified by its vote.
struct Followed {
    vote: Vote,
    leader: Server,
    /// Total number of voters.
    voters: usize,
    /// This server's position among the voters, not counting the leader.
    rank: usize,
    /// All voters except the leader and this server.
    others: Vec<Server>,
}

/// Monitors the leader until this server stops.
pub(crate) async fn watch(server: Consensus) {
    let stop = server.stop().clone();
    tokio::select! {
        biased;
        _ = stop.wait() => {}
        () = look(&server) => {}
    }
}

async fn look(server: &Consensus) {
    let turn = server.timings().heartbeat / 2;
    // The absent leader's vote, and the number of rounds since its absence was detected.
    let mut absent: Option<(Vote, usize)> = None;
    let mut metrics = server.raft().server_metrics();
    loop {
        // A leader has no leader to watch.
        while metrics.borrow_watched().state.is_leader() {
            if metrics.changed().await.is_err() {
                return;
            }
        }
        sleep(turn).await;
        let before = absent.take();
        let Some(followed) = followed(server) else { continue };
        if !is_absent(server, &followed).await {
            continue;
        }
        let turns = before.filter(|(vote, _)| *vote == followed.vote).map_or(0, |(_, turns)| turns.saturating_add(1));
        // Round-robin over all followers, including this server.
        if turns % (followed.others.len() + 1) == followed.rank {
            stand(server, &followed).await;
        }
        absent = Some((followed.vote, turns));
    }
}

/// Starts an election if a majority of voters agrees.
async fn stand(server: &Consensus, followed: &Followed) {
    let request = Candidacy { absent: followed.vote.clone(), last: server.log_end().map(log_id) };
    let asked = followed.others.iter().map(|other| server.peers().call(other, Rpc::Candidacy, &request, server.timings().heartbeat));
    let answers: Vec<Result<bool, CallError>> = join_all(asked).await;
    let agree = 1 + answers.iter().filter(|answer| matches!(answer, Ok(true))).count();
    let voters = followed.voters;
    if agree <= voters / 2 {
        return;
    }
    tracing::info!(leader = %followed.leader.id, agree, voters, "the leader's process has exited; starting an election");
    let request = TransferRequest::new(followed.vote.clone(), server.id().clone(), None);
    // Fails only if the Raft core has stopped. Has no effect if this server follows another leader by now.
    let _stopped = server.raft().handle_transfer_leader(request).await;
}

/// Handles [`Rpc::Candidacy`]. Returns true if this server also finds the leader absent and the caller's log is recent enough for its vote.
pub(crate) async fn agrees(server: &Consensus, request: &Candidacy) -> bool {
    let Some(followed) = followed(server).filter(|f| f.vote == request.absent) else { return false };
    request.last.as_ref().map(position) >= server.log_end() && is_absent(server, &followed).await
}

/// Returns the current leader if this server is a voter that follows it and its heartbeat is overdue.
fn followed(server: &Consensus) -> Option<Followed> {
    let timings = server.timings();
    let unheard = server.peers().leader_heard()?;
    if unheard < timings.heartbeat / 2 * OVERDUE_HALVES {
        return None;
    }
    let metrics = server.raft().metrics().borrow_watched().clone();
    let vote = metrics.vote.clone();
    let leader = vote.leader_id.voted_for.clone();
    if !vote.committed || leader == *server.id() || metrics.state.is_leader() {
        return None;
    }
    let membership = &metrics.membership_config;
    let voters = membership.membership().voter_ids().count();
    let followers: Vec<_> = membership.membership().voter_ids().filter(|id| *id != leader).collect();
    let rank = followers.iter().position(|id| id == server.id())?;
    let others = followers.iter().filter(|id| *id != server.id()).filter_map(|id| server_of(membership, id)).collect();
    let leader = server_of(membership, &leader)?;
    Some(Followed { vote, leader, voters, rank, others })
}

/// Probes the leader for at most half a heartbeat. A live leader responds sooner, and so does a machine on which the process has exited.
async fn is_absent(server: &Consensus, followed: &Followed) -> bool {
    let term = followed.vote.leader_id.term;
    match server.peers().call::<_, Option<u64>>(&followed.leader, Rpc::Leads, &(), server.timings().heartbeat / 2).await {
        Ok(leads_in) => leads_in != Some(term),
        Err(CallError::Absent(_)) => true,
        Err(CallError::Refused(_) | CallError::Unknown(_) | CallError::Removed) => false,
    }
}

impl Consensus {
    /// The term in which this server believes it is the leader, if any.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        let metrics = self.raft().metrics().borrow_watched().clone();
        metrics.state.is_leader().then_some(metrics.vote.leader_id.term)
    }
}
