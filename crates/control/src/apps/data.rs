//! Finds the written data that a release would leave behind, while an empty or older volume takes its place.

use super::{
    Gravity, Intent, Objection, Permit,
    failed_use::{Departure, is_undoing_failure},
};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobId, JobKey, Namespace,
    app::{Mount, csi_mounts, mounts},
};
use floe_state::{State, apps::App};

pub(super) struct Loss {
    pub(super) mount: Mount,
    /// The job of the volume that takes its place.
    pub(super) successor: Option<JobId>,
    pub(super) objection: Objection,
    departure: Departure,
    /// Whether the objection gives way, as [`is_undoing_failure`] decides.
    pub(super) is_undoing_failure: bool,
}

impl Loss {
    /// What the user is told in place of the objection.
    pub(super) fn warning(&self) -> Option<String> {
        let Mount { volume, job, .. } = &self.mount;
        let text = format!("job {job:?} goes on without volume {volume:?}, which no successful release has used; it stays on its node");
        (self.departure != Departure::Moved).then_some(text)
    }
}

/// Whether the job has run on the volume, which has not been deleted since.
pub fn is_written(state: &State, namespace: &Namespace, mount: &Mount) -> bool {
    let key = JobKey::new(namespace.clone(), mount.job.clone());
    // System jobs and shared storage have no claims.
    let running = state.allocs_of_job(&key).filter(|alloc| alloc.client_status == AllocClientStatus::Running);
    state.claims_of_job(&key).any(|claim| mount.matches(claim))
        || running.filter_map(|alloc| alloc.job.as_deref()).flat_map(mounts).any(|own| own.is_same(mount))
}

/// Whether two mounts look as if they had one purpose.
fn are_alike(a: &Mount, b: &Mount) -> bool {
    a.path == b.path || (a.job != b.job && a.services.iter().any(|name| b.services.contains(name)))
}

/// What becomes of one mount.
enum Fate<'a> {
    /// It stays, or nothing takes its place yet.
    Unchanged,
    /// Its volume goes on in another mount.
    Continued,
    /// A volume that the app has not been using takes its place.
    Replaced(&'a Mount),
    /// It goes, and a volume of the same purpose stays.
    Outlived(&'a Mount),
    /// Its volume is mounted at another path.
    Moved(&'a Mount),
    /// Its job goes on without a volume there.
    Unmounted,
}

struct Comparison<'a> {
    intent: &'a Intent<'a>,
    /// The mounts of the jobs that run.
    live: Vec<Mount>,
    /// Those, and the earlier ones that the app has not left.
    before: Vec<Mount>,
    after: Vec<Mount>,
}

impl Comparison<'_> {
    /// The first rule that applies decides.
    fn fate(&self, old: &Mount) -> Fate<'_> {
        if self.after.iter().any(|new| new.is_same(old)) {
            return Fate::Unchanged;
        }
        if let Some(new) = self.exchanged_for(old) {
            return Fate::Replaced(new);
        }
        if self.goes_to_another_job(old) {
            return Fate::Continued;
        }
        if let Some(new) = self.alike_successor(old).or_else(|| self.unlike_successor(old)) {
            return Fate::Replaced(new);
        }
        if let Some(new) = self.at_another_path(old) {
            return Fate::Moved(new);
        }
        if self.is_dropped_by_its_service(old) {
            return Fate::Unmounted;
        }
        if self.stays_mounted(old) {
            return Fate::Continued;
        }
        self.alike_survivor(old).map_or(Fate::Unchanged, Fate::Outlived)
    }

    /// The mounts that no running job has.
    fn added(&self) -> impl Iterator<Item = &Mount> {
        self.after.iter().filter(|new| !self.live.iter().any(|own| own.is_same(new)))
    }

    /// The added mounts of volumes that the app is not using.
    fn gained(&self) -> impl Iterator<Item = &Mount> {
        self.added().filter(|new| !self.before.iter().any(|own| own.has_volume_of(new)))
    }

    /// Whether this very release ends the mount. A job that only left the file keeps running, and a deploy brings a project's files again.
    fn ends_now(&self, old: &Mount) -> bool {
        self.live.iter().any(|own| own.is_same(old)) && !self.intent.dropped.contains(&old.job) && !old.has_files
    }

    /// Some job still has the volume, so its data is not abandoned.
    fn stays_mounted(&self, old: &Mount) -> bool {
        self.after.iter().any(|new| new.has_volume_of(old))
    }

    /// The job has another volume at the same path, as after a change from `db15` to `db17`.
    fn exchanged_for(&self, old: &Mount) -> Option<&Mount> {
        self.added().find(|new| new.job == old.job && new.path == old.path)
    }

    /// A renamed job takes its volume along.
    fn goes_to_another_job(&self, old: &Mount) -> bool {
        self.added().any(|new| new.has_volume_of(old) && new.path == old.path)
    }

    /// The job and its volume are both renamed, and the path or the service name shows that they have the old purpose.
    fn alike_successor(&self, old: &Mount) -> Option<&Mount> {
        self.gained().find(|new| are_alike(old, new))
    }

    /// The path and the service have changed too. The app then leaves one volume and gains another in one release.
    fn unlike_successor(&self, old: &Mount) -> Option<&Mount> {
        let is_abandoned = self.ends_now(old) && !self.stays_mounted(old);
        self.gained().find(|new| is_abandoned && !new.has_files)
    }

    /// The volume is mounted elsewhere, while the program may go on writing to the old path.
    fn at_another_path(&self, old: &Mount) -> Option<&Mount> {
        self.added().find(|new| new.has_volume_of(old) && !old.has_files)
    }

    /// A service would write into its container from now on. A batch job, such as a migration, may just not need the volume any longer.
    fn is_dropped_by_its_service(&self, old: &Mount) -> bool {
        !old.has_files && self.intent.jobs.iter().any(|job| job.id == old.job && !job.job_type.is_batch())
    }

    /// The successor was started empty in an earlier release, and this one stops the job that has the data.
    fn alike_survivor(&self, old: &Mount) -> Option<&Mount> {
        self.after.iter().find(|new| self.ends_now(old) && are_alike(old, new))
    }
}

impl<'a> Comparison<'a> {
    /// Compares the mounts that `of` finds in jobs. `before` are those that the app has not left.
    fn new(state: &State, app: &App, intent: &'a Intent<'a>, of: fn(&Job) -> Vec<Mount>, before: Vec<Mount>) -> Self {
        let live: Vec<_> = state.members(app).into_iter().filter(|job| !job.stop).flat_map(of).collect();
        let is_untouched =
            |id: &JobId| !intent.stopped.contains(id) && !intent.dropped.contains(id) && intent.jobs.iter().all(|job| job.id != *id);
        let untouched = live.iter().filter(|mount| is_untouched(&mount.job)).cloned();
        let after = untouched.chain(intent.jobs.iter().flat_map(|job| of(job))).collect();
        Self { intent, live, before, after }
    }

    /// What the release loses with `old`, if `written` has its volume. `can_upgrade` says whether `-upgrade` could take the data along.
    fn loss(&self, old: &Mount, fate: &Fate<'_>, written: &[Mount], can_upgrade: bool) -> Option<Loss> {
        let has_data = |mount: &Mount| written.iter().any(|own| own.has_volume_of(mount));
        let (change, successor) = match *fate {
            Fate::Unchanged | Fate::Continued => return None,
            _ if !has_data(old) => return None,
            Fate::Replaced(new) if has_data(new) => (format!("the older volume {:?} would take its place", new.volume), Some(new)),
            Fate::Replaced(new) if can_upgrade => {
                (format!("volume {:?} would take its place, empty unless you deploy with -upgrade {}", new.volume, old.volume), Some(new))
            }
            Fate::Replaced(new) => (format!("volume {:?} would take its place, and nothing is copied to it", new.volume), Some(new)),
            Fate::Outlived(new) => (format!("only volume {:?} of job {:?} would remain", new.volume, new.job), Some(new)),
            Fate::Moved(new) => (format!("it would move from {:?} to {:?}, where the task may not look", old.path, new.path), None),
            Fate::Unmounted => (format!("the job would run without it at {:?}", old.path), None),
        };
        let objection = Objection {
            text: format!("volume {:?} has the data of job {:?}, but {change}", old.volume, old.job),
            permit: Permit::Leave(old.volume.clone()),
            gravity: Gravity::Fact,
        };
        let departure = match fate {
            Fate::Moved(_) => Departure::Moved,
            Fate::Unmounted => Departure::Unmounted,
            _ => Departure::Replaced,
        };
        Some(Loss { mount: old.clone(), successor: successor.map(|new| new.job.clone()), objection, departure, is_undoing_failure: false })
    }
}

/// The app's own data that the release leaves. Marks it in `app`, so that the user is asked once.
pub(super) fn left_behind(state: &State, app: &mut App, intent: &Intent<'_>) -> Vec<Loss> {
    let before = app.data.iter().filter(|used| !used.is_left).map(|used| used.mount.clone()).collect();
    let comparison = Comparison::new(state, app, intent, mounts, before);
    let written: Vec<_> = app.data.iter().map(|used| used.mount.clone()).filter(|mount| is_written(state, &app.namespace, mount)).collect();
    let (mut losses, unchanged) = (csi_left_behind(state, app, intent), app.clone());
    for used in app.data.iter_mut().filter(|used| !used.is_left) {
        let old = &used.mount;
        let fate = comparison.fate(old);
        used.is_left = !matches!(fate, Fate::Unchanged);
        let can_upgrade = intent.jobs.iter().any(|job| job.id == old.job && makes_dumps(job));
        let Some(loss) = comparison.loss(old, &fate, &written, can_upgrade) else { continue };
        losses.push(Loss { is_undoing_failure: is_undoing_failure(state, &unchanged, old, loss.departure, &comparison.after), ..loss });
    }
    losses
}

/// The same for CSI volumes, which only the registered jobs tell of. A stopped job counts if the release starts it again.
fn csi_left_behind(state: &State, app: &App, intent: &Intent<'_>) -> Vec<Loss> {
    let mut members = state.members(app);
    members.retain(|job| !job.stop || intent.jobs.iter().any(|new| new.id == job.id));
    let written: Vec<_> = members.iter().flat_map(|job| written_csi_mounts(state, job)).collect();
    let comparison = Comparison::new(state, app, intent, csi_mounts, members.into_iter().flat_map(csi_mounts).collect());
    comparison.before.iter().filter_map(|old| comparison.loss(old, &comparison.fate(old), &written, false)).collect()
}

/// The mounts of existing CSI volumes on which a version of the job has worked, newest first. A version that never came up leaves its
/// volume without a flag, so that a rollback is not refused.
pub fn written_csi_mounts(state: &State, job: &Job) -> Vec<Mount> {
    let key = job.key();
    let has_worked = |alloc: &Allocation| alloc.is_healthy() || alloc.is_healthy_now() || alloc.batch_outcome().is_some();
    let served = state.allocs_of_job(&key).filter(|alloc| has_worked(alloc)).filter_map(|alloc| alloc.job.as_deref());
    let kept = state.job_versions(&key);
    let stable = kept.iter().map(|version| &**version).filter(|version| version.stable);
    let mut versions: Vec<&Job> = served.chain(stable).collect();
    versions.sort_by_key(|version| std::cmp::Reverse(version.version));
    versions.dedup_by_key(|version| version.version);
    let mut found = Vec::<Mount>::new();
    for mount in versions.into_iter().flat_map(csi_mounts) {
        if state.csi_volume(&(job.namespace.clone(), mount.volume.clone())).is_some() && !found.iter().any(|own| own.is_same(&mount)) {
            found.push(mount);
        }
    }
    found
}

fn makes_dumps(job: &Job) -> bool {
    job.task_groups.iter().flat_map(|group| &group.backup).any(|block| block.dump_kind().is_some())
}

/// The volumes that a renamed job would write beside its old self.
pub(super) fn written_twice(state: &State, app: &App, intent: &Intent<'_>) -> Vec<Objection> {
    let services = || state.members(app).into_iter().filter(|job| !job.stop && !job.job_type.is_batch());
    let new_jobs = intent.jobs.iter().filter(|job| !job.job_type.is_batch() && services().all(|own| own.id != job.id));
    let added: Vec<_> = new_jobs.flat_map(|job| mounts(job)).collect();
    let objection = |old: Mount| {
        let new = added.iter().find(|new| new.has_volume_of(&old))?;
        let text = format!(
            "jobs {:?} and {:?} would both write volume {:?}, which corrupts a database; to rename a job, use -prune",
            old.job, new.job, old.volume
        );
        Some(Objection { text, permit: Permit::TakeOver(app.name.clone()), gravity: Gravity::Fact })
    };
    services().filter(|job| intent.dropped.contains(&job.id)).flat_map(mounts).filter_map(objection).collect()
}
