//! Evicts the allocations that a placement preempts. A rejected placement evicts nothing.

use super::writer::Writer;
use floe_model::{AllocDesiredStatus, Allocation, EvalTrigger};

impl Writer<'_> {
    pub(super) fn evict_for(&mut self, placement: &Allocation) {
        for id in &placement.preempted_allocations {
            let Some(victim) = self.state.alloc(id).filter(|victim| !victim.is_terminal()).cloned() else { continue };
            self.put_alloc(Allocation {
                desired_status: AllocDesiredStatus::Evict,
                desired_description: format!("preempted by allocation {}", placement.id),
                preempted_by_allocation: placement.id.clone(),
                alloc_modify_index: self.index,
                ..(*victim).clone()
            });
            let key = victim.job_key();
            let has_eval = self.state.open_evals_of_job(&key).any(|eval| eval.create_index == self.index);
            if let Some(job) = self.state.job(&key).filter(|_| !has_eval).cloned() {
                self.new_eval(&job, EvalTrigger::Preemption, |_| {});
            }
        }
    }
}
