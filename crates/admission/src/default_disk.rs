//! Decides whether a group's default disk size is a limit or only a reservation, by comparing the submitted job with the stored one.

use floe_model::{Job, Task, TaskGroup, group::DEFAULT_EPHEMERAL_DISK_MB};

/// Restores `size_is_default`, which Nomad's client libraries drop. A job that was read from the API follows the stored one. In any other
/// job whose defaults are filled in, the default size counts as unstated. Must run before canonicalization, which clears
/// `job_modify_index`, and clears the flag of any other size.
pub(crate) fn restore(job: &mut Job, stored: Option<&Job>) {
    let stored = stored.filter(|_| job.job_modify_index != 0);
    for group in &mut job.task_groups {
        let is_default = stored.and_then(|job| job.group(&group.name)).map_or_else(|| is_prefilled(group), |old| !old.has_disk_limit());
        group.ephemeral_disk.iter_mut().for_each(|disk| disk.size_is_default |= is_default);
    }
}

/// Whether a program filled in the group's defaults. A job file sets `cpu` or `cores`, not both.
fn is_prefilled(group: &TaskGroup) -> bool {
    let sets_both = |task: &Task| task.resources.as_ref().is_some_and(|resources| resources.cpu.is_some() && resources.cores.is_some());
    group.ephemeral_disk.as_ref().is_some_and(|disk| disk.sticky.is_some() && disk.migrate.is_some()) && group.tasks.iter().all(sets_both)
}

/// Unsets a redundant field of a canonical group that states the default size, so that [`restore`] leaves its limit alone.
pub(crate) fn keep_stated(group: &mut TaskGroup) {
    if let Some(disk) =
        group.ephemeral_disk.as_mut().filter(|disk| !disk.size_is_default && disk.size_mb == Some(DEFAULT_EPHEMERAL_DISK_MB))
    {
        if disk.migrate == Some(true) {
            disk.sticky = None;
        } else {
            disk.migrate = None;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    use serde_json::{Value, json};

    fn job(disk: &Value) -> Job {
        let task = json!({"Name": "t", "Driver": "exec", "Config": {"command": "/bin/true"}});
        let job = json!({"ID": "db", "TaskGroups": [{"Name": "g", "EphemeralDisk": disk, "Tasks": [task]}]});
        floe_model::wire::from_value(job).unwrap().value
    }

    fn submit(mut job: Job, stored: Option<&Job>) -> Job {
        restore(&mut job, stored);
        crate::validate(&mut job, &[]).unwrap();
        job
    }

    fn has_limit(job: Job) -> bool {
        job.task_groups[0].has_disk_limit()
    }

    #[test]
    fn only_an_explicit_size_is_a_limit() {
        let disks = [json!(null), json!({"Sticky": true}), json!({"SizeMB": 300}), json!({"SizeMB": 500, "SizeIsDefault": true})];
        assert_eq!(disks.map(|disk| has_limit(submit(job(&disk), None))), [false, false, true, true]);
    }

    #[test]
    fn a_filled_in_size_is_no_limit_but_a_stored_limit_stays() {
        let mut filled = job(&json!(null));
        floe_model::canonical::canonicalize(&mut filled);
        assert!(!has_limit(submit(filled, None)));
        let stored = submit(job(&json!({"SizeMB": 300})), None);
        assert!(has_limit(submit(Job { job_modify_index: 7, priority: Some(60), ..stored.clone() }, Some(&stored))));
    }

    #[test]
    fn dropping_the_default_flag_sets_no_limit() {
        let stored = submit(job(&json!(null)), None);
        let explicit = job(&json!({"SizeMB": 300}));
        assert!(!has_limit(submit(Job { job_modify_index: 7, ..explicit.clone() }, Some(&stored))));
        assert!(has_limit(submit(explicit, Some(&stored))));
    }
}
