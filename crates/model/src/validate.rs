//! Job validation. Checks a canonical job and reports all problems at once.
//!
//! Each problem gives its location in job file terms, and how to fix it. Whether floe supports a field is decided by `support`, and whether
//! a node can run the job by the scheduler.
//! Consul Connect blocks that `support` rejects, such as gateways, have no validation rules.

mod artifact;
mod backup;
mod bounds;
mod compose;
mod constraint;
mod credentials;
mod csi;
mod driver;
mod exposure;
pub use crate::deprecated::validate::*;
pub(crate) use driver::runs_images;
pub use driver::{BUILTIN_DRIVERS, port_number};
mod group;
mod job;
mod multiregion;
mod names;
mod network;
mod order;
mod policy;
mod resources;
mod rollout;
mod service;
mod task;
mod template;
mod volume;

pub use names::SIGNALS;
pub use volume::mount_path;

use crate::{
    Job,
    group::{Affinity, Constraint},
    report::Report,
};

/// Maximum length of a job ID or name, in bytes.
pub const MAX_JOB_ID_BYTES: usize = 256;
/// Maximum length of the name of a group, task, port, volume or the like, in bytes. Log file names are built from such names.
pub const MAX_NAME_BYTES: usize = 128;
/// Maximum size of a job as JSON, in bytes.
pub const MAX_JOB_BYTES: usize = 4 << 20;
/// Maximum number of groups per job.
pub const MAX_GROUPS: usize = 1_000;
/// Maximum number of tasks per group.
pub const MAX_TASKS: usize = 100;
/// Maximum length of any other list: constraints, services, templates, ports, tags, links, ...
pub const MAX_LIST: usize = 1_000;
/// Maximum total count of a job, over all its groups.
pub const MAX_JOB_COUNT: i64 = 50_000;
/// Maximum length of an argument or `KEY=value` environment entry, in bytes. The kernel allows 128 KiB including the final NUL.
pub const MAX_ARGUMENT_BYTES: usize = (128 << 10) - 1;
/// Maximum length of a UI description, in characters.
pub const MAX_UI_DESCRIPTION_CHARS: usize = 1_000;
/// Maximum resource amount in MHz or MiB (2 PiB of memory), so that sums over a job never overflow.
pub const MAX_AMOUNT: i64 = i32::MAX as i64;

/// Maximum number of regular expressions per job. Each is compiled for validation, and again for placement.
pub const MAX_PATTERNS: usize = 100;
/// Maximum size of a compiled regular expression, in bytes.
pub const MAX_PATTERN_BYTES: usize = 1 << 18;
/// Maximum number of `device` blocks per task.
pub const MAX_DEVICES: usize = 16;
/// Maximum `count` of a `device` block; more than any machine has.
pub const MAX_DEVICE_COUNT: u64 = 128;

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

/// Validates constraints outside a job, which may only refer to nodes. Returns the problems.
pub(crate) fn node_constraints(list: &[Constraint]) -> Vec<String> {
    let mut report = Report::default();
    constraint::constraints(&mut report, list);
    for c in list.iter().filter(|c| c.operand.starts_with("distinct_")) {
        report.push_line(format!("constraint {:?} only applies to task groups; remove it", c.operand));
    }
    report.into_lines()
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
