//! Stores cron expressions in a form that every server reads as Nomad does.
//!
//! A stored expression never changes its meaning. Instead, a submitted step gets an explicit range, which also marks the job as new.

use floe_control::cron::dialect::{ALIASES_SINCE, bound_steps, expand_aliases};
use floe_model::{Job, job::PeriodicConfig};

fn expressions(job: &Job) -> impl Iterator<Item = &String> {
    job.periodic.iter().flat_map(|periodic| periodic.specs.iter().chain([&periodic.spec]))
}

/// Whether the result of [`normalize`] depends on the stored job.
pub(crate) fn depends_on_stored(job: &Job) -> bool {
    expressions(job).any(|text| bound_steps(text) != *text)
}

/// Rewrites the job's schedules. An expression that the stored job already has keeps its meaning, with a warning.
pub(crate) fn normalize(job: &mut Job, stored: Option<&Job>, cluster_version: u32) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(PeriodicConfig { spec, specs, .. }) = &mut job.periodic {
        for text in specs.iter_mut().chain([spec]) {
            let bounded = bound_steps(text);
            if bounded != *text && stored.into_iter().flat_map(expressions).any(|old| *old == *text) {
                warnings.push(format!(
                    "cron {text:?} keeps its stored meaning, in which a weekday step can reach Sunday and a year step counts from 0; for \
                     Nomad's meaning, write {bounded:?}"
                ));
            } else {
                // Version 0 is a new cluster before its first command.
                *text = if (1..ALIASES_SINCE).contains(&cluster_version) { expand_aliases(&bounded) } else { bounded };
            }
        }
    }
    for backup in job.task_groups.iter_mut().flat_map(|group| &mut group.backup) {
        backup.schedule = bound_steps(&backup.schedule);
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(cron: &str) -> Job {
        Job { periodic: Some(PeriodicConfig { specs: vec![cron.to_owned()], ..PeriodicConfig::default() }), ..Job::default() }
    }

    /// Returns the admitted job and the number of warnings.
    fn submit(cron: &str, stored: Option<&str>, version: u32) -> (Job, usize) {
        let mut submitted = job(cron);
        let warnings = normalize(&mut submitted, stored.map(job).as_ref(), version);
        (submitted, warnings.len())
    }

    #[test]
    fn a_stored_step_keeps_its_meaning() {
        let (open, bounded) = ("0 0 * * 1/2", "0 0 * * 1-6/2");
        assert_eq!(submit(open, Some(open), 14), (job(open), 1));
        for stored in [None, Some(bounded), Some("0 1 * * 1/2")] {
            assert_eq!(submit(open, stored, 14), (job(bounded), 0));
        }
        assert_eq!([open, bounded].map(|cron| depends_on_stored(&job(cron))), [true, false]);
    }

    #[test]
    fn cron_aliases_are_stored_from_version_14() {
        assert_eq!(submit("0 ? * * Monday", None, 13), (job("0 * * * MON"), 0));
        assert_eq!(submit("0 ? * * Monday", None, 14), (job("0 ? * * Monday"), 0));
    }
}
