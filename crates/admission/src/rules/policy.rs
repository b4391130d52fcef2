//! Validates the `update`, `migrate`, `restart`, `reschedule` and `disconnect` blocks.

use floe_model::{
    JobType, Nanos,
    group::{
        DelayFunction, DisconnectStrategy, HealthCheck, MigrateStrategy, ReschedulePolicy, RestartMode, RestartPolicy, UpdateStrategy,
    },
    report::Report,
};

/// Minimum `interval` of a restart policy.
pub(super) const MIN_RESTART_INTERVAL: Nanos = Nanos::from_secs(5);
/// Minimum `delay` of a reschedule policy.
pub(super) const MIN_RESCHEDULE_DELAY: Nanos = Nanos::from_secs(5);
/// Minimum `interval` of a reschedule policy.
pub(super) const MIN_RESCHEDULE_INTERVAL: Nanos = Nanos::from_secs(15);
/// Upper limit for a policy's `attempts`.
pub(super) const MAX_ATTEMPTS: i64 = 1_000_000;

pub(super) fn update(report: &mut Report, job_type: JobType, u: &UpdateStrategy) {
    let UpdateStrategy {
        stagger,
        max_parallel,
        health_check: _,
        min_healthy_time,
        healthy_deadline,
        progress_deadline,
        canary,
        auto_revert: _,
        order: _,
        auto_promote,
        max_error_rate,
        max_success_drop,
    } = u;
    if job_type.is_batch() {
        report.error(format_args!("update is only for jobs of type service and system (this is {job_type}); remove it"));
        return;
    }
    let parallel = max_parallel.unwrap_or(1);
    report.between("max_parallel", parallel, 0, super::MAX_JOB_COUNT, "");
    report.between("canary", canary.unwrap_or(0), 0, super::MAX_JOB_COUNT, "");
    for (key, limit) in [("max_error_rate", max_error_rate), ("max_success_drop", max_success_drop)] {
        report.between(key, limit.unwrap_or(0), 0, 99, "");
        if parallel == 0 && limit.is_some() {
            report.error(format!("{key} needs a deployment; set max_parallel to at least 1, or remove {key}"));
        }
    }
    if parallel == 0 {
        // `max_parallel = 0` updates all allocations at once, without a deployment, so the settings below do not apply.
        return;
    }
    if *auto_promote == Some(true) && canary.unwrap_or(0) == 0 {
        report.error("auto_promote needs canaries; set canary to at least 1, or remove auto_promote");
    }
    report.min_duration("stagger", *stagger, Nanos(1));
    health_times(report, *min_healthy_time, *healthy_deadline);
    report.min_duration("progress_deadline", *progress_deadline, Nanos::ZERO);
    let (healthy, progress) = (healthy_deadline.unwrap_or_default(), progress_deadline.unwrap_or_default());
    if progress > Nanos::ZERO && healthy >= progress {
        report
            .error(format_args!("healthy_deadline ({healthy}) must be less than progress_deadline ({progress}); raise progress_deadline"));
    }
}

fn health_times(report: &mut Report, min_healthy_time: Option<Nanos>, healthy_deadline: Option<Nanos>) {
    report.min_duration("min_healthy_time", min_healthy_time, Nanos::ZERO);
    report.min_duration("healthy_deadline", healthy_deadline, Nanos(1));
    let (min, max) = (min_healthy_time.unwrap_or_default(), healthy_deadline.unwrap_or_default());
    if min >= max && max > Nanos::ZERO {
        report.error(format_args!("min_healthy_time ({min}) must be less than healthy_deadline ({max}); raise healthy_deadline"));
    }
}

pub(super) fn migrate(report: &mut Report, job_type: JobType, m: &MigrateStrategy) {
    let MigrateStrategy { max_parallel, health_check, min_healthy_time, healthy_deadline } = m;
    if job_type != JobType::Service {
        report.error(format_args!("migrate is only for jobs of type service (this is {job_type}); remove it"));
        return;
    }
    report.between("max_parallel", max_parallel.unwrap_or(1), 0, super::MAX_JOB_COUNT, "");
    if *health_check == Some(HealthCheck::Manual) {
        report.error("health_check \"manual\" is not allowed for migrate; use \"checks\" or \"task_states\"");
    }
    // Unlike in `update`, `min_healthy_time` may equal `healthy_deadline`.
    health_times(report, min_healthy_time.filter(|min| Some(*min) != *healthy_deadline), *healthy_deadline);
}

pub(super) fn restart(report: &mut Report, p: &RestartPolicy) {
    let RestartPolicy { interval, attempts, delay, mode, render_templates: _ } = p;
    let attempts = attempts.unwrap_or(0);
    report.between("attempts", attempts, 0, MAX_ATTEMPTS, "");
    report.min_duration("interval", *interval, MIN_RESTART_INTERVAL);
    report.min_duration("delay", *delay, Nanos::ZERO);
    if attempts == 0 && *mode == Some(RestartMode::Delay) {
        report.error("mode \"delay\" with 0 attempts never restarts and never fails; set attempts to at least 1, or mode to \"fail\"");
    }
}

/// Validates a group's restart policy. As in Nomad, the attempts must fit into the interval only at group level.
pub(super) fn group_restart(report: &mut Report, p: &RestartPolicy) {
    restart(report, p);
    check_attempts_fit(report, p.attempts.unwrap_or(0), p.delay.unwrap_or_default(), p.interval.unwrap_or_default());
}

/// The attempts with their delays must fit into the interval, or the attempt limit could never be reached.
fn check_attempts_fit(report: &mut Report, attempts: i64, delay: Nanos, interval: Nanos) {
    let needed = Nanos(delay.0.saturating_mul(attempts));
    if attempts > 0 && needed > interval {
        report.error(format_args!(
            "{attempts} attempts with a delay of {delay} take {needed}, more than the interval of {interval}; \
             raise interval or lower attempts"
        ));
    }
}

pub(super) fn reschedule(report: &mut Report, job_type: JobType, p: &ReschedulePolicy) {
    let ReschedulePolicy { attempts, interval, delay, delay_function, max_delay, unlimited } = p;
    if job_type.is_system() {
        report.error(format_args!("reschedule is not allowed for jobs of type {job_type}: each node runs its own; remove it"));
        return;
    }
    let (attempts, unlimited) = (attempts.unwrap_or(0), unlimited.unwrap_or(false));
    report.between("attempts", attempts, 0, MAX_ATTEMPTS, "");
    if attempts <= 0 && !unlimited {
        return;
    }
    if attempts > 0 && unlimited {
        report.error(format_args!("unlimited and {attempts} attempts contradict each other; set attempts to 0, or unlimited to false"));
    }
    report.min_duration("delay", *delay, MIN_RESCHEDULE_DELAY);
    let (delay, limit) = (delay.unwrap_or_default(), max_delay.unwrap_or_default());
    let grows = *delay_function != Some(DelayFunction::Constant);
    if grows && limit < delay {
        report.error(format_args!("max_delay ({limit}) must be at least the delay ({delay}); raise max_delay"));
    }
    if !unlimited {
        report.min_duration("interval", Some(interval.unwrap_or_default()), MIN_RESCHEDULE_INTERVAL);
        if !grows {
            check_attempts_fit(report, attempts, delay, interval.unwrap_or_default());
        } else {
            check_growing_delays_fit(report, attempts, p);
        }
    }
}

/// Like [`check_attempts_fit`], but sums delays that grow until they reach `max_delay`.
fn check_growing_delays_fit(report: &mut Report, attempts: i64, p: &ReschedulePolicy) {
    let (interval, limit) = (p.interval.unwrap_or_default(), p.max_delay.unwrap_or_default());
    let (mut previous, mut current, mut sum) = (Nanos::ZERO, p.delay.unwrap_or_default(), Nanos::ZERO);
    let mut remaining = attempts;
    // A growing delay reaches any limit within 92 steps, so the loop is short whatever the number of attempts.
    while remaining > 0 && current > Nanos::ZERO && current < limit && sum <= interval {
        sum = sum.saturating_add(current);
        let increment = if p.delay_function == Some(DelayFunction::Fibonacci) { previous } else { current };
        (previous, current) = (current, current.saturating_add(increment));
        remaining -= 1;
    }
    let rest = Nanos(limit.0.saturating_mul(remaining));
    if sum.saturating_add(if current > Nanos::ZERO { rest } else { Nanos::ZERO }) > interval {
        report.error(format_args!("{attempts} attempts do not fit into the interval of {interval}; raise interval or lower attempts"));
    }
}

pub(super) fn disconnect(report: &mut Report, job_type: JobType, d: &DisconnectStrategy) {
    let DisconnectStrategy { lost_after, stop_on_client_after, replace: _, reconcile } = d;
    report.min_duration("lost_after", *lost_after, Nanos::ZERO);
    report.min_duration("stop_on_client_after", *stop_on_client_after, Nanos::ZERO);
    if lost_after.is_some_and(|duration| duration != Nanos::ZERO) && stop_on_client_after.is_some() {
        report.error("lost_after and stop_on_client_after are mutually exclusive; keep one of them");
    }
    if stop_on_client_after.is_some() && job_type.is_system() {
        report.error(format_args!("stop_on_client_after is only for jobs of type service and batch (this is {job_type}); remove it"));
    }
    report.one_of("reconcile", reconcile, &["best_score", "longest_running", "keep_original", "keep_replacement"]);
}
