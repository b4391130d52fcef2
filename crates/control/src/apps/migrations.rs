//! Which migrations a volume's data has. A backup lists their digests, so a restore tells which are due again.

use floe_model::{
    Job, JobId, JobKey, JobType, Namespace, Timestamp,
    app::{Mount, is_pin, mounts, pinned_node},
    change::clear_server_fields,
    release::{Release, ReleaseJob, StepStatus},
    volume_operation::{DataOperation, VolumeKey, VolumeRef},
};
use floe_state::{State, digest::Digest};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies what a migration does, wherever and with whatever limits it runs.
fn digest(migration: &Job) -> String {
    let mut work = crate::releases::without_limits(migration);
    clear_server_fields(&mut work);
    work.constraints.retain(|constraint| !is_pin(constraint));
    format!("{:.16}", Digest::of(&work).to_string())
}

/// The volumes that a migration may change: its own, and those of the jobs that it depends on. Without any dependency, all of its app's.
pub fn volumes(state: &State, app: &str, migration: &Job) -> BTreeSet<VolumeKey> {
    let mut ids = BTreeSet::from([migration.id.clone()]);
    let mut pending = vec![migration];
    while let Some(job) = pending.pop() {
        let direct = job.job_dependencies().filter(|dependency| ids.insert(JobId::new(&dependency.job)));
        pending.extend(direct.filter_map(|dependency| state.sibling_job(migration, &dependency.job)));
    }
    if ids.len() == 1 {
        ids.extend(state.jobs_of_app(&migration.namespace, app).map(|job| job.id.clone()));
    }
    let mut found = BTreeSet::new();
    for key in ids.into_iter().map(|id| JobKey::new(migration.namespace.clone(), id)) {
        let Some(job) = state.job(&key) else { continue };
        // A job keeps its claim on a volume that it has left.
        let claims = state.claims_of_job(&key).filter(|claim| {
            let mut groups = job.task_groups.iter();
            groups.any(|group| floe_model::data_volume::DataVolume::of_group(group, &claim.alloc_name).iter().any(|own| own.matches(claim)))
        });
        found.extend(claims.map(|claim| state.claimed_volume(claim).key()));
        found.extend(saved_csi_volumes(job));
    }
    found
}

/// A CSI volume has no volume claim. Only one with a `backup` block has dumps that a migration must not overlap.
fn saved_csi_volumes(job: &Job) -> Vec<VolumeKey> {
    let instances =
        job.task_groups.iter().filter(|group| group.has_csi_volumes()).flat_map(|group| (0..group.count()).map(move |n| (group, n)));
    let covered =
        instances.flat_map(|(group, index)| group.backup.iter().flat_map(move |block| block.covered(group, &format!("[{index}]"))));
    covered.filter(|volume| volume.is_csi).map(|volume| VolumeKey::of_csi((job.namespace.clone(), volume.name))).collect()
}

/// Whether the volume was restored, after the migration's run at `index`, from a backup that lacks it.
fn lacks(state: &State, volume: &VolumeKey, migration: &Job, index: u64) -> bool {
    let restored = state.volume_status(volume).and_then(|status| status.restored.as_ref());
    restored.is_some_and(|data| data.index > index && !data.migrations.contains(&digest(migration)))
}

/// Whether moves or restores have brought all of a migration's data to the node that it names.
pub(crate) fn has_moved_data(state: &State, app: &str, migration: &Job) -> bool {
    let Some(node) = pinned_node(migration) else { return false };
    let mut all = volumes(state, app, migration);
    all.retain(|key| key.csi().is_none());
    !all.is_empty()
        && all.iter().all(|key| state.volume_status(key).is_some_and(|status| status.took_over && status.volume.node_name == node))
}

/// Whether a restore has undone a registered migration.
pub fn is_due_again(state: &State, migration: &Job) -> bool {
    let all = volumes(state, migration.app().unwrap_or_default(), migration);
    all.iter().any(|volume| lacks(state, volume, migration, migration.job_modify_index))
}

/// Whether one of `jobs` that the migration depends on has exchanged or lost a volume since the migration last ran.
pub(crate) fn has_new_volume(state: &State, app: &str, migration: &Job, jobs: &[Job]) -> bool {
    let is_done = |release: &Release| release.job(migration.id.as_str()).is_some_and(|own| own.is_migration() && own.status.is_done());
    let Some(release) = state.releases_of(&migration.namespace, app).find(|release| is_done(release)) else { return false };
    let has_more = |a: &[Mount], b: &[Mount]| a.iter().any(|own| !own.has_files && !b.iter().any(|other| other.has_volume_of(own)));
    let has_exchanged = |job: &Job| {
        let old = release.specs().find(|spec| spec.id == job.id).map(mounts).unwrap_or_default();
        let new = mounts(job);
        let has_claims = job.job_type == JobType::Service && job.task_groups.iter().all(|group| group.count() > 0);
        let mut kept = new.iter().filter(|mount| old.iter().any(|own| own.has_volume_of(mount)));
        (has_more(&old, &new) && has_more(&new, &old)) || (has_claims && kept.any(|mount| is_deleted_since(state, mount, release)))
    };
    let mut needed = jobs.iter().filter(|job| migration.job_dependencies().any(|dependency| dependency.job == job.id.as_str()));
    needed.any(has_exchanged)
}

/// Deleting a named volume removes its claims. A restore gives it one without a job.
fn is_deleted_since(state: &State, mount: &Mount, release: &Release) -> bool {
    let mut claims = state.volume_claims().filter(|claim| claim.namespace == release.namespace && mount.matches(claim));
    mount.is_named && !mount.has_files && claims.all(|claim| claim.create_index > release.modify_index && !claim.job_id.is_empty())
}

/// The latest successful version of a migration.
struct Applied<'s> {
    /// The latest release that has it.
    release: &'s Release,
    /// The migration.
    job: &'s Job,
    /// When it last ran; 0 if that release is no longer listed.
    index: u64,
}

/// The migrations that have run on a volume.
fn applied<'s>(state: &'s State, volume: &VolumeRef) -> Vec<Applied<'s>> {
    let mut found = BTreeMap::<&JobId, Applied<'s>>::new();
    let mut runs = BTreeMap::new();
    for release in state.releases().filter(|release| release.namespace == volume.namespace && release.restores == 0) {
        for own in release.jobs.iter().filter(|job| job.is_migration() && job.status.is_done()) {
            let index = runs.entry(&own.id).or_insert(0);
            *index = own.submit_index.max(*index);
            found.extend(own.spec.as_ref().map(|job| (&own.id, Applied { release, job, index: *index })));
        }
    }
    found.into_values().filter(|done| volumes(state, &done.release.app, done.job).contains(&volume.key())).collect()
}

/// The digests that a backup of the volume lists.
pub fn of_backup(state: &State, volume: &VolumeRef) -> Vec<String> {
    let present = applied(state, volume).into_iter().filter(|done| !lacks(state, &volume.key(), done.job, done.index));
    present.map(|done| digest(done.job)).collect()
}

/// Names the migrations that a restore undoes, or may undo.
pub fn restore_warnings(state: &State, restore: &DataOperation) -> Vec<String> {
    if !restore.stops_users() {
        return Vec::new();
    }
    let warn = |Applied { release, job, .. }: Applied<'_>| {
        let name = format!("the migration {:?} of app {:?}", job.id, release.app);
        match &restore.migrations {
            Some(present) if present.contains(&digest(job)) => None,
            Some(_) => Some(format!("the backup lacks {name}, so the next deploy runs it again")),
            None => Some(format!("the backup does not say whether it has {name}; if it is older, run floe deploy -migrate")),
        }
    };
    applied(state, &restore.volume).into_iter().filter_map(warn).collect()
}

/// Whether a migration is changing the volume.
pub fn is_migrating(state: &State, volume: &VolumeRef) -> bool {
    state.releases().filter(|release| release.is_running() && release.namespace == volume.namespace).any(|release| {
        let running = release.jobs.iter().filter(|job| job.is_migration() && job.status == StepStatus::Running);
        running.filter_map(|job| job.spec.as_ref()).any(|job| volumes(state, &release.app, job).contains(&volume.key()))
    })
}

/// The release whose data a backup of the job's volumes has now, as `APP/NUMBER`.
pub fn release_of(state: &State, namespace: &Namespace, job: &JobId) -> Option<String> {
    let app = state.job(&JobKey::new(namespace.clone(), job.clone()))?.app()?;
    let has_migrated = |job: &ReleaseJob| !job.is_migration() || job.status.is_done();
    let release = state.releases_of(namespace, app).find(|release| release.jobs.iter().all(has_migrated))?;
    Some(format!("{app}/{}", release.number))
}

/// When a release that ran a migration last ended.
pub fn last_end(state: &State) -> Timestamp {
    let has_run = |job: &ReleaseJob| job.is_migration() && job.status == StepStatus::Complete;
    let ended = state.releases().filter(|release| !release.is_running() && release.jobs.iter().any(has_run));
    ended.map(|release| release.end_time).max().unwrap_or(Timestamp::NEVER)
}
