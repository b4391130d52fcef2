//! The data steps of releases. A site writes to its database while that is upgraded, and a stage starts on a copy of a backup.

use super::{NODES, TICK, node::Machine, operator::DATA};
use crate::{executor::Owner, invariant::Invariant, world::World};
use floe_control::releases::{
    self, Deploy,
    data::{
        provide::{self, Content, Rights},
        removal::{self, Contents},
        upgrade,
    },
    placement,
};
use floe_model::{
    Job, Namespace, Timestamp,
    canonical::canonicalize,
    data_step::DataStatus,
    ids::DEFAULT_NAMESPACE,
    release::{Release, ReleaseStatus},
    stage::written_volumes,
    volume_backup::{BackupState, SavedVolume, VolumeLabels},
};
use floe_state::State;
use serde_json::{Value, json};
use std::{rc::Rc, sync::Arc};
use tokio::time::sleep;

/// The app that is upgraded, and its site.
const SHOP: &str = "shop";
/// Its database.
const STORE: &str = "store";
/// The stage, its job, and the volume that it gets from a backup.
const STAGE: &str = "stage";
const EMPTY: &str = "stage-empty";

fn namespace() -> Namespace {
    DEFAULT_NAMESPACE.into()
}

/// A job that is complete once it runs. Only an image is fetched.
fn job(id: &str, volumes: &[&str], backup: Value) -> Job {
    let mounts: Vec<_> = (0..volumes.len()).map(|n| json!({ "Volume": n.to_string(), "Destination": format!("/{n}") })).collect();
    let requests = volumes.iter().enumerate().map(|(n, name)| (n.to_string(), json!({ "Type": "host", "Source": name })));
    let task = json!({
        "Name": "task", "Driver": "docker", "Config": { "image": id }, "Resources": { "CPU": 1, "MemoryMB": 16 }, "VolumeMounts": mounts,
    });
    let volumes = Value::Object(requests.collect());
    let group = json!({ "Name": "g", "Tasks": [task], "Update": { "MaxParallel": 0 }, "Volumes": volumes, "Backup": backup });
    let mut job = floe_model::wire::from_value(json!({ "ID": id, "TaskGroups": [group] })).expect("the job is valid").value;
    canonicalize(&mut job);
    job
}

/// The site states no dependency on its database, which is the harder case.
fn shop(volume: &str) -> Deploy {
    let backup = json!({ "Schedule": "manual", "Dump": ["dump"], "Load": ["load"] });
    let jobs = vec![job(STORE, &[volume], backup), job(SHOP, &[], Value::Null)];
    Deploy { namespace: namespace(), app: SHOP.to_owned(), jobs, ..Deploy::default() }
}

fn volume_of_store(state: &State) -> String {
    let job = state.jobs().find(|job| job.id == STORE).expect("the database is registered");
    written_volumes([&**job]).pop().expect("the database has a volume").name
}

fn plan_upgrade(state: &State, new: &str) -> Option<Release> {
    let deploy = shop(new);
    let found = upgrade::find(state, &deploy, &volume_of_store(state)).ok()?;
    let steps = found.plan(state, &deploy, &Rights::default()).ok()?;
    Some(Release { steps, new_volumes: vec![found.place()], ..releases::deploy(state, &deploy).ok()? })
}

fn plan_stage(state: &State, backup: &SavedVolume, now: Timestamp) -> Option<Release> {
    let deploy =
        Deploy { namespace: namespace(), app: STAGE.to_owned(), jobs: vec![job(STAGE, &[STAGE, EMPTY], Value::Null)], ..Deploy::default() };
    let content = |name: &str| if name == STAGE { Content::Backup(Box::new(backup.clone())) } else { Content::Empty };
    let made: Vec<_> = written_volumes(&deploy.jobs).into_iter().map(|volume| (volume.clone(), content(&volume.name))).collect();
    let new_volumes = placement::place(state, &deploy, &made, None, now).volumes;
    let steps = provide::plan(state, &deploy, &made, &new_volumes, &Rights::default()).ok()?;
    Some(Release { steps, new_volumes, ..releases::deploy(state, &deploy).ok()? })
}

impl World {
    /// Starts the app's next release, once `plan` can make one. Returns it when it has ended and is undone; `None` if it has deleted the app.
    async fn carry_out(&self, app: &str, plan: impl Fn(&State) -> Option<Release>) -> Option<Arc<Release>> {
        let before = self.committed().latest_release(&namespace(), app).map(|latest| latest.number);
        self.retry("a release with data steps ends", async || {
            let state = self.committed();
            match state.latest_release(&namespace(), app) {
                None if before.is_some() => Some(None),
                Some(latest) if Some(latest.number) != before => {
                    (!latest.is_running() && !latest.is_undoing()).then(|| Some(latest.clone()))
                }
                _ => self.propose_once(releases::begin(&state, plan(&state)?).ok()?.into()).await.and(None),
            }
        })
        .await
    }

    pub(super) async fn prepare_shop(self: &Rc<Self>) {
        self.executor.spawn(Owner::WORLD, Rc::clone(self).run_shop());
        self.create_volume(NODES[0], STORE).await;
        self.carry_out(SHOP, |state| releases::deploy(state, &shop(STORE)).ok()).await;
        self.next_order().await;
    }

    /// While the site runs, it writes through any instance of the database.
    async fn run_shop(self: Rc<Self>) {
        loop {
            sleep(TICK).await;
            let nodes = self.site.nodes.borrow();
            // A node that is cut off has not heard that its site was stopped, and cannot reach the database either.
            for node in
                nodes.values().filter(|node| !node.is_cut_off.get() && nodes.values().any(|site| site.runs(SHOP) && !site.is_cut_off.get()))
            {
                node.volumes_of(STORE).iter().for_each(|volume| self.write_to(&self.site.store, node, volume));
            }
        }
    }

    async fn next_order(&self) {
        let last = self.site.store.borrow().acknowledged;
        self.until("the shop serves on its data", |_| self.site.store.borrow().acknowledged > last).await;
    }

    fn is_on_a_disk(&self, volume: &str) -> bool {
        NODES.iter().any(|node| self.has_volume(node, volume))
    }

    /// Whatever happens, the shop must serve again without a further command, and a new volume stays only if it is in use or named.
    pub(super) async fn upgrade_database(&self) -> bool {
        let state = self.committed();
        let (old, new) = (volume_of_store(&state), format!("{STORE}-{}", state.index()));
        let ended = self.carry_out(SHOP, |state| plan_upgrade(state, &new)).await.expect("an upgrade deletes no app");
        self.next_order().await;
        let (is_successful, has_moved) = (ended.status == ReleaseStatus::Successful, volume_of_store(&self.committed()) == new);
        let is_named = ended.steps.iter().any(|step| step.status == DataStatus::Failed && step.volume.name == new);
        self.require(has_moved || !is_successful, format_args!("a successful upgrade has left the database on {old}"));
        self.require(has_moved || is_named || !self.is_on_a_disk(&new), format_args!("an undone upgrade has left {new}: {ended:?}"));
        self.require(self.is_on_a_disk(&old), format_args!("an upgrade has deleted {old}, which is the way back"));
        is_successful
    }

    pub(super) async fn copy_and_delete_stage(&self) -> bool {
        let backups: Vec<_> = self.site.services.borrow().snapshots.iter().map(|(id, (content, _))| (id.clone(), *content)).collect();
        let (id, content) = self.pick(&backups).expect("the preparation has made a backup");
        self.site.staged.set(content);
        let labels =
            VolumeLabels { namespace: namespace().to_string(), is_dynamic: true, name: DATA.to_owned(), ..VolumeLabels::default() };
        let backup = SavedVolume { id, time: self.now(), state: BackupState::Complete, labels };
        let ended = self.carry_out(STAGE, |state| plan_stage(state, &backup, self.now())).await.expect("a deploy deletes no app");
        let is_successful = ended.status == ReleaseStatus::Successful;
        if is_successful {
            self.until("the stage runs", |_| self.site.nodes.borrow().values().any(|node| node.runs(STAGE))).await;
        }
        let delete = |state: &State| {
            let app = state.app(&namespace(), STAGE)?;
            Some(removal::plan(state, &app, &Contents::of_app(state, &app), false))
        };
        self.retry("the stage is deleted", async || self.carry_out(STAGE, delete).await.is_none().then_some(())).await;
        self.require(!self.is_on_a_disk(STAGE) && !self.is_on_a_disk(EMPTY), format_args!("a deleted stage has left a volume"));
        self.require(self.is_on_a_disk(DATA), format_args!("the deletion of a stage has deleted the original"));
        is_successful
    }

    /// A task starts with these volumes.
    pub(super) fn on_mount(&self, node: &Machine, volumes: &[String]) {
        let found = node.disks.borrow().get(STAGE).map(|disk| disk.content);
        if volumes.iter().any(|name| name == STAGE) && found != Some(self.site.staged.get()) {
            self.violated(
                Invariant::OneWritableCopy,
                format!("the stage starts on {found:?}, and its backup has {}", self.site.staged.get()),
            );
        }
    }
}
