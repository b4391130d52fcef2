//! Drives the lifecycle of a node pool's machines. It compares the pool's replicated record with the registered nodes and with the server
//! list of the scaling target. The target is the provider that creates the machines; in this file, a "server" is one of its instances.
//!
//! ```text
//! booting --joins--> ready --scale-in, long down--> draining --drained--> deleting --not listed--> removed
//!    `--------------------- does not join in time -----------------------------^
//! ```

use floe_model::{
    Nanos, Node, NodeStatus, Timestamp,
    node::{DrainStatus, SchedulingEligibility},
    scaling::{Machine, MachineState, PoolPolicy, PoolScaling},
};
use floe_state::{
    State,
    machines::{MachineAction, MachineChange},
};

/// How long a create request that got no response may still take effect. It is longer than the request timeout of any target.
pub const CREATE_GRACE: Nanos = Nanos::from_mins(3);

/// The target's list of a pool's servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// When the list request started.
    pub at: Timestamp,
    /// The servers with the pool's label.
    pub servers: Vec<ListedServer>,
}

/// A server with a pool's label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedServer {
    /// The server's ID at the target.
    pub id: String,
    /// The machine name in the server's labels.
    pub machine: String,
    /// Whether its other labels show that it belongs to another cluster.
    pub is_foreign: bool,
}

/// An action for the leader to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose this change.
    Change(MachineChange),
    /// Record a scaling event for a condition, unless the previous round already reported the same `key`.
    Report {
        /// The deduplication key. Unlike the message, it contains no measurements.
        key: String,
        /// The event message.
        message: String,
        /// Whether it is an error.
        error: bool,
    },
    /// Reserve and create one machine.
    Create {
        /// The maximum number of machines that the pool may have afterwards.
        limit: usize,
        /// The reason.
        reason: String,
    },
    /// Delete the server with this ID.
    Delete(String),
}

/// The inputs of one decision round.
#[derive(Clone, Copy)]
pub struct Round<'a> {
    /// The state.
    pub view: &'a State,
    /// The pool's policy.
    pub policy: &'a PoolPolicy,
    /// The pool's record in `view`.
    pub record: &'a PoolScaling,
    /// The target's servers.
    pub listing: &'a Listing,
    /// The time.
    pub now: Timestamp,
}

impl<'a> Round<'a> {
    /// Finds the machine's server in the listing. Another server that carries a copy of its labels does not match.
    pub(super) fn server(&self, name: &str, machine: &Machine) -> Option<&'a ListedServer> {
        let has_id = |server: &ListedServer| machine.server_id.as_ref().is_none_or(|id| id.is_empty() || *id == server.id);
        self.listing.servers.iter().find(|server| server.machine == name && has_id(server))
    }

    /// The pool's servers that belong to no machine in the record.
    pub(super) fn unrecorded(&self) -> impl Iterator<Item = &'a ListedServer> {
        let is_recorded = |server: &ListedServer| {
            self.record.machines.get(&server.machine).and_then(|machine| self.server(&server.machine, machine)) == Some(server)
        };
        self.listing.servers.iter().filter(move |server| !server.is_foreign && !is_recorded(server))
    }

    pub(super) fn change(&self, name: &str, action: MachineAction, message: String, error: bool) -> Step {
        Step::Change(MachineChange { pool: self.policy.pool.clone(), machine: name.to_owned(), action, message, error })
    }

    pub(super) fn drain(&self, name: &str, keep: usize, reason: &str) -> Step {
        let action =
            MachineAction::Drain { keep, deadline: self.policy.drain_deadline, ignore_system_jobs: self.policy.ignore_system_jobs };
        self.change(name, action, format!("draining: {reason}"), false)
    }

    /// Returns the next step for every machine, and for every listed server that has no machine record.
    pub(super) fn lifecycle(&self) -> Vec<Step> {
        let unrecorded =
            self.unrecorded().map(|server| match self.record.deleted.iter().any(|known| *known == server.id || *known == server.machine) {
                true => Step::Delete(server.id.clone()),
                false => report_error(format!(
                    "server {} has the pool's label but no record; it counts towards max and is never deleted",
                    server.id
                )),
            });
        self.record.machines.iter().filter_map(|(name, machine)| self.next_step(name, machine)).chain(unrecorded).collect()
    }

    fn next_step(&self, name: &str, machine: &Machine) -> Option<Step> {
        let (server, node) = (self.server(name, machine), self.view.node(&machine.node_id));
        if let (Some(server), None) = (server, &machine.server_id) {
            let found = MachineAction::Created { server_id: server.id.clone() };
            return Some(self.change(name, found, format!("found server {}, whose create request had no response", server.id), false));
        }
        let listed_by = if machine.server_id.is_some() { machine.modified } else { machine.created.plus(CREATE_GRACE) };
        let is_absent = server.is_none() && self.listing.at > listed_by;
        let gone = |message: &str, error| self.change(name, MachineAction::Gone { purge: self.policy.purge }, message.to_owned(), error);
        match (machine.state, node) {
            (MachineState::Booting, Some(node)) => Some(self.joined(name, node)),
            (MachineState::Booting, None) => self.booting(name, machine, is_absent),
            (MachineState::Ready, node) if is_absent && node.is_none_or(|node| node.status == NodeStatus::Down) => {
                Some(gone("no longer managed: its node is down, and the target does not list its server", true))
            }
            (MachineState::Ready, Some(node)) => self.ready(name, node).filter(|_| server.is_some()),
            (MachineState::Ready, None) => Some(report_error(format!(
                "keeping {name}: its node was purged, so its host volumes are unknown; delete its server yourself"
            ))),
            (MachineState::Draining, node) => self.draining(name, machine, node.map(|node| &**node), is_absent),
            (MachineState::Deleting, _) if is_absent => Some(gone("removed", false)),
            (MachineState::Deleting, _) => match self.view.volume_with_data(&machine.node_id) {
                Some(volume) => Some(report_error(format!("keeping {name}: its node has the host volume {volume:?}"))),
                None => server.map(|server| Step::Delete(server.id.clone())),
            },
        }
    }

    fn joined(&self, name: &str, node: &Node) -> Step {
        let in_pool = node.node_pool == self.policy.pool;
        let problem = if in_pool { String::new() } else { format!(", but in the pool {:?}: set client.node_pool", node.node_pool) };
        self.change(name, MachineAction::Joined { in_pool }, format!("joined as node {}{problem}", node.id), !in_pool)
    }

    fn booting(&self, name: &str, machine: &Machine, is_absent: bool) -> Option<Step> {
        let timeout = self.policy.join_timeout;
        let timed_out = self.now >= machine.created.plus(timeout);
        let reason = match timed_out {
            true if machine.node_id.is_empty() => format!("it did not use its join token within {timeout}"),
            true => format!("it used its join token, but registered no node within {timeout}"),
            // Wait for the grace period, because the target's server list may lag behind a create request.
            false if is_absent && self.listing.at > machine.created.plus(CREATE_GRACE) => "the target does not list its server".to_owned(),
            false => return None,
        };
        Some(self.change(name, MachineAction::Delete { timed_out }, format!("deleting: {reason}"), true))
    }

    fn ready(&self, name: &str, node: &Node) -> Option<Step> {
        let timeout = self.policy.down_timeout;
        let down_since = Timestamp(Nanos::from_secs(node.status_updated_at).0);
        let reason = if node.node_pool != self.policy.pool {
            format!("its node is in the pool {:?}", node.node_pool)
        } else if node.status == NodeStatus::Down && self.now >= down_since.plus(timeout) {
            format!("its node has been down for {timeout}")
        } else {
            return None;
        };
        Some(match self.view.volume_with_data(&node.id) {
            Some(volume) => report_error(format!("keeping {name} although {reason}: it has the host volume {volume:?}")),
            None => self.drain(name, 0, &reason),
        })
    }

    fn draining(&self, name: &str, machine: &Machine, node: Option<&Node>, is_absent: bool) -> Option<Step> {
        let keep = |reason: &str| Some(self.change(name, MachineAction::Keep, format!("kept: {reason}"), false));
        let Some(node) = node else { return keep("its node was purged") };
        let status = node.last_drain.as_ref().map(|drain| drain.status);
        if let Some(volume) = self.view.volume_with_data(&machine.node_id) {
            keep(&format!("its node has the host volume {volume:?}"))
        } else if is_absent {
            keep("the target does not list its server")
        } else if status == Some(DrainStatus::Canceled) || node.scheduling_eligibility == SchedulingEligibility::Eligible {
            keep("an operator cancelled the drain")
        } else {
            let delete =
                || self.change(name, MachineAction::Delete { timed_out: false }, "deleting: its node is drained".to_owned(), false);
            (status == Some(DrainStatus::Complete)).then(delete)
        }
    }
}

fn report_error(message: String) -> Step {
    Step::Report { key: message.clone(), message, error: true }
}
