//! Job validation. Checks a canonical job and reports all problems at once.
//!
//! Each problem gives its location in job file terms, and how to fix it. Whether floe supports a field is decided by `support`, and whether
//! a node can run the job by the scheduler.
//! Consul Connect blocks that `support` rejects, such as gateways, have no validation rules.

mod artifact;
mod backup;
mod compose;
mod credentials;
mod csi;
mod exposure;
mod failover;
mod group;
mod job;
mod multiregion;
mod network;
mod order;
mod policy;
mod resources;
mod rollout;
mod service;
mod task;
mod template;
mod volume;

use floe_model::{
    Job,
    group::{Affinity, Constraint},
    report::Report,
    validate::*,
};

/// Warnings about settings that are allowed but probably unintended, one line each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(pub Vec<String>);

/// All problems of a job, one line each; at most 100 and a count of the rest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the job is not valid:\n* {}", .0.join("\n* "))]
pub struct ValidationErrors(pub Vec<String>);

/// Checks a canonical job (see `canonical`) against all rules.
///
/// # Errors
/// Every problem that was found, in the order of the job file.
pub fn validate(job: &Job) -> Result<Warnings, ValidationErrors> {
    let mut report = Report::default();
    let (size, patterns) = (encoded_size(job), count_patterns(job));
    // Skip all other checks if one of these limits is exceeded, so that rejecting any job stays cheap.
    if size > MAX_JOB_BYTES {
        report.error(format_args!(
            "the job must be at most {MAX_JOB_BYTES} bytes of JSON (it is {size}); move large texts into files that tasks fetch"
        ));
    } else if patterns > MAX_PATTERNS {
        report.error(format_args!(
            "at most {MAX_PATTERNS} regular expressions are allowed in constraints and affinities (there are {patterns}); use set_contains_any"
        ));
    } else {
        job::job(&mut report, job);
    }
    let warnings = Warnings(report.take_warnings());
    let problems = report.into_lines();
    if problems.is_empty() { Ok(warnings) } else { Err(ValidationErrors(problems)) }
}

/// Counts the regular expressions in the constraints and affinities of the job, its groups, their tasks and their devices.
fn count_patterns(job: &Job) -> usize {
    let count_in = |constraints: &[Constraint], affinities: &[Affinity]| {
        let operators = constraints.iter().map(|c| &c.operand).chain(affinities.iter().map(|a| &a.operand));
        operators.filter(|o| *o == constraint::REGEXP).count()
    };
    let groups = job.task_groups.iter();
    let tasks = groups.clone().flat_map(|g| &g.tasks);
    let devices = tasks.clone().filter_map(|t| t.resources.as_ref()).flat_map(|r| &r.devices);
    count_in(&job.constraints, &job.affinities)
        + groups.map(|g| count_in(&g.constraints, &g.affinities)).sum::<usize>()
        + tasks.map(|t| count_in(&t.constraints, &t.affinities)).sum::<usize>()
        + devices.map(|d| count_in(&d.constraints, &d.affinities)).sum::<usize>()
}

/// The size of the job's JSON, in bytes. Encoding cannot fail: all keys are strings and all numbers finite.
fn encoded_size(job: &Job) -> usize {
    struct ByteCounter(usize);
    impl std::io::Write for ByteCounter {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut count = ByteCounter(0);
    match serde_json::to_writer(&mut count, job) {
        Ok(()) => count.0,
        Err(_) => usize::MAX,
    }
}
