//! Finds the written data that a release would leave behind, while an empty or older volume takes its place.

use super::{
    Consent, Intent, Objection, Permit, current,
    failed_use::{Departure, is_undoing_failure},
    is_strict,
};
use floe_model::{
    AllocClientStatus, Job, JobId, JobKey, Namespace,
    app::{Mount, mounts},
    declared::owner_of,
    release::{Release, ReleaseStatus},
    service::routes::services,
};
use floe_state::{State, apps::App};
use std::collections::BTreeSet;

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
    fn fate(&self, old: &Mount) -> Fate<'_> {
        if self.after.iter().any(|new| new.is_same(old)) {
            return Fate::Unchanged;
        }
        let added = || self.after.iter().filter(|new| !self.live.iter().any(|own| own.is_same(new)));
        if let Some(new) = added().find(|new| new.job == old.job && new.path == old.path) {
            return Fate::Replaced(new);
        }
        if added().any(|new| new.has_volume_of(old) && new.path == old.path) {
            return Fate::Continued;
        }
        let is_mounted = self.after.iter().any(|new| new.has_volume_of(old));
        let ends_now = self.live.iter().any(|own| own.is_same(old)) && !self.intent.dropped.contains(&old.job) && !old.has_files;
        let gained = || added().filter(|new| !self.before.iter().any(|own| own.has_volume_of(new)));
        let unlike = || gained().find(|new| self.is_strict && ends_now && !is_mounted && !new.has_files);
        if let Some(new) = gained().find(|new| are_alike(old, new)).or_else(unlike) {
            return Fate::Replaced(new);
        }
        if let Some(new) = added().find(|new| new.has_volume_of(old) && !old.has_files) {
            return Fate::Moved(new);
        }
        if !old.has_files && self.intent.jobs.iter().any(|job| job.id == old.job && !job.job_type.is_batch()) {
            return Fate::Unmounted;
        }
        if is_mounted {
            return Fate::Continued;
        }
        self.after.iter().find(|new| ends_now && are_alike(old, new)).map_or(Fate::Unchanged, Fate::Outlived)
    }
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
            is_silent: matches!(fate, Fate::Replaced(new) if new.job != old.job) && !intent.dropped.contains(&old.job),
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
        Some(Objection { text, permit: Permit::TakeOver(app.name.clone()), is_silent: false })
    };
    services().filter(|job| intent.dropped.contains(&job.id)).flat_map(mounts).filter_map(objection).collect()
}

/// The data that a new or removed app has had since under another name, or in another namespace.
pub(super) fn of_predecessors(state: &State, app: &App, intent: &Intent<'_>, consent: &Consent) -> Vec<Objection> {
    let wanted: Vec<_> = intent.jobs.iter().flat_map(|job| mounts(job)).collect();
    let last_release = |app: &App| state.releases_of(&app.namespace, &app.name).find(|release| !release.is_removal());
    let is_running = state.members(app).iter().any(|job| !job.stop && !job.runs_once());
    let own_index = if app.data.is_empty() { 0 } else { last_release(app).map_or(0, |release| release.create_index) };
    if wanted.is_empty() || (is_running && !app.data.is_empty() && (has_worked(state, app) || !app.is_named)) {
        return Vec::new();
    }
    let mut found = Vec::new();
    let mut newest = own_index;
    let may_precede = |other: &App| other.namespace == app.namespace || (app.stage.is_empty() && other.stage.is_empty());
    for other in state.apps().iter().filter(|other| other.key() != app.key() && may_precede(other)) {
        let Some(last) = last_release(other).filter(|release| release.create_index > newest) else { continue };
        let urls = crate::releases::urls(intent.jobs.iter().copied());
        let has_its_url = last.urls.iter().any(|url| urls.contains(url));
        if !has_its_url && !resembles(app, intent, other, last) {
            continue;
        }
        let App { name, namespace, data, .. } = current(state, other);
        let kept = data.into_iter().filter(|used| !used.is_left).map(|used| used.mount);
        let written: Vec<_> = kept.filter(|old| is_written(state, &namespace, old)).collect();
        if !written.is_empty() {
            newest = last.create_index;
            found.clear();
        }
        let is_neighbour = namespace == app.namespace;
        for old in written {
            let is_wanted = wanted.iter().any(|new| new.has_volume_of(&old));
            let has_copy = app.data.iter().any(|used| used.mount.has_volume_of(&old) && is_written(state, &app.namespace, &used.mount));
            if is_wanted && (is_neighbour || (old.is_named && !has_copy && consent.brings_from(&namespace))) {
                continue;
            }
            let advice = if is_neighbour {
                format!("to go on with it, deploy with -app {name}")
            } else if is_wanted && has_copy {
                two_copies(state, app, other)
            } else if !app.is_named {
                format!("to go on with it, deploy to the namespace {namespace}, or name the app in its file")
            } else if !is_wanted {
                format!("to bring it along, first give the volume that name in the file (in Compose, with name: {})", old.volume)
            } else {
                format!("to bring it along, run floe app remove -namespace {namespace} {name}, and deploy with -from {namespace}")
            };
            let text = format!("it would start without volume {:?} of app {name:?} in namespace {namespace:?}; {advice}", old.volume);
            found.push(Objection { text, permit: Permit::Leave(old.volume), is_silent: has_its_url || other.is_named });
        }
    }
    if app.is_named && app.stage.is_empty() && app.data.is_empty() {
        found.extend(wanted.iter().filter_map(|mount| of_plain_job(state, app, intent, consent, mount)));
    }
    found
}

fn has_worked(state: &State, app: &App) -> bool {
    state.releases_of(&app.namespace, &app.name).any(|release| release.status == ReleaseStatus::Successful && !release.is_removal())
}

/// The advice for an app whose own copy of a volume is older than that of `newer`.
fn two_copies(state: &State, app: &App, newer: &App) -> String {
    let removal = |app: &App| format!("floe app remove -delete-data -namespace {} {}", app.namespace, app.name);
    let advice = if !has_worked(state, newer) {
        format!("that app has no successful release: to drop it with its copy, run {}", removal(newer))
    } else if app.is_named {
        format!("to copy the volume again, first run {}", removal(app))
    } else {
        "to go on with the newer data, name the app in its file".to_owned()
    };
    format!("it would run on its own copy, which was in use before that one; {advice}")
}

/// Whether `other` looks like another form of `app`, although they have no URL in common.
fn resembles(app: &App, intent: &Intent<'_>, other: &App, last: &Release) -> bool {
    fn groups<'j>(jobs: impl Iterator<Item = &'j Job>) -> BTreeSet<&'j str> {
        jobs.flat_map(|job| &job.task_groups).map(|group| group.name.as_str()).collect()
    }
    let has_hosts = !last.urls.is_empty() || intent.jobs.iter().flat_map(|job| services(job)).any(|service| !service.hostnames.is_empty());
    let has_same_source = app.source.is_same(&other.source);
    let old = groups(last.specs());
    let new = groups(intent.jobs.iter().copied());
    let shares_most = 2 * old.intersection(&new).count() > old.len().max(new.len());
    let has_same_shape = !has_hosts && (old == new || (shares_most && has_same_source == Some(true) && intent.inventory().is_none()));
    if other.is_named {
        let is_renamed = has_same_shape && has_same_source == Some(true) && intent.inventory().is_none();
        return is_renamed || (other.name == app.name && has_same_source != Some(false));
    }
    if app.is_named {
        return other.name == app.name || (has_same_shape && has_same_source != Some(false));
    }
    has_same_shape && has_same_source == Some(true) && other.namespace == app.namespace && intent.inventory().is_none()
}

/// The data of a job that was never part of a release, and now moves into the namespace of a named app.
fn of_plain_job(state: &State, app: &App, intent: &Intent<'_>, consent: &Consent, mount: &Mount) -> Option<Objection> {
    let claims =
        state.volume_claims().filter(|claim| claim.job_id == mount.job && claim.namespace != app.namespace && mount.matches(claim));
    let mut jobs = claims.filter_map(|claim| state.job(&claim.job_key()));
    let old =
        jobs.find(|job| job.app().is_none() && owner_of(&job.meta) == intent.inventory() && state.named_app(&job.namespace).is_none())?;
    let namespace = &old.namespace;
    if mount.is_named && consent.brings_from(namespace) {
        return None;
    }
    Some(Objection {
        text: format!(
            "it would start without volume {:?} of job {:?} in namespace {namespace:?}; to bring it along, stop that job, and \
             deploy with -from {namespace}",
            mount.volume, old.id
        ),
        permit: Permit::Leave(mount.volume.clone()),
        is_silent: true,
    })
}
