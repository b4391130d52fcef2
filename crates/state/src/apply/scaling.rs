//! Applies task group scaling requests.

use super::writer::Writer;
use crate::{
    command::{Outcome, Refusal},
    scaling::{ScaleJob, ScalingRefusal},
};
use floe_model::{
    EvalId, EvalTrigger, Job, TaskGroup,
    scaling::{JobScalingEvents, MAX_EVENTS, ScalingEvent},
};

impl Writer<'_> {
    pub(super) fn scale_job(&mut self, wish: &ScaleJob) -> Result<Outcome, Refusal> {
        let present = self.state.job(&wish.key).cloned().ok_or_else(|| Refusal::JobNotFound(wish.key.clone()))?;
        if let Some(wanted) = wish.enforce_index.filter(|wanted| *wanted != present.job_modify_index) {
            return Err(Refusal::IndexConflict { wanted, found: present.job_modify_index });
        }
        let id = || present.id.to_string();
        let group = present.group(&wish.group).ok_or_else(|| ScalingRefusal::NoGroup { job: id(), group: wish.group.clone() })?;
        let previous_count = i64::from(group.count());
        let (mut eval_id, mut job_modify_index) = (EvalId::default(), present.job_modify_index);
        if let Some(count) = wish.count {
            self.check_count(&present, group, count)?;
            let mut job = (*present).clone();
            job.task_groups.iter_mut().filter(|g| g.name == wish.group).for_each(|g| g.count = Some(count));
            (job.job_modify_index, job_modify_index) = (self.index, self.index);
            let job = self.put_job(job);
            // The new evaluation covers everything that a blocked one was waiting for.
            self.cancel_blocked(&wish.key, "superseded by another count", |_| true);
            eval_id = self.new_eval(&job, EvalTrigger::Scaling, |_| {});
            self.refresh_job_status(&wish.key);
        }
        let event = ScalingEvent {
            time: self.now.0,
            count: wish.count,
            previous_count,
            error: wish.error,
            message: wish.message.clone(),
            meta: wish.meta.clone(),
            eval_id: Some(eval_id.clone()).filter(|id| !id.is_empty()),
            create_index: self.index,
        };
        self.note_scaling(wish, event);
        Ok(Outcome::Job { eval_id, job_modify_index })
    }

    fn check_count(&self, job: &Job, group: &TaskGroup, count: i64) -> Result<(), ScalingRefusal> {
        if job.job_type.is_system() {
            return Err(ScalingRefusal::System(job.id.to_string()));
        }
        if job.stop {
            return Err(ScalingRefusal::Stopped(job.id.to_string()));
        }
        let (min, max) = group.scaling_bounds();
        if count < min {
            return Err(ScalingRefusal::BelowMinimum { count, min });
        }
        if count > max {
            return Err(ScalingRefusal::AboveMaximum { count, max });
        }
        if self.state.deployments_of_job(&job.key()).any(|d| d.is_active()) {
            return Err(ScalingRefusal::Deployment(job.id.to_string()));
        }
        Ok(())
    }

    fn note_scaling(&mut self, wish: &ScaleJob, event: ScalingEvent) {
        let known = self.state.scaling_events(&wish.key).map(|events| (**events).clone());
        let mut events = known.unwrap_or_else(|| JobScalingEvents {
            namespace: wish.key.namespace.clone(),
            job_id: wish.key.id.clone(),
            ..JobScalingEvents::default()
        });
        if event.count.is_some() {
            events.last_scaled.insert(wish.group.clone(), self.now);
        }
        let of_group = events.groups.entry(wish.group.clone()).or_default();
        of_group.insert(0, event);
        of_group.truncate(MAX_EVENTS);
        self.put(events);
    }

    /// Preserves the scaled counts of a resubmitted job, clamped to each group's scaling policy. A group that no longer has an enabled
    /// policy, or whose job was stopped in between, uses the count from the job specification.
    pub(super) fn keep_counts(&mut self, job: &mut Job, present: &Job) {
        let Some(known) = self.state.scaling_events(&job.key()).filter(|known| !known.last_scaled.is_empty()).cloned() else { return };
        let mut events = (*known).clone();
        events.last_scaled.retain(|name, _| !present.stop && job.group(name).is_some_and(TaskGroup::is_scaled));
        for group in job.task_groups.iter_mut().filter(|group| events.last_scaled.contains_key(&group.name)) {
            let (min, max) = group.scaling_bounds();
            if let Some(old) = present.group(&group.name).filter(|_| min <= max) {
                group.count = Some(i64::from(old.count()).clamp(min, max));
            }
        }
        if events.last_scaled != known.last_scaled {
            self.put(events);
        }
    }
}
