//! Three servers with clients, each on its own host, with default timing. They can have a Caddy behind a floating IP.

use super::Disk;
use crate::{
    agent::Agent,
    cluster::wait_voters,
    command::{FLOE, Outcome, Running, run},
    keyring::{kek, wait_keys_settled},
    node_scaling::cloud::{self, Cloud},
    notifications::receivers::{Webhook, secret_file},
    volume_backups::fixtures::Repository,
    world::{World, eventually, hosts::Host},
};
use serde_json::json;
use std::{
    fs, io,
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, Mutex},
    thread,
};

pub(super) struct Machine {
    pub(super) host: Host,
    pub(super) agent: Arc<Agent>,
    /// Has the directories of the agent and of Caddy.
    pub(super) disk: Option<Disk>,
    ingress: PathBuf,
    caddy: Mutex<Option<Running>>,
}

pub(super) struct Machines<'w> {
    world: &'w World,
    pub(super) all: Vec<Machine>,
    pub(super) cloud: Cloud,
    pub(super) webhook: Webhook,
}

/// The build under test. Measurements need the shipped one.
fn binary() -> String {
    std::env::var("FLOE_OUTAGE_BINARY").unwrap_or_else(|_| FLOE.to_owned())
}

/// Offers a mock of the world's loopback on the host's own, whatever cuts the host off from the others.
fn forward(host: Host, url: &str) {
    let address: SocketAddr = url.split('/').nth(2).unwrap().parse().unwrap();
    let listener = host.run(|| TcpListener::bind(address).unwrap());
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(address) else { return };
            for (mut from, mut to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write)));
            }
        }
    });
}

impl<'w> Machines<'w> {
    /// n1 leads and holds the floating IP. The machine `with_disk` gets a disk that can hang.
    pub(super) fn start(world: &'w World, with_disk: Option<usize>) -> Self {
        Self::start_with(world, with_disk.as_slice(), |_| {})
    }

    /// `configure` changes each agent's configuration.
    pub(super) fn start_with(world: &'w World, with_disks: &[usize], configure: impl Fn(&mut serde_json::Value)) -> Self {
        let mut machines = Self { world, all: Vec::new(), cloud: Cloud::start(), webhook: Webhook::start() };
        let (names, repository, key) = (["n1", "n2", "n3"], Repository::new(world), kek(world, "a.kek"));
        let [one, two, three] = names.map(|name| machines.cloud.project().add(name, json!({})));
        machines.cloud.project().floating_holder = Some(one);
        let hcloud = json!({ "address": machines.cloud.url, "token_file": secret_file(world, "hcloud.token", cloud::TOKEN) });
        let servers = json!({ "n1": one, "n2": two, "n3": three });
        for (index, name) in names.into_iter().enumerate() {
            let (host, disk) = (world.host(), with_disks.contains(&index).then(|| Disk::mount(world, name)));
            let [data, ingress, spool] =
                [format!("{name}/data"), format!("{name}/caddy"), format!("{name}.spool")].map(|dir| world.dir().join(dir));
            [&ingress, &spool].into_iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
            std::os::unix::fs::symlink(&spool, ingress.join("spool")).unwrap();
            [machines.cloud.url.clone(), machines.webhook.url("/")].iter().for_each(|url| forward(host, url));
            let mut builder = world.agent(name).on(host).wrapper(binary().into()).backs_up_to(&repository);
            if let Some(first) = machines.all.first() {
                builder = builder.joins(&first.agent);
            }
            let builder = builder.set(|c| {
                (c["data_dir"], c["keyring"]) = (json!(data), json!({ "file": { "path": key } }));
                c["floating_ip"] =
                    json!({ "id": cloud::FLOATING_ID, "address": cloud::FLOATING_ADDRESS, "servers": servers, "hcloud": hcloud });
                c["notifications"] = json!({ "webhook": { "chat": { "url": machines.webhook.url("/chat") } } });
                (c["client"]["enabled"], c["client"]["advertise_ip"]) = (json!(true), json!(host.ip()));
                c["client"]["images"]["sources"] = json!(["/var/cache/floe-stack", world.dir()]);
                c["client"]["ingress"] =
                    json!({ "directory": ingress, "spool_directory": spool, "acme_directory": "https://127.0.0.1:1/dir" });
                configure(c);
            });
            machines.all.push(Machine { host, agent: builder.build(), disk, ingress, caddy: Mutex::default() });
            machines.boot(index);
        }
        wait_voters(&machines.all[0].agent, &names);
        wait_keys_settled(&machines.all[0].agent);
        machines
    }

    pub(super) fn boot(&self, index: usize) {
        let Machine { host, agent, ingress, caddy, .. } = &self.all[index];
        host.drop_from(&[]);
        let config = self.world.file("caddy.json", json!({ "admin": { "listen": "unix/admin.sock", "origins": ["floe"] } }).to_string());
        let mut command = self.world.program("caddy", &["run", "--resume", "--config", config.to_str().unwrap()]);
        command.current_dir(ingress).envs([("XDG_CONFIG_HOME", ingress), ("XDG_DATA_HOME", ingress)]);
        *caddy.lock().unwrap() = Some(host.run(|| Running::start(command)));
        agent.start();
    }

    /// Resets a machine that is off, and boots it with a new identity.
    pub(super) fn rejoin(&self, index: usize) {
        let agent = &self.all[index].agent;
        self.sh(index, "", &format!("floe operator reset -confirm -data-dir {}", agent.data().display())).ok();
        self.join(index);
    }

    /// Boots a machine that has no identity, with a token from another one.
    pub(super) fn join(&self, index: usize) {
        let agent = &self.all[index].agent;
        let token = self.all[0].agent.api().put("/v1/operator/join-token", &json!({ "Role": "server" }));
        self.world.file(&format!("{}.token", agent.name()), token["Token"].as_str().unwrap());
        self.boot(index);
    }

    /// `others` are the hosts besides the machines, which get no response either.
    pub(super) fn power_off(&self, index: usize, others: &[Host]) {
        let Machine { host, agent, .. } = &self.all[index];
        let peers = self.all.iter().map(|machine| machine.host).filter(|peer| peer != host);
        host.drop_all_from(&peers.chain(others.iter().copied()).collect::<Vec<_>>());
        self.world.power_off(*host, agent);
        let namespaces = format!("for file in /run/{}/netns/*-*; do umount $file && rm $file; done", agent.name());
        run(self.world.program("sh", &["-c", &namespaces]));
    }

    /// Cuts the machine off from the others, as a fault of the private network does. `None` ends that.
    pub(super) fn isolate(&self, index: Option<usize>) {
        for (own, machine) in self.all.iter().enumerate() {
            let is_cut = |other: &usize| *other != own && [Some(own), Some(*other)].contains(&index);
            machine.host.drop_all_from(&Vec::from_iter((0..self.all.len()).filter(is_cut).map(|other| self.all[other].host)));
        }
    }

    /// Runs a shell line on a machine, in the directory `dir` of the world.
    pub(super) fn sh(&self, index: usize, dir: &str, line: &str) -> Outcome {
        let Machine { host, agent, .. } = &self.all[index];
        let mut command = self.world.program("sh", &["-ec", &format!("floe() {{ '{}' \"$@\"; }}\n{line}", binary())]);
        command.current_dir(self.world.dir().join(dir)).env("FLOE_ADDR", format!("http://{}", agent.http()));
        host.run(|| run(command))
    }

    /// A command for a machine that runs a Bash script in the new directory `dir` of the world. It has `floe` on its `PATH`, the machine's
    /// address in `INGRESS`, and the directory of its Caddy in `CADDY_DIR`.
    pub(super) fn script(&self, index: usize, dir: &str, file: &str) -> Command {
        let (Machine { host, agent, ingress, .. }, dir) = (&self.all[index], self.world.dir().join(dir));
        fs::create_dir_all(&dir).unwrap();
        let path = format!("{}:{}", Path::new(&binary()).parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut command = self.world.program("bash", &[file]);
        command.current_dir(dir).envs([
            ("PATH", path),
            ("FLOE_ADDR", format!("http://{}", agent.http())),
            ("INGRESS", host.ip().to_string()),
        ]);
        command.env("CADDY_DIR", ingress).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Ends what runs on a disk, so that it can be unmounted.
    pub(super) fn stop(&self) {
        for machine in self.all.iter().filter(|machine| machine.disk.is_some()) {
            machine.agent.api().stop_all_jobs();
            let tasks = format!(" {}/alloc/", machine.agent.data().display());
            eventually("the tasks are gone", || {
                (!fs::read_to_string("/proc/thread-self/mountinfo").unwrap().contains(&tasks)).then_some(())
            });
        }
        for machine in self.all.iter().filter(|machine| machine.disk.is_some()) {
            // While Caddy runs, an agent leaves its DNS server behind.
            machine.caddy.lock().unwrap().take();
            assert!(machine.agent.terminate().success());
        }
    }
}
