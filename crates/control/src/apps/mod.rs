//! Reviews a release before it starts: it must take nothing from another app or source, and leave no written data behind.
//!
//! The review refuses only what it knows, and warns of what it infers from names or likeness. See [`Gravity`].

mod data;
mod failed_use;
pub mod health;
pub mod image_files;
pub mod migrations;
mod ownership;
mod predecessors;
mod source;

pub use data::{is_written, written_csi_mounts};
pub use ownership::{check_new_app, check_stage_ports};
pub use source::{Relation, relation};

use floe_model::{
    Job, JobId, Namespace,
    app::{
        LEAVE_KEY, TAKE_OVER_KEY,
        membership::{self, Evidence, Known},
    },
    declared::owner_of,
    release::{Release, ReleaseAction, ReleaseStatus},
    service::ingress::claimed_hostnames,
};
use floe_state::{
    State,
    apps::{App, AppSource},
};
use std::collections::BTreeSet;

/// What the caller states about a release.
#[derive(Clone, Debug, Default)]
pub struct Consent {
    /// Where the jobs come from; `None` for those of an earlier release.
    pub source: Option<AppSource>,
    /// The apps that it may take from. `*` stands for all.
    pub take_over: Vec<String>,
    /// The volumes that it may leave behind. `*` stands for all, and `NAMESPACE/*` for those that the caller copies from there.
    pub leave: Vec<String>,
}

impl Consent {
    fn brings_from(&self, namespace: &Namespace) -> bool {
        self.leave.contains(&format!("{namespace}/*"))
    }
}

/// What a release would do.
#[derive(Clone, Debug, Default)]
pub struct Intent<'a> {
    /// The canonical jobs that it submits.
    pub jobs: Vec<&'a Job>,
    /// The jobs that it stops.
    pub stopped: Vec<JobId>,
    /// The jobs that its file no longer has, but that keep running.
    pub dropped: Vec<JobId>,
    /// The jobs that are left out on purpose.
    pub kept: &'a [JobId],
    /// The commit of its files; empty if that is unknown.
    pub commit: &'a str,
}

impl<'a> Intent<'a> {
    /// That of a rollback or a retry.
    pub fn of(release: &'a Release) -> Self {
        let due = || release.jobs.iter().filter(|job| !job.status.is_done());
        Self {
            jobs: due().filter_map(|job| job.spec.as_ref()).collect(),
            stopped: due().filter(|job| job.action == ReleaseAction::Stop).map(|job| job.id.clone()).collect(),
            ..Self::default()
        }
    }

    fn inventory(&self) -> Option<&str> {
        self.jobs.iter().find_map(|job| owner_of(&job.meta))
    }
}

/// A release that may start.
#[derive(Clone, Debug)]
pub struct Review {
    /// The app's row from then on.
    pub app: App,
    /// The objections that do not refuse this app, and the volumes of failed releases that stay behind.
    pub warnings: Vec<String>,
}

/// What lets a release go ahead all the same.
enum Permit {
    TakeOver(String),
    Leave(String),
}

struct Objection {
    text: String,
    permit: Permit,
    gravity: Gravity,
}

/// How sure an objection is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gravity {
    /// It is inferred from names or likeness, which intended uses have too, so it is only a warning.
    Guess,
    /// It refuses the release.
    Fact,
}

/// The app that the jobs of one namespace belong to, unless `name` says so.
pub fn identify(state: &State, name: Option<String>, jobs: &[Job], kept: &[JobId]) -> Option<String> {
    let first = jobs.first()?;
    let mut evidence = Evidence::of(jobs);
    evidence.name = name;
    evidence.kept = kept.to_vec();
    membership::app_of(&evidence, |id| {
        let app = state.sibling_job(first, id.as_str())?.app()?;
        // A first release that fails does not get to register all its jobs.
        let deploys = || state.releases_of(&first.namespace, app).filter(|release| !release.is_removal());
        let attempt = deploys().next().filter(|_| deploys().all(|release| release.status != ReleaseStatus::Successful));
        let stored = || state.jobs_of_app(&first.namespace, app).map(|job| &**job);
        let members = || attempt.iter().flat_map(|release| release.specs()).chain(stored());
        let hosts = members().flat_map(claimed_hostnames).map(|(host, _)| host.to_owned());
        let mut ids: Vec<_> = members().filter(|job| !job.stop).map(|job| job.id.clone()).collect();
        // A removed app has little more than its migration registered, whose name other projects have too.
        let removals = state.releases_of(&first.namespace, app).take_while(|release| release.is_removal());
        ids.extend(removals.flat_map(|release| &release.jobs).map(|job| job.id.clone()));
        Some(Known::new(app, ids, hosts.collect()))
    })
}

/// The app's row with what its jobs do now. This adopts an app from before there were rows.
pub fn current(state: &State, app: &App) -> App {
    let mut row = app.clone();
    let number = state.latest_release(&app.namespace, &app.name).map_or(0, |release| release.number);
    row.source.inventory.clear();
    for job in state.members(app).into_iter().filter(|job| !job.stop) {
        row.record_data(job, number);
        if let Some(owner) = owner_of(&job.meta) {
            row.source = AppSource { inventory: owner.to_owned(), ..AppSource::default() };
        }
    }
    row
}

/// Whether a release of the app, other than a removal, has succeeded.
pub(crate) fn has_worked(state: &State, namespace: &Namespace, app: &str) -> bool {
    state.releases_of(namespace, app).any(|release| release.status == ReleaseStatus::Successful && !release.is_removal())
}

/// Reviews a release of `app`.
///
/// # Errors
/// Everything that it would take or leave behind, and the flags that allow that.
pub fn review(state: &State, app: &App, intent: &Intent<'_>, consent: &Consent) -> Result<Review, String> {
    let mut app = current(state, app);
    if !app.stage.is_empty() {
        for job in &intent.jobs {
            floe_model::stage::check_in(&app.stage, job)?;
            check_stage_ports(state, &app.name, job)?;
        }
    }
    let declared = intent.inventory().map(|owner| AppSource { inventory: owner.to_owned(), ..AppSource::default() });
    let mut objections = Vec::new();
    if let Some(given) = &consent.source {
        objections.extend(source::change(state, &mut app, declared.as_ref().unwrap_or(given), intent, consent));
    }
    objections.extend(ownership::conflicts(state, &app, intent));
    objections.extend(predecessors::objections(state, &app, intent, consent));
    objections.extend(data::written_twice(state, &app, intent));
    let mut warnings = BTreeSet::new();
    for loss in data::left_behind(state, &mut app, intent) {
        if loss.is_undoing_failure {
            warnings.extend(loss.warning().filter(|_| !consent.leave.contains(&loss.mount.volume)));
        } else {
            objections.push(loss.objection);
        }
    }

    let mut refusals = BTreeSet::new();
    let mut ways = BTreeSet::new();
    for Objection { text, permit, gravity } in objections {
        let (name, given, flag, key) = match &permit {
            Permit::TakeOver(name) => (name, &consent.take_over, "-take-over", TAKE_OVER_KEY),
            Permit::Leave(name) => (name, &consent.leave, "-leave", LEAVE_KEY),
        };
        let mut stated = intent.jobs.iter().filter_map(|job| job.meta.get(key)).flat_map(|list| list.split_whitespace());
        if given.contains(name) || stated.any(|word| word == name) {
            continue;
        }
        if given.iter().any(|word| word == "*") || gravity == Gravity::Guess {
            warnings.insert(text);
            continue;
        }
        refusals.insert(format!("\n  * {text}"));
        let has_flags = declared.is_none() || consent.source.is_none();
        ways.insert(if has_flags { format!(" {flag} {name}") } else { format!(" meta.{key:?} = {name:?} to a job;") });
    }
    if refusals.is_empty() {
        return Ok(Review { app, warnings: warnings.into_iter().collect() });
    }
    let ways = String::from_iter(ways);
    Err(format!(
        "app {:?} was not changed:{}\nIf that is intended, add{}",
        app.name,
        String::from_iter(refusals),
        ways.trim_end_matches(';')
    ))
}

/// The jobs that an automatic rollback must leave alone, each with the volume whose data it would leave behind.
pub(crate) fn jobs_with_newer_data(state: &State, rollback: &Release) -> Vec<(JobId, String)> {
    let mut app = current(state, &state.app_or_new(&rollback.namespace, &rollback.app));
    let mut jobs = Vec::new();
    for loss in data::left_behind(state, &mut app, &Intent::of(rollback)) {
        if let Some(successor) = loss.successor {
            jobs.extend([(successor, loss.mount.volume.clone()), (loss.mount.job, loss.mount.volume)]);
        } else if app.has_earlier_data(&loss.mount) {
            jobs.push((loss.mount.job, loss.mount.volume));
        }
    }
    jobs
}
