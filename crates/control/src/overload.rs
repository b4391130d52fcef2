//! Lets scheduling yield to heartbeats.
//!
//! Each plan causes work on every server: they apply it, stream it to nodes, and take their reports. Heartbeats wait behind that work, and
//! a node that is marked down causes more of it. The leader sees late heartbeats whichever server they pass through, so this needs no
//! report from followers.

use crate::Heartbeats;
use floe_model::{Nanos, Timestamp};

/// Fewer overdue nodes than this are taken for their own fault, so a small cluster never slows down for dead ones.
const MIN_OVERDUE: usize = 10;
/// The same as a share of all nodes: one in this many.
const OVERDUE_SHARE: usize = 50;
/// How long scheduling stays slow after the last sign of overload, so that the queues drain.
const RECOVERY: Nanos = Nanos::from_secs(2);
/// The time between two evaluations while it is slow. Scheduling never stops, because the nodes may really be dead.
const SPACING: Nanos = Nanos::from_secs(1);

/// Decides when the next evaluation may go to a worker. Its times are monotonic.
#[derive(Debug, Default)]
pub struct Throttle {
    slow_until: Timestamp,
    last_delivery: Timestamp,
}

impl Throttle {
    /// Slows scheduling down if many nodes are overdue. Returns whether that has just begun.
    pub fn observe(&mut self, heartbeats: &Heartbeats, now: Timestamp) -> bool {
        let many = MIN_OVERDUE.max(heartbeats.len() / OVERDUE_SHARE);
        let (was_slow, is_overloaded) = (now < self.slow_until, heartbeats.overdue(now, many) == many);
        if is_overloaded {
            self.slow_until(now.plus(RECOVERY));
        }
        is_overloaded && !was_slow
    }

    /// Slows scheduling down for as long as requests have waited. Their deadlines are extended then, so no node looks overdue. A few nodes'
    /// heartbeats do not queue up, and a small cluster on a slow machine is best served by getting its work done.
    pub fn note_delay(&mut self, heartbeats: &Heartbeats, delay: Nanos, now: Timestamp) {
        if heartbeats.len() >= MIN_OVERDUE {
            self.slow_until(now.plus(delay));
        }
    }

    fn slow_until(&mut self, until: Timestamp) {
        self.slow_until = self.slow_until.max(until);
    }

    /// Whether an evaluation may be delivered now.
    pub fn allows(&self, now: Timestamp) -> bool {
        now >= self.slow_until || now >= self.last_delivery.plus(SPACING)
    }

    /// Takes note of a delivery.
    pub fn record_delivery(&mut self, now: Timestamp) {
        self.last_delivery = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many evaluations are delivered in each of ten seconds, of at most four, if `late` of `nodes` renew only in the seventh.
    fn deliveries(nodes: usize, late: usize) -> Vec<usize> {
        let (mut heartbeats, mut throttle, mut counts) = (Heartbeats::default(), Throttle::default(), vec![0; 10]);
        for tick in 0..40_u16 {
            let now = Timestamp(1).plus(Nanos::from_millis(250 * i64::from(tick)));
            for node in if tick == 0 || tick >= 24 { 0..nodes } else { late..nodes } {
                heartbeats.renew(&node.to_string().into(), Nanos::from_secs(4), now);
            }
            throttle.observe(&heartbeats, now);
            if throttle.allows(now) {
                throttle.record_delivery(now);
                counts[usize::from(tick / 4)] += 1;
            }
        }
        counts
    }

    #[test]
    fn scheduling_slows_down_while_many_nodes_are_overdue_and_never_stops() {
        assert_eq!(deliveries(1_000, 20), [4, 4, 4, 4, 1, 1, 1, 2, 4, 4]);
        assert_eq!([deliveries(1_000, 19), deliveries(9, 9)], [[4; 10]; 2]);
    }
}
