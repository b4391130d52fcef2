//! Apps. One from before cluster version 16 has only its releases, and gets its row with the next.

use crate::{Command, State};
use floe_model::{
    Job, JobKey, Namespace, VariableKey,
    app::{Mount, STAGE_SEPARATOR, mounts},
    network_policy::NamespaceKind,
    release::Release,
    stage::{STAGE_KEY, filled},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// How many mounts an app remembers. Those that it has used last stay.
const MAX_DATA_USES: usize = 1_024;

/// An app, or one of its stages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct App {
    /// The namespace of its jobs.
    pub namespace: Namespace,
    /// Its name, which its stages have too.
    pub name: String,
    /// Whether its file names it. Everything in its namespace is then its own.
    pub is_named: bool,
    /// Whether the namespace was created for it, and so is deleted with it.
    pub has_created_namespace: bool,
    /// The stage; empty for the original.
    pub stage: String,
    /// Where it is deployed from.
    pub source: AppSource,
    /// The data that its jobs have run on.
    pub data: Vec<DataUse>,
    /// The successful releases that had stopped working when the next one began.
    pub broken: Vec<u64>,
    /// Raft index at creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// A repository or an inventory. Any part may be unknown, and is then empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppSource {
    /// The path of the Git remote, such as `acme/shop`.
    pub repository: String,
    /// The repository's first commit, which a shallow clone lacks.
    pub root: String,
    /// The owner of the declared jobs.
    pub inventory: String,
}

/// A mount, and the releases that had it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DataUse {
    /// The mount.
    pub mount: Mount,
    /// The first release that submitted it.
    pub first_release: u64,
    /// The latest such release.
    pub last_release: u64,
    /// Whether the app has gone on without it, knowingly or with the volume in another job.
    pub is_left: bool,
}

/// See [`Command::App`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AppChange {
    /// Adds a named app, and its namespace if that is missing.
    Create(App),
    /// Deletes an app that has no jobs, with its releases.
    Delete {
        /// Its namespace.
        namespace: Namespace,
        /// Its name.
        name: String,
        /// Deletes the namespace too.
        with_namespace: bool,
    },
}

impl From<AppChange> for Command {
    fn from(change: AppChange) -> Self {
        Command::App(Box::new(change))
    }
}

impl App {
    /// The row's key.
    pub fn key(&self) -> (Namespace, String) {
        (self.namespace.clone(), self.name.clone())
    }

    /// Records that a job runs on its volumes in a release.
    pub fn record_data(&mut self, job: &Job, release: u64) {
        for mount in mounts(job) {
            let earlier = self.data.extract_if(.., |used| used.mount.is_same(&mount)).last();
            let first_release = earlier.map_or(release, |used| used.first_release);
            self.data.push(DataUse { mount, first_release, last_release: release, is_left: false });
        }
        self.data.drain(..self.data.len().saturating_sub(MAX_DATA_USES));
    }

    /// Records that a new mount gets data that the app has had before, as the files in an image's `VOLUME`.
    pub fn record_earlier_data(&mut self, mount: Mount) {
        self.data.retain(|used| !used.mount.is_same(&mount));
        self.data.push(DataUse { mount, first_release: 0, last_release: 0, is_left: false });
    }

    /// Whether the mount's data is older than the releases that have the mount. A rollback to a version without it then leaves data behind.
    pub fn has_earlier_data(&self, mount: &Mount) -> bool {
        self.data.iter().any(|used| used.first_release == 0 && used.mount.is_same(mount))
    }
}

impl AppSource {
    /// Whether both are one source; `None` if that cannot be told.
    pub fn is_same(&self, other: &Self) -> Option<bool> {
        if !self.inventory.is_empty() || !other.inventory.is_empty() {
            return Some(self.inventory == other.inventory);
        }
        let mut parts = [(&self.repository, &other.repository), (&self.root, &other.root)].into_iter();
        parts.find(|(a, b)| !a.is_empty() && !b.is_empty()).map(|(a, b)| a == b)
    }
}

impl fmt::Display for AppSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.inventory.as_str(), self.repository.as_str(), self.root.as_str()) {
            ("", "", "") => Ok(()),
            ("", "", root) => write!(f, "repository with the first commit {root:.8}"),
            ("", repository, _) => write!(f, "repository {repository}"),
            (owner, ..) => write!(f, "inventory {owner}"),
        }
    }
}

impl State {
    /// The app's row, or a new one for it.
    pub fn app_or_new(&self, namespace: &Namespace, name: &str) -> App {
        if let Some(row) = self.apps.get(&(namespace.clone(), name.to_owned())) {
            return App::clone(row);
        }
        App { namespace: namespace.clone(), name: name.to_owned(), stage: self.stage_of(namespace).unwrap_or_default(), ..App::default() }
    }

    /// An app that has a row or a release.
    pub fn app(&self, namespace: &Namespace, name: &str) -> Option<App> {
        let app = self.app_or_new(namespace, name);
        (app.create_index > 0 || self.latest_release(namespace, name).is_some()).then_some(app)
    }

    /// All apps, by namespace and name.
    pub fn apps(&self) -> Vec<App> {
        let of_next_app =
            |last: &&Arc<Release>| Some(self.releases.range((last.namespace.clone(), last.app.clone(), u64::MAX)..).next()?.1);
        let released = std::iter::successors(self.releases().next(), of_next_app).map(|release| (&release.namespace, &release.app));
        let keys: BTreeSet<_> = released.chain(self.apps.values().map(|app| (&app.namespace, &app.name))).collect();
        keys.into_iter().map(|(namespace, name)| self.app_or_new(namespace, name)).collect()
    }

    /// The named app that has the namespace to itself.
    pub fn named_app(&self, namespace: &Namespace) -> Option<&Arc<App>> {
        let from_first = self.apps.range((namespace.clone(), String::new())..).map(|(_, app)| app);
        from_first.take_while(|app| app.namespace == *namespace).find(|app| app.is_named)
    }

    /// The name of the stage that the namespace is.
    pub fn stage_of(&self, namespace: &Namespace) -> Option<String> {
        match self.named_app(namespace) {
            Some(app) => Some(app.stage.clone()).filter(|stage| !stage.is_empty()),
            None => self.namespace(namespace)?.meta.contains_key(STAGE_KEY).then(|| namespace.to_string()),
        }
    }

    /// Whether the namespace is closed to others, and why.
    pub fn namespace_kind(&self, namespace: &Namespace) -> NamespaceKind {
        match (self.stage_of(namespace), self.named_app(namespace)) {
            (Some(_), _) => NamespaceKind::Stage,
            (None, Some(_)) => NamespaceKind::App,
            (None, None) => NamespaceKind::Open,
        }
    }

    /// Whether the namespace is a stage that has production's data. A deploy stores its password before it copies any.
    pub fn is_filled_stage(&self, namespace: &Namespace) -> bool {
        let password = || VariableKey { namespace: namespace.clone(), path: filled::PASSWORD_VARIABLE.to_owned() };
        self.stage_of(namespace).is_some() && self.variable(&password()).is_some()
    }

    /// Whether a periodic job must not launch, because it would act on a copy of production's data.
    pub fn holds_launches(&self, key: &JobKey) -> bool {
        self.is_filled_stage(&key.namespace) && self.job(key).is_some_and(|job| !filled::may_launch(job))
    }

    /// The namespaces that have the name of one of the app's stages, but another use: an operator's `shop--eu`, or the stage
    /// `shop--demo` of an unnamed app.
    pub fn stage_lookalikes(&self, app: &str) -> Vec<String> {
        let prefix = format!("{app}{STAGE_SEPARATOR}");
        let from_first = self.namespaces.range(Namespace::new(&prefix)..).map(|(name, _)| name);
        let all = from_first.take_while(|name| name.as_str().starts_with(&prefix));
        all.filter(|name| self.named_app(name).is_none_or(|own| own.name != app)).map(ToString::to_string).collect()
    }

    /// The jobs of a namespace, with their children.
    pub fn jobs_in<'a>(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = &'a Job> {
        self.jobs.range(JobKey::new(namespace.clone(), "")..).map(|(_, job)| &**job).take_while(move |job| job.namespace == *namespace)
    }

    /// The app's registered jobs, without their children.
    pub fn members<'a>(&'a self, app: &'a App) -> Vec<&'a Job> {
        if app.is_named {
            self.jobs_in(&app.namespace).filter(|job| job.parent_id.is_empty()).collect()
        } else {
            self.jobs_of_app(&app.namespace, &app.name).map(|job| &**job).collect()
        }
    }
}
