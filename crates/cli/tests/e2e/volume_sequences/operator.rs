//! Performs the actions, and waits after each until the job runs or a problem says why not.

use super::{
    backups::Backups,
    cluster::{Cluster, Disk, NAMES},
    database::{self, Client},
    oracle::{Event, Oracle, Rows},
    sequence::{Action, Kind, Setup, Target},
};
use crate::{
    api::{id, text},
    command::Outcome,
    job::Job,
    world::World,
};
use serde_json::{Value, json};
use std::{
    thread,
    time::{Duration, Instant},
};

/// How long the cluster may take to reach an expected state.
const PATIENCE: Duration = Duration::from_secs(90);
const MISSING: &str = "volume-data-missing";
const DIVERGED: &str = "volume-diverged";

pub(super) struct Operator<'w> {
    pub(super) cluster: Cluster<'w>,
    pub(super) oracle: Oracle,
    pub(super) backups: Backups,
    /// The node that has the current data, or had it last.
    pub(super) home: usize,
    /// The disk of `home` that the data is on; `None` if the operator gave the data up.
    disk: Option<Disk>,
    /// Whether the job was purged, and has not written since.
    is_purged: bool,
    /// Whether the job may start on another machine: the operator was told so after a purge, or has returned to the job that ran there.
    may_leave: bool,
    /// Whether the operator has given up a database that may still be on the other node.
    has_left: bool,
    /// The writers of that database.
    bystanders: Vec<u32>,
    client: Client,
    job: Job,
    /// `job` and `is_purged` at the time of the last snapshot.
    saved: (Job, bool),
    edits: u32,
}

impl<'w> Operator<'w> {
    pub(super) fn new(world: &'w World, setup: Setup) -> Self {
        let images = world.dir().join("images");
        let job = database::job(world, &images, setup);
        let cluster = Cluster::start(world, setup, &images);
        let client = Client::start(cluster.machines.each_ref().map(|machine| machine.host), setup.volumes);
        let (oracle, backups, disk) = (Oracle::default(), Backups::default(), Some(Disk::default()));
        Self {
            cluster,
            oracle,
            backups,
            home: 0,
            disk,
            client,
            is_purged: false,
            may_leave: false,
            has_left: false,
            bystanders: Vec::new(),
            saved: (job.clone(), false),
            job,
            edits: 0,
        }
    }

    /// Creates the volumes and starts the job.
    pub(super) fn deploy(&mut self) {
        assert!(self.perform(Action::SaveSnapshot));
        assert!(self.cluster.setup.kind != Kind::Dynamic || self.create_volumes());
        assert!(self.perform(Action::Update));
    }

    fn create_volumes(&mut self) -> bool {
        let (mode, node) = (database::access_mode(self.cluster.setup), self.cluster.machines[self.home].id.clone());
        let capability = format!("capability {{\naccess_mode = {mode:?}\nattachment_mode = \"file-system\"\n}}");
        self.cluster.setup.volumes.iter().all(|name| {
            self.cluster.world.file("volume.hcl", format!("name = {name:?}\ntype = \"host\"\nnode_id = {node:?}\n{capability}"));
            self.command(&["volume", "create", "volume.hcl"])
        })
    }

    /// A dynamic volume is gone with its node, so there is nothing to accept. The manual says to delete it and its claims.
    fn replace_lost_volumes(&mut self) {
        let mut volumes = self.cluster.list("/v1/volumes/overview");
        volumes.retain(|row| row["Moved"] != true);
        if volumes.iter().any(|row| self.cluster.machines.iter().any(|machine| row["Volume"]["NodeID"] == machine.id)) {
            return;
        }
        self.give_up_data();
        for claim in self.cluster.list("/v1/volumes/claims") {
            self.command(&["volume", "claim", "delete", &id(&claim)]);
        }
        for row in volumes {
            self.command(&["volume", "delete", "-force", text(&row["Volume"]["VolumeID"])]);
        }
        self.create_volumes();
    }

    /// Repairs the cluster, reads the data with a new writer, and restores every backup.
    pub(super) fn finish(&mut self) {
        self.perform(Action::Repair);
        assert!(self.perform(Action::Update), "the job is refused");
        // Only a job that should run has a problem to follow.
        if !self.has_data() {
            self.perform(Action::Repair);
        }
        assert!(self.has_data(), "no way out: the data is gone, and neither a restore nor a problem's command brings the job back");
        self.verify_backups();
        for node in 0..2 {
            self.power_off(node);
            self.cluster.erase(node);
        }
        self.cluster.server.kill();
    }

    /// Adds the state of the cluster to the transcript.
    pub(super) fn describe(&self) {
        for arguments in
            [&["problems"][..], &["job", "status", self.job.id()], &["volume", "status"], &["volume", "claim", "list"], &["node", "status"]]
        {
            self.cluster.floe(arguments);
        }
    }

    /// Returns false if floe refused the action, or if there was nothing to do.
    pub(super) fn perform(&mut self, action: Action) -> bool {
        self.observe();
        self.cluster.note(&format!("=== {} (the data is on {})", action.name(), NAMES[self.home]));
        let is_done = self.change_cluster(action).unwrap_or_else(|| {
            self.change_machine(action);
            true
        });
        self.settle();
        is_done
    }

    fn node(&self, target: Target) -> usize {
        if target == Target::Home { self.home } else { 1 - self.home }
    }

    /// Performs an action that floe may refuse. Returns `None` for the others.
    fn change_cluster(&mut self, action: Action) -> Option<bool> {
        let job = self.job.id().to_owned();
        self.edits += 1;
        let edit = self.edits;
        let update = |j: &mut Value| j["TaskGroups"][0]["Tasks"][0]["Env"] = json!({ "EDIT": edit.to_string() });
        Some(match action {
            Action::Update => self.submit(update),
            Action::Deploy => {
                self.write_job(update);
                self.command(&["deploy", "-detach", "job.json"])
            }
            Action::Rollback => self.command(&["rollback", "-detach", "-yes", &job]),
            Action::RenameGroup => self.submit(|j| j["TaskGroups"][0]["Name"] = json!(format!("g{edit}"))),
            Action::RenameJob | Action::Resubmit => {
                self.command(&["job", "stop", "-detach", &job]);
                let name = if action == Action::Resubmit { job } else { format!("v{edit}-db") };
                self.submit(|j| (j["ID"], j["Name"]) = (json!(name), json!(name)))
            }
            Action::Scale(count) => self.command(&["job", "scale", "-detach", &job, &count.to_string()]),
            Action::Stop => self.command(&["job", "stop", "-detach", &job]),
            Action::Purge => {
                let is_purged = self.command(&["job", "stop", "-detach", "-purge", &job]);
                self.is_purged |= is_purged;
                is_purged
            }
            Action::Revert => {
                let previous = self.registered_job()["Version"].as_u64().and_then(|version| version.checked_sub(1));
                previous.is_some_and(|version| self.command(&["job", "revert", "-detach", &job, &version.to_string()]))
            }
            Action::CollectGarbage => self.command(&["system", "gc"]),
            Action::Drain(target) => {
                let node = self.cluster.machines[self.node(target)].id.clone();
                self.command(&["node", "drain", "-enable", "-force", "-detach", &node])
            }
            Action::Evacuate => self.evacuate(),
            Action::Move => self.move_volumes(),
            Action::Backup => self.back_up(),
            Action::Prune => self.prune(),
            Action::Restore(target) => self.restore_latest(self.node(target)),
            Action::RestoreOldest => self.restore_oldest(),
            Action::Accept => self.accept(MISSING) || self.accept(DIVERGED),
            Action::Revoke(target) => {
                let node = self.node(target);
                let is_revoked = self.command(&["node", "revoke", &self.cluster.machines[node].id.clone()]);
                self.cluster.machines[node].is_revoked |= is_revoked;
                is_revoked
            }
            // Only the node and the lost server knew of data that is newer than the snapshot. Without both, floe takes the job for a new one.
            Action::RecoverServer if !self.has_data() || !self.cluster.machines[self.home].is_reachable() => false,
            _ => return None,
        })
    }

    fn change_machine(&mut self, action: Action) {
        let server = self.cluster.server.clone();
        match action {
            Action::SaveSnapshot => {
                self.cluster.floe(&["operator", "snapshot", "save", "-overwrite", "state.snap"]).ok();
                self.saved = (self.job.clone(), self.is_purged);
            }
            Action::RestoreSnapshot => {
                self.cluster.floe(&["operator", "snapshot", "restore", "-force", "state.snap"]).ok();
                let is_member = |node: &Value| self.cluster.machines.iter().any(|machine| node["ID"] == machine.id);
                let nodes = self.cluster.list("/v1/nodes");
                assert!(
                    nodes.iter().all(|node| node["Status"] != "ready" || is_member(node)),
                    "wrong node status: a revoked node is ready"
                );
                self.return_to_saved_job();
            }
            Action::RecoverServer => {
                server.kill();
                self.cluster.reset(&server);
                let config = server.config().to_str().unwrap();
                self.cluster.floe(&["operator", "recover", "-from-snapshot", "state.snap", "-config", config, "-confirm"]).ok();
                server.start();
                self.return_to_saved_job();
                self.revoke_again();
                self.command(&["operator", "recover", "-from-repository", "-keep-state", "-confirm"]);
            }
            Action::RebootServer => {
                server.kill();
                server.start();
            }
            Action::Reboot(target) => self.reboot(self.node(target), false),
            Action::RebootWithoutDisk(target) => self.reboot(self.node(target), true),
            Action::PowerOff(target) => self.power_off(self.node(target)),
            Action::Reset(target) => self.reset(self.node(target)),
            Action::Reinstall(target) => {
                let node = self.node(target);
                self.power_off(node);
                self.cluster.erase(node);
                self.rejoin(node);
            }
            Action::Partition(target) => self.cluster.set_cut_off(self.node(target), true),
            Action::Repair => self.repair(),
            _ => unreachable!("{action:?} is a command"),
        }
    }

    fn return_to_saved_job(&mut self) {
        self.may_leave |= self.has_left && self.job.id() != self.saved.0.id();
        (self.job, self.is_purged) = self.saved.clone();
    }

    /// Runs a command, and returns whether it succeeded.
    pub(super) fn command(&mut self, arguments: &[&str]) -> bool {
        self.read(arguments).code == Some(0)
    }

    /// Runs a command, and takes note of its warnings.
    pub(super) fn read(&mut self, arguments: &[&str]) -> Outcome {
        let outcome = self.cluster.floe(arguments);
        let says = |part: &str| outcome.stdout.contains(part) || outcome.stderr.contains(part);
        assert!(!says("Usage:"), "invalid command: {outcome:?}");
        self.oracle.may_share |= says("at the same time") && !self.cluster.setup.is_single_writer;
        if says("may still run") && !self.cluster.machines[self.home].is_reachable() {
            self.oracle.abandon(self.home);
        }
        // A purge is one of the documented ways to give up a claim. A warning alone accepts nothing.
        self.may_leave |= self.is_purged && (says("without the data") || says("no longer claims"));
        if says("without the data") && self.is_purged {
            self.give_up_data();
        }
        outcome
    }

    fn write_job(&mut self, edit: impl FnOnce(&mut Value)) {
        self.job = self.job.clone().set(edit);
        self.cluster.world.file("job.json", json!({ "Job": self.job.json() }).to_string());
    }

    fn submit(&mut self, edit: impl FnOnce(&mut Value)) -> bool {
        self.write_job(edit);
        self.command(&["job", "run", "-detach", "-json", "job.json"])
    }

    /// Gives up the empty volumes that a second instance got on the other node. Returns false if the job still has that instance.
    pub(super) fn release_spare_volumes(&mut self) -> bool {
        let mut claims = self.cluster.list("/v1/volumes/claims");
        claims.retain(|claim| text(&claim["AllocName"]).ends_with("[1]") && claim["NodeName"] == NAMES[1 - self.home]);
        count(&self.registered_job()) < 2 && claims.iter().all(|claim| self.command(&["volume", "claim", "delete", &id(claim)]))
    }

    fn registered_job(&self) -> Value {
        self.cluster.server.api().try_get(&self.job.path("")).unwrap_or_default()
    }

    /// Runs the commands of the problems of one kind, for one node.
    fn accept(&mut self, kind: &str) -> bool {
        let problems: Vec<Value> = self.problems().into_iter().filter(|problem| problem["Kind"] == kind).collect();
        // Accepting another volume than the job's gives up none of its rows.
        let gives_up = kind == DIVERGED || !self.has_data() || !self.cluster.machines[self.home].is_reachable();
        let is_on = |problem: &Value, node: usize| text(&problem["Summary"]).contains(&format!("node {}", NAMES[node]));
        let Some(node) = [self.home, 1 - self.home].into_iter().find(|node| problems.iter().any(|problem| is_on(problem, *node))) else {
            return false;
        };
        let mut is_accepted = false;
        for problem in problems.iter().filter(|problem| is_on(problem, node)) {
            is_accepted |= self.command(&text(&problem["Command"]).split(' ').skip(1).chain(["-yes"]).collect::<Vec<_>>());
        }
        if is_accepted && gives_up {
            self.give_up_data();
        }
        is_accepted
    }

    fn give_up_data(&mut self) {
        self.oracle.accept_anything();
        self.backups.start_other_data();
        self.disk = None;
    }

    fn power_off(&mut self, node: usize) {
        let machine = &self.cluster.machines[node];
        self.cluster.world.power_off(machine.host, &machine.agent);
        self.wait("the tasks outlive their machine", |this| this.oracle.writers.values().all(|writer| writer.node != node));
    }

    fn reboot(&mut self, node: usize, without_disk: bool) {
        self.power_off(node);
        if self.cluster.machines[node].disk.is_missing != without_disk {
            self.cluster.toggle_disk(node);
        }
        self.oracle.booted_alone[node] = self.cluster.machines[node].is_cut_off;
        self.cluster.boot(node);
    }

    fn reset(&mut self, node: usize) {
        self.power_off(node);
        self.cluster.reset(&self.cluster.machines[node].agent);
        self.rejoin(node);
    }

    fn rejoin(&mut self, node: usize) {
        let old = self.cluster.machines[node].id.clone();
        self.cluster.join(node);
        self.command(&["node", "revoke", &old]);
    }

    /// A server that was recovered from a snapshot does not know of later revocations.
    fn revoke_again(&mut self) {
        let mut nodes: Vec<String> = self.cluster.list("/v1/nodes").iter().map(id).collect();
        nodes.retain(|node| self.cluster.machines.iter().all(|machine| machine.id != *node));
        nodes.extend(self.cluster.machines.iter().filter(|machine| machine.is_revoked).map(|machine| machine.id.clone()));
        for node in nodes {
            self.command(&["node", "revoke", &node]);
        }
    }

    fn repair(&mut self) {
        for node in 0..2 {
            self.cluster.set_cut_off(node, false);
            let machine = &self.cluster.machines[node];
            if machine.disk.is_missing || !machine.agent.is_running() {
                self.reboot(node, false);
            }
            if self.cluster.machines[node].is_revoked {
                self.reset(node);
            }
        }
        self.wait_for_nodes();
        for node in 0..2 {
            if !self.is_eligible(node) {
                self.cluster.floe(&["node", "drain", "-disable", &self.cluster.machines[node].id]).ok();
            }
        }
        if !self.has_data() && !self.restore_latest(self.home) && count(&self.registered_job()) > 0 {
            if self.cluster.setup.kind == Kind::Dynamic {
                self.replace_lost_volumes();
            }
            self.wait("no way out: the data is gone, and no problem's command brings the job back", |this| {
                if !this.has_data() {
                    this.accept(MISSING);
                }
                this.has_data()
            });
        }
    }

    /// Records that the current data is on the disk that `node` has now.
    pub(super) fn set_home(&mut self, node: usize) {
        (self.home, self.disk) = (node, Some(self.cluster.machines[node].disk));
    }

    pub(super) fn has_data(&self) -> bool {
        Some(self.cluster.machines[self.home].disk) == self.disk
    }

    fn is_eligible(&self, node: usize) -> bool {
        let nodes = self.cluster.list("/v1/nodes");
        nodes.iter().any(|found| found["ID"] == self.cluster.machines[node].id && found["SchedulingEligibility"] == "eligible")
    }

    fn problems(&self) -> Vec<Value> {
        self.cluster.list("/v1/problems")
    }

    /// Passes the client's events to the oracle.
    fn observe(&mut self) {
        self.judge(self.client.events.try_iter().collect());
        self.oracle.close_loss();
    }

    /// Tells the oracle that a restore has put `rows` on `node`. The writers that it stopped may have started before that.
    pub(super) fn observe_restore(&mut self, rows: Rows, node: usize) {
        let mut earlier: Vec<Event> = self.client.events.try_iter().collect();
        let later = earlier.split_off(earlier.iter().rposition(|event| matches!(event, Event::Ended(_))).unwrap_or(0));
        self.judge(earlier);
        self.oracle.accept_loss(rows);
        self.set_home(node);
        self.judge(later);
    }

    fn judge(&mut self, events: Vec<Event>) {
        for event in events {
            if let Event::Started(writer, found) = &event {
                self.cluster.note(&format!("{writer:?} found {:?} rows", found.iter().map(|rows| rows.len()).collect::<Vec<_>>()));
                if self.has_left && writer.index > 0 && writer.node != self.home {
                    self.bystanders.push(writer.id);
                    continue;
                }
                if std::mem::take(&mut self.may_leave) && (writer.node != self.home || !self.has_data()) {
                    self.give_up_data();
                    self.has_left = true;
                }
            }
            if matches!(&event, Event::Acknowledged { writer, .. } if self.bystanders.contains(writer)) {
                continue;
            }
            if let Some(node) = self.oracle.observe(event) {
                self.set_home(node);
                self.is_purged = false;
            }
        }
    }

    /// Polls `is_done` while the oracle watches. Panics with `violation` if it stays false.
    pub(super) fn wait(&mut self, violation: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let start = Instant::now();
        loop {
            self.observe();
            if is_done(self) {
                return;
            }
            assert!(start.elapsed() < PATIENCE, "{violation}");
            thread::sleep(Duration::from_millis(100) + start.elapsed() / 8);
        }
    }

    fn wait_for_nodes(&mut self) {
        self.wait("wrong node status: the ready nodes are not the reachable ones", |this| {
            let nodes = this.cluster.list("/v1/nodes");
            let is_ready = |id: &str| nodes.iter().any(|node| node["ID"] == id && node["Status"] == "ready");
            this.cluster.machines.iter().all(|machine| machine.is_reachable() == is_ready(&machine.id))
        });
    }

    fn settle(&mut self) {
        self.wait_for_nodes();
        let job = self.registered_job();
        if count(&job) == 0 {
            let is_stopped = |this: &mut Self| this.oracle.writers.values().all(|w| !this.cluster.machines[w.node].is_reachable());
            self.wait("not stopped: a reachable node runs a stopped job", is_stopped);
        } else if !self.may_leave && self.has_data() && self.cluster.machines[self.home].is_reachable() && self.is_eligible(self.home) {
            self.wait("job down: its data is intact on an eligible node", |this| this.runs(&job));
        } else {
            let explains = |problem: &Value| problem["JobID"] == job["ID"] && !text(&problem["Cause"][0]).is_empty();
            self.wait("job down in silence: no problem says why", |this| this.runs(&job) || this.problems().iter().any(explains));
        }
    }

    /// Whether the current version writes, and nothing else does on a reachable node.
    fn runs(&self, job: &Value) -> bool {
        let writers: Vec<_> = self.oracle.writers.values().filter(|writer| self.cluster.machines[writer.node].is_reachable()).collect();
        if writers.is_empty() {
            return false;
        }
        let mut allocs = self.cluster.list(&self.job.path("/allocations"));
        allocs.retain(|alloc| alloc["DesiredStatus"] == "run" && alloc["ClientStatus"] == "running");
        // With a second instance that cannot start, the rollout may never reach the first.
        allocs.retain(|alloc| alloc["JobVersion"] == job["Version"] || count(job) > 1);
        writers.iter().all(|writer| allocs.iter().any(|alloc| alloc["ID"] == writer.alloc))
    }
}

/// How many instances of a job should run.
fn count(job: &Value) -> u64 {
    job["TaskGroups"][0]["Count"].as_u64().filter(|_| job["Stop"] != true).unwrap_or(0)
}
