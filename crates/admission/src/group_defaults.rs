//! Decides which groups get the task defaults of Nomad and Docker: new ones do, and a registered group keeps the defaults that it has.

use floe_model::{Job, group::NOMAD_DEFAULTS_SINCE};

/// Sets `nomad_defaults` in every group, whatever the submitter sent.
pub(crate) fn mark(job: &mut Job, stored: Option<&Job>, cluster_version: u32) -> Vec<String> {
    // Version 0 is a new cluster before its first command.
    let is_upgraded = !(1..NOMAD_DEFAULTS_SINCE).contains(&cluster_version);
    for group in &mut job.task_groups {
        group.nomad_defaults = stored.and_then(|job| job.group(&group.name)).map_or(is_upgraded, |old| old.nomad_defaults);
    }
    Vec::new()
}

/// Validation has no cluster, so it checks a job as a new one.
pub(crate) fn assume_new(job: &mut Job) -> Vec<String> {
    mark(job, None, NOMAD_DEFAULTS_SINCE)
}

/// Undoes [`assume_new`].
pub(crate) fn clear(job: &mut Job) -> Vec<String> {
    job.task_groups.iter_mut().for_each(|group| group.nomad_defaults = false);
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::TaskGroup;
    use floe_state::{Command, command::RegisterJob};

    fn submit(names: &[&str], stored: Option<&Job>, version: u32) -> Job {
        let group = |name: &&str| TaskGroup { name: (*name).to_owned(), nomad_defaults: true, ..TaskGroup::default() };
        let mut job = Job { task_groups: names.iter().map(group).collect(), ..Job::default() };
        mark(&mut job, stored, version);
        job
    }

    #[test]
    fn nomad_defaults_wait_for_version_14() {
        let since = |version| {
            let job = Box::new(submit(&["g"], None, version));
            Command::RegisterJob(RegisterJob { job, submission: None, enforce_index: None, eval_priority: None }).since()
        };
        assert_eq!([13, 14, 0].map(since), [1, 14, 14]);
    }

    #[test]
    fn a_registered_group_keeps_its_defaults() {
        let job = submit(&["old", "new"], Some(&submit(&["old"], None, 13)), 14);
        assert_eq!(job.task_groups.iter().map(|group| group.nomad_defaults).collect::<Vec<_>>(), [false, true]);
    }
}
