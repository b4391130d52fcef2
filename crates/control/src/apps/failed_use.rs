//! Decides whether a release may leave a mount without asking, because only failed releases have had it.

use floe_model::{
    Job, JobKey,
    app::{Mount, mounts},
    release::{Release, ReleaseStatus, StepStatus},
};
use floe_state::{State, apps::App};

/// What a release does with the volume of a mount that it ends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Departure {
    /// The job mounts it at another path.
    Moved,
    /// The job runs without it.
    Unmounted,
    /// Another volume takes its place.
    Replaced,
}

/// Whether a release with the mounts `after` only takes back what failed releases did when they added `old`.
///
/// The case: a new image brings a `VOLUME` of its own, and does not start. The volume counts as written, but refusing to leave it would
/// keep the app down, and `-leave` reads like giving up the data.
///
/// A release can also fail in one job while its database comes up on a new volume, as after `deploy -upgrade`. That volume may have the
/// only copy of the later writes, so an older one takes its place only on request.
pub(super) fn is_undoing_failure(state: &State, app: &App, old: &Mount, departure: Departure, after: &[Mount]) -> bool {
    // A volume that only moves back is not left, so its use at the earlier path does not count.
    let is_it = |mount: &Mount| if departure == Departure::Moved { mount.is_same(old) } else { mount.has_volume_of(old) };
    let has_it = |job: &Job| mounts(job).iter().any(is_it);
    let releases: Vec<&Release> = state.releases_of(&app.namespace, &app.name).map(|release| &**release).collect();
    let successful = || releases.iter().filter(|release| release.status == ReleaseStatus::Successful && !release.is_removal());

    if successful().next().is_none() && departure == Departure::Unmounted && app.data.iter().all(|used| used.first_release != 0) {
        return releases.iter().any(|release| release.number == 1)
            && is_refused_writer(state, &JobKey::new(app.namespace.clone(), old.job.clone()))
            && after.iter().any(|new| new.has_volume_of(old) && new.path == old.path);
    }
    let Some(last_good) = successful().next().filter(|release| !release.is_expired) else { return false };
    let is_return = last_good.specs().flat_map(mounts).all(|good| after.iter().any(|new| new.is_same(&good)));

    // A mount that `job run` has added is recorded with the release before it, and one from before all releases with 0.
    let first = app.data.iter().filter(|used| is_it(&used.mount)).map(|used| used.first_release).min().unwrap_or(0);
    let came_with_failure = releases.iter().any(|release| release.number == first && release.status != ReleaseStatus::Successful);
    // The jobs of an expired release are unknown.
    let has_succeeded = successful().any(|release| release.specs().any(has_it) || (release.is_expired && release.number > first));

    is_return && came_with_failure && !has_succeeded && !(departure == Departure::Replaced && has_served(state, app, &releases, old))
}

/// Whether the job was refused as a database's second writer before it came up, as a worker is that has the server's image.
fn is_refused_writer(state: &State, key: &JobKey) -> bool {
    state.job(key).is_some_and(|job| floe_scheduler::volumes::late_refusal(state, job, 0).is_some())
        && !state.allocs_of_job(key).any(|alloc| alloc.is_healthy())
}

/// Whether a job has come up on the volume, in a release or after its failure.
fn has_served(state: &State, app: &App, releases: &[&Release], old: &Mount) -> bool {
    let has_volume = |job: &Job| mounts(job).iter().any(|mount| mount.has_volume_of(old));
    let mut steps = releases.iter().flat_map(|release| &release.jobs);
    let key = JobKey::new(app.namespace.clone(), old.job.clone());
    steps.any(|step| step.status == StepStatus::Complete && step.spec.as_ref().is_some_and(has_volume))
        || state
            .allocs_of_job(&key)
            .any(|alloc| (alloc.is_healthy() || alloc.is_healthy_now()) && alloc.job.as_deref().is_some_and(has_volume))
}
