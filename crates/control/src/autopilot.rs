//! Autopilot: tracks server health, promotes learners and removes dead servers.
//!
//! The leader supplies one observation per tick and gets a health report and at most one action. The next action is chosen once the
//! previous one shows in the observations. A new leader starts from scratch, so no server is promoted or removed based on an earlier
//! leader's observations.
//!
//! | state | condition |
//! |---|---|
//! | healthy | responded within [`Config::last_contact_threshold`] and trails by at most [`Config::max_trailing_logs`] entries |
//! | stable | healthy for [`Config::server_stabilization_time`]; a learner is then promoted |
//! | replaced | a healthy server has its name and address, and it has been unreachable for the stabilization time |
//! | dead | replaced, or unreachable for [`Config::dead_after`]; it is then removed if enough healthy voters remain |

use floe_model::{Nanos, Timestamp};
use std::collections::BTreeMap;

/// How long a server may be unreachable before it counts as dead. Nomad waits only seconds. As in Nomad, a removed server that returns
/// announces itself and rejoins as a learner with the same ID. But each removal shrinks the quorum, so this timeout is longer than any
/// repair or upgrade should take.
pub const DEAD_AFTER: Nanos = Nanos::from_secs(24 * 60 * 60);

/// Autopilot settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Whether dead servers are removed.
    pub cleanup_dead_servers: bool,
    /// A server whose last contact is older than this is unhealthy.
    pub last_contact_threshold: Nanos,
    /// A server that trails by more entries than this is unhealthy.
    pub max_trailing_logs: u64,
    /// Removing dead servers never leaves fewer voters than this.
    pub min_quorum: usize,
    /// How long a learner must be healthy before it is promoted.
    pub server_stabilization_time: Nanos,
    /// See [`DEAD_AFTER`].
    pub dead_after: Nanos,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Nanos::from_millis(200),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Nanos::from_secs(10),
            dead_after: DEAD_AFTER,
        }
    }
}

/// The leader's view of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerStats<Id> {
    /// The server ID.
    pub id: Id,
    /// The name and address, which are unique among live servers. A server that lost its disk returns with the same ones and a new ID.
    pub endpoint: (String, String),
    /// Whether the server is a voter.
    pub is_voter: bool,
    /// Time since the last response. Zero for the leader itself; `None` if the server never responded to this leader.
    pub last_contact: Option<Nanos>,
    /// The Raft match index.
    pub matched: Option<u64>,
}

/// The leader's view of the cluster at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation<Id> {
    /// The time of the observation.
    pub now: Timestamp,
    /// The leader.
    pub leader: Id,
    /// The index of the leader's last entry.
    pub last_index: u64,
    /// The members, including the leader.
    pub servers: Vec<ServerStats<Id>>,
}

/// A membership change for the leader to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<Id> {
    /// Promote this learner to voter.
    Promote(Id),
    /// Remove this dead server.
    Remove(Id),
}

/// One server's health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerHealth<Id> {
    /// The server ID.
    pub id: Id,
    /// Whether the server is a voter.
    pub is_voter: bool,
    /// Whether the server is the leader.
    pub is_leader: bool,
    /// Whether the server is healthy.
    pub healthy: bool,
    /// When `healthy` last changed.
    pub stable_since: Timestamp,
    /// Time since the last response.
    pub last_contact: Option<Nanos>,
    /// The Raft match index.
    pub last_index: Option<u64>,
}

/// The health of all servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health<Id> {
    /// All servers are healthy.
    pub healthy: bool,
    /// How many healthy voters may fail before there is no quorum.
    pub failure_tolerance: usize,
    /// Each server's health, sorted by ID.
    pub servers: Vec<ServerHealth<Id>>,
}

/// Per-server state kept between observations.
#[derive(Clone, Copy, Debug)]
struct History {
    healthy: bool,
    stable_since: Timestamp,
    last_seen: Timestamp,
}

/// The autopilot state machine, generic over the server ID type.
#[derive(Clone, Debug)]
pub struct Autopilot<Id> {
    config: Config,
    history: BTreeMap<Id, History>,
}

impl<Id: Clone + Ord> Autopilot<Id> {
    /// Creates an autopilot without any history.
    pub fn new(config: Config) -> Self {
        Self { config, history: BTreeMap::new() }
    }

    /// Processes an observation, and returns the servers' health and the next action.
    pub fn observe(&mut self, observation: &Observation<Id>) -> (Health<Id>, Option<Action<Id>>) {
        self.history.retain(|id, _| observation.servers.iter().any(|stats| stats.id == *id));
        let mut servers: Vec<ServerHealth<Id>> = observation.servers.iter().map(|stats| self.update_health(stats, observation)).collect();
        servers.sort_by(|a, b| a.id.cmp(&b.id));
        let action = self.promotion(&servers, observation.now).or_else(|| self.removal(&servers, observation));
        let healthy = servers.iter().all(|server| server.healthy);
        let voters = servers.iter().filter(|server| server.is_voter).count();
        let failure_tolerance = healthy_voters(&servers).saturating_sub(quorum(voters));
        (Health { healthy, failure_tolerance, servers }, action)
    }

    fn update_health(&mut self, stats: &ServerStats<Id>, observation: &Observation<Id>) -> ServerHealth<Id> {
        let now = observation.now;
        let is_leader = stats.id == observation.leader;
        let is_in_contact = stats.last_contact.is_some_and(|ago| ago <= self.config.last_contact_threshold);
        let behind = stats.matched.map(|matched| observation.last_index.saturating_sub(matched));
        let is_caught_up = behind.is_some_and(|behind| behind <= self.config.max_trailing_logs);
        let healthy = is_leader || (is_in_contact && is_caught_up);
        let history = self.history.entry(stats.id.clone()).or_insert(History { healthy, stable_since: now, last_seen: now });
        if history.healthy != healthy {
            (history.healthy, history.stable_since) = (healthy, now);
        }
        let last_seen = if is_leader { Some(now) } else { stats.last_contact.map(|ago| now.plus(Nanos(ago.0.saturating_neg()))) };
        history.last_seen = history.last_seen.max(last_seen.unwrap_or(history.last_seen));
        ServerHealth {
            id: stats.id.clone(),
            is_voter: stats.is_voter,
            is_leader,
            healthy,
            stable_since: history.stable_since,
            last_contact: stats.last_contact,
            last_index: stats.matched,
        }
    }

    /// Promotes a stable learner. This cannot lose quorum, because the new voter is healthy.
    fn promotion(&self, servers: &[ServerHealth<Id>], now: Timestamp) -> Option<Action<Id>> {
        if !has_quorum(healthy_voters(servers), servers.iter().filter(|s| s.is_voter).count()) {
            return None;
        }
        let is_stable = |s: &&ServerHealth<Id>| s.healthy && now.since(s.stable_since) >= self.config.server_stabilization_time;
        let stable = servers.iter().filter(|s| !s.is_voter).find(is_stable);
        stable.map(|server| Action::Promote(server.id.clone()))
    }

    /// Removes a dead server if that is safe, learners first.
    fn removal(&self, servers: &[ServerHealth<Id>], observation: &Observation<Id>) -> Option<Action<Id>> {
        if !self.config.cleanup_dead_servers {
            return None;
        }
        let endpoints: BTreeMap<&Id, &(String, String)> = observation.servers.iter().map(|stats| (&stats.id, &stats.endpoint)).collect();
        let is_replaced = |server: &ServerHealth<Id>| {
            let mut others = servers.iter().filter(|other| other.healthy && other.id != server.id);
            others.any(|other| endpoints.get(&other.id) == endpoints.get(&server.id))
        };
        let is_dead = |server: &&ServerHealth<Id>| {
            let timeout = if is_replaced(server) { self.config.server_stabilization_time } else { self.config.dead_after };
            !server.healthy && self.history.get(&server.id).is_some_and(|history| observation.now.since(history.last_seen) >= timeout)
        };
        let dead: Vec<&ServerHealth<Id>> = servers.iter().filter(is_dead).collect();
        let voters = servers.iter().filter(|server| server.is_voter).count();
        let dead_voters = dead.iter().filter(|server| server.is_voter).count();
        let remaining = voters.saturating_sub(1);
        let may_lose_voter =
            dead_voters * 2 < voters && remaining >= self.config.min_quorum.max(1) && has_quorum(healthy_voters(servers), remaining);
        let learner = dead.iter().find(|server| !server.is_voter);
        let removed = learner.or_else(|| dead.first().filter(|_| may_lose_voter));
        removed.map(|server| Action::Remove(server.id.clone()))
    }
}

/// Returns a warning if the number of voters is even.
pub fn even_voters_warning(voters: usize) -> Option<String> {
    if voters == 0 || !voters.is_multiple_of(2) {
        return None;
    }
    let tolerance = if voters == 2 { "tolerates no failure" } else { "tolerates no more failures than with one server fewer" };
    Some(format!("{voters} voters: the cluster {tolerance}; an odd number is better"))
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn has_quorum(healthy: usize, voters: usize) -> bool {
    healthy >= quorum(voters)
}

fn healthy_voters<Id>(servers: &[ServerHealth<Id>]) -> usize {
    servers.iter().filter(|server| server.is_voter && server.healthy).count()
}

#[cfg(test)]
#[path = "autopilot_tests.rs"]
mod tests;
