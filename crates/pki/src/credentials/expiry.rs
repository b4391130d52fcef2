//! Explains expired certificates to both ends. A refused agent receives only a TLS alert, and cannot report anything to the servers.

use super::{Credentials, Shared};
use crate::{Peer, Role};
use floe_model::{Nanos, Timestamp};

/// How long a refusal is remembered. A refused client tries every server more often than this.
const REFUSAL_TTL: Nanos = Nanos::from_mins(10);
/// The maximum number of remembered agents. Further ones are refused without a record.
const MAX_EXPIRED_PEERS: usize = 1024;

fn is_recent(refused_at: Timestamp, now: Timestamp) -> bool {
    (0..REFUSAL_TTL.0).contains(&now.since(refused_at).0)
}

impl Credentials {
    /// A message with the remedy, if this agent is a client whose certificate has expired. A server renews its own.
    pub fn expiry_message(&self) -> Option<String> {
        let (Peer { role, not_after, .. }, now) = (self.me(), self.0.clock.now());
        (role == Role::Client && now > not_after).then(|| {
            format!(
                "this machine's certificate expired at {not_after}, so the servers refuse it: if the clock is right, stop the agent, run \
                 `floe operator reset -data-dir DIR`, and join again; volumes keep their data"
            )
        })
    }

    /// The agents that recently presented a certificate whose only fault is that it has expired.
    pub fn expired_peers(&self) -> Vec<Peer> {
        let refused = self.0.expired_peers.lock();
        let now = self.0.clock.now();
        refused.values().filter(|(_, at)| is_recent(*at, now)).map(|(peer, _)| peer.clone()).collect()
    }
}

impl Shared {
    pub(super) fn record_expired(&self, peer: Peer) {
        let mut refused = self.expired_peers.lock();
        let now = self.clock.now();
        refused.retain(|id, (_, at)| *id != peer.id && is_recent(*at, now));
        if refused.len() < MAX_EXPIRED_PEERS {
            refused.insert(peer.id, (peer, now));
        }
    }
}
