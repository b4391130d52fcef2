//! Adjusts running timers after the leader's clock has jumped.

use super::writer::Writer;
use crate::{
    clock::{Adjusted, Step},
    command::Outcome,
};
use floe_model::Nanos;
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn adjust_timers(&mut self, forward: Nanos) -> Outcome {
        let rows: Vec<Adjusted> = self.state.adjusted(Step { now: self.now, forward }).collect();
        for row in rows {
            match row {
                Adjusted::Lock(lock) => _ = self.state.variable_locks.insert(lock.key.clone(), Arc::new(lock)),
                Adjusted::Launch(launch) => self.put(launch),
                Adjusted::Node(node) => self.put_node(*node),
                Adjusted::Deployment(deployment) => self.put_deployment(*deployment),
                Adjusted::Eval(eval) => _ = self.put_eval(*eval),
                Adjusted::Pool(pool) => self.put(*pool),
            }
        }
        Outcome::Done
    }
}
