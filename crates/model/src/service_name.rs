//! The name of an unnamed group service: `JOB-GROUP`, or `JOB-GROUP-group` up to cluster version 12. Each resolves to the other.

use crate::Job;

const LEGACY_SUFFIX: &str = "-group";
const NOMAD_NAMES_SINCE: u32 = 13;

/// The other names under which instances of `name` may be registered.
pub fn aliases(name: &str) -> impl Iterator<Item = String> {
    [Some(format!("{name}{LEGACY_SUFFIX}")), name.strip_suffix(LEGACY_SUFFIX).map(str::to_owned)].into_iter().flatten()
}

/// Whether `name` is either default name of the group's services.
pub fn is_default(name: &str, job: &str, group: &str) -> bool {
    matches!(name.strip_prefix(&format!("{job}-{group}")), Some("" | LEGACY_SUFFIX))
}

/// Whether a group service of the job has no name.
pub fn relies_on_default(job: &Job) -> bool {
    job.task_groups.iter().flat_map(|group| &group.services).any(|service| service.name.is_empty())
}

/// Gives unnamed services the legacy name if the stored job has it, so that an unchanged file changes nothing, and while older servers remain.
pub fn keep_legacy(job: &mut Job, stored: Option<&Job>, cluster_version: u32) {
    for group in &mut job.task_groups {
        let had_it = stored.is_some_and(|stored| {
            let legacy = format!("{}-{}{LEGACY_SUFFIX}", stored.name, group.name);
            stored.group(&group.name).is_some_and(|group| group.services.iter().any(|service| service.name == legacy))
        });
        if had_it || (1..NOMAD_NAMES_SINCE).contains(&cluster_version) {
            group.services.iter_mut().filter(|service| service.name.is_empty()).for_each(|service| "${BASE}".clone_into(&mut service.name));
        }
    }
}
