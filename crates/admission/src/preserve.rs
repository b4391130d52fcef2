//! Copies counts or resources from the stored job into a submitted one, if the submitter requests it. Runs before admission.

use crate::request::key_of;
use floe_model::Job;
use floe_state::State;

/// Keeps the group counts of the stored job, within each group's scaling bounds.
pub fn preserve_counts(job: &mut Job, view: &State) {
    let Some(stored) = view.job(&key_of(job)) else { return };
    for group in &mut job.task_groups {
        let Some(old) = stored.group(&group.name) else { continue };
        // Without an explicit minimum, the count in the submitted job is the minimum.
        if let Some(scaling) = &mut group.scaling {
            scaling.min = scaling.min.or(group.count).or(Some(1));
        }
        let (min, max) = group.scaling_bounds();
        group.count = Some(i64::from(old.count()).clamp(min, max.max(min)));
    }
}

/// Gives each task the resources that it has in the stored job.
pub fn preserve_resources(job: &mut Job, view: &State) {
    let Some(stored) = view.job(&key_of(job)) else { return };
    for group in &mut job.task_groups {
        for task in &mut group.tasks {
            if let Some(old) = stored.group(&group.name).and_then(|old| old.tasks.iter().find(|old| old.name == task.name)) {
                task.resources.clone_from(&old.resources);
            }
        }
    }
}
