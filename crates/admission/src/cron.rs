//! Stores cron expressions in a form that every server reads as Nomad does.
//!
//! A stored expression never changes its meaning. Instead, a submitted step gets an explicit range.

use floe_control::cron::dialect::bound_steps;
use floe_model::{Job, job::PeriodicConfig};

/// Rewrites the job's schedules.
pub(crate) fn normalize(job: &mut Job) {
    if let Some(PeriodicConfig { spec, specs, .. }) = &mut job.periodic {
        specs.iter_mut().chain([spec]).for_each(|text| *text = bound_steps(text));
    }
    for backup in job.task_groups.iter_mut().flat_map(|group| &mut group.backup) {
        backup.schedule = bound_steps(&backup.schedule);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(cron: &str) -> Job {
        Job { periodic: Some(PeriodicConfig { specs: vec![cron.to_owned()], ..PeriodicConfig::default() }), ..Job::default() }
    }

    #[test]
    fn a_step_gets_its_range_and_an_alias_stays() {
        for (stated, stored) in [("0 0 * * 1/2", "0 0 * * 1-6/2"), ("0 ? * * Monday", "0 ? * * Monday")] {
            let mut submitted = job(stated);
            normalize(&mut submitted);
            assert_eq!(submitted, job(stored));
        }
    }
}
