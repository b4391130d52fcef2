//! Policies that a group inherits from its job, with defaults that depend on the job type.

use crate::{
    JobType, Nanos,
    group::{DelayFunction, HealthCheck, MigrateStrategy, ReschedulePolicy, RestartMode, RestartPolicy, UpdateStrategy},
};

/// The default update strategy.
pub fn default_update() -> UpdateStrategy {
    UpdateStrategy {
        stagger: Some(Nanos::from_secs(30)),
        max_parallel: Some(1),
        health_check: Some(HealthCheck::Checks),
        min_healthy_time: Some(Nanos::from_secs(10)),
        healthy_deadline: Some(Nanos::from_mins(5)),
        progress_deadline: Some(Nanos::from_mins(10)),
        canary: Some(0),
        auto_revert: Some(false),
        auto_promote: Some(false),
        order: None,
        max_error_rate: None,
        max_success_drop: None,
    }
}

/// The default strategy for migrating allocations off a draining node.
pub fn default_migrate() -> MigrateStrategy {
    MigrateStrategy {
        max_parallel: Some(1),
        health_check: Some(HealthCheck::Checks),
        min_healthy_time: Some(Nanos::from_secs(10)),
        healthy_deadline: Some(Nanos::from_mins(5)),
    }
}

/// The default restart policy for a job type.
pub fn default_restart(job_type: JobType) -> RestartPolicy {
    let (attempts, interval) = if job_type.is_batch() { (3, Nanos::from_hours(24)) } else { (2, Nanos::from_mins(30)) };
    RestartPolicy {
        interval: Some(interval),
        attempts: Some(attempts),
        delay: Some(Nanos::from_secs(15)),
        mode: Some(RestartMode::Fail),
        render_templates: Some(false),
    }
}

/// The default reschedule policy for a job type; `None` for types that are never rescheduled.
pub fn default_reschedule(job_type: JobType) -> Option<ReschedulePolicy> {
    match job_type {
        JobType::Service => Some(ReschedulePolicy {
            attempts: Some(0),
            interval: Some(Nanos::ZERO),
            delay: Some(Nanos::from_secs(30)),
            delay_function: Some(DelayFunction::Exponential),
            max_delay: Some(Nanos::from_hours(1)),
            unlimited: Some(true),
        }),
        JobType::Batch => Some(ReschedulePolicy {
            attempts: Some(1),
            interval: Some(Nanos::from_hours(24)),
            delay: Some(Nanos::from_secs(5)),
            delay_function: Some(DelayFunction::Constant),
            max_delay: Some(Nanos::ZERO),
            unlimited: Some(false),
        }),
        JobType::System | JobType::Sysbatch => None,
    }
}

/// The effective update strategy of a job (`parent` is `None`), or of a group whose job has `parent`.
///
/// A job type that does not support updates keeps an explicit block, so that validation can reject it by name.
pub(super) fn update(job_type: JobType, own: Option<&UpdateStrategy>, parent: Option<&UpdateStrategy>) -> Option<UpdateStrategy> {
    if own.is_none() && parent.is_none() && job_type.is_batch() {
        return None;
    }
    let merged = own.cloned().unwrap_or_default().or(&parent.cloned().unwrap_or_default());
    Some(merged.or(&default_update()))
}

/// The effective reschedule policy of a group whose job has `parent`.
pub(super) fn reschedule(job_type: JobType, own: Option<&ReschedulePolicy>, parent: Option<&ReschedulePolicy>) -> Option<ReschedulePolicy> {
    let default = default_reschedule(job_type);
    if own.is_none() && parent.is_none() {
        return default;
    }
    let mut merged = own.cloned().unwrap_or_default().or(&parent.cloned().unwrap_or_default());
    match (merged.unlimited, merged.attempts) {
        (Some(true), None) => {
            merged.attempts = Some(0);
            merged.interval.get_or_insert(Nanos::ZERO);
        }
        (None, Some(1..)) => merged.unlimited = Some(false),
        _ => {}
    }
    Some(merged.or(&default.unwrap_or_default()))
}

/// The effective migrate strategy of a group whose job has `parent`.
pub(super) fn migrate(job_type: JobType, own: Option<&MigrateStrategy>, parent: Option<&MigrateStrategy>) -> Option<MigrateStrategy> {
    if own.is_none() && parent.is_none() && job_type != JobType::Service {
        return None;
    }
    let merged = own.cloned().unwrap_or_default().or(&parent.cloned().unwrap_or_default());
    Some(merged.or(&default_migrate()))
}

impl UpdateStrategy {
    /// Fills unset fields from `parent`.
    pub(super) fn or(self, parent: &UpdateStrategy) -> UpdateStrategy {
        UpdateStrategy {
            stagger: self.stagger.or(parent.stagger),
            max_parallel: self.max_parallel.or(parent.max_parallel),
            health_check: self.health_check.or(parent.health_check),
            min_healthy_time: self.min_healthy_time.or(parent.min_healthy_time),
            healthy_deadline: self.healthy_deadline.or(parent.healthy_deadline),
            progress_deadline: self.progress_deadline.or(parent.progress_deadline),
            canary: self.canary.or(parent.canary),
            auto_revert: self.auto_revert.or(parent.auto_revert),
            auto_promote: self.auto_promote.or(parent.auto_promote),
            order: self.order.or(parent.order),
            max_error_rate: self.max_error_rate.or(parent.max_error_rate),
            max_success_drop: self.max_success_drop.or(parent.max_success_drop),
        }
    }
}

impl MigrateStrategy {
    /// Fills unset fields from `parent`.
    pub(super) fn or(self, parent: &MigrateStrategy) -> MigrateStrategy {
        MigrateStrategy {
            max_parallel: self.max_parallel.or(parent.max_parallel),
            health_check: self.health_check.or(parent.health_check),
            min_healthy_time: self.min_healthy_time.or(parent.min_healthy_time),
            healthy_deadline: self.healthy_deadline.or(parent.healthy_deadline),
        }
    }
}

impl RestartPolicy {
    /// Fills unset fields from `parent`.
    pub(super) fn or(self, parent: &RestartPolicy) -> RestartPolicy {
        RestartPolicy {
            interval: self.interval.or(parent.interval),
            attempts: self.attempts.or(parent.attempts),
            delay: self.delay.or(parent.delay),
            mode: self.mode.or(parent.mode),
            render_templates: self.render_templates.or(parent.render_templates),
        }
    }
}

impl ReschedulePolicy {
    /// Fills unset fields from `parent`.
    pub(super) fn or(self, parent: &ReschedulePolicy) -> ReschedulePolicy {
        ReschedulePolicy {
            attempts: self.attempts.or(parent.attempts),
            interval: self.interval.or(parent.interval),
            delay: self.delay.or(parent.delay),
            delay_function: self.delay_function.or(parent.delay_function),
            max_delay: self.max_delay.or(parent.max_delay),
            unlimited: self.unlimited.or(parent.unlimited),
        }
    }
}
