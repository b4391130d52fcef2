//! A node with volumes and a CSI plugin. Its tasks keep writing while it is cut off.

use super::{
    NODES, TICK,
    disks::{Disk, StartedStep},
    operator::{CSI, DATA, csi_key},
    release::{MIGRATION, VERSION_KEY},
};
use crate::{executor::Owner, world::World};
use floe_api::rpc::{CsiAnswer, RESTIC_ATTRIBUTE, Report, STEPS_ATTRIBUTE};
use floe_model::{
    AllocClientStatus as Status, AllocId, Allocation, Node, NodeId, Timestamp,
    alloc::{AllocUpdate, TaskPhase, TaskState},
    backup_policy::DATABASES_ATTRIBUTE,
    child_job::CHILD_JOBS_ATTRIBUTE,
    console::CONSOLE_ATTRIBUTE,
    container::requirements::EXTENDED_CONFIG,
    csi::{CsiControllerInfo, CsiInfo, CsiNodeInfo},
    host_volume::{MKDIR, plugin_attribute},
    node::{DriverInfo, HostVolumeInfo},
    volume_mark::REPORTED_ATTRIBUTE,
    volume_operation::{PAUSE_ATTRIBUTE, PAUSED_FOR},
};
use floe_server::{SentAllocs, simulation};
use floe_state::{Command, Outcome, State, csi::CsiAction, tokens::JoinRole};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

#[derive(Default)]
pub(super) struct Machine {
    pub(super) id: NodeId,
    pool: String,
    pub(super) is_cut_off: Cell<bool>,
    /// Whether it must register again.
    pub(super) has_changed: Cell<bool>,
    pub(super) disks: RefCell<BTreeMap<String, Disk>>,
    pub(super) steps: RefCell<Vec<StartedStep>>,
    tasks: RefCell<BTreeMap<AllocId, Task>>,
}

#[derive(Clone, Default)]
struct Task {
    job: String,
    /// The version of a released job.
    version: Option<String>,
    /// The host volumes that it mounts.
    volumes: Vec<String>,
    status: Status,
    pause: String,
    started: Timestamp,
    is_reported: bool,
}

impl Machine {
    pub(super) fn runs(&self, job: &str) -> bool {
        self.tasks.borrow().values().any(|task| task.job == job && task.status == Status::Running && task.pause.is_empty())
    }

    /// The volumes of the job's running tasks.
    pub(super) fn volumes_of(&self, job: &str) -> Vec<String> {
        let tasks = self.tasks.borrow();
        tasks.values().filter(|task| task.job == job && task.status == Status::Running).flat_map(|task| task.volumes.clone()).collect()
    }

    fn describe(&self) -> Node {
        let name = self.id.to_string();
        let mut node = Node { id: self.id.clone(), datacenter: name.clone(), name, node_pool: self.pool.clone(), ..crate::nodes::node(0) };
        // The allocations of the other nodes are stopped and replaced.
        let pauses = (self.id.as_str() == NODES[0]).then_some(PAUSE_ATTRIBUTE);
        let attributes = [EXTENDED_CONFIG, STEPS_ATTRIBUTE, RESTIC_ATTRIBUTE, REPORTED_ATTRIBUTE].into_iter().chain(pauses);
        let mkdir = plugin_attribute(MKDIR);
        let attributes = attributes.chain([DATABASES_ATTRIBUTE, CONSOLE_ATTRIBUTE, CHILD_JOBS_ATTRIBUTE, &mkdir]);
        node.drivers.insert("docker".to_owned(), DriverInfo { detected: true, healthy: true, ..DriverInfo::default() });
        node.attributes.extend(attributes.map(|name| (name.to_owned(), if name == CONSOLE_ATTRIBUTE { "true" } else { "1" }.to_owned())));
        for (name, disk) in &*self.disks.borrow() {
            node.host_volumes
                .insert(name.clone(), HostVolumeInfo { path: "/volume".to_owned(), read_only: false, id: disk.id().to_string() });
            node.volume_records.push(disk.record.clone());
        }
        if NODES.contains(&self.id.as_str()) {
            let plugin = CsiInfo { plugin_id: CSI.to_owned(), healthy: true, ..CsiInfo::default() };
            let controller = Some(CsiControllerInfo { attaches: true, ..CsiControllerInfo::default() });
            node.csi_controller_plugins.insert(CSI.to_owned(), CsiInfo { controller, ..plugin.clone() });
            let info = CsiNodeInfo { id: self.id.to_string(), ..CsiNodeInfo::default() };
            node.csi_node_plugins.insert(CSI.to_owned(), CsiInfo { node: Some(info), ..plugin });
        }
        node
    }

    fn assign(&self, alloc: &Allocation, now: Timestamp) {
        let mut tasks = self.tasks.borrow_mut();
        let task =
            tasks.entry(alloc.id.clone()).or_insert(Task { job: alloc.job_id.to_string(), status: Status::Pending, ..Task::default() });
        task.version = task.version.take().or_else(|| alloc.job.as_ref()?.meta.get(VERSION_KEY).cloned());
        if let Some(group) = floe_model::disconnect::group_of(alloc) {
            task.volumes = group.volumes.values().map(|request| request.source.clone()).collect();
        }
        if alloc.is_terminal() {
            task.status = Status::Complete;
        }
        if task.pause != alloc.desired_transition.pause {
            (task.pause, task.started) = (alloc.desired_transition.pause.clone(), now);
        }
        task.is_reported = false;
    }
}

impl Task {
    fn update(&self, id: &AllocId) -> AllocUpdate {
        let is_up = self.status == Status::Running && self.pause.is_empty();
        let state = TaskState {
            state: if is_up {
                TaskPhase::Running
            } else if self.job == MIGRATION && self.status == Status::Complete {
                TaskPhase::Dead
            } else {
                TaskPhase::Pending
            },
            started_at: self.started,
            ..TaskState::default()
        };
        AllocUpdate {
            id: id.clone(),
            client_status: self.status,
            client_description: if self.pause.is_empty() { String::new() } else { format!("{PAUSED_FOR}{}", self.pause) },
            task_states: BTreeMap::from([("task".to_owned(), state)]).into(),
            ..AllocUpdate::default()
        }
    }
}

impl World {
    pub(super) fn boot(self: &Rc<Self>, name: &str, pool: &str, token: Option<String>) {
        let node = Rc::new(Machine { id: name.into(), pool: pool.to_owned(), has_changed: Cell::new(true), ..Machine::default() });
        self.site.nodes.borrow_mut().insert(node.id.clone(), Rc::clone(&node));
        self.executor.spawn(Owner::WORLD, Rc::clone(self).run_machine(node, token));
    }

    /// Runs the database's tasks, wherever they are.
    pub(super) async fn run_writers(self: Rc<Self>) {
        loop {
            sleep(TICK).await;
            self.site.nodes.borrow().values().filter(|node| node.runs(DATA)).for_each(|node| self.write_to(&self.site.data, node, DATA));
        }
    }

    async fn run_machine(self: Rc<Self>, node: Rc<Machine>, token: Option<String>) {
        if let Some(hash) = token {
            let join = Command::UseJoinToken { hash, role: JoinRole::Client, id: node.id.to_string() };
            if let Outcome::Refused(_) = self.retry("a machine joins", async || self.propose_once(join.clone()).await).await {
                return;
            }
        }
        let (mut sent, mut next_heartbeat) = (SentAllocs::new(BTreeMap::new(), 0), Instant::now());
        loop {
            sleep(TICK).await;
            if !self.site.nodes.borrow().contains_key(&node.id) || self.site.committed.borrow().is_agent_revoked(node.id.as_str()) {
                return;
            }
            let Some((_, server)) = self.pick(&self.agents()).filter(|_| !node.is_cut_off.get()) else { continue };
            let view = server.view();
            drop(server);
            if let Some(desired) = sent.next_update(&view, &node.id, self.now()) {
                node.tasks.borrow_mut().retain(|id, _| desired.allocs.contains_key(id));
                desired.changed.iter().for_each(|alloc| node.assign(alloc, self.now()));
            }
            if node.has_changed.get() || next_heartbeat <= Instant::now() {
                next_heartbeat = Instant::now() + self.renew_lease(&node).await;
            }
            self.finish_migrations(&node);
            self.start_tasks(&node).await;
            self.release_claims(&node, &view).await;
            self.report_tasks(&node).await;
            self.follow_rotation(node.id.as_str(), &view).await;
        }
    }

    /// Returns the time until the next heartbeat.
    async fn renew_lease(&self, node: &Machine) -> Duration {
        let (registers, row) = (node.has_changed.take(), node.describe());
        let lease =
            self.ask(async move |server| if registers { server.register(row).await.ok()? } else { server.heartbeat(row.id).await }).await;
        if lease.as_ref().map_or(registers, |lease| lease.unknown) {
            node.has_changed.set(true);
        } else if registers {
            node.tasks.borrow_mut().values_mut().for_each(|task| task.is_reported = false);
        }
        Duration::from_millis(lease.map_or(0, |lease| lease.ttl_ms / 2))
    }

    fn finish_migrations(&self, node: &Machine) {
        for task in node.tasks.borrow_mut().values_mut().filter(|task| task.job == MIGRATION && task.status == Status::Running) {
            task.status = Status::Complete;
            task.is_reported = false;
            self.site.migrations.borrow_mut().ended.extend(task.version.clone());
        }
    }

    async fn start_tasks(&self, node: &Machine) {
        let tasks = node.tasks.borrow().clone();
        for (id, task) in tasks.into_iter().filter(|(_, task)| task.status == Status::Pending) {
            let is_mounted = match task.job.as_str() {
                DATA => node.disks.borrow().get(DATA).is_some_and(|disk| disk.record.successor.is_none()),
                CSI => {
                    let (own, alloc) = (node.id.clone(), id.clone());
                    let response = self.ask(async move |server| simulation::claim_csi_volume(&server, &own, alloc, CSI).await.ok()).await;
                    matches!(response, Some(CsiAnswer::Granted(_))) && self.site.services.borrow().attached.contains(node.id.as_str())
                }
                _ => true,
            };
            if is_mounted {
                self.on_mount(node, &task.volumes);
                task.version.iter().for_each(|version| self.on_start(&task.job, version, &id));
                node.tasks.borrow_mut().insert(id, Task { status: Status::Running, started: self.now(), is_reported: false, ..task });
            }
        }
    }

    async fn release_claims(&self, node: &Machine, view: &State) {
        let Some(attachment) = view.csi_volume(&csi_key()).and_then(|volume| volume.attachments.get(&node.id)) else { return };
        for alloc in attachment.claims.keys().filter(|id| node.tasks.borrow().get(*id).is_none_or(|task| task.status.is_terminal())) {
            // After a failure, the next tick finds the claim again.
            self.propose_once(CsiAction::Release { node: node.id.clone(), alloc: alloc.clone() }.into_command(csi_key())).await;
        }
    }

    async fn report_tasks(&self, node: &Machine) {
        let allocs = node.tasks.borrow().iter().filter(|(_, task)| !task.is_reported).map(|(id, task)| task.update(id)).collect();
        let report = Report { node_id: node.id.clone(), allocs };
        if !report.allocs.is_empty() && self.ask(async move |server| server.submit_report(report).await.ok()).await.is_some() {
            node.tasks.borrow_mut().values_mut().for_each(|task| task.is_reported = true);
        }
    }

    /// Lets an agent take over the CAs of `view`, and report that.
    pub(super) async fn follow_rotation(&self, agent: &str, view: &State) {
        let known = self.site.trust.borrow().get(agent).map_or(0, |cas| cas.round);
        let Some(cas) = view.ca_state().filter(|cas| cas.round >= known) else { return };
        self.site.trust.borrow_mut().insert(agent.to_owned(), cas.clone());
        if cas.rotation.as_ref().is_some_and(|rotation| !rotation.done.contains(agent)) {
            // After a failure, the agent's next poll records it.
            self.propose_once(Command::NoteRotation { round: cas.round, id: agent.to_owned() }).await;
        }
    }
}
