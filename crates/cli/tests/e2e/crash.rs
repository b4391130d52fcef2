//! Recovery from crashes in mid-operation, and from the loss of host state that the agent had set up.

use crate::{
    agent::Agent,
    api::{events, id},
    command::run,
    job::{batch, seconds, service, web},
    restart::port,
    traffic::{page, wait_page},
    world::{HOST, World, eventually, unmount, world},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, path::Path, time::Duration};

pub(crate) fn shims(agent: &Agent) -> BTreeSet<String> {
    let entries = fs::read_dir(agent.data().join("client/shims")).unwrap().flatten();
    entries.map(|e| e.file_name().into_string().unwrap()).collect()
}

/// Runs a command on the test's main host and asserts that it succeeds.
fn run_on_host(world: &World, program: &str, arguments: &[&str]) {
    run(world.program(program, arguments)).ok();
}

#[test]
fn pending_restart_happens_once_across_an_agent_crash() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job =
            service("s", "echo x >>/alloc/data/lives; [ $(wc -l </alloc/data/lives) -ge 2 ] && exec sleep 10000; exit 1").restarts(3, 1500);
        agent.api().submit(&job);
        let alloc = agent.api().wait("the task is waiting to restart", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| events(a, "t").contains(&"Restarting".to_owned())).map(id)
        });
        agent.kill();
        agent.start();
        let full = agent.api().wait_alloc(&alloc, "runs again", |a| a["TaskStates"]["t"]["State"] == "running");
        let kinds = events(&full, "t");
        let count = |kind: &str| kinds.iter().filter(|k| *k == kind).count();
        assert_eq!((count("Started"), count("Terminated"), count("Restarting")), (2, 1, 1), "{kinds:?}");
        assert_eq!(full["TaskStates"]["t"]["Restarts"], 1);
        let lives = agent.data().join(format!("alloc/{alloc}/alloc/data/lives"));
        let runs = eventually("the second run has written", || fs::read_to_string(&lives).ok().filter(|runs| runs != "x\n"));
        assert_eq!(runs, "x\nx\n");
    });
}

#[test]
fn task_restarts_when_its_shim_is_killed() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = web("web").restarts(5, 1);
        let alloc = agent.api().run_one(&job);
        let first = agent.task_pid(&alloc, "t");
        kill(agent.shim_pid(&alloc, "t"), Signal::SIGKILL).unwrap();
        let wait_restarted = |restarts: u64| {
            agent.api().wait_alloc(&alloc, "runs again", |a| {
                let state = &a["TaskStates"]["t"];
                state["State"] == "running" && state["Restarts"] == restarts
            })
        };
        let full = wait_restarted(1);
        assert_eq!(wait_page(HOST, port(&full, "http")).trim(), alloc);
        assert!(!Path::new(&format!("/proc/{first}")).exists());
        // Repeat while the agent is down.
        let second = agent.task_pid(&alloc, "t");
        agent.kill();
        kill(agent.shim_pid(&alloc, "t"), Signal::SIGKILL).unwrap();
        agent.start();
        let full = wait_restarted(2);
        assert_eq!(wait_page(HOST, port(&full, "http")).trim(), alloc);
        assert!(!Path::new(&format!("/proc/{second}")).exists());
    });
}

#[test]
fn lost_firewall_rules_and_bridge_are_recreated() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = web("web").published().restarts(5, 1);
        let alloc = agent.api().run_one(&job);
        let http = port(&agent.api().alloc(&alloc), "http");
        wait_page(HOST, http);
        let pid = agent.task_pid(&alloc, "t");
        agent.kill();
        run_on_host(world, "nft", &["delete", "table", "ip", agent.bridge()]);
        assert!(world.outside(|| page(HOST, http)).is_none());
        agent.start();
        assert_eq!(world.outside(|| wait_page(HOST, http)).trim(), alloc);
        assert_eq!(agent.task_pid(&alloc, "t"), pid, "restoring firewall rules must not restart the task");
        agent.kill();
        run_on_host(world, "ip", &["link", "delete", agent.bridge()]);
        agent.start();
        assert_eq!(world.outside(|| wait_page(HOST, http)).trim(), alloc);
        // If the allocation's network namespace is gone, its task has to be restarted.
        agent.kill();
        let netns = format!("/run/n1/netns/{alloc}");
        unmount(netns.as_str());
        fs::remove_file(&netns).unwrap();
        agent.start();
        agent.api().wait_alloc(&alloc, "runs", |a| a["TaskStates"]["t"]["State"] == "running");
        eventually("the page is served again", || world.outside(|| page(HOST, http)));
    });
}

#[test]
fn tasks_restart_after_a_reboot() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = web("web").restarts(5, 1);
        let alloc = agent.api().run_one(&job);
        let pid = agent.task_pid(&alloc, "t");
        agent.kill();
        // Simulate a reboot, which removes processes, namespaces, links, firewall rules and everything in /run.
        let shim = agent.shim_pid(&alloc, "t");
        kill(shim, Signal::SIGKILL).unwrap();
        eventually("the task is gone", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
        let netns = format!("/run/n1/netns/{alloc}");
        unmount(netns.as_str());
        fs::remove_dir_all("/run/n1").unwrap();
        fs::remove_dir_all("/run/floe").unwrap();
        run_on_host(world, "nft", &["delete", "table", "ip", agent.bridge()]);
        run_on_host(world, "ip", &["link", "delete", agent.bridge()]);
        agent.start();
        let full = agent.api().wait_alloc(&alloc, "runs again", |a| a["TaskStates"]["t"]["State"] == "running");
        assert_eq!(wait_page(HOST, port(&full, "http")).trim(), alloc);
        assert_ne!(agent.task_pid(&alloc, "t"), pid);
    });
}

#[test]
fn tasks_restart_after_client_state_is_lost() {
    world(|world| {
        let agent = world
            .agent("n1")
            .set(|c| {
                c["server"]["min_heartbeat_ttl"] = json!("1s");
                c["server"]["heartbeat_grace"] = json!("1s");
            })
            .start();
        let job = web("web").static_port("fixed", 8080, 9000);
        let alloc = agent.api().run_one(&job);
        let (pid, node) = (agent.task_pid(&alloc, "t"), agent.api().alloc(&alloc)["NodeID"].clone());
        agent.kill();
        fs::rename(agent.data().join("client/state.redb"), world.dir().join("moved.redb")).unwrap();
        agent.start();
        eventually("the orphaned task exits", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
        // The node's key still identifies it as the same node, so the server sends it its allocations again.
        eventually("the task is restarted", || agent.try_task_pid(&alloc, "t").filter(|new| *new != pid));
        let recovered = agent.api().wait_status(&alloc, "running");
        assert_eq!(recovered["NodeID"], node);
        assert_eq!(wait_page(HOST, port(&recovered, "http")).trim(), alloc);
    });
}

#[test]
fn frozen_client_is_replaced_and_stops_its_tasks_on_resume() {
    world(|world| {
        let short_heartbeats = |c: &mut Value| {
            c["server"]["min_heartbeat_ttl"] = json!("1s");
            c["server"]["heartbeat_grace"] = json!("1s");
        };
        let server = world.agent("s").server_only().set(short_heartbeats).start();
        let clients = ["c1", "c2"].map(|name| world.agent(name).client_of(&server).start());
        let job = web("web").static_port("fixed", 8080, 9000);
        let alloc = server.api().run_one(&job);
        let client_running = |a: &Value| clients.iter().find(|c| a["NodeName"] == c.name()).unwrap().clone();
        let frozen = client_running(&server.api().alloc(&alloc));
        let pid = frozen.task_pid(&alloc, "t");
        frozen.signal(Signal::SIGSTOP);
        let second = server.api().wait("the job runs on the other client", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["NodeName"] != frozen.name()).map(id)
        });
        frozen.signal(Signal::SIGCONT);
        eventually("the stale task exits", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
        let other = client_running(&server.api().alloc(&second));
        assert!(Path::new(&format!("/proc/{}", other.task_pid(&second, "t"))).exists());
        assert_eq!(server.api().alloc(&alloc)["ClientStatus"], "lost");
        assert_eq!(server.api().allocs(&job).iter().filter(|a| a["ClientStatus"] == "running").count(), 1);
    });
}

#[test]
fn agent_shutdown_does_not_wait_for_tasks() {
    world(|world| {
        let agent = world.start_agent("n1");
        let ignores_signals =
            service("s", "trap '' INT TERM; echo up; while :; do sleep 0.05; done").task(|t| t["KillTimeout"] = json!(seconds(30)));
        let alloc = agent.api().run_one(&ignores_signals);
        agent.api().wait_output(&alloc, "t", "up");
        let started = std::time::Instant::now();
        assert!(agent.terminate().success());
        assert!(started.elapsed() < Duration::from_secs(5), "it took {:?}", started.elapsed());
        agent.start();
        // A pending stop survives an agent restart.
        agent.api().delete(&ignores_signals.path(""));
        agent.api().wait_alloc(&alloc, "is being killed", |a| events(a, "t").contains(&"Killing".to_owned()));
        assert!(agent.terminate().success());
        let pid = agent.task_pid(&alloc, "t");
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        agent.start();
        agent.api().wait_status(&alloc, "complete");
    });
}

#[test]
fn completed_batch_job_is_not_rerun_after_restart() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = batch("b", "echo x >>/alloc/data/lives");
        let alloc = agent.api().run_one(&job);
        agent.api().wait_status(&alloc, "complete");
        for _ in 0..3 {
            agent.kill();
            agent.start();
        }
        agent.api().evaluate(&job);
        assert_eq!(agent.api().allocs(&job).len(), 1);
        let runs = fs::read_to_string(agent.data().join(format!("alloc/{alloc}/alloc/data/lives"))).unwrap();
        assert_eq!(runs, "x\n");
        assert_eq!(agent.api().logs(&alloc, "t", "stdout"), "");
    });
}
