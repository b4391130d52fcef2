//! Healthy tasks survive server stalls, agent restarts and partitions.

mod slow;

use crate::{
    agent::Agent,
    api::{id, text},
    job::{Job, service, web},
    world::{
        World, create_public_dir, eventually,
        hosts::{heal, partition},
        world,
    },
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt, path::Path, sync::Arc, thread::sleep, time::Duration};

/// Shortens heartbeats so that a silent node is marked down within five seconds.
fn short_heartbeats(config: &mut Value) {
    config["server"]["min_heartbeat_ttl"] = json!("1s");
    config["server"]["heartbeat_grace"] = json!("3s");
}

fn sleeper(id: &str) -> Job {
    service(id, "exec sleep 10000")
}

fn stall(agents: &[&Agent], seconds: u64) {
    agents.iter().for_each(|agent| agent.signal(Signal::SIGSTOP));
    sleep(Duration::from_secs(seconds));
    agents.iter().for_each(|agent| agent.signal(Signal::SIGCONT));
}

fn wait_node(server: &Agent, name: &str, status: &str) -> Value {
    eventually(&format!("node {name} is {status}"), || {
        let nodes = server.api().try_get("/v1/nodes")?;
        let node = nodes.as_array()?.iter().find(|n| n["Name"] == name && n["Status"] == status)?;
        server.api().try_get(&format!("/v1/node/{}", id(node)))
    })
}

/// The only task of a job.
struct Task {
    job: Job,
    alloc: String,
    client: Arc<Agent>,
    pid: i32,
}

impl Task {
    fn run(server: &Agent, client: &Arc<Agent>, job: Job) -> Task {
        let alloc = server.api().run_one(&job);
        Task { pid: client.task_pid(&alloc, "t"), client: client.clone(), job, alloc }
    }

    fn is_alive(&self) -> bool {
        Path::new(&format!("/proc/{}", self.pid)).exists()
    }

    /// Asserts that the task still runs with its original PID, as the job's only live allocation, and that the job has had `allocs`
    /// allocations.
    fn assert_still_running(&self, server: &Agent, allocs: usize) {
        wait_node(server, self.client.name(), "ready");
        let running = server.api().wait("one allocation is left", &self.job.path("/allocations"), |all| {
            let live: Vec<&Value> = all.as_array()?.iter().filter(|a| !["complete", "lost"].contains(&text(&a["ClientStatus"]))).collect();
            (live.len() == 1 && live[0]["ClientStatus"] == "running").then(|| id(live[0]))
        });
        assert_eq!((&running, server.api().allocs(&self.job).len()), (&self.alloc, allocs), "{}", self.job.id());
        assert!(self.is_alive() && self.client.task_pid(&self.alloc, "t") == self.pid, "{}", self.job.id());
    }

    fn assert_no_missed_heartbeat(&self, server: &Agent) {
        let events = wait_node(server, self.client.name(), "ready")["Events"].to_string();
        assert!(events.contains("Node registered") && !events.contains("heartbeat missed"), "{}: {events}", self.client.name());
        self.assert_still_running(server, 1);
    }
}

fn server_and_client(world: &World) -> (Arc<Agent>, Arc<Agent>) {
    let server = world.agent("s").server_only().set(short_heartbeats).start();
    let client = world.agent("c1").client_of(&server).start();
    (server, client)
}

#[test]
fn a_stalled_server_declares_no_node_down() {
    world(|world| {
        let (server, client) = server_and_client(world);
        let task = Task::run(&server, &client, sleeper("app"));
        stall(&[&server], 6);
        server.api().run_one(&sleeper("later"));
        task.assert_no_missed_heartbeat(&server);
    });
}

#[test]
fn a_stopped_agent_gets_a_restart_grace_unless_its_machine_shuts_down() {
    world(|world| {
        let state = world.file("system-state", "running");
        let systemctl = world.file("systemctl", format!("#!/bin/sh\ncat {}\n", state.display()));
        fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).unwrap();
        let path = format!("{}:{}", world.dir().display(), std::env::var("PATH").unwrap());
        let server = world.agent("s").server_only().set(short_heartbeats).set(|c| c["server"]["restart_grace"] = json!("1h")).start();
        let client = world.agent("c1").client_of(&server).env(&[("PATH", path)]).start();
        let task = Task::run(&server, &client, web("web").with_service("web", &[]));
        assert!(client.terminate().success());
        sleep(Duration::from_secs(6));
        assert_eq!(server.api().get("/v1/service/web")[0]["AllocID"], task.alloc.as_str());
        assert_eq!(wait_node(&server, "c1", "ready")["Restarting"], true);
        client.start();
        eventually("the restart grace period ends", || wait_node(&server, "c1", "ready")["Restarting"].is_null().then_some(()));
        task.assert_no_missed_heartbeat(&server);

        fs::write(state, "stopping").unwrap();
        assert!(client.terminate().success());
        wait_node(&server, "c1", "down");
        client.start();
        task.assert_still_running(&server, 1);
    });
}

#[test]
fn lost_allocations_without_a_replacement_keep_their_pids() {
    world(|world| {
        let (server, client) = server_and_client(world);
        let jobs = [web("web").with_service("web", &[]), crate::job::batch("batch", "exec sleep 10000"), sleeper("system").kind("system")];
        let tasks = jobs.map(|job| Task::run(&server, &client, job));
        let wait_lost = || tasks.iter().for_each(|task| drop(server.api().wait_status(&task.alloc, "lost")));
        client.kill();
        wait_lost();
        assert!(server.log().contains("node missed its heartbeat; marking it down"), "{}", server.log());
        client.start();
        tasks.iter().for_each(|task| task.assert_still_running(&server, 1));

        // A frozen agent keeps its stream from the server open. When it resumes, it reads the queued updates before it registers again.
        client.signal(Signal::SIGSTOP);
        wait_lost();
        server.api().delete(&tasks[2].job.path(""));
        client.signal(Signal::SIGCONT);
        eventually("the stopped job's task exits", || (!tasks[2].is_alive()).then_some(()));
        tasks[..2].iter().for_each(|task| task.assert_still_running(&server, 1));
        assert_eq!(server.api().get("/v1/service/web")[0]["AllocID"], tasks[0].alloc.as_str());
    });
}

#[test]
fn partition_follows_the_disconnect_block_and_keeps_host_volume_tasks() {
    world(|world| {
        let hosts = [world.host(), world.host(), world.host()];
        let server = world.agent("s").server_only().on(hosts[0]).set(short_heartbeats).start();
        let start = |n: usize| {
            let path = world.dir().join(format!("volume{n}"));
            create_public_dir(&path);
            let agent = world.agent(&format!("c{n}")).client_of(&server).on(hosts[n]);
            agent.set(|c| c["client"]["host_volume"] = json!({ "data": { "path": path } })).start()
        };
        let client = start(1);
        let run = |id: &str, field: &str, value: Value| Task::run(&server, &client, sleeper(id).group(|g| g[field] = value));
        let database = run("database", "Volumes", json!({ "v": { "Type": "host", "Source": "data" } }));
        let single = run("single", "PreventRescheduleOnLost", json!(true));
        let original = run("original", "Disconnect", json!({ "LostAfter": "1h", "Reconcile": "longest_running" }));
        let replaced = run("replaced", "Disconnect", json!({ "LostAfter": "1h", "Reconcile": "keep_replacement" }));
        start(2);
        partition(&hosts, &[(hosts[0], hosts[1])]);
        wait_node(&server, "c1", "disconnected");
        let replacements = [&original, &replaced].map(|task| {
            let alloc = server.api().wait_alloc(&task.alloc, "has a replacement", |a| a["NextAllocation"] != "");
            id(&server.api().wait_status(text(&alloc["NextAllocation"]), "running"))
        });
        for task in [&database, &single, &original, &replaced] {
            assert_eq!(server.api().alloc(&task.alloc)["ClientStatus"], "unknown");
        }
        heal(&hosts);
        database.assert_still_running(&server, 1);
        single.assert_still_running(&server, 1);
        original.assert_still_running(&server, 2);
        server.api().wait_status(&replaced.alloc, "complete");
        assert_eq!(replacements.map(|id| server.api().alloc(&id)["DesiredStatus"].clone()), ["stop", "run"]);
    });
}
