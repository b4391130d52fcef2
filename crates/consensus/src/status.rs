//! A server's Raft status, for `/v1/status` and metrics.

use crate::{
    Server, ServerId, StopReason,
    raft_types::{Instant, LogId, Metrics, ServerState, position},
};
use floe_store::{Position, log::LogStats};
use std::time::Duration;

/// A server's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Replicates entries without voting, or has not joined a cluster yet.
    Learner,
    /// Follows a leader.
    Follower,
    /// Requests votes.
    Candidate,
    /// Leads the cluster.
    Leader,
    /// Has stopped.
    Stopped,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The member's ID and address.
    pub server: Server,
    /// Whether the member votes.
    pub is_voter: bool,
    /// The last entry that the member is known to have. Only set on the leader.
    pub matched: Option<Position>,
    /// Time since the member last responded. Only set on the leader, and not for the leader itself.
    pub last_contact: Option<Duration>,
}

/// A point-in-time view of a server's Raft status.
#[derive(Clone, Debug)]
pub struct Status {
    /// This server's ID.
    pub id: ServerId,
    /// This server's role.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The leader, if it is known and in contact.
    pub leader: Option<Server>,
    /// The last entry in the log.
    pub last_log_index: Option<u64>,
    /// The last entry known to be committed.
    pub committed: Option<Position>,
    /// The last applied entry, or 0 before the first.
    pub applied_index: u64,
    /// The last entry that the newest snapshot includes.
    pub snapshot: Option<Position>,
    /// The last entry purged from the log.
    pub purged: Option<Position>,
    /// The members, ordered by ID. Empty before the server joins a cluster.
    pub peers: Vec<Peer>,
    /// Log statistics since the server was opened.
    pub log: LogStats,
    /// This server was removed from the cluster. It keeps running but receives no more updates.
    pub is_removed: bool,
    /// The reason the server stopped, if it has.
    pub stopped: Option<StopReason>,
}

/// Status fields that do not come from openraft's metrics.
pub(crate) struct Extras {
    pub(crate) leader: Option<Server>,
    pub(crate) applied_index: u64,
    pub(crate) log: LogStats,
    pub(crate) is_removed: bool,
    pub(crate) stopped: Option<StopReason>,
}

pub(crate) fn status(metrics: &Metrics, extras: Extras) -> Status {
    let at = |id: &Option<LogId>| id.as_ref().map(position);
    Status {
        id: metrics.id.clone(),
        role: role(metrics.state),
        term: metrics.current_term,
        leader: extras.leader,
        last_log_index: metrics.last_log_index,
        committed: at(&metrics.local_committed),
        applied_index: extras.applied_index,
        snapshot: at(&metrics.snapshot),
        purged: at(&metrics.purged),
        peers: peers(metrics),
        log: extras.log,
        is_removed: extras.is_removed,
        stopped: extras.stopped,
    }
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}

fn peers(metrics: &Metrics) -> Vec<Peer> {
    let membership = metrics.membership_config.membership();
    let voters: Vec<ServerId> = membership.voter_ids().collect();
    let peer = |(id, address): (&ServerId, &crate::ServerAddress)| Peer {
        server: Server { id: id.clone(), address: address.clone() },
        is_voter: voters.contains(id),
        matched: metrics.replication.as_ref().and_then(|r| r.get(id)).and_then(|at| at.as_ref().map(position)),
        last_contact: metrics.heartbeat.as_ref().and_then(|h| h.get(id)).and_then(|at| at.as_ref().map(|at| at.elapsed())),
    };
    membership.nodes().map(peer).collect()
}
