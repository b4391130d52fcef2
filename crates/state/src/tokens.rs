//! Single-use tokens that admit a machine to the cluster.
//!
//! The cluster stores only the hash of a token's secret. A used token is kept until it expires, along with the ID of the machine that used
//! it, so that this machine can retry after a lost response and no other can join.
//!
//! Servers that bootstrap a cluster together need no operator: the first one records all their IDs, and for one day each can obtain a token
//! that is bound to it.

use crate::{State, command::Refusal};
use floe_model::{Nanos, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The maximum number of unused join tokens.
pub const MAX_JOIN_TOKENS: usize = 1_000;
/// The maximum number of join tokens including used ones, which are kept until they expire so that a join can be retried.
pub const MAX_STORED_JOIN_TOKENS: usize = 20_000;

/// The maximum size of the revocation list.
pub const MAX_REVOKED_AGENTS: usize = 10_000;

/// The maximum number of servers that can bootstrap a cluster together.
pub const MAX_INITIAL_SERVERS: usize = 7;

/// How long after bootstrap the initial servers can join without an operator's token.
pub const BOOTSTRAP_WINDOW: Nanos = Nanos::from_hours(24);

/// The servers that bootstrapped the cluster together. They are admitted with their shared secret, each under its original ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialServers {
    /// The server IDs, derived from their keys.
    pub founders: BTreeSet<String>,
    /// The end of the bootstrap window. A server that has not joined by then needs a token.
    pub until: Timestamp,
}

impl State {
    /// The time until which this server may join as one of the initial servers.
    ///
    /// # Errors
    /// If it is not an initial server, the bootstrap window has closed, or it was revoked.
    pub fn bootstrap_deadline(&self, id: &str, now: Timestamp) -> Result<Timestamp, Refusal> {
        if self.is_agent_revoked(id) {
            return Err(Refusal::AgentRefused(id.to_owned()));
        }
        let initial = self.founding.as_ref().filter(|initial| initial.founders.contains(id));
        let until = initial.ok_or_else(|| Refusal::NotFounder(id.to_owned()))?.until;
        if until <= now { Err(Refusal::FoundingOver) } else { Ok(until) }
    }
}

/// The role in which a machine joins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JoinRole {
    /// A server, which may also run tasks.
    Server,
    /// A client only.
    Client,
}

impl std::fmt::Display for JoinRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            JoinRole::Server => "server",
            JoinRole::Client => "client",
        })
    }
}

/// A stored join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The hash of the secret, in hex.
    pub hash: String,
    /// The role that the token grants.
    pub role: JoinRole,
    /// The expiry time.
    pub expires: Timestamp,
    /// The ID of the machine that used the token; empty while unused.
    pub used_by: String,
}
