//! A node's steps of backups, restores and moves. The leader decides their order, and keeps tasks away where a step needs that.
//!
//! | module | job |
//! |---|---|
//! | [`runner`] | runs each step once, and remembers its result |
//! | [`place`] | finds a volume's path, and refuses volumes that cannot be changed safely |
//! | [`backup`], [`fs_snapshot`] | save a volume, or a btrfs or ZFS snapshot of it |
//! | [`restore`], [`swap`] | download a backup, and exchange it for the volume's content |
//! | [`dump`] | saves and loads the dumps of databases |
//! | [`inspect`] | finds the databases of which a live copy could be damaged |
//! | [`probe`] | finds what would keep a backup from holding the data |
//! | [`kept`] | keeps what a restore has replaced |
//! | [`journal`] | records what has to be undone or deleted after a crash |

mod backup;
mod dump;
mod files;
mod fs_snapshot;
mod inspect;
mod journal;
mod kept;
mod place;
mod probe;
mod restore;
mod runner;
mod swap;

pub use dump::{CommandError, CommandPipe, Invocation, scratch_directory};

use crate::{
    csi::Csi,
    transfer::VolumeCopy,
    volumes::{FormerMark, Ledger, VolumeDirs, VolumeSet},
};
use floe_api::rpc::{
    BACKUP_PROBLEM_ATTRIBUTE, RESTIC_ATTRIBUTE, STEPS_ATTRIBUTE, StepBackup, StepRequest, StepResult, StepStatus, StepVolume,
    StepVolumeKind, VolumeStep,
};
use floe_model::{
    Node,
    volume_operation::{VolumeKind, VolumeRef},
};
use floe_node::{link::Link, paths::NodePaths};
use floe_restic::{Repository, VolumeLabels};
use floe_runtime::TaskProcess;
use futures::future::BoxFuture;
use journal::Journal;
use place::Place;
use runner::{Control, Runner};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{Notify, watch};

/// How often a node that cannot back up looks for restic again.
const SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// How often kept content is checked against the free space.
const KEPT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_OPERATION_ID_BYTES: usize = 64;
const NO_REPOSITORY: &str = "no backup repository is configured: add a backup block to this agent's configuration";

/// What a successful command has printed for floe.
#[derive(Debug, Default)]
pub struct Findings {
    /// Its warnings, on one line.
    pub warning: String,
    /// The time that the recovery of an archive has reached.
    pub reached: Option<floe_model::Timestamp>,
    /// Whether the dump was loaded in its place, because that is newer.
    pub is_from_backup: bool,
}

/// Runs a command in a task.
pub type RunCommand = Box<dyn Fn(Invocation) -> BoxFuture<'static, Result<Findings, CommandError>> + Send + Sync>;
/// Lists the running tasks that mount a volume, with their names.
pub type ListTasks = Box<dyn Fn(StepVolume) -> BoxFuture<'static, Vec<(String, Arc<TaskProcess>)>> + Send + Sync>;

/// What the steps need from the node.
pub struct NodeContext {
    /// The floe executable.
    pub exe: PathBuf,
    /// The data directory, and the rules for the paths of volumes.
    pub dirs: VolumeDirs,
    /// The host volumes.
    pub volumes: watch::Receiver<Arc<VolumeSet>>,
    /// The record of their data.
    pub ledger: Arc<Ledger>,
    /// The node, whose attributes say whether it can back up.
    pub node: watch::Sender<Arc<Node>>,
    /// The connection to the servers.
    pub link: Link,
    /// Runs the commands of `backup` blocks.
    pub run_command: RunCommand,
    /// Finds a volume's tasks.
    pub tasks_of: ListTasks,
    /// Mounts CSI volumes.
    pub csi: Arc<Csi>,
}

/// Runs the steps that the leader requests.
pub struct VolumeOperations {
    context: NodeContext,
    repository: watch::Sender<Option<Repository>>,
    runner: Runner,
    has_kept: Notify,
}

impl VolumeOperations {
    /// Creates the runner, and writes what it can do into the node's attributes.
    pub async fn new(context: NodeContext, repository: Option<Repository>) -> Arc<Self> {
        let this = Self { context, repository: watch::Sender::new(repository), runner: Runner::default(), has_kept: Notify::new() };
        this.fingerprint().await;
        Arc::new(this)
    }

    /// Sets the repository for the steps that start from now on.
    pub fn configure(&self, repository: Option<Repository>) {
        self.repository.send_replace(repository);
    }

    /// Keeps the node's attributes current, and deletes what restores have replaced. Never returns.
    pub async fn monitor(self: Arc<Self>) {
        tokio::join!(self.watch_restic(), self.expire_kept());
    }

    async fn expire_kept(&self) {
        loop {
            let journals = Journal::new(self.context.dirs.data_dir(), "");
            match blocking(move || kept::discard(&journals, kept::Kept::is_due)).await {
                Ok(true) => tokio::time::sleep(KEPT_INTERVAL).await,
                Ok(false) => self.has_kept.notified().await,
                Err(error) => {
                    tracing::warn!(error, "failed to delete what a restore has replaced");
                    tokio::time::sleep(SCAN_INTERVAL).await;
                }
            }
        }
    }

    async fn watch_restic(&self) {
        let mut changes = self.repository.subscribe();
        loop {
            let is_missing_restic = changes.borrow().is_some() && !self.context.node.borrow().attributes.contains_key(RESTIC_ATTRIBUTE);
            let _ = tokio::time::timeout(if is_missing_restic { SCAN_INTERVAL } else { Duration::MAX }, changes.changed()).await;
            self.fingerprint().await;
        }
    }

    async fn fingerprint(&self) {
        let found = match self.repository() {
            Ok(_) => floe_restic::version().await.map_err(|error| error.to_string()),
            Err(reason) => Err(reason),
        };
        let (name, value) =
            found.map_or_else(|reason| (BACKUP_PROBLEM_ATTRIBUTE, reason), |version| (RESTIC_ATTRIBUTE, version.to_string()));
        self.context.node.send_if_modified(|node| {
            let is_changed = node.attributes.get(name) != Some(&value);
            if is_changed {
                let attributes = &mut Arc::make_mut(node).attributes;
                attributes.retain(|name, _| name != RESTIC_ATTRIBUTE && name != BACKUP_PROBLEM_ATTRIBUTE);
                attributes.extend([(name.to_owned(), value), (STEPS_ATTRIBUTE.to_owned(), "true".to_owned())]);
                attributes.insert(floe_model::backup_policy::DATABASES_ATTRIBUTE.to_owned(), "true".to_owned());
                attributes.insert(floe_model::backup_policy::PROBES_ATTRIBUTE.to_owned(), "true".to_owned());
                attributes.insert(floe_model::backup_policy::INSPECTION_ATTRIBUTE.to_owned(), "true".to_owned());
                attributes.insert(floe_model::volume_operation::PAUSE_ATTRIBUTE.to_owned(), "true".to_owned());
            }
            is_changed
        });
    }

    /// Starts a step unless it was started before, waits briefly for its end, and returns its state.
    pub async fn step(self: Arc<Self>, request: StepRequest) -> StepStatus {
        if let Some(error) = check_id(&request.operation).err().filter(|_| request.step != VolumeStep::Measure) {
            return StepStatus::Failed(error);
        }
        let this = self.clone();
        self.runner.poll(request, move |request, control| Box::pin(async move { this.run(&request, &control).await })).await
    }

    /// The path of a volume, which is checked to be allowed as one. Only a named volume may be missing.
    ///
    /// # Errors
    /// If this node has no such volume, or its path or data is unavailable.
    pub async fn path(&self, volume: &StepVolume) -> Result<PathBuf, String> {
        self.in_ledger(volume, Ledger::identify).await?;
        Ok(self.place("", volume).await?.path)
    }

    async fn run(&self, StepRequest { operation, volume, step }: &StepRequest, control: &Control) -> Result<StepResult, String> {
        let journal = Journal::new(self.context.dirs.data_dir(), operation);
        let nothing = |()| StepResult::default();
        let warn = |warning| StepResult { warning, ..StepResult::default() };
        let changeable_place = || control.cancellable(self.changeable_place(operation, volume));
        match step {
            VolumeStep::Probe(command) => self.probe(volume, command.as_deref()).await.map(warn),
            VolumeStep::Inspect { guarded, presets } => {
                let method = control.cancellable(self.inspect(operation, volume, *guarded, presets)).await?;
                Ok(StepResult { method, ..StepResult::default() })
            }
            VolumeStep::Measure => {
                let place = self.place("", volume).await?;
                let usage = blocking(move || place.usage()).await?;
                Ok(StepResult { bytes: usage.bytes, files: usage.files, modify_time: usage.modify_time, ..StepResult::default() })
            }
            VolumeStep::Command(command) => {
                control.cancellable(async { Ok((self.context.run_command)(command.into()).await?.warning) }).await.map(warn)
            }
            VolumeStep::Snapshot => {
                self.identify(volume, "").await?;
                fs_snapshot::create(control.cancellable(self.place(operation, volume)).await?, journal).await.map(nothing)
            }
            VolumeStep::Backup(step) => self.back_up(operation, volume, step, control).await,
            VolumeStep::Restore { snapshot } => {
                restore::prepare(&self.repository()?, changeable_place().await?, &journal, snapshot, false, control).await
            }
            VolumeStep::StageDrill { snapshot } => {
                // A drill leaves the volume alone, so a CSI volume is not mounted. Its copy is on the disk of the journal.
                let place = match volume.kind {
                    StepVolumeKind::Csi => Place::of_csi(volume, journal.directory()?.join("csi")),
                    _ => self.place(operation, volume).await?,
                };
                restore::prepare(&self.repository()?, place, &journal, snapshot, true, control).await
            }
            VolumeStep::Load { load, check } => {
                dump::load(&self.repository()?, journal, [load.as_deref(), check.as_deref()], &self.context.run_command, control)
                    .await
                    .map(|found| StepResult { reached: found.reached, ..warn(found.warning) })
            }
            VolumeStep::Reclaim { operation } => {
                let earlier = check_id(operation).map(|()| operation.clone())?;
                let place = changeable_place().await?;
                Ok(StepResult { bytes: blocking(move || kept::reclaim(&journal, &earlier, &place.path)).await?, ..StepResult::default() })
            }
            VolumeStep::Swap => {
                let result = restore::swap_in(self.repository(), changeable_place().await?, journal.clone(), control).await?;
                self.mark_new_content(volume, journal).await.map(|()| result)
            }
            VolumeStep::CopyLive | VolumeStep::CopyFinal => {
                let (copy, progress) = (self.copy(operation, changeable_place().await?.path), control.progress());
                let pass = async { if *step == VolumeStep::CopyLive { copy.live(&progress).await } else { copy.finish(&progress).await } };
                let copied = control.cancellable(pass).await?;
                if *step == VolumeStep::CopyFinal {
                    self.mark_new_content(volume, journal).await?;
                }
                Ok(StepResult { bytes: copied.bytes, files: copied.files, bytes_added: copied.received_bytes, ..StepResult::default() })
            }
            VolumeStep::Undo | VolumeStep::Finish | VolumeStep::Keep => self.end(operation, volume, journal, step).await.map(nothing),
            VolumeStep::Delete => {
                let place = self.changeable_place("", volume).await?;
                let delete = move || kept::discard(&journal, |kept| kept.volume == place.path).and_then(|_| place.delete_data());
                self.in_ledger(volume, move |ledger, volume| ledger.remove(volume, delete)).await.map(nothing)
            }
            VolumeStep::Mark(order) => {
                let order = order.clone();
                self.in_ledger(volume, move |ledger, volume| ledger.obey(volume, &order)).await.map(nothing)
            }
        }
    }

    async fn back_up(&self, operation: &str, volume: &StepVolume, step: &StepBackup, control: &Control) -> Result<StepResult, String> {
        let repository = self.repository()?;
        let data_id = self.identify(volume, &step.external_id).await?;
        let mut labels = VolumeLabels { data_id, ..backup::labels(operation, volume, step, &self.context.node.borrow()) };
        let place = control.cancellable(self.place(operation, volume)).await?;
        if let Some((kind, command)) = &step.dump {
            labels.dump.clone_from(kind);
            return control.cancellable(dump::save(&repository, place, labels, (command, step), &self.context.run_command, control)).await;
        }
        let journal = Journal::new(self.context.dirs.data_dir(), operation);
        let mut result = control.cancellable(backup::run(&repository, place, journal, (labels, step), control)).await?;
        if result.files == 0 && result.warning.is_empty() {
            result.warning = self.bypass_warning(volume).await?;
        }
        Ok(result)
    }

    /// The ID of the volume's data. A CSI volume has no mark: it is the same on every node, and its provider identifies it.
    async fn identify(&self, volume: &StepVolume, external_id: &str) -> Result<String, String> {
        if volume.kind == StepVolumeKind::Csi { Ok(external_id.to_owned()) } else { self.in_ledger(volume, Ledger::identify).await }
    }

    async fn mark_new_content(&self, volume: &StepVolume, journal: Journal) -> Result<(), String> {
        if volume.kind == StepVolumeKind::Csi {
            return Ok(());
        }
        let mark = move |ledger: &Ledger, volume: &VolumeRef| {
            if journal.load::<FormerMark>()?.is_none() {
                journal.save(&ledger.former(volume)?)?;
            }
            ledger.replace(volume, &journal.load::<swap::Restore>()?.map(|restore| restore.data_id).unwrap_or_default())
        };
        self.in_ledger(volume, mark).await
    }

    async fn in_ledger<T: Send + 'static>(
        &self,
        StepVolume { namespace, name, kind }: &StepVolume,
        work: impl FnOnce(&Ledger, &VolumeRef) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let (kind, id) = match kind {
            StepVolumeKind::Static => (VolumeKind::Static, Default::default()),
            StepVolumeKind::Dynamic(id) => (VolumeKind::Dynamic, id.clone()),
            StepVolumeKind::Named => (VolumeKind::Named, Default::default()),
            StepVolumeKind::Csi => (VolumeKind::Csi, Default::default()),
        };
        let volume = VolumeRef { namespace: namespace.clone(), name: name.clone(), kind, id, ..VolumeRef::default() };
        let ledger = self.context.ledger.clone();
        blocking(move || work(&ledger, &volume)).await
    }

    /// Runs `Undo`, `Finish` or `Keep`. The journals have the paths, so this succeeds if the operation failed because the volume is missing.
    async fn end(&self, operation: &str, volume: &StepVolume, journal: Journal, step: &VolumeStep) -> Result<(), String> {
        let is_undo = *step == VolumeStep::Undo;
        let keeps = *step == VolumeStep::Keep;
        if volume.kind == StepVolumeKind::Csi {
            self.reopen_csi_volume(operation, volume, &journal, is_undo).await?;
        }
        fs_snapshot::delete(&journal).await?;
        let end = move |ledger: &Ledger, volume: &VolumeRef| {
            if is_undo {
                swap::undo(&journal)?;
                journal.load()?.map_or(Ok(()), |former| ledger.revert(volume, former))?;
            } else if keeps {
                kept::keep(
                    &journal,
                    journal.load::<FormerMark>()?.and_then(|former| former.found).map(|mark| mark.id).unwrap_or_default(),
                )?;
            } else {
                swap::finish(&journal)?;
            }
            journal.remove::<FormerMark>()
        };
        self.in_ledger(volume, end).await?;
        self.has_kept.notify_one();
        if volume.kind == StepVolumeKind::Csi {
            return self.context.csi.release_for(operation).await;
        }
        let volumes = self.context.volumes.borrow().clone();
        let Ok(place) = Place::find(volume, &volumes, &NodePaths::new(self.context.dirs.data_dir())) else { return Ok(()) };
        let copy = self.copy(operation, place.path);
        if is_undo { copy.discard().await } else { copy.keep().await }
    }

    /// Mounts the volume again if a restore has work left in it, since a reboot ends the mount.
    async fn reopen_csi_volume(&self, operation: &str, volume: &StepVolume, journal: &Journal, is_undo: bool) -> Result<(), String> {
        let journal = journal.clone();
        let Some(restore) = blocking(move || journal.load::<swap::Restore>()).await?.filter(swap::Restore::is_staged_inside) else {
            return Ok(());
        };
        self.place(operation, volume).await?;
        if !is_undo && restore.phase == swap::Phase::Swapped {
            blocking(move || swap::remove_abandoned_staging(&restore)).await
        } else {
            Ok(())
        }
    }

    fn copy(&self, operation: &str, target: PathBuf) -> VolumeCopy {
        let NodeContext { link, exe, dirs, .. } = &self.context;
        VolumeCopy {
            link: link.clone(),
            exe: exe.clone(),
            journals: dirs.data_dir().join("volume_moves"),
            operation: operation.to_owned(),
            target,
        }
    }

    fn repository(&self) -> Result<Repository, String> {
        self.repository.borrow().clone().ok_or_else(|| NO_REPOSITORY.to_owned())
    }

    /// Only a step of an `operation` finds a CSI volume, which stays mounted until that ends.
    async fn place(&self, operation: &str, volume: &StepVolume) -> Result<Place, String> {
        if volume.kind == StepVolumeKind::Csi && !operation.is_empty() {
            let path = self.context.csi.mount_for(operation, (volume.namespace.clone(), volume.name.clone())).await?;
            return Ok(Place::of_csi(volume, path));
        }
        let (volumes, dirs) = (self.context.volumes.borrow().clone(), self.context.dirs.clone());
        let place = Place::find(volume, &volumes, &NodePaths::new(dirs.data_dir()))?;
        blocking(move || place.check(&dirs).map(|()| place)).await
    }

    async fn changeable_place(&self, operation: &str, volume: &StepVolume) -> Result<Place, String> {
        let (place, volumes) = (self.place(operation, volume).await?, self.context.volumes.borrow().clone());
        let repository = self.repository().ok().map(|repository| PathBuf::from(repository.location()));
        blocking(move || place.check_changeable(&volumes, repository.as_deref()).map(|()| place)).await
    }
}

/// An operation's ID becomes part of file names.
fn check_id(id: &str) -> Result<(), String> {
    let is_file_name = (1..=MAX_OPERATION_ID_BYTES).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    if is_file_name { Ok(()) } else { Err(format!("{id:?} is not an operation ID")) }
}

impl journal::Record for FormerMark {
    const KIND: &'static str = "mark";
}

/// Does disk work on a blocking thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    floe_node::spawn_blocking(work).await.map_err(|error| error.to_string())?
}
