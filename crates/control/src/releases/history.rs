//! Which of an app's releases a rollback goes to, and which are kept.

use floe_model::{
    Namespace,
    release::{Release, ReleaseAction, ReleaseStatus},
};
use floe_state::{State, releases::ReleaseStep};

/// How many releases of an app are listed.
pub const KEPT_RECORDS: usize = 100;
/// The jobs of this many earlier releases are kept, and those of as many different good ones.
pub const KEPT_SPECS: usize = 5;

/// The successful releases that can be restored, newest first, without those that a rollback has undone or that stopped working.
fn good<'s>(state: &'s State, namespace: &Namespace, app: &str) -> Vec<&'s Release> {
    let (mut found, mut newest) = (Vec::<&Release>::new(), u64::MAX);
    let broken: Vec<_> =
        state.app_or_new(namespace, app).broken.iter().filter_map(|number| state.release(namespace, app, *number)).collect();
    for release in state.releases_of(namespace, app) {
        if release.number > newest {
            continue;
        }
        let is_repeated = || found.last().is_some_and(|later| later.restores == release.number || later.has_same_jobs(release));
        // A later success with the same jobs shows that the cause was not theirs.
        let has_broken = broken.iter().any(|bad| bad.number >= release.number && bad.has_same_jobs(release));
        if release.status == ReleaseStatus::Successful && !release.is_expired && !release.is_removal() && !has_broken && !is_repeated() {
            found.push(release);
        }
        if release.restores != 0 {
            newest = release.restores;
        }
    }
    found
}

/// The last good release: the one before the latest, if that succeeded and its jobs have not been changed since.
pub fn rollback_target<'s>(state: &'s State, namespace: &Namespace, app: &str) -> Option<&'s Release> {
    let latest = state.latest_release(namespace, app)?;
    let mut stored =
        latest.jobs.iter().filter(|job| job.action == ReleaseAction::Run).filter_map(|job| state.job(&latest.job_key(&job.id)));
    let has_drifted = stored.any(|job| {
        let is_changed = || latest.specs().any(|spec| spec.id == job.id && floe_model::change::spec_changed(spec, job));
        !job.runs_once() && job.release.as_ref().is_some_and(|mark| mark.number == 0) && is_changed()
    });
    good(state, namespace, app).into_iter().find(|release| has_drifted || release.number != latest.number)
}

/// The steps that trim an app's history when `new` is added.
pub(super) fn trim(state: &State, new: &Release) -> Vec<ReleaseStep> {
    let kept: Vec<u64> = good(state, &new.namespace, &new.app).iter().take(KEPT_SPECS).map(|release| release.number).collect();
    let old = state.releases_of(&new.namespace, &new.app).enumerate().skip(KEPT_SPECS);
    let steps =
        old.filter(|(_, release)| !kept.contains(&release.number) && release.number != new.restores).filter_map(|(age, release)| {
            let is_listed = age + 1 < KEPT_RECORDS;
            if is_listed {
                (!release.is_expired).then_some(ReleaseStep::Expire(release.number))
            } else {
                Some(ReleaseStep::Remove(release.number))
            }
        });
    steps.collect()
}
