//! Detects that the leader's process has exited, without waiting for its lease to expire.
//!
//! A follower that has not heard from the leader for 1.5 heartbeat intervals suspects it and sends a probe. The leader counts as absent if
//! nothing listens at its address, or if the server there reports that it is not the leader of that term. Waiting for the lease of an
//! absent leader to expire would only delay the election. A machine that is powered off or partitioned does not respond at all, which is
//! inconclusive, so the lease and the election timeout apply as usual.
//!
//! A follower that finds the leader absent asks the other voters whether they agree and would vote for it. With a majority it starts an
//! election that ignores leases, as in a leadership transfer. A single follower that cannot reach the leader therefore cannot depose it.
//! Followers try in ID order, half a heartbeat apart, so that two rarely campaign at once. If they do, [`Candidacies`] lets
//! only one start.

use crate::{
    Consensus, Rpc, Server, ServerId,
    candidacies::Candidacies,
    leadership::server_of,
    network::{peers::CallError, wire::Candidacy},
    raft_call,
    raft_types::{TransferRequest, Vote, WatchReceiver, log_id, position},
};
use futures::future::join_all;
use std::collections::BTreeSet;
use tokio::time::sleep;

/// Time without a heartbeat after which the leader is probed, in half heartbeat intervals.
const SUSPECT_AFTER_HALF_HEARTBEATS: u32 = 3;

/// A leader that missed heartbeats, identified by its vote.
struct SuspectedLeader {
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
        () = monitor(&server) => {}
    }
}

async fn monitor(server: &Consensus) {
    let interval = server.timings().heartbeat / 2;
    // The absent leader's vote, and the number of rounds since its absence was detected.
    let mut absent: Option<(Vote, usize)> = None;
    let mut metrics = server.raft().server_metrics();
    loop {
        // Pause while this server is the leader.
        while metrics.borrow_watched().state.is_leader() {
            if metrics.changed().await.is_err() {
                return;
            }
        }
        sleep(interval).await;
        let previous = absent.take();
        let Some(suspect) = suspected_leader(server) else {
            *server.candidacies() = Candidacies::default();
            continue;
        };
        if !is_absent(server, &suspect).await {
            continue;
        }
        let rounds = previous.filter(|(vote, _)| *vote == suspect.vote).map_or(0, |(_, rounds)| rounds.saturating_add(1));
        // Followers take turns, one per round. Campaign only in this server's round.
        if rounds % (suspect.others.len() + 1) == suspect.rank {
            campaign(server, &suspect).await;
        }
        absent = Some((suspect.vote, rounds));
    }
}

/// Starts an election if a majority of voters agrees.
async fn campaign(server: &Consensus, suspect: &SuspectedLeader) {
    let request = Candidacy { absent: suspect.vote.clone(), last: server.last_log_position().map(log_id) };
    let calls = suspect.others.iter().map(|other| server.peers().call(other, Rpc::Candidacy, &request, server.timings().heartbeat));
    let responses: Vec<Result<bool, CallError>> = join_all(calls).await;
    let answers = suspect.others.iter().zip(&responses);
    let supporters: BTreeSet<&ServerId> = answers.filter(|(_, answer)| matches!(answer, Ok(true))).map(|(other, _)| &other.id).collect();
    let agree = 1 + supporters.len();
    let voters = suspect.voters;
    if agree <= voters / 2 || !server.candidacies().start(server.id(), &supporters) {
        return;
    }
    tracing::info!(leader = %suspect.leader.id, agree, voters, "the leader's process has exited; starting an election");
    let request = TransferRequest::new(suspect.vote.clone(), server.id().clone(), None);
    // The call fails only if the Raft core has stopped, and has no effect if this server follows another leader by now.
    let _stopped = raft_call::call(server.raft(), |raft| async move { raft.handle_transfer_leader(request).await }).await;
}

/// Handles [`Rpc::Candidacy`]. Returns true if this server also finds the leader absent, has not started an election, and the caller's log
/// is at least as up to date as its own.
pub(crate) async fn handle_candidacy(server: &Consensus, candidate: &ServerId, request: &Candidacy) -> bool {
    let Some(suspect) = suspected_leader(server).filter(|current| current.vote == request.absent) else { return false };
    let agrees = request.last.as_ref().map(position) >= server.last_log_position() && is_absent(server, &suspect).await;
    agrees && server.candidacies().support(candidate)
}

/// Returns the current leader if this server is a voter that follows it and has not received its heartbeat in time.
fn suspected_leader(server: &Consensus) -> Option<SuspectedLeader> {
    let timings = server.timings();
    let since_contact = server.peers().since_leader_contact()?;
    if since_contact < timings.heartbeat / 2 * SUSPECT_AFTER_HALF_HEARTBEATS {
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
    Some(SuspectedLeader { vote, leader, voters, rank, others })
}

/// Probes the leader and returns whether it has exited or no longer leads that term. Waits at most half a heartbeat: a live leader responds
/// sooner, and a machine on which the process has exited refuses the connection sooner.
async fn is_absent(server: &Consensus, suspect: &SuspectedLeader) -> bool {
    let term = suspect.vote.leader_id.term;
    match server.peers().call::<_, Option<u64>>(&suspect.leader, Rpc::Leads, &(), server.timings().heartbeat / 2).await {
        Ok(leader_term) => leader_term != Some(term),
        Err(CallError::Absent(_)) => true,
        Err(CallError::Refused(_) | CallError::Unknown(_) | CallError::Removed) => false,
    }
}

impl Consensus {
    /// The term in which this server believes it is the leader, if any.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        let metrics = self.raft().metrics().borrow_watched().clone();
        metrics.state.is_leader().then_some(metrics.vote.leader_id.term)
    }
}
