//! Finds the written data that a release would leave behind, while an empty or older volume takes its place.

use super::{
    Gravity, Intent, Objection, Permit,
    failed_use::{Departure, is_undoing_failure},
    is_strict,
};
use floe_model::{
    AllocClientStatus, Job, JobId, JobKey, Namespace,
    app::{Mount, mounts},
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
    is_strict: bool,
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
        let is_abandoned = self.is_strict && self.ends_now(old) && !self.stays_mounted(old);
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

/// Another job with another volume takes over while the old job ends, so nothing shows that the data is gone.
fn is_replaced_unnoticed(old: &Mount, fate: &Fate<'_>, intent: &Intent<'_>) -> bool {
    matches!(fate, Fate::Replaced(new) if new.job != old.job) && !intent.dropped.contains(&old.job)
}

/// The app's own data that the release leaves. Marks it in `app`, so that the user is asked once.
pub(super) fn left_behind(state: &State, app: &mut App, intent: &Intent<'_>) -> Vec<Loss> {
    let members = state.members(app).into_iter().filter(|job| !job.stop);
    let live: Vec<_> = members.flat_map(mounts).collect();
    let is_untouched =
        |id: &JobId| !intent.stopped.contains(id) && !intent.dropped.contains(id) && intent.jobs.iter().all(|job| job.id != *id);
    let untouched = live.iter().filter(|mount| is_untouched(&mount.job)).cloned();
    let comparison = Comparison {
        intent,
        is_strict: is_strict(state, app),
        before: app.data.iter().filter(|used| !used.is_left).map(|used| used.mount.clone()).collect(),
        after: untouched.chain(intent.jobs.iter().flat_map(|job| mounts(job))).collect(),
        live,
    };
    let written: Vec<_> = app.data.iter().map(|used| used.mount.clone()).filter(|mount| is_written(state, &app.namespace, mount)).collect();
    let has_data = |mount: &Mount| written.iter().any(|own| own.has_volume_of(mount));
    let (mut losses, unchanged) = (Vec::new(), app.clone());
    for used in app.data.iter_mut().filter(|used| !used.is_left) {
        let old = &used.mount;
        let fate = comparison.fate(old);
        used.is_left = !matches!(fate, Fate::Unchanged);
        let (change, successor) = match fate {
            Fate::Unchanged | Fate::Continued => continue,
            _ if !has_data(old) => continue,
            Fate::Replaced(new) if has_data(new) => (format!("the older volume {:?} would take its place", new.volume), Some(new)),
            Fate::Replaced(new) if intent.jobs.iter().any(|job| job.id == old.job && makes_dumps(job)) => {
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
            gravity: Gravity::known(is_replaced_unnoticed(old, &fate, intent)),
        };
        let departure = match fate {
            Fate::Moved(_) => Departure::Moved,
            Fate::Unmounted => Departure::Unmounted,
            _ => Departure::Replaced,
        };
        let is_undoing_failure = is_undoing_failure(state, &unchanged, old, departure, &comparison.after);
        losses.push(Loss { mount: old.clone(), successor: successor.map(|new| new.job.clone()), objection, departure, is_undoing_failure });
    }
    losses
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
