//! Finds the data that a new or removed app has had since under another name, or in another namespace.
//!
//! Nothing records a renaming. An app that takes another's URL, or follows one that no longer runs, is refused. Likeness to an app that
//! keeps running is only a warning, because one file may be deployed once for each customer.

use super::{Consent, Gravity, Intent, Objection, Permit, current, data::is_written, has_worked};
use crate::releases::urls;
use floe_model::{
    Job, JobStatus,
    app::{Mount, mounts},
    declared::owner_of,
    release::Release,
    service::routes::services,
};
use floe_state::{State, apps::App};
use std::collections::BTreeSet;

/// The release under review.
struct Search<'a> {
    state: &'a State,
    app: &'a App,
    intent: &'a Intent<'a>,
    consent: &'a Consent,
    wanted: Vec<Mount>,
    urls: BTreeSet<String>,
}

/// Another app with written data, which may be an earlier form of this one.
struct Candidate {
    app: App,
    /// The create index of its last release.
    index: u64,
    written: Vec<Mount>,
    gravity: Gravity,
}

impl Candidate {
    fn is_guess(&self) -> bool {
        matches!(self.gravity, Gravity::Guess)
    }
}

/// Objects to each volume of a predecessor that the release would start without.
pub(super) fn objections(state: &State, app: &App, intent: &Intent<'_>, consent: &Consent) -> Vec<Objection> {
    let wanted = intent.jobs.iter().flat_map(|job| mounts(job)).collect();
    let search = Search { state, app, intent, consent, wanted, urls: urls(intent.jobs.iter().copied()) };
    if search.wanted.is_empty() || search.is_established() {
        return Vec::new();
    }
    let mut found = Vec::new();
    if let Some(other) = search.predecessor() {
        found.extend(other.written.iter().filter(|old| !search.goes_on_with(&other.app, old)).map(|old| search.objection(&other, old)));
    }
    if search.may_follow_plain_jobs() {
        found.extend(search.wanted.iter().filter_map(|mount| search.of_plain_job(mount)));
    }
    found
}

fn last_release<'s>(state: &'s State, app: &'s App) -> Option<&'s Release> {
    state.releases_of(&app.namespace, &app.name).find(|release| !release.is_removal()).map(|release| &**release)
}

fn group_names<'j>(jobs: impl Iterator<Item = &'j Job>) -> BTreeSet<&'j str> {
    jobs.flat_map(|job| &job.task_groups).map(|group| group.name.as_str()).collect()
}

/// A finished migration does not keep an app running.
fn is_live(job: &Job) -> bool {
    !job.stop && !job.runs_once() && job.status != JobStatus::Dead
}

impl Search<'_> {
    /// The app runs on data of its own. That does not count for a named app until it has worked: its first attempt may have failed, and
    /// the old app served again since.
    fn is_established(&self) -> bool {
        let App { namespace, name, data, is_named, .. } = self.app;
        let is_running = self.state.members(self.app).iter().any(|job| !job.stop && !job.runs_once());
        is_running && !data.is_empty() && (!is_named || has_worked(self.state, namespace, name))
    }

    /// The newest app that this one replaces, or else the newest that it only looks like.
    fn predecessor(&self) -> Option<Candidate> {
        let mut candidates: Vec<_> = self.state.apps().iter().filter_map(|other| self.candidate(other)).collect();
        candidates.sort_by_key(|other| other.index);
        let newest = candidates.pop()?;
        // A customer that was deployed later must not hide the app that is being renamed. But a script that leaves the newest app's
        // volumes has said that this app starts empty.
        let is_left = newest.written.iter().all(|old| self.consent.leave.contains(&old.volume));
        if newest.is_guess() && !is_left { candidates.into_iter().rfind(|other| !other.is_guess()).or(Some(newest)) } else { Some(newest) }
    }

    fn candidate(&self, other: &App) -> Option<Candidate> {
        let last = last_release(self.state, other).filter(|last| self.may_precede(other) && self.is_newer_than_own_data(last))?;
        let has_its_url = last.urls.iter().any(|url| self.urls.contains(url));
        if !has_its_url && !self.resembles(other, last) {
            return None;
        }
        let app = current(self.state, other);
        let kept = app.data.iter().filter(|used| !used.is_left).map(|used| used.mount.clone());
        let written: Vec<_> = kept.filter(|old| is_written(self.state, &app.namespace, old)).collect();
        let gravity = if !has_its_url && self.keeps_running(other) { Gravity::Guess } else { Gravity::Fact };
        (!written.is_empty()).then_some(Candidate { app, index: last.create_index, written, gravity })
    }

    /// A stage starts without its original's data on purpose, and an original does not want a stage's.
    fn may_precede(&self, other: &App) -> bool {
        other.key() != self.app.key() && (other.namespace == self.app.namespace || (self.app.stage.is_empty() && other.stage.is_empty()))
    }

    /// A removed app that returns has the newest data itself, unless the other app was released in between.
    fn is_newer_than_own_data(&self, other: &Release) -> bool {
        self.app.data.is_empty() || last_release(self.state, self.app).is_none_or(|own| other.create_index > own.create_index)
    }

    /// Whether the other app goes on beside this one.
    fn keeps_running(&self, other: &App) -> bool {
        let live: Vec<_> = self.state.members(other).into_iter().filter(|job| is_live(job)).collect();
        !live.is_empty() && !live.iter().any(|job| self.ends(job))
    }

    /// The release replaces a job by submitting its ID, and an inventory prunes its old jobs once it has released the new ones.
    fn ends(&self, job: &Job) -> bool {
        let is_replaced = job.namespace == self.app.namespace && self.intent.jobs.iter().any(|new| new.id == job.id);
        is_replaced || self.intent.inventory().is_some_and(|owner| owner_of(&job.meta) == Some(owner))
    }

    /// Whether `other` looks like another form of the app, although they have no URL in common.
    fn resembles(&self, other: &App, last: &Release) -> bool {
        match (other.is_named, self.app.is_named) {
            (true, _) => self.is_same_file(other, last) || self.is_namesake(other),
            (false, true) => self.is_getting_its_name(other, last),
            // Two unnamed apps in different namespaces are environments, such as test and production.
            (false, false) => self.is_same_file(other, last) && other.namespace == self.app.namespace,
        }
    }

    /// One repository's file under another name: its directory, `-app` or its `app` line has changed. An inventory has many apps of one
    /// source, so that says nothing there.
    fn is_same_file(&self, other: &App, last: &Release) -> bool {
        self.has_same_repository(other) && self.has_same_shape(other, last)
    }

    /// The file has lost its `app` line, as in a checkout of an older commit.
    fn is_namesake(&self, other: &App) -> bool {
        other.name == self.app.name && self.may_have_same_source(other)
    }

    /// The file has gained an `app` line, with the name that the app had or with another.
    fn is_getting_its_name(&self, other: &App, last: &Release) -> bool {
        other.name == self.app.name || (self.may_have_same_source(other) && self.has_same_shape(other, last))
    }

    fn has_same_repository(&self, other: &App) -> bool {
        self.app.source.is_same(&other.source) == Some(true) && self.intent.inventory().is_none()
    }

    /// An app from before cluster version 16 has no source, and nor has a file outside a repository.
    fn may_have_same_source(&self, other: &App) -> bool {
        self.app.source.is_same(&other.source) != Some(false)
    }

    /// The groups have the same names, or most do and one repository has both. A host name on either side tells the two apps apart.
    fn has_same_shape(&self, other: &App, last: &Release) -> bool {
        let mut own_services = self.intent.jobs.iter().flat_map(|job| services(job));
        if !last.urls.is_empty() || own_services.any(|service| !service.hostnames.is_empty()) {
            return false;
        }
        let (old, new) = (group_names(last.specs()), group_names(self.intent.jobs.iter().copied()));
        let shares_most = 2 * old.intersection(&new).count() > old.len().max(new.len());
        old == new || (shares_most && self.has_same_repository(other))
    }

    fn wants(&self, old: &Mount) -> bool {
        self.wanted.iter().any(|new| new.has_volume_of(old))
    }

    /// An earlier attempt has copied the volume already, and `-from` does not overwrite that copy.
    fn has_copy(&self, old: &Mount) -> bool {
        self.app.data.iter().any(|used| used.mount.has_volume_of(old) && is_written(self.state, &self.app.namespace, &used.mount))
    }

    /// The app mounts that very volume, in the same namespace, or `-from` copies it.
    fn goes_on_with(&self, other: &App, old: &Mount) -> bool {
        let is_copied = old.is_named && self.consent.brings_from(&other.namespace) && !self.has_copy(old);
        self.wants(old) && (other.namespace == self.app.namespace || is_copied)
    }

    fn objection(&self, other: &Candidate, old: &Mount) -> Objection {
        let App { name, namespace, .. } = &other.app;
        let (volume, advice) = (&old.volume, self.advice(&other.app, old));
        let text = if other.is_guess() {
            format!(
                "it starts without volume {volume:?} of app {name:?} in namespace {namespace:?}, which looks alike and keeps running; that \
                 is right for a second app, but if this is the same app and needs the volume: {advice}"
            )
        } else {
            format!("it would start without volume {volume:?} of app {name:?} in namespace {namespace:?}; {advice}")
        };
        Objection { text, permit: Permit::Leave(volume.clone()), gravity: other.gravity }
    }

    fn advice(&self, other: &App, old: &Mount) -> String {
        let App { name, namespace, .. } = other;
        if *namespace == self.app.namespace {
            format!("to go on with it, deploy with -app {name}")
        } else if self.wants(old) && self.has_copy(old) {
            two_copies(self.state, self.app, other)
        } else if !self.app.is_named {
            format!("to go on with it, deploy to the namespace {namespace}, or name the app in its file")
        } else if !self.wants(old) {
            format!("to bring it along, first give the volume that name in the file (in Compose, with name: {})", old.volume)
        } else {
            format!("to bring it along, run floe app remove -namespace {namespace} {name}, and deploy with -from {namespace}")
        }
    }

    /// Only the first release of a named app moves jobs into another namespace.
    fn may_follow_plain_jobs(&self) -> bool {
        self.app.is_named && self.app.stage.is_empty() && self.app.data.is_empty()
    }

    /// A job that was never part of a release, of the same author, and outside the namespaces of named apps.
    fn is_plain(&self, job: &Job) -> bool {
        job.app().is_none() && owner_of(&job.meta) == self.intent.inventory() && self.state.named_app(&job.namespace).is_none()
    }

    /// Plain jobs form no app, so the site that belongs to a database can be any of them in its namespace.
    fn takes_url_beside(&self, old: &Job) -> bool {
        !urls(self.state.jobs_in(&old.namespace).filter(|job| self.is_plain(job))).is_disjoint(&self.urls)
    }

    /// The data of a plain job that has the ID and the volume of one of the app's.
    fn of_plain_job(&self, mount: &Mount) -> Option<Objection> {
        let claims = self.state.volume_claims().filter(|claim| claim.job_id == mount.job && mount.matches(claim));
        let mut jobs = claims.filter(|claim| claim.namespace != self.app.namespace).filter_map(|claim| self.state.job(&claim.job_key()));
        let old = jobs.find(|job| self.is_plain(job))?;
        let namespace = &old.namespace;
        if mount.is_named && self.consent.brings_from(namespace) {
            return None;
        }
        // All namespaces share a host volume, so the two jobs could write the same one.
        let is_guess = mount.is_named && is_live(old) && !self.ends(old) && !self.takes_url_beside(old);
        Some(Objection {
            text: format!(
                "it {} without volume {:?} of job {:?} in namespace {namespace:?}; to bring it along, stop that job, and deploy with \
                 -from {namespace}",
                if is_guess { "starts" } else { "would start" },
                mount.volume,
                old.id
            ),
            permit: Permit::Leave(mount.volume.clone()),
            gravity: if is_guess { Gravity::Guess } else { Gravity::Fact },
        })
    }
}

/// The advice for an app whose own copy of a volume is older than that of `newer`.
fn two_copies(state: &State, app: &App, newer: &App) -> String {
    let removal = |app: &App| format!("floe app remove -delete-data -namespace {} {}", app.namespace, app.name);
    let advice = if !has_worked(state, &newer.namespace, &newer.name) {
        format!("that app has no successful release: to drop it with its copy, run {}", removal(newer))
    } else if app.is_named {
        format!("to copy the volume again, first run {}", removal(app))
    } else {
        "to go on with the newer data, name the app in its file".to_owned()
    };
    format!("it would run on its own copy, which was in use before that one; {advice}")
}
