//! Applies evaluation updates from the schedulers.

use super::writer::Writer;
use crate::command::{Outcome, Refusal};
use floe_model::{EvalStatus, Evaluation, JobKey};
use std::collections::BTreeSet;

impl Writer<'_> {
    /// Writes evaluations. A blocked evaluation cancels the job's older blocked ones, because one is enough to retry the job. An evaluation
    /// that completes without placement failures cancels all of them.
    pub(super) fn update_evals(&mut self, evals: &[Evaluation]) -> Result<Outcome, Refusal> {
        let mut jobs = BTreeSet::new();
        let mut written = Vec::new();
        for eval in evals {
            let mut eval = eval.clone();
            if let Some(old) = self.state.eval(&eval.id) {
                eval.create_index = old.create_index;
                eval.create_time = old.create_time;
            }
            if eval.status == EvalStatus::Blocked {
                // Cancel only those for the same node: a system job has one blocked evaluation per node.
                let reason = format!("superseded by evaluation {}", eval.id);
                self.cancel_blocked(&eval.job_key(), &reason, |e| e.id != eval.id && e.node_id == eval.node_id);
            }
            if eval.status == EvalStatus::Complete && eval.failed_tg_allocs.is_empty() {
                let reason = format!("evaluation {} found room for everything", eval.id);
                self.cancel_blocked(&eval.job_key(), &reason, |e| e.id != eval.id);
            }
            jobs.insert(eval.job_key());
            written.push(self.put_eval(eval));
        }
        for key in jobs {
            self.refresh_job_status(&key);
        }
        Ok(Outcome::Evals(written))
    }

    /// Cancels the job's blocked evaluations that match `predicate`.
    pub(super) fn cancel_blocked(&mut self, key: &JobKey, reason: &str, predicate: impl Fn(&Evaluation) -> bool) {
        let blocked: Vec<Evaluation> =
            self.state.open_evals_of_job(key).filter(|e| e.status == EvalStatus::Blocked && predicate(e)).map(|e| (**e).clone()).collect();
        for mut eval in blocked {
            eval.status = EvalStatus::Canceled;
            reason.clone_into(&mut eval.status_description);
            self.put_eval(eval);
        }
    }
}
