//! Builds rollbacks. They restore the code, and leave alone where the data is and how long its backups are kept.

use super::{
    AUTOMATIC,
    start::{entry, next_release, stop},
};
use floe_model::{
    Job, TaskGroup,
    app::{is_pin, mounts, pinned_node},
    backup_policy::BackupPolicy,
    container::compose::is_compose,
    data_volume::DataVolume,
    release::{Release, ReleaseAction, ReleaseJob, StepStatus, dependencies_first},
};
use floe_state::State;

/// The release that restores the jobs of `target`. It runs no batch job, and stops the jobs that the app has gained since.
pub fn rollback(state: &State, target: &Release) -> Release {
    let current = state.jobs_of_app(&target.namespace, &target.app).filter(|job| !job.stop && !job.runs_once());
    let mut jobs: Vec<_> = current.filter(|job| target.specs().all(|spec| spec.id != job.id)).map(|job| stop(&job.id)).collect();
    let is_own = |spec: &&Job| state.job(&spec.key()).and_then(|stored| stored.app()).is_none_or(|app| app == target.app);
    for spec in dependencies_first(target.specs().filter(is_own).cloned().collect()) {
        jobs.push(match target.job(spec.id.as_str()).map(|old| old.action) {
            Some(ReleaseAction::Migrate) => entry(&spec, ReleaseAction::Migrate, StepStatus::Skipped),
            _ if spec.runs_once() => entry(&spec, ReleaseAction::Keep, StepStatus::Skipped),
            _ => entry(&with_present_data(state, target, spec), ReleaseAction::Run, StepStatus::Waiting),
        });
    }
    let restored = next_release(state, &target.namespace, &target.app, jobs);
    Release { restores: target.number, commit: target.commit.clone(), submission: target.submission.clone(), ..restored }
}

/// The rollback that follows `auto_revert` in a job of `failed`.
pub(super) fn automatic(state: &State, failed: &Release, target: &Release) -> Release {
    let mut undo = Release { person: AUTOMATIC.to_owned(), ..rollback(state, target) };
    // Another pipeline may deploy the jobs that the release has left alone.
    for job in &mut undo.jobs {
        if let Some(kept) = failed.job(job.id.as_str()).filter(|own| own.action == ReleaseAction::Keep) {
            job.clone_from(kept);
        }
    }
    for (id, volume) in crate::apps::jobs_with_newer_data(state, &undo) {
        undo.jobs.retain(|job| job.id != id);
        if let Some(stored) = state.job(&undo.job_key(&id)).filter(|stored| !stored.stop) {
            let description = format!("not rolled back, because that would leave the data of volume {volume:?} behind");
            undo.jobs.push(ReleaseJob { description, ..entry(stored, ReleaseAction::Keep, StepStatus::Skipped) });
        }
    }
    super::keep_secrets(state, &mut undo);
    undo
}

fn with_present_data(state: &State, target: &Release, mut spec: Job) -> Job {
    let members = || state.jobs_of_app(&target.namespace, &target.app);
    if pinned_node(&spec).is_some() {
        // The services of a Compose project share their node.
        let is_project = spec.task_groups.iter().any(is_compose);
        let data: Vec<_> = if is_project { target.specs().flat_map(mounts).collect() } else { mounts(&spec) };
        let claims =
            members().flat_map(|job| state.claims_of_job(&job.key())).filter(|claim| data.iter().any(|mount| mount.matches(claim)));
        let of_data = claims.max_by_key(|claim| claim.modify_index).and_then(|claim| state.node(&state.claimed_volume(claim).node_id));
        let running = members().filter(|job| is_project && !job.stop).flat_map(|job| state.current_allocs(job));
        let of_project = running.max_by_key(|alloc| alloc.create_index).and_then(|alloc| state.node(&alloc.node_id));
        let named =
            |job: &Job| state.nodes().find(|node| pinned_node(job) == Some(&node.name) && !state.is_agent_revoked(node.id.as_str()));
        let replacement = state.job(&spec.key()).filter(|_| named(&spec).is_none()).and_then(|present| named(present));
        if let Some(node) = of_data.or(of_project).or(replacement).filter(|node| pinned_node(&spec) != Some(&node.name)) {
            spec.constraints.iter_mut().filter(|constraint| is_pin(constraint)).for_each(|pin| pin.r_target.clone_from(&node.name));
            spec.node_pool.clone_from(&node.node_pool);
        }
    }
    for group in &mut spec.task_groups {
        for job in members().filter(|job| !job.stop || job.id == spec.id) {
            for present in &job.task_groups {
                keep_retention(group, present, job.id == spec.id && present.name == group.name);
            }
        }
    }
    spec
}

/// Keeps what the `backup` block of `present` retains of the group's volumes. Only the same group also passes on a block that was added.
fn keep_retention(group: &mut TaskGroup, present: &TaskGroup, is_same_group: bool) {
    let Some(block) = &present.backup else { return };
    let own = DataVolume::with_csi(group, "");
    if !block.covered(present, "").iter().any(|volume| own.contains(volume)) {
        return;
    }
    let Some(old) = &mut group.backup else {
        if is_same_group {
            group.backup = Some(block.clone());
        }
        return;
    };
    *old = BackupPolicy {
        keep: if block.keep_within() > old.keep_within() { &block.keep } else { &old.keep }.clone(),
        keep_last: old.keep_last.max(block.keep_last),
        keep_hourly: old.keep_hourly.max(block.keep_hourly),
        keep_daily: old.keep_daily.max(block.keep_daily),
        keep_weekly: old.keep_weekly.max(block.keep_weekly),
        keep_monthly: old.keep_monthly.max(block.keep_monthly),
        keep_yearly: old.keep_yearly.max(block.keep_yearly),
        ..old.clone()
    };
}
