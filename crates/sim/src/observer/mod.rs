//! Checks the invariants: on every active server after each instant, and on every response between servers.
//!
//! | module | checks |
//! |---|---|
//! | `logs` | each server's current and past log contents |
//! | `committed` | the committed entries and the states that they produce |
//! | `plans` | scheduler plans |
//! | `servers` | terms, leaders, views, snapshots |
//! | `responses` | votes and acknowledgements as a server sends them; responses to clients |

mod answers;
mod committed;
mod logs;
mod servers;
mod work;

use crate::{executor::Owner, world::World};
use committed::Committed;
use floe_state::restore::Restored;
use logs::Mirror;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// The observer's record of one server.
#[derive(Default)]
pub(crate) struct Known {
    log: Mirror,
    /// Identifies the server run that the following fields describe.
    owner: Option<Owner>,
    term: u64,
    committed: u64,
    view: u64,
    /// The view's state index.
    index: u64,
    snapshot: u64,
    is_leader_of: Option<u64>,
    /// Index from which the log was truncated since the last check.
    cut: Option<u64>,
    /// Entries before this index have been compared with the committed log.
    compared: u64,
    /// The last entry that the server acknowledged to a leader.
    acknowledged: Option<u64>,
}

/// Tracks all servers and checks the invariants.
#[derive(Default)]
pub(crate) struct Observer {
    known: BTreeMap<String, Known>,
    /// Each entry's digest and the preceding entry's term, keyed by index and term.
    entries: BTreeMap<(u64, u64), (u64, Option<u64>)>,
    memberships: BTreeMap<(u64, u64), crate::wire::Membership>,
    leaders: BTreeMap<u64, String>,
    /// The candidate that each server voted for, keyed by server and term.
    votes: BTreeMap<(String, u64), String>,
    committed: Committed,
    refused: BTreeSet<String>,
    told: BTreeMap<u64, String>,
    /// Restores reported as successful. Checked at the end, because the response may be observed before the entries.
    restored: Vec<Restored>,
    /// Index of the recovery's membership entry, which leaves one voter regardless of the previous voters.
    recovery: Option<u64>,
}

impl Observer {
    /// Checks the servers whose tasks ran.
    pub(crate) fn look(&mut self, world: &Rc<World>, touched: &BTreeSet<Owner>) {
        let hosts = world.hosts.borrow();
        let touched: Vec<_> =
            hosts.values().filter(|host| host.era == world.present_era.get() && host.owner.is_some_and(|o| touched.contains(&o))).collect();
        for host in &touched {
            let known = self.known.entry(host.name.clone()).or_default();
            if known.owner != host.owner {
                (known.owner, known.term, known.committed, known.is_leader_of) = (host.owner, 0, 0, None);
                (known.view, known.index) = (0, 0);
            }
            self.look_at_log(world, host);
        }
        for host in &touched {
            self.look_at_server(world, host);
        }
    }
}
