//! Checks the invariants: on every active server before the simulated clock advances, and on every response between servers.
//!
//! | module | checks |
//! |---|---|
//! | `logs` | each server's current and past log contents |
//! | `committed` | the committed entries and the states that they produce |
//! | `plans` | scheduler plans |
//! | `servers` | terms, leaders, applied states, snapshots |
//! | `responses` | votes and acknowledgements as a server sends them; responses to clients |

mod committed;
mod logs;
mod plans;
mod responses;
mod servers;

use crate::{executor::Owner, world::World};
use committed::Committed;
use floe_state::restore::Restored;
use logs::LogMirror;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// The observer's record of one server.
#[derive(Default)]
pub(crate) struct ServerRecord {
    log: LogMirror,
    /// Task owner of the server process that the following fields describe. Changes at each restart.
    owner: Option<Owner>,
    term: u64,
    committed: u64,
    view_log_index: u64,
    /// The last observed index of the server's state, as used in rows and API responses.
    index: u64,
    snapshot: u64,
    leader_term: Option<u64>,
    /// Index from which the log was truncated since the last check.
    truncated_from: Option<u64>,
    /// Entries before this index have been compared with the committed log.
    compared_until: u64,
    /// The last entry that the server acknowledged to a leader.
    acknowledged: Option<u64>,
}

/// Tracks all servers and checks the invariants.
#[derive(Default)]
pub(crate) struct Observer {
    servers: BTreeMap<String, ServerRecord>,
    /// Each entry's digest and the preceding entry's term, keyed by index and term.
    entries: BTreeMap<(u64, u64), (u64, Option<u64>)>,
    memberships: BTreeMap<(u64, u64), crate::wire::Membership>,
    leaders: BTreeMap<u64, String>,
    /// The candidate that each server voted for, keyed by server and term.
    votes: BTreeMap<(String, u64), String>,
    committed: Committed,
    refused_values: BTreeSet<String>,
    acknowledged_values: BTreeMap<u64, String>,
    /// Restores reported as successful. Checked at the end, because the response may be observed before the entries.
    restored: Vec<Restored>,
    /// Index of the membership entry written by a recovery from quorum loss. That entry leaves one voter, regardless of the previous
    /// voters.
    recovery_index: Option<u64>,
}

impl Observer {
    /// Checks the servers whose tasks ran since the last call.
    pub(crate) fn observe(&mut self, world: &Rc<World>, touched: &BTreeSet<Owner>) {
        let hosts = world.hosts.borrow();
        let touched: Vec<_> = hosts
            .values()
            .filter(|host| host.generation == world.generation.get() && host.owner.is_some_and(|o| touched.contains(&o)))
            .collect();
        for host in &touched {
            let server = self.servers.entry(host.name.clone()).or_default();
            if server.owner != host.owner {
                (server.owner, server.term, server.committed, server.leader_term) = (host.owner, 0, 0, None);
                (server.view_log_index, server.index) = (0, 0);
            }
            self.observe_log(world, host);
        }
        for host in &touched {
            self.observe_server(world, host);
        }
    }
}
