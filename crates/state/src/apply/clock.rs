//! Adjusts running timers after the leader's clock has jumped.

use super::writer::Writer;
use crate::{
    clock::{AdjustedRow, ClockStep},
    command::Outcome,
};
use floe_model::Nanos;
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn adjust_timers(&mut self, forward: Nanos) -> Outcome {
        let rows: Vec<AdjustedRow> = self.state.adjusted_rows(ClockStep { now: self.now, forward }).collect();
        for row in rows {
            match row {
                AdjustedRow::Lock(lock) => _ = self.state.variable_locks.insert(lock.key.clone(), Arc::new(lock)),
                AdjustedRow::Launch(launch) => self.put(launch),
                AdjustedRow::Node(node) => self.put_node(*node),
                AdjustedRow::Deployment(deployment) => self.put_deployment(*deployment),
                AdjustedRow::Eval(eval) => _ = self.put_eval(*eval),
                AdjustedRow::Pool(pool) => self.put(*pool),
            }
        }
        Outcome::Done
    }
}
