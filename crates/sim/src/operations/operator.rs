//! Requests each operation, repeats requests whose outcome is unknown, and compares the reported end with what has really happened.

use super::{NODES, POOL, disks::reference, environment::Fakes, node::Machine};
use crate::{executor::Owner, invariant::Invariant, world::World};
use floe_model::{
    HostVolume, JobKey, Namespace, Nanos, NodeId, StringMap, VariableKey, VolumeId,
    backup_policy::Consistency,
    csi::{CsiAccessMode, CsiCapability, CsiKey, CsiVolume},
    host_volume::{AttachmentMode, VolumeOperation},
    ids::{DEFAULT_NAMESPACE, DEFAULT_NODE_POOL},
    volume::{VolumeMount, VolumeRequest},
    volume_operation::{DataOperation, OperationKind, OperationStatus, VolumeRef},
};
use floe_server::simulation;
use floe_state::{Command, State, command::CLUSTER_VERSION, csi::CsiAction, drain::DrainChange, volume_operations::DataChange};
use std::{rc::Rc, sync::Arc};

/// The name of the database's job and of its host volume.
pub(super) const DATA: &str = "data";
/// The name of the CSI volume, its plugin and its job.
pub(super) const CSI: &str = "shared";

/// Something that takes the servers several steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Backs up a volume, with its task stopped.
    Backup,
    /// Restores a volume in place.
    Restore,
    /// Moves a volume, and deletes the old copy.
    Move,
    /// Runs a job with a CSI volume on one node and then on another.
    Csi,
    /// Drains a node.
    Drain,
    /// Cuts a node off, until its CSI volume is in use elsewhere and the receiver has been notified.
    NodeLoss,
    /// Grows a pool, and shrinks it while one machine has a volume.
    Machines,
    /// Creates and deletes a host volume.
    DynamicVolume,
    /// Rotates the CA.
    CaRotation,
    /// Rotates the root key, and re-encrypts a variable.
    KeyRotation,
    /// Restores a snapshot of the state.
    SnapshotRestore,
    /// Deploys two versions of an app with a migration, and rolls back.
    Release,
    /// Takes an app's database to a new volume, with its site stopped.
    Upgrade,
    /// Deploys an app on a copy of a backup and an empty volume, and deletes it with both.
    Stage,
}

impl Operation {
    /// Every operation.
    pub const ALL: [Self; 14] = [
        Self::Backup,
        Self::Restore,
        Self::Move,
        Self::Csi,
        Self::Drain,
        Self::NodeLoss,
        Self::Machines,
        Self::DynamicVolume,
        Self::CaRotation,
        Self::KeyRotation,
        Self::SnapshotRestore,
        Self::Release,
        Self::Upgrade,
        Self::Stage,
    ];

    /// The key under which a run counts its success.
    pub fn success(self) -> &'static str {
        match self {
            Self::Backup => "volume backed up",
            Self::Restore => "volume restored",
            Self::Move => "volume moved",
            Self::Csi => "CSI volume handed over",
            Self::Drain => "node drained",
            Self::NodeLoss => "node fenced and reported",
            Self::Machines => "pool grown and shrunk",
            Self::DynamicVolume => "volume created and deleted",
            Self::CaRotation => "CA rotated",
            Self::KeyRotation => "root key rotated",
            Self::SnapshotRestore => "snapshot restored",
            Self::Release => "app released",
            Self::Upgrade => "database upgraded",
            Self::Stage => "stage copied and deleted",
        }
    }
}

fn namespace() -> Namespace {
    DEFAULT_NAMESPACE.into()
}

pub(super) fn csi_key() -> CsiKey {
    (namespace(), CSI.to_owned())
}

fn volume_on<'s>(state: &'s State, node: &str, name: &str) -> Option<&'s Arc<HostVolume>> {
    state.host_volumes().find(|row| row.node_id.as_str() == node && row.name == name)
}

fn other_node(node: &NodeId) -> &'static str {
    if node.as_str() == NODES[0] { NODES[1] } else { NODES[0] }
}

/// The job of that name. Each node is its own datacenter.
fn job(name: &str, datacenter: &str) -> Command {
    let mut command = crate::jobs::job(1, if name == POOL { 3 } else { 1 });
    let Command::RegisterJob(register) = &mut command else { return command };
    let job = &mut register.job;
    (job.namespace, job.id, job.name, job.datacenters) = (namespace(), name.into(), name.to_owned(), vec![datacenter.to_owned()]);
    job.node_pool = if name == POOL { POOL } else { DEFAULT_NODE_POOL }.to_owned();
    let group = job.task_groups.first_mut().expect("the job has a group");
    let task = group.tasks.first_mut().expect("the group has a task");
    if name == POOL {
        task.resources.get_or_insert_default().cpu = Some(crate::nodes::NODE_SHARES);
    } else {
        let request = VolumeRequest {
            name: name.to_owned(),
            source: name.to_owned(),
            volume_type: if name == CSI { "csi" } else { "host" }.to_owned(),
            access_mode: "single-node-writer".to_owned(),
            attachment_mode: "file-system".to_owned(),
            ..VolumeRequest::default()
        };
        task.volume_mounts.push(VolumeMount { volume: name.to_owned(), destination: "/data".to_owned(), ..VolumeMount::default() });
        group.volumes.insert(name.to_owned(), request);
    }
    command
}

fn stop(name: &str) -> Command {
    Command::DeregisterJob { key: JobKey { namespace: namespace(), id: name.into() }, purge: false, no_shutdown_delay: false }
}

impl World {
    /// Sets up what the operations need.
    pub(super) async fn prepare(self: &Rc<Self>, operations: &[Operation]) {
        let needs = |some: &[Operation]| some.iter().any(|operation| operations.contains(operation));
        self.until("the cluster is ready", |state| state.cluster_version() == CLUSTER_VERSION && state.active_root_key().is_some()).await;
        NODES.iter().for_each(|name| self.boot(name, DEFAULT_NODE_POOL, None));
        if needs(&[Operation::Machines]) {
            self.boot(POOL, POOL, None);
        }
        self.until("the nodes have registered", |state| state.nodes().count() == self.site.nodes.borrow().len()).await;
        if needs(&[Operation::Backup, Operation::Restore, Operation::Move, Operation::SnapshotRestore, Operation::Stage]) {
            self.executor.spawn(Owner::WORLD, Rc::clone(self).run_writers());
            self.create_volume(NODES[0], DATA).await;
            self.command(job(DATA, "*")).await;
            self.next_write().await;
        }
        if needs(&[Operation::Upgrade]) {
            self.prepare_shop().await;
        }
        if needs(&[Operation::Restore, Operation::Stage]) {
            self.retry("there is a backup", async || self.back_up_volume(Consistency::Live).await.then_some(())).await;
        }
        if needs(&[Operation::Csi, Operation::Drain, Operation::NodeLoss]) {
            let capabilities =
                vec![CsiCapability { access_mode: CsiAccessMode::SingleNodeWriter, attachment_mode: AttachmentMode::FileSystem }];
            let [id, name, external_id, plugin_id] = [CSI; 4].map(str::to_owned);
            let volume = CsiVolume { namespace: namespace(), id, name, external_id, plugin_id, capabilities, ..CsiVolume::default() };
            self.command(CsiAction::Put { volume: Box::new(volume), secrets: None }.into_command(csi_key())).await;
            self.run_csi_job().await;
        }
    }

    /// Only a backup, restore, move or release may end without success.
    pub(super) async fn perform(self: &Rc<Self>, operation: Operation) {
        self.trace.log(format_args!("{operation:?} begins"));
        let mut has_succeeded = true;
        match operation {
            Operation::Backup => has_succeeded = self.back_up_volume(Consistency::Stop).await,
            Operation::Restore => has_succeeded = self.restore_volume().await,
            Operation::Move => has_succeeded = self.move_volume().await,
            Operation::Release => has_succeeded = self.release_app().await,
            Operation::Upgrade => has_succeeded = self.upgrade_database().await,
            Operation::Stage => has_succeeded = self.copy_and_delete_stage().await,
            Operation::Csi => self.hand_over().await,
            Operation::Drain => self.drain().await,
            Operation::NodeLoss => self.lose_node().await,
            Operation::Machines => self.resize_pool().await,
            Operation::DynamicVolume => {
                self.create_volume(NODES[1], "scratch").await;
                self.delete_volume(NODES[1], "scratch").await;
            }
            Operation::CaRotation => self.rotate_ca().await,
            Operation::KeyRotation => self.rotate_key().await,
            Operation::SnapshotRestore => {
                let backup = self.retry("a snapshot is saved", async || self.back_up_leader().await).await;
                self.retry("the snapshot is restored", async || self.final_restore(backup.clone()).await.then_some(())).await;
                self.until("the nodes have reported their volumes", |state| state.unreported_node().is_none()).await;
                self.next_write().await;
            }
        }
        let failure = if matches!(operation, Operation::Release | Operation::Upgrade | Operation::Stage) {
            "release failed"
        } else {
            "volume operation failed"
        };
        let end = if has_succeeded { operation.success() } else { failure };
        self.trace.log(format_args!("{operation:?} ends: {end}"));
        self.trace.count(end);
    }

    pub(super) fn has_volume(&self, node: &str, name: &str) -> bool {
        self.site.nodes.borrow().get(&NodeId::from(node)).is_some_and(|node| node.disks.borrow().contains_key(name))
    }

    pub(super) async fn create_volume(&self, node: &str, name: &str) {
        self.retry("a volume is created", async || {
            let id = volume_on(&self.committed(), node, name).map(|row| row.id.clone()).unwrap_or_default();
            let mut spec = HostVolume { id, namespace: namespace(), name: name.to_owned(), node_id: node.into(), ..HostVolume::default() };
            spec.canonicalize(VolumeOperation::Create);
            self.ask(async move |server| simulation::create_volume(&server, &Fakes, spec).await.ok()).await
        })
        .await;
        self.require(self.has_volume(node, name), format_args!("{node} lacks the created volume {name}"));
    }

    pub(super) async fn delete_volume(&self, node: &str, name: &str) {
        self.retry("a volume is deleted", async || {
            let Some(id) = volume_on(&self.committed(), node, name).map(|row| row.id.clone()) else { return Some(()) };
            self.ask(async move |server| simulation::delete_volume(&server, &Fakes, &id).await.ok()).await
        })
        .await;
        self.require(!self.has_volume(node, name), format_args!("{node} still has the deleted volume {name}"));
    }

    /// Waits until the database has written again, and so has found its data. Returns that write.
    async fn next_write(&self) -> u64 {
        let last = self.site.data.borrow().acknowledged;
        self.until("the database runs", |_| self.site.data.borrow().acknowledged > last).await;
        last + 1
    }

    fn on_database(&self, kind: OperationKind) -> DataOperation {
        let volume = reference(self.committed().host_volumes().find(|row| row.name == DATA).expect("the database has a volume"));
        DataOperation { kind, volume, job_id: DATA.into(), ..DataOperation::default() }
    }

    /// Returns the ended operations: none after a refusal, and perhaps several after a lost response.
    async fn run_to_end(&self, operation: DataOperation) -> Vec<Arc<DataOperation>> {
        let index = self.committed().index();
        self.command(Command::VolumeData(Box::new(DataChange::start(vec![operation], true)))).await;
        let is_own = |op: &&Arc<DataOperation>| op.target.as_ref().unwrap_or(&op.volume).name == DATA;
        self.until("the volume operation ends", |state| state.running_data_operations().find(is_own).is_none()).await;
        self.next_write().await;
        self.committed().data_operations().filter(is_own).filter(|op| op.create_index > index).cloned().collect()
    }

    async fn back_up_volume(&self, consistency: Consistency) -> bool {
        let written = self.next_write().await;
        let ended = self.run_to_end(DataOperation { consistency, ..self.on_database(OperationKind::Backup) }).await;
        let Some(backup) = ended.iter().find(|op| op.status == OperationStatus::Complete) else { return false };
        let saved = self.site.services.borrow().snapshots.get(&backup.snapshot_id).map(|(content, _)| *content);
        self.require(saved >= Some(written), format_args!("a backup after write {written} has {saved:?}"));
        true
    }

    async fn restore_volume(&self) -> bool {
        let backups: Vec<_> = self.site.services.borrow().snapshots.iter().map(|(id, (content, _))| (id.clone(), *content)).collect();
        let (snapshot_id, content) = self.pick(&backups).expect("the preparation has made a backup");
        self.site.data.borrow_mut().restoring = Some(content);
        let restore = self.on_database(OperationKind::Restore);
        let ended = self.run_to_end(DataOperation { target: Some(restore.volume.clone()), snapshot_id, ..restore }).await;
        let (mut data, is_committed) = (self.site.data.borrow_mut(), ended.iter().any(|op| op.is_committed));
        if data.was_restored != is_committed {
            self.violated(Invariant::OneWritableCopy, format!("the data does not match the result of the restore: {ended:?}"));
        }
        (data.restoring, data.was_restored) = (None, false);
        ended.iter().any(|op| op.status == OperationStatus::Complete)
    }

    async fn move_volume(&self) -> bool {
        let operation = self.on_database(OperationKind::Move);
        let (from, to) = (operation.volume.node_id.clone(), other_node(&operation.volume.node_id));
        let target = Some(VolumeRef { node_id: to.into(), node_name: to.to_owned(), id: VolumeId::default(), ..operation.volume.clone() });
        let ended = self.run_to_end(DataOperation { target, creates_target: true, ..operation }).await;
        if ended.iter().any(|op| op.is_committed) {
            self.delete_volume(from.as_str(), DATA).await;
        } else {
            self.require(!self.has_volume(to, DATA), format_args!("a failed move has left its target on {to}"));
        }
        self.next_write().await;
        ended.iter().any(|op| op.status == OperationStatus::Complete)
    }

    /// Waits until a node other than `except` runs the CSI job on its volume.
    async fn csi_user(&self, except: Option<&NodeId>) -> Rc<Machine> {
        let is_attached = |node: &Machine| self.site.services.borrow().attached.contains(node.id.as_str());
        let is_user = |node: &&Rc<Machine>| Some(&node.id) != except && node.runs(CSI) && is_attached(node);
        self.retry("the CSI job runs", async || self.site.nodes.borrow().values().find(is_user).cloned()).await
    }

    async fn run_csi_job(&self) -> Rc<Machine> {
        self.command(job(CSI, "*")).await;
        self.csi_user(None).await
    }

    async fn hand_over(&self) {
        let first = self.run_csi_job().await;
        self.command(job(CSI, other_node(&first.id))).await;
        self.csi_user(Some(&first.id)).await;
        self.command(stop(CSI)).await;
        self.until("the CSI volume is free", |state| state.csi_volumes().all(|volume| volume.attachments.is_empty())).await;
        self.require(self.site.services.borrow().attached.is_empty(), format_args!("the CSI volume is attached without a record"));
    }

    async fn drain(&self) {
        let node = self.run_csi_job().await.id.clone();
        let begin =
            DrainChange::Begin { node: node.clone(), deadline: Nanos::from_secs(5), ignore_system_jobs: false, meta: StringMap::new() };
        self.command(Command::Drain(Box::new(begin))).await;
        self.until("the drain ends", |state| state.node(&node).is_some_and(|node| node.drain_strategy.is_none())).await;
        self.csi_user(Some(&node)).await;
        self.command(Command::Drain(Box::new(DrainChange::SetEligible { node, eligible: true }))).await;
    }

    async fn lose_node(&self) {
        let node = self.run_csi_job().await;
        let is_firing = || self.site.services.borrow().firing.values().any(|object| object == node.id.as_str());
        node.is_cut_off.set(true);
        self.csi_user(Some(&node.id)).await;
        self.until("the receiver knows of the lost node", |_| is_firing()).await;
        node.is_cut_off.set(false);
        self.until("the fenced task has stopped", |_| !node.runs(CSI)).await;
        self.until("the receiver knows that the node is back", |_| !is_firing()).await;
    }

    async fn resize_pool(&self) {
        let busy = || Vec::from_iter(self.site.nodes.borrow().values().filter(|node| node.runs(POOL)).map(|node| node.id.to_string()));
        let machines = || self.site.services.borrow().machines.len();
        self.command(job(POOL, "*")).await;
        self.until("the pool has grown", |_| busy().len() >= 3).await;
        let keeper = busy().into_iter().find(|name| name != POOL).expect("only one node is permanent");
        self.create_volume(&keeper, "kept").await;
        self.command(stop(POOL)).await;
        self.until("only the machine with data is left", |_| machines() == 1).await;
        self.delete_volume(&keeper, "kept").await;
        self.until("the pool has no machines", |state| {
            // The record of an unanswered request stays for minutes, in case its machine appears.
            machines() == 0 && state.scaled_pools().all(|pool| pool.active() == 0 && pool.machines.values().all(|m| m.server_id.is_none()))
        })
        .await;
    }

    async fn rotate_ca(&self) {
        let present = self.committed().ca_state().map(|cas| cas.present.clone()).unwrap_or_default();
        let next = self.executor.next_u64().to_be_bytes().to_vec();
        self.command(Command::BeginRotation { present, next: next.clone() }).await;
        self.retry("the CA is rotated", async || {
            if self.committed().ca_state().is_some_and(|cas| cas.present == next && cas.rotation.is_none()) {
                return Some(());
            }
            let views: Vec<_> = self.agents().iter().map(|(_, server)| (server.consensus().id().clone(), server.view())).collect();
            for (id, view) in views {
                self.follow_rotation(id.as_str(), &view).await;
            }
            None
        })
        .await;
        // A node that was down during the rotation is not waited for.
        let (state, trust) = (self.committed(), self.site.trust.borrow());
        let is_steady = matches!(self.scenario, super::Scenario::Case(_));
        for node in state.nodes().filter(|_| is_steady) {
            let signer = trust.get(node.id.as_str()).and_then(|cas| cas.trusted().first().copied());
            self.require(signer == Some(next.as_slice()), format_args!("the old CA was retired while {} had its certificate", node.id));
        }
    }

    async fn rotate_key(&self) {
        let key = || VariableKey { namespace: namespace(), path: "secret".to_owned() };
        let items = || StringMap::from([("password".to_owned(), "correct horse".to_owned())]);
        let old = self
            .retry("a variable is stored", async || match self.committed().variable(&key()) {
                Some(row) => Some(row.items.key.clone()),
                None => self.ask(async move |server| simulation::store_items(&server, key(), &items(), 0).await.ok()).await.and(None),
            })
            .await;
        self.retry("a root key is created", async || self.ask(async |server| simulation::rotate_root_key(&server).await.ok()).await).await;
        let row = self
            .retry("the variable is re-encrypted", async || self.committed().variable(&key()).filter(|row| row.items.key != old).cloned())
            .await;
        let found = self
            .retry("the variable is decrypted", async || {
                let row = Arc::clone(&row);
                self.ask(async move |server| simulation::read_items(&server, &row).await.ok()).await
            })
            .await;
        self.require(found == items(), format_args!("the variable has changed to {found:?}"));
    }
}
