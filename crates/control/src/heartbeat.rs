//! Tracks node heartbeat deadlines.
//!
//! The TTL grows with the number of nodes, which bounds the total heartbeat rate. The deadline adds a grace period for slow networks. A new
//! leader has no heartbeat history, so it gives every node [`FAILOVER_TTL`] from when it took over.
//!
//! A heartbeat that has used more than half of the grace period shows that the servers or the network are slow, and that others may still be
//! on their way. No node expires while such heartbeats keep arriving, for up to [`MAX_HOLD`].

use floe_model::{Nanos, NodeId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The minimum TTL.
pub const MIN_TTL: Nanos = Nanos::from_secs(4);
/// Maximum heartbeats per second across all nodes. Low enough to be a small part of a server's load, and high enough that failures are
/// detected as quickly with ten thousand nodes as with three.
pub const MAX_RATE: i64 = 2_500;
/// Grace period added to the TTL.
pub const GRACE: Nanos = Nanos::from_secs(5);
/// The initial TTL under a new leader. Heartbeats are not replicated, so this is how long it takes to detect a node that died together with
/// the leader. It is no longer than the worst case for a node that died alone.
pub const FAILOVER_TTL: Nanos = Nanos::from_secs(13);
/// Additional time for a node whose agent stopped cleanly. It covers a slow `nixos-rebuild switch`, during which the tasks keep running.
pub const RESTART_GRACE: Nanos = Nanos::from_mins(2);

/// How long late heartbeats of other nodes can delay a node's expiry.
pub const MAX_HOLD: Nanos = Nanos::from_secs(30);

/// Configurable heartbeat timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// See [`MIN_TTL`].
    pub min_ttl: Nanos,
    /// See [`GRACE`].
    pub grace: Nanos,
    /// See [`RESTART_GRACE`].
    pub restart_grace: Nanos,
}

impl Default for Timing {
    fn default() -> Self {
        Timing { min_ttl: MIN_TTL, grace: GRACE, restart_grace: RESTART_GRACE }
    }
}

impl Timing {
    /// The TTL for a node in a cluster of `nodes`. `jitter`, in 0..=1000, spreads heartbeats by scaling it to between one and two times the
    /// base TTL.
    pub fn ttl(&self, nodes: usize, jitter: u16) -> Nanos {
        let by_rate = Nanos::from_millis(i64::try_from(nodes).unwrap_or(i64::MAX).saturating_mul(1000) / MAX_RATE);
        let base = self.min_ttl.max(by_rate);
        Nanos(base.0.saturating_add(base.0 / 1000 * i64::from(jitter.min(1000))))
    }
}

/// The heartbeat deadline of each node.
#[derive(Debug, Default)]
pub struct Heartbeats {
    timing: Timing,
    deadlines: BTreeMap<NodeId, Timestamp>,
    order: BTreeSet<(Timestamp, NodeId)>,
    /// The nodes that were granted the restart grace since their last heartbeat.
    restarting: BTreeSet<NodeId>,
    /// Until when the last late heartbeat delays expiries.
    held_until: Timestamp,
}

impl Heartbeats {
    /// Creates a tracker without any nodes.
    pub fn new(timing: Timing) -> Self {
        Heartbeats { timing, ..Heartbeats::default() }
    }

    /// Records a heartbeat. The node's next one is due within `ttl`.
    pub fn renew(&mut self, node: &NodeId, ttl: Nanos, now: Timestamp) {
        let hold = now.plus(Nanos(self.timing.grace.0 / 2));
        if self.deadlines.get(node).is_some_and(|deadline| *deadline < hold) {
            self.held_until = hold;
        }
        self.restarting.remove(node);
        self.set(node, now.plus(ttl).plus(self.timing.grace));
    }

    /// Gives a node the failover TTL, so that it has time to find a new leader.
    pub fn watch(&mut self, node: &NodeId, now: Timestamp) {
        // Never set the deadline below the base TTL plus the grace period, because a node may wait that TTL between heartbeats.
        self.set(node, now.plus(FAILOVER_TTL.max(self.timing.min_ttl.saturating_add(self.timing.grace))));
    }

    /// Whether the node has a deadline.
    pub fn is_watched(&self, node: &NodeId) -> bool {
        self.deadlines.contains_key(node)
    }

    /// Grants the restart grace to a node that missed its deadline. Returns false if it was already granted.
    pub fn grant_restart_grace(&mut self, node: &NodeId, now: Timestamp) -> bool {
        let is_granted = self.restarting.insert(node.clone());
        if is_granted {
            self.set(node, now.plus(self.timing.restart_grace));
        }
        is_granted
    }

    /// Extends every deadline that is earlier than `until` to `until`.
    pub fn postpone(&mut self, until: Timestamp) {
        while let Some((_, node)) = self.order.first().filter(|(deadline, _)| *deadline < until).cloned() {
            self.set(&node, until);
        }
    }

    fn set(&mut self, node: &NodeId, deadline: Timestamp) {
        if let Some(old) = self.deadlines.insert(node.clone(), deadline) {
            self.order.remove(&(old, node.clone()));
        }
        self.order.insert((deadline, node.clone()));
    }

    /// Stops watching a node.
    pub fn unwatch(&mut self, node: &NodeId) {
        self.restarting.remove(node);
        if let Some(old) = self.deadlines.remove(node) {
            self.order.remove(&(old, node.clone()));
        }
    }

    /// Returns the nodes that missed their deadline, each only once.
    #[must_use]
    pub fn tick(&mut self, now: Timestamp) -> Vec<NodeId> {
        let mut expired = Vec::new();
        while let Some((deadline, node)) = self.order.first().cloned() {
            if deadline > now || now < self.held_until.min(deadline.plus(MAX_HOLD)) {
                break;
            }
            self.order.pop_first();
            self.deadlines.remove(&node);
            expired.push(node);
        }
        expired
    }

    /// The number of watched nodes.
    pub fn len(&self) -> usize {
        self.deadlines.len()
    }
    /// Whether no node is watched.
    pub fn is_empty(&self) -> bool {
        self.deadlines.is_empty()
    }
    /// The earliest deadline.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.order.first().map(|(t, _)| *t)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(s: i64) -> Timestamp {
        Timestamp(1).plus(Nanos::from_secs(s))
    }

    #[test]
    fn ttl_bounds_heartbeat_rate() {
        let h = Timing::default();
        assert_eq!(h.ttl(1, 0), Nanos::from_secs(4));
        assert_eq!(h.ttl(10_000, 0), Nanos::from_secs(4));
        assert_eq!(h.ttl(50_000, 0), Nanos::from_secs(20));
        assert_eq!(h.ttl(50_000, 1000), Nanos::from_secs(40));
        assert_eq!(h.ttl(50_000, u16::MAX), Nanos::from_secs(40));
    }

    #[test]
    fn node_expires_once_after_ttl_and_grace() {
        let mut h = Heartbeats::default();
        h.renew(&"a".into(), Nanos::from_secs(10), at(0));
        h.renew(&"b".into(), Nanos::from_secs(10), at(5));
        assert!(h.tick(at(14)).is_empty());
        assert_eq!(h.tick(at(15)), vec![NodeId::new("a")]);
        h.renew(&"b".into(), Nanos::from_secs(10), at(16));
        assert!(h.tick(at(30)).is_empty());
        assert_eq!(h.tick(at(31)), vec![NodeId::new("b")]);
        assert!(h.is_empty() && h.next_deadline().is_none());
    }

    /// The second at which a silent node expires under a new leader, if other nodes first reach it at these times.
    fn expiry_with(arrivals: std::ops::Range<i64>) -> Option<i64> {
        let (mut h, silent) = (Heartbeats::default(), NodeId::new("silent"));
        h.watch(&silent, at(0));
        arrivals.clone().for_each(|second| h.watch(&second.to_string().into(), at(0)));
        (0..100).find(|second| {
            if arrivals.contains(second) {
                h.renew(&second.to_string().into(), Nanos::from_secs(100), at(*second));
            }
            h.tick(at(*second)).contains(&silent)
        })
    }

    #[test]
    fn no_node_expires_while_late_heartbeats_arrive_up_to_a_limit() {
        assert_eq!([0..10, 0..20, 0..100].map(expiry_with), [13, 22, 43].map(Some));
    }

    #[test]
    fn backward_clock_step_expires_no_node() {
        let mut h = Heartbeats::default();
        h.renew(&"a".into(), Nanos::from_secs(10), at(1000));
        h.renew(&"a".into(), Nanos::from_secs(10), at(0));
        assert!(h.tick(at(5)).is_empty());
        assert_eq!(h.tick(at(20)).len(), 1);
    }

    #[test]
    fn failover_respects_min_ttl_and_postpone_only_extends() {
        let mut h = Heartbeats::new(Timing { min_ttl: Nanos::from_secs(60), ..Timing::default() });
        h.watch(&"a".into(), at(0));
        h.postpone(at(10));
        assert_eq!(h.next_deadline(), Some(at(65)));
        h.postpone(at(70));
        assert_eq!(h.next_deadline(), Some(at(70)));
    }

    #[test]
    fn new_leader_grants_failover_ttl() {
        let mut h = Heartbeats::default();
        h.watch(&"a".into(), at(0));
        assert!(h.tick(at(12)).is_empty());
        assert_eq!(h.tick(at(13)).len(), 1);
    }
}
