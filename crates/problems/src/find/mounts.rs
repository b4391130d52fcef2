//! Tasks whose backed-up volume is not where their image keeps its data.

use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_model::{Job, app::APPS_SINCE, phrase::Phrase, problem::Severity};
use floe_state::State;

pub(super) fn check(state: &State) -> Vec<Finding> {
    // A new problem would change the exit code of an older cluster's health scripts.
    let is_checked = |job: &Job| !state.predates(APPS_SINCE) || state.named_app(&job.namespace).is_some();
    let backed_up = state.jobs_that_write_volumes().filter(|job| job.task_groups.iter().any(|group| group.backup.is_some()));
    backed_up.filter(|job| is_checked(job)).filter_map(|job| check_job(state, job)).collect()
}

fn check_job(state: &State, job: &Job) -> Option<Finding> {
    let live = state.allocs_of_job(&job.key()).filter(|alloc| !alloc.is_terminal());
    let cause = live.filter(|alloc| job.group(&alloc.task_group).is_some_and(|group| group.backup.is_some())).find_map(|alloc| {
        let tasks = alloc.task_states.unpack();
        let mut messages = tasks.values().flat_map(|task| &task.events).map(|event| &event.driver_message);
        messages.find(|message| Phrase::VolumeBypassed.is_in(message)).cloned()
    })?;
    let summary = format!("Job {:?} may keep its data outside the volume that is backed up", job.id);
    let finding = Finding::new(Object::job(job), Kind::VolumeBypassed, Severity::Warning, &summary).cause(cause);
    Some(finding.next("Copy the data out of the running task. Then mount a volume at that path.", job_command("job status", job)))
}
