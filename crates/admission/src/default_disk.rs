//! Decides whether a group's default disk size is a limit or only a reservation, by comparing the submitted job with the stored one.

use floe_model::{
    Job, Task, TaskGroup,
    change::spec_changed,
    group::{DEFAULT_DISK_SINCE, DEFAULT_EPHEMERAL_DISK_MB},
};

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

/// Turns default disk sizes into limits, and returns a warning, in two cases: while older servers remain, and when the job otherwise equals
/// the stored one. The second case avoids a new job version: declared jobs are resubmitted after every upgrade, and a new version would
/// rerun a finished batch job. The job must be canonical.
pub(crate) fn keep_limits(job: &mut Job, stored: Option<&Job>, cluster_version: u32) -> Option<String> {
    let group = job.task_groups.iter().find(|group| !group.has_disk_limit())?;
    let (name, size_mb) = (group.name.clone(), group.disk_mb());
    // Version 0 is a new cluster before its first command.
    let until = if (1..DEFAULT_DISK_SINCE).contains(&cluster_version) {
        "all servers are upgraded and the job changes"
    } else if stored.is_some_and(|stored| differs_only_in_limits(job, stored)) {
        "something else in the job changes"
    } else {
        return None;
    };
    defaults_to_limits(job);
    Some(format!("group {name:?} keeps its disk limit of {size_mb} MiB until {until}; set ephemeral_disk.size to choose a limit"))
}

fn defaults_to_limits(job: &mut Job) {
    job.task_groups.iter_mut().flat_map(|group| &mut group.ephemeral_disk).for_each(|disk| disk.size_is_default = false);
}

fn differs_only_in_limits(job: &Job, stored: &Job) -> bool {
    let mut job = job.clone();
    defaults_to_limits(&mut job);
    for (group, old) in job.task_groups.iter_mut().zip(&stored.task_groups).filter(|(group, _)| group.is_scaled()) {
        group.count = old.count;
    }
    !spec_changed(stored, &job)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use floe_state::{Command, command::RegisterJob};
    use serde_json::{Value, json};

    fn job(disk: &Value) -> Job {
        let task = json!({"Name": "t", "Driver": "exec", "Config": {"command": "/bin/true"}});
        let job = json!({"ID": "db", "TaskGroups": [{"Name": "g", "EphemeralDisk": disk, "Tasks": [task]}]});
        floe_model::wire::from_value(job).unwrap().value
    }

    /// Returns the admitted job, and whether there was a warning.
    fn submit(mut job: Job, stored: Option<&Job>, version: u32) -> (Job, bool) {
        restore(&mut job, stored);
        crate::validate(&mut job, &[]).unwrap();
        let warned = keep_limits(&mut job, stored, version).is_some();
        (job, warned)
    }

    fn has_limit((job, _): (Job, bool)) -> bool {
        job.task_groups[0].has_disk_limit()
    }

    #[test]
    fn only_an_explicit_size_is_a_limit() {
        let disks = [json!(null), json!({"Sticky": true}), json!({"SizeMB": 300}), json!({"SizeMB": 500, "SizeIsDefault": true})];
        assert_eq!(disks.map(|disk| has_limit(submit(job(&disk), None, 14))), [false, false, true, true]);
    }

    #[test]
    fn a_filled_in_size_is_no_limit_but_a_stored_limit_stays() {
        let mut filled = job(&json!(null));
        floe_model::canonical::canonicalize(&mut filled);
        assert!(!has_limit(submit(filled, None, 14)));
        let (stored, _) = submit(job(&json!({"SizeMB": 300})), None, 14);
        assert!(has_limit(submit(Job { job_modify_index: 7, priority: Some(60), ..stored.clone() }, Some(&stored), 14)));
    }

    #[test]
    fn default_disks_wait_for_version_14() {
        let since = |version| {
            let (job, warned) = submit(job(&json!(null)), None, version);
            let request = RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None };
            (Command::RegisterJob(request).since(), warned)
        };
        assert_eq!([13, 14].map(since), [(1, true), (14, false)]);
    }

    #[test]
    fn an_older_job_keeps_its_version_until_it_changes() {
        let (old, _) = submit(job(&json!(null)), None, 13);
        assert_eq!(submit(job(&json!(null)), Some(&old), 14), (old.clone(), true));
        let (new, warned) = submit(Job { priority: Some(60), ..job(&json!(null)) }, Some(&old), 14);
        assert!(!warned && !new.task_groups[0].has_disk_limit());
        assert_eq!(floe_model::change::needs_replacement(&old, &new, "g"), None);
    }

    #[test]
    fn dropping_the_default_flag_sets_no_limit() {
        let (stored, _) = submit(job(&json!(null)), None, 14);
        let explicit = job(&json!({"SizeMB": 300}));
        assert!(!has_limit(submit(Job { job_modify_index: 7, ..explicit.clone() }, Some(&stored), 14)));
        assert!(has_limit(submit(explicit, Some(&stored), 14)));
    }
}
