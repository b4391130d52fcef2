//! Floating IP failover: decides which of the provider's servers holds the address.
//!
//! | holder | address |
//! |---|---|
//! | healthy | stays, even if a former holder has returned |
//! | impaired or draining | moves after [`GRACE`], but not within [`MOVE_COOLDOWN`] of the last move |
//! | down, or absent | moves immediately |
//! | a server that the configuration does not list | stays: an operator or another cluster has claimed it |
//!
//! The address moves to the node that has been healthy longest, and to a draining node only if no other can serve it.

use floe_model::{
    Nanos, Node, NodeStatus, Timestamp,
    node::{STORAGE_FAULT, SchedulingEligibility},
    service::ingress::{INGRESS_PORT, INGRESS_PROBLEM},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
};

/// How long the holder may be impaired before the address moves. This tolerates the brief outage of an agent restart.
pub const GRACE: Nanos = Nanos::from_secs(3);
/// The shortest time between two moves, unless the holder is down.
pub const MOVE_COOLDOWN: Nanos = Nanos::from_secs(60);

/// The provider's ID of a server.
pub type ServerId = u64;

/// How well a node can serve the address, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// The node misses its heartbeats, or is not registered.
    Down,
    /// The node has no working proxy.
    Impaired,
    /// The node serves traffic, but is draining, ineligible or on a failing disk, and so may be about to stop.
    Draining,
    /// The node serves traffic.
    Healthy,
}

impl Health {
    /// The health of a registered node.
    pub fn of(node: &Node) -> Self {
        let serves = node.attributes.contains_key(INGRESS_PORT) && !node.attributes.contains_key(INGRESS_PROBLEM);
        // Check eligibility instead of the drain flag: a drain may finish within the grace period, but it leaves the node ineligible.
        let is_drained = node.scheduling_eligibility == SchedulingEligibility::Ineligible;
        // Its proxy may still serve, which is better than no holder.
        let has_failing_disk = node.attributes.contains_key(STORAGE_FAULT);
        match node.status {
            NodeStatus::Ready if serves && (is_drained || has_failing_disk) => Self::Draining,
            NodeStatus::Ready if serves => Self::Healthy,
            NodeStatus::Ready | NodeStatus::Initializing => Self::Impaired,
            _ => Self::Down,
        }
    }
}

/// Marks servers as impaired if their proxy does not respond to the leader, which detects a failure long before a heartbeat times out. This
/// applies only while another serving node responds; otherwise the cause may be a firewall, or the leader's own network.
pub fn impair_unresponsive(servers: &mut [(ServerId, Health)], unresponsive: &BTreeSet<ServerId>) {
    if servers.iter().any(|(id, health)| *health >= Health::Draining && !unresponsive.contains(id)) {
        for (_, health) in servers.iter_mut().filter(|(id, _)| unresponsive.contains(id)) {
            *health = Health::Impaired.min(*health);
        }
    }
}

/// The failover decision for the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Keep the current holder.
    Keep,
    /// Assign the address to this server.
    Assign(ServerId),
    /// The address should move, but no node can take it.
    NoCandidate,
    /// The address is held by this server, which the configuration does not list.
    Foreign(ServerId),
}

/// In-memory failover state. A new leader starts with an empty one.
#[derive(Debug, Default)]
pub struct Failover {
    /// Each server's health, and when it last changed between healthy and not healthy.
    servers: BTreeMap<ServerId, (Health, Timestamp)>,
    /// When an assignment to a server last failed.
    failures: BTreeMap<ServerId, Timestamp>,
    last_move: Option<Timestamp>,
}

impl Failover {
    /// Records the current health of all listed servers.
    pub fn observe(&mut self, servers: impl IntoIterator<Item = (ServerId, Health)>, now: Timestamp) {
        let before = mem::take(&mut self.servers);
        for (id, health) in servers {
            let unchanged = before.get(&id).filter(|(old, _)| (*old == Health::Healthy) == (health == Health::Healthy));
            self.servers.insert(id, (health, unchanged.map_or(now, |(_, since)| *since)));
        }
    }

    /// Decides whether to move the address, which the provider currently assigns to `holder`.
    pub fn decide(&self, holder: Option<ServerId>, now: Timestamp) -> Decision {
        let health = match holder.map(|id| (id, self.servers.get(&id))) {
            Some((id, None)) => return Decision::Foreign(id),
            None | Some((_, Some((Health::Down, _)))) => Health::Down,
            Some((_, Some(&(health, since)))) => {
                let in_cooldown = self.last_move.is_some_and(|at| now.since(at) < MOVE_COOLDOWN);
                if health == Health::Healthy || now.since(since) < GRACE || in_cooldown {
                    return Decision::Keep;
                }
                health
            }
        };
        let better = self.servers.iter().filter(|(_, (other, _))| *other >= Health::Draining && *other > health);
        match better.min_by_key(|(id, (other, since))| (self.failures.get(*id), Reverse(*other), *since)) {
            Some((id, _)) => Decision::Assign(*id),
            None if health == Health::Draining => Decision::Keep,
            None => Decision::NoCandidate,
        }
    }

    /// Records that the address has moved.
    pub fn record_move(&mut self, now: Timestamp) {
        self.last_move = Some(now);
        self.failures.clear();
    }

    /// Records a failed assignment, so that the other servers are tried first.
    pub fn record_failure(&mut self, server: ServerId, now: Timestamp) {
        self.failures.insert(server, now);
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Decision::{Assign, Foreign, Keep, NoCandidate},
        Health::{Down, Draining, Healthy, Impaired},
        *,
    };

    fn at(seconds: i64) -> Timestamp {
        Timestamp(0).plus(Nanos::from_secs(seconds))
    }

    /// Records the health of the servers, numbered from 1, and returns the decision.
    fn step(failover: &mut Failover, seconds: i64, servers: &[Health], holder: Option<ServerId>) -> Decision {
        failover.observe((1..).zip(servers.iter().copied()), at(seconds));
        failover.decide(holder, at(seconds))
    }

    #[test]
    fn address_moves_only_from_failed_holder_to_serving_node() {
        for (servers, holder, at_once, after_grace) in [
            ([Healthy, Healthy], Some(2), Keep, Keep),
            ([Impaired, Healthy], None, Assign(2), Assign(2)),
            ([Down, Healthy], Some(1), Assign(2), Assign(2)),
            ([Impaired, Healthy], Some(1), Keep, Assign(2)),
            ([Draining, Healthy], Some(1), Keep, Assign(2)),
            ([Draining, Impaired], Some(1), Keep, Keep),
            ([Impaired, Down], Some(1), Keep, NoCandidate),
            ([Down, Draining], Some(1), Assign(2), Assign(2)),
            ([Draining, Draining], Some(1), Keep, Keep),
            ([Draining, Healthy], None, Assign(2), Assign(2)),
            ([Healthy, Healthy], Some(9), Foreign(9), Foreign(9)),
        ] {
            let mut failover = Failover::default();
            let decisions = [0, 2, 3].map(|seconds| step(&mut failover, seconds, &servers, holder));
            assert_eq!(decisions, [at_once, at_once, after_grace], "{servers:?} {holder:?}");
        }
    }

    #[test]
    fn flapping_proxies_move_address_once_per_cooldown() {
        let (mut failover, mut holder, mut moves) = (Failover::default(), 1, Vec::new());
        for second in 0..180 {
            let servers = if second / 5 % 2 == 0 { [Impaired, Healthy] } else { [Healthy, Impaired] };
            if let Assign(server) = step(&mut failover, second, &servers, Some(holder)) {
                holder = server;
                failover.record_move(at(second));
                moves.push(second);
            }
        }
        assert_eq!(moves, [3, 68, 133]);
        assert_eq!(step(&mut failover, 180, &[Healthy, Down], Some(2)), Assign(1), "the cooldown does not apply if the holder is down");
    }

    #[test]
    fn the_longest_healthy_server_is_preferred_unless_its_assignment_failed() {
        let mut failover = Failover::default();
        step(&mut failover, 0, &[Down, Healthy, Healthy], Some(3));
        let servers = [Healthy, Healthy, Down];
        assert_eq!(step(&mut failover, 1, &servers, Some(3)), Assign(2));
        failover.record_failure(2, at(1));
        assert_eq!(step(&mut failover, 2, &servers, Some(3)), Assign(1));
        failover.record_failure(1, at(2));
        assert_eq!(step(&mut failover, 3, &servers, Some(3)), Assign(2));
    }

    #[test]
    fn unresponsive_counts_only_while_another_node_responds() {
        for (before, unresponsive, after) in [
            ([Healthy, Healthy], &[1][..], [Impaired, Healthy]),
            ([Down, Draining], &[1], [Down, Draining]),
            ([Healthy, Healthy], &[1, 2], [Healthy, Healthy]),
            ([Healthy, Impaired], &[1], [Healthy, Impaired]),
        ] {
            let mut servers: Vec<_> = (1..).zip(before).collect();
            impair_unresponsive(&mut servers, &unresponsive.iter().copied().collect());
            assert_eq!(servers, (1..).zip(after).collect::<Vec<_>>());
        }
    }

    #[test]
    fn only_a_ready_node_with_a_working_proxy_is_healthy() {
        let health = |status, drain, attributes: &[&str]| {
            let attributes = attributes.iter().map(|name| ((*name).to_owned(), "x".to_owned())).collect();
            let scheduling_eligibility = if drain { SchedulingEligibility::Ineligible } else { SchedulingEligibility::Eligible };
            Health::of(&Node { status, scheduling_eligibility, attributes, ..Node::default() })
        };
        assert_eq!(health(NodeStatus::Ready, false, &[INGRESS_PORT]), Healthy);
        assert_eq!(health(NodeStatus::Ready, true, &[INGRESS_PORT]), Draining);
        assert_eq!(health(NodeStatus::Ready, false, &[INGRESS_PORT, INGRESS_PROBLEM]), Impaired);
        assert_eq!(health(NodeStatus::Ready, false, &[]), Impaired);
        assert_eq!(health(NodeStatus::Down, false, &[INGRESS_PORT]), Down);
    }
}
