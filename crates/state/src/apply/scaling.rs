//! Applies task group scaling requests.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::{Outcome, Refusal},
    scaling::{ScaleJob, ScalingRefusal},
};
use floe_model::{
    EvalId, EvalTrigger, Job, TaskGroup,
    scaling::{JobScalingEvents, MAX_EVENTS, ScalingEvent},
};

impl Writer<'_> {
    pub(super) fn scale_job(&mut self, request: &ScaleJob) -> Result<Outcome, Refusal> {
        let current = self.state.job(&request.key).cloned().ok_or_else(|| Refusal::JobNotFound(request.key.clone()))?;
        if let Some(expected) = request.enforce_index.filter(|expected| *expected != current.job_modify_index) {
            return Err(Refusal::IndexConflict { wanted: expected, found: current.job_modify_index });
        }
        let id = || current.id.to_string();
        let group = current.group(&request.group).ok_or_else(|| ScalingRefusal::NoGroup { job: id(), group: request.group.clone() })?;
        let previous_count = i64::from(group.count());
        let (mut eval_id, mut job_modify_index) = (EvalId::default(), current.job_modify_index);
        if let Some(count) = request.count {
            self.check_count(&current, group, count)?;
            if self.state.awaits_region_turn(&current) {
                let reason = "the job's multiregion rollout failed before it reached this region: run or revert the job first";
                return Err(crate::rollout::RolloutRefusal::Multiregion(reason.to_owned()).into());
            }
            let mut job = (*current).clone();
            job.task_groups.iter_mut().filter(|g| g.name == request.group).for_each(|g| g.count = Some(count));
            (job.job_modify_index, job_modify_index) = (self.index, self.index);
            let job = self.put_job(job);
            // The new evaluation covers everything that a blocked one was waiting for.
            self.cancel_blocked(&request.key, "superseded by another count", |_| true);
            eval_id = self.new_eval(&job, EvalTrigger::Scaling, |_| {});
            self.refresh_job_status(&request.key);
        }
        let event = ScalingEvent {
            time: self.now.0,
            count: request.count,
            previous_count,
            error: request.error,
            message: request.message.clone(),
            meta: request.meta.clone(),
            eval_id: Some(eval_id.clone()).filter(|id| !id.is_empty()),
            create_index: self.index,
        };
        self.record_scaling_event(request, event);
        Ok(Outcome::Job { eval_id, job_modify_index })
    }

    fn check_count(&self, job: &Job, group: &TaskGroup, count: i64) -> Result<(), ScalingRefusal> {
        if job.job_type.is_system() && (count > 1 || self.state.cluster_version() < versions::SYSTEM_SCALING) {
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

    fn record_scaling_event(&mut self, request: &ScaleJob, event: ScalingEvent) {
        let stored = self.state.scaling_events(&request.key).map(|events| (**events).clone());
        let mut events = stored.unwrap_or_else(|| JobScalingEvents {
            namespace: request.key.namespace.clone(),
            job_id: request.key.id.clone(),
            ..JobScalingEvents::default()
        });
        if event.count.is_some() {
            events.last_scaled.insert(request.group.clone(), self.now);
        }
        let group_events = events.groups.entry(request.group.clone()).or_default();
        group_events.insert(0, event);
        group_events.truncate(MAX_EVENTS);
        self.put(events);
    }

    /// Preserves the scaled counts of a resubmitted job, clamped to each group's scaling policy. A group that no longer has an enabled
    /// policy, or whose job was stopped in between, uses the count from the job specification.
    pub(super) fn preserve_counts(&mut self, job: &mut Job, current: &Job) {
        let Some(stored) = self.state.scaling_events(&job.key()).filter(|stored| !stored.last_scaled.is_empty()).cloned() else { return };
        let mut events = (*stored).clone();
        events.last_scaled.retain(|name, _| !current.stop && job.group(name).is_some_and(TaskGroup::is_scaled));
        for group in job.task_groups.iter_mut().filter(|group| events.last_scaled.contains_key(&group.name)) {
            let (min, max) = group.scaling_bounds();
            if let Some(old) = current.group(&group.name).filter(|_| min <= max) {
                group.count = Some(i64::from(old.count()).clamp(min, max));
            }
        }
        if events.last_scaled != stored.last_scaled {
            self.put(events);
        }
    }
}
