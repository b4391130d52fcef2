//! The machines: one server and two clients, each on its own host.

use super::sequence::{Kind, Setup};
use crate::{
    agent::Agent,
    api::{id, text},
    command::{FLOE, Outcome, run},
    volume_backups::fixtures::Repository,
    world::{
        World, eventually,
        hosts::{Host, partition},
    },
};
use serde_json::{Value, json};
use std::{
    env, fs,
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
};

pub(super) const NAMES: [&str; 2] = ["n0", "n1"];

/// Which file system is at a machine's mount point for volumes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Disk {
    reinstalls: u32,
    pub(super) is_missing: bool,
}

pub(super) struct Machine {
    pub(super) agent: Arc<Agent>,
    pub(super) host: Host,
    pub(super) id: String,
    pub(super) disk: Disk,
    pub(super) is_cut_off: bool,
    pub(super) is_revoked: bool,
    mount_point: PathBuf,
}

impl Machine {
    pub(super) fn is_reachable(&self) -> bool {
        self.agent.is_running() && !self.is_cut_off && !self.is_revoked
    }
}

pub(super) struct Cluster<'w> {
    pub(super) world: &'w World,
    pub(super) setup: Setup,
    pub(super) server: Arc<Agent>,
    pub(super) machines: [Machine; 2],
    server_host: Host,
    binary: String,
}

impl<'w> Cluster<'w> {
    pub(super) fn start(world: &'w World, setup: Setup, images: &Path) -> Self {
        let binary = env::var("FLOE_SEQUENCE_BINARY").unwrap_or_else(|_| FLOE.to_owned());
        let (repository, server_host) = (Repository::new(world), world.host());
        let agent = |name: &str, host: Host| world.agent(name).on(host).wrapper(binary.clone().into()).backs_up_to(&repository);
        let timing = json!({ "enabled": true, "min_heartbeat_ttl": "2s", "heartbeat_grace": "2s" });
        let server = agent("s", server_host).server_only().set(|c| c["server"] = timing).start();
        let machines = NAMES.map(|name| {
            let (host, disk) = (world.host(), world.dir().join(format!("{name}.disk")));
            let mut builder = agent(name, host).client_of(&server).set(|c| c["client"]["images"] = json!({ "sources": [images] }));
            match setup.kind {
                Kind::Static => builder = setup.volumes.iter().fold(builder, |builder, name| builder.static_volume(name, &disk.join(name))),
                Kind::Dynamic => builder = builder.set(|c| c["client"]["host_volumes_dir"] = json!(disk)),
                Kind::Named => {}
            }
            let agent = builder.build();
            let mount_point = if setup.kind == Kind::Named { agent.data().join("named_volumes") } else { disk };
            Machine { agent, host, id: String::new(), disk: Disk::default(), is_cut_off: false, is_revoked: false, mount_point }
        });
        let mut cluster = Self { world, setup, server, machines, server_host, binary };
        (0..2).for_each(|node| cluster.join(node));
        cluster
    }

    /// Adds to the transcript, which a failure prints.
    pub(super) fn note(&self, line: &str) {
        let mut file = fs::OpenOptions::new().create(true).append(true).open(self.world.dir().join("transcript")).unwrap();
        writeln!(file, "{:.3} {}", jiff::Timestamp::now(), line.trim_end()).unwrap();
    }

    /// Runs the CLI on the server.
    pub(super) fn floe(&self, arguments: &[&str]) -> Outcome {
        self.note(&format!("$ floe {}", arguments.join(" ")));
        let mut command = self.world.program(&self.binary, arguments);
        command.current_dir(self.world.dir());
        let outcome = self.server_host.run(|| run(command));
        self.note(&format!("exit {:?}\n{}{}", outcome.code, outcome.stdout, outcome.stderr));
        outcome
    }

    /// Reads a list from the server.
    pub(super) fn list(&self, path: &str) -> Vec<Value> {
        eventually(&format!("GET {path} succeeds"), || self.server.api().try_get(path)).as_array().unwrap().clone()
    }

    pub(super) fn boot(&self, node: usize) {
        let machine = &self.machines[node];
        fs::create_dir_all(&machine.mount_point).unwrap();
        // As systemd-tmpfiles would, with or without the disk.
        for name in self.setup.volumes.iter().filter(|_| self.setup.kind == Kind::Static) {
            fs::create_dir_all(machine.mount_point.join(name)).unwrap();
        }
        machine.agent.launch();
        if machine.is_reachable() {
            machine.agent.wait_ready();
        }
    }

    /// Boots a machine that has no identity.
    pub(super) fn join(&mut self, node: usize) {
        let api = self.server.api();
        let token = api.put("/v1/operator/join-token", &json!({ "Role": "client" }));
        self.world.file(&format!("{}.token", NAMES[node]), text(&token["Token"]));
        self.machines[node].is_revoked = false;
        self.set_cut_off(node, false);
        let known: Vec<String> = self.list("/v1/nodes").iter().map(id).collect();
        self.boot(node);
        let is_new = |found: &&Value| found["Name"] == NAMES[node] && !known.contains(&id(found));
        self.machines[node].id = eventually("the node registers", || self.list("/v1/nodes").iter().find(is_new).map(id));
    }

    /// Exchanges the data disk of a machine that is off with the directory below its mount point. Both keep their content.
    pub(super) fn toggle_disk(&mut self, node: usize) {
        let (machine, hidden) = (&mut self.machines[node], self.world.dir().join(format!("{}.hidden", NAMES[node])));
        let aside = hidden.with_extension("aside");
        fs::create_dir_all(&hidden).unwrap();
        for (from, to) in [(&machine.mount_point, &aside), (&hidden, &machine.mount_point), (&aside, &hidden)] {
            fs::rename(from, to).unwrap();
        }
        machine.disk.is_missing ^= true;
    }

    /// Erases the disks of a machine that is off.
    pub(super) fn erase(&mut self, node: usize) {
        let (machine, hidden) = (&mut self.machines[node], self.world.dir().join(format!("{}.hidden", NAMES[node])));
        for directory in [&machine.mount_point, &hidden, machine.agent.data()].into_iter().filter(|directory| directory.exists()) {
            fs::remove_dir_all(directory).unwrap();
        }
        machine.disk = Disk { reinstalls: machine.disk.reinstalls + 1, is_missing: false };
    }

    pub(super) fn reset(&self, agent: &Agent) {
        self.floe(&["operator", "reset", "-data-dir", agent.data().to_str().unwrap(), "-confirm"]).ok();
    }

    pub(super) fn set_cut_off(&mut self, node: usize, is_cut_off: bool) {
        if std::mem::replace(&mut self.machines[node].is_cut_off, is_cut_off) != is_cut_off {
            let cuts: Vec<_> = self.machines.iter().filter(|m| m.is_cut_off).map(|m| (m.host, self.server_host)).collect();
            partition(&[self.server_host, self.machines[node].host], &cuts);
        }
    }
}
