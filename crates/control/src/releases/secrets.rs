//! The secrets of a Compose project in a rollback. They are part of its jobs, so the jobs of an earlier release have a password that the
//! database no longer accepts, or one that has leaked.

use floe_model::{
    Job, Task,
    container::compose_secrets::{change_version, versions},
    release::{Release, ReleaseJob},
};
use floe_state::State;
use std::collections::BTreeMap;

/// The values that the registered version of a task reads.
fn present(state: &State, job: &Job, group: &str, task: &Task) -> BTreeMap<String, u32> {
    state.job(&job.key()).and_then(|stored| stored.group(group)?.task(&task.name)).map(versions).unwrap_or_default()
}

fn is_submitted(job: &ReleaseJob) -> bool {
    !job.status.is_done()
}

/// Makes the rollback's jobs read the present value of each secret that they still have.
pub fn keep_secrets(state: &State, rollback: &mut Release) {
    for spec in rollback.jobs.iter_mut().filter(|job| is_submitted(job)).filter_map(|job| job.spec.as_mut()) {
        let restored = spec.clone();
        for group in &mut spec.task_groups {
            for task in &mut group.tasks {
                let present = present(state, &restored, &group.name, task);
                for (name, from) in versions(task) {
                    present.get(&name).into_iter().for_each(|to| change_version(task, &name, from, *to));
                }
            }
        }
    }
}

/// Warnings that name each secret which the rollback changes.
pub fn changed_secrets(state: &State, rollback: &Release) -> Vec<String> {
    let mut warnings = Vec::new();
    for spec in rollback.jobs.iter().filter(|job| is_submitted(job)).filter_map(|job| job.spec.as_ref()) {
        for (group, task) in spec.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task))) {
            let (restored, present, number) = (versions(task), present(state, spec, &group.name, task), rollback.restores);
            let mut warn = |name: &str, effect: &str| warnings.push(format!("{}: the secret {name} {effect}", task.name));
            for (name, version) in &restored {
                match present.get(name) {
                    Some(own) if own == version => {}
                    Some(_) => warn(name, &format!("returns to its value of release {number}")),
                    None => warn(name, &format!("has no present value, and gets that of release {number}")),
                }
            }
            for name in present.keys().filter(|name| !restored.contains_key(*name)) {
                warn(name, &format!("is taken away, because release {number} does not have it"));
            }
        }
    }
    warnings
}
