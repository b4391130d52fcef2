//! An app with a migration and a site. The nodes record what they run.

use crate::{invariant::Invariant, world::World};
use floe_control::releases::{self, Deploy};
use floe_model::{
    AllocId, Job, Namespace,
    canonical::canonicalize,
    ids::DEFAULT_NAMESPACE,
    release::{Release, ReleaseStatus},
};
use floe_state::State;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const MIGRATION: &str = "migrate";
/// The job metadata key of the app's version.
pub(super) const VERSION_KEY: &str = "version";
const APP: &str = "site";

#[derive(Default)]
pub(super) struct Migrations {
    /// The allocation that has run each version's migration.
    started: BTreeMap<String, AllocId>,
    pub(super) ended: BTreeSet<String>,
}

fn namespace() -> Namespace {
    DEFAULT_NAMESPACE.into()
}

fn job(id: &str, version: u64) -> Job {
    let tasks = json!([{ "Name": "task", "Driver": "exec", "Resources": { "CPU": 1, "MemoryMB": 16 } }]);
    let (kind, group) = if id == MIGRATION {
        ("batch", json!({ "Name": "g", "Tasks": tasks, "ReschedulePolicy": { "Attempts": 0, "Unlimited": false } }))
    } else {
        ("service", json!({ "Name": "g", "Tasks": tasks, "Update": { "MaxParallel": 0 }, "DependsOn": [{ "Job": MIGRATION }] }))
    };
    let spec = json!({ "ID": id, "Type": kind, "Meta": { VERSION_KEY: version.to_string() }, "TaskGroups": [group] });
    let mut job = floe_model::wire::from_value(spec).expect("the job is valid").value;
    canonicalize(&mut job);
    job
}

fn deploy(state: &State, version: u64) -> Option<Release> {
    let request = Deploy {
        namespace: namespace(),
        app: APP.to_owned(),
        jobs: vec![job(MIGRATION, version), job(APP, version)],
        migrations: [MIGRATION.into()].into(),
        // The previous version's result may be unknown.
        forces_migration: true,
        ..Deploy::default()
    };
    releases::deploy(state, &request).ok()
}

fn roll_back(state: &State, _: u64) -> Option<Release> {
    Some(releases::rollback(state, releases::rollback_target(state, &namespace(), APP)?))
}

impl World {
    pub(super) async fn release_app(&self) -> bool {
        self.release(deploy).await && self.release(deploy).await && self.release(roll_back).await
    }

    /// Starts the next release, which `build` makes from its number, and returns whether it succeeds.
    async fn release(&self, build: fn(&State, u64) -> Option<Release>) -> bool {
        let number = self.committed().latest_release(&namespace(), APP).map_or(1, |latest| latest.number + 1);
        self.retry("a release ends", async || {
            let state = self.committed();
            if let Some(release) = state.release(&namespace(), APP, number) {
                return (!release.is_running()).then_some(release.status == ReleaseStatus::Successful);
            }
            self.propose_once(releases::begin(&state, build(&state, number)?).ok()?.into()).await.and(None)
        })
        .await
    }

    pub(super) fn on_start(&self, job: &str, version: &str, alloc: &AllocId) {
        let mut record = self.site.migrations.borrow_mut();
        if job == MIGRATION && record.started.insert(version.to_owned(), alloc.clone()).is_some_and(|first| first != *alloc) {
            self.violated(Invariant::MigratesOnceAndFirst, format!("the migration of version {version} has started twice"));
        }
        if job == APP && !record.ended.contains(version) {
            self.violated(Invariant::MigratesOnceAndFirst, format!("version {version} has started before the end of its migration"));
        }
    }
}
