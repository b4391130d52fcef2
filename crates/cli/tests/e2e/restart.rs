//! Agents that stop, crash and restart while tasks are running.

use crate::{
    agent::Agent,
    api::{Api, event, events, text},
    job::{Job, batch, service, web},
    traffic::{LoadGenerator, wait_page},
    world::{HOST, World, eventually, world},
};
use serde_json::Value;
use serde_json::json;
use std::{net::SocketAddr, path::Path};

/// A running web allocation that must not be disturbed.
pub(crate) struct RunningWebAlloc {
    alloc: String,
    pid: i32,
    address: String,
    port: u16,
}

pub(crate) fn start_serving(agent: &Agent, job: &Job) -> RunningWebAlloc {
    let alloc = agent.api().run_one(job);
    let full = agent.api().wait_alloc(&alloc, "is healthy", |a| a["DeploymentStatus"]["Healthy"] == true);
    let running = RunningWebAlloc {
        pid: agent.task_pid(&alloc, "t"),
        address: text(&full["NetworkStatus"]["Address"]).to_owned(),
        port: port(&full, "http"),
        alloc,
    };
    assert_eq!(wait_page(HOST, running.port).trim(), running.alloc);
    running
}

/// Returns the host port with the given label.
pub(crate) fn port(alloc: &Value, label: &str) -> u16 {
    let ports = alloc["AllocatedResources"]["Shared"]["Ports"].as_array().unwrap();
    let found = ports.iter().find(|p| p["Label"] == label).unwrap_or_else(|| panic!("no port {label:?} in {ports:?}"));
    u16::try_from(found["Value"].as_u64().unwrap()).unwrap()
}

fn is_running(pid: i32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// Asserts that the task has the same PID and address, was never restarted, and still responds.
pub(crate) fn assert_untouched(agent: &Agent, running: &RunningWebAlloc) {
    let alloc = agent.api().wait_status(&running.alloc, "running");
    assert_eq!(agent.task_pid(&running.alloc, "t"), running.pid);
    assert!(is_running(running.pid));
    assert_eq!(text(&alloc["NetworkStatus"]["Address"]), running.address);
    assert_eq!((&alloc["TaskStates"]["t"]["Restarts"], &alloc["DesiredStatus"]), (&0.into(), &"run".into()));
    assert_eq!(events(&alloc, "t").iter().filter(|e| *e == "Started").count(), 1);
    assert_eq!(alloc["DeploymentStatus"]["Healthy"], true);
    assert_eq!(wait_page(HOST, running.port).trim(), running.alloc);
}

fn assert_keeps_serving(stop: impl Fn(&Agent) + Send + Sync) {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = web("web").published().with_service("web", &["a"]);
        let running = start_serving(&agent, &job);
        let load = LoadGenerator::start(SocketAddr::new(HOST.into(), running.port));
        for _ in 0..3 {
            stop(&agent);
            agent.start();
            assert_untouched(&agent, &running);
        }
        let responses = load.stop();
        assert!(responses > 50, "only {responses} requests were sent");
        let instances = agent.api().get("/v1/service/web");
        assert_eq!(instances.as_array().map(Vec::len), Some(1), "{instances}");
        assert_eq!(agent.api().allocs(&job).len(), 1);
    });
}

#[test]
fn killed_agent_reattaches_without_failed_requests() {
    assert_keeps_serving(Agent::kill);
}

#[test]
fn stopped_agent_reattaches_without_failed_requests() {
    assert_keeps_serving(|agent| assert!(agent.terminate().success()));
}

fn run_then_kill_agent(world: &World, job: &Job) -> (std::sync::Arc<Agent>, String) {
    let agent = world.start_agent("n1");
    let alloc = agent.api().run_one(job);
    agent.api().wait_output(&alloc, "t", "up");
    agent.kill();
    (agent, alloc)
}

/// Builds a script that waits for `/local/go` to exist, then runs `rest`.
fn gated_script(rest: &str) -> String {
    format!("echo up; while [ ! -e /local/go ]; do sleep 0.05; done; {rest}")
}

fn open_gate(agent: &Agent, alloc: &str) {
    std::fs::write(agent.data().join(format!("alloc/{alloc}/t/local/go")), "").unwrap();
}

fn wait_terminal(api: Api, alloc: &str, status: &str) -> Value {
    api.wait_status(alloc, status)
}

#[test]
fn exit_during_agent_downtime_is_reported_with_its_code() {
    world(|world| {
        let (agent, alloc) = run_then_kill_agent(world, &batch("b", &gated_script("exit 7")));
        let pid = agent.task_pid(&alloc, "t");
        open_gate(&agent, &alloc);
        eventually("the task exits", || (!is_running(pid)).then_some(()));
        agent.start();
        let alloc = wait_terminal(agent.api(), &alloc, "failed");
        let terminated = event(&alloc, "t", "Terminated");
        assert_eq!((&terminated["ExitCode"], &terminated["Details"]["exit_code"]), (&7.into(), &"7".into()), "{terminated:#}");
        assert_eq!((&alloc["TaskStates"]["t"]["State"], &alloc["TaskStates"]["t"]["Failed"]), (&"dead".into(), &true.into()));
    });
}

#[test]
fn success_during_agent_downtime_completes_the_batch_job() {
    world(|world| {
        let (agent, alloc) = run_then_kill_agent(world, &batch("b", &gated_script("echo done; exit 0")));
        let pid = agent.task_pid(&alloc, "t");
        open_gate(&agent, &alloc);
        eventually("the task exits", || (!is_running(pid)).then_some(()));
        agent.start();
        let full = wait_terminal(agent.api(), &alloc, "complete");
        assert_eq!(event(&full, "t", "Terminated")["ExitCode"], 0);
        assert_eq!(agent.api().logs(&alloc, "t", "stdout"), "up\ndone\n");
        let job = agent.api().wait("the job is dead", "/v1/job/b", |j| (j["Status"] == "dead").then(|| j.clone()));
        assert_eq!(job["Stop"], false);
    });
}

#[test]
fn oom_kill_during_agent_downtime_is_reported() {
    world(|world| {
        let (agent, alloc) = run_then_kill_agent(world, &batch("b", &gated_script("exec tail /dev/zero")));
        let pid = agent.task_pid(&alloc, "t");
        open_gate(&agent, &alloc);
        eventually("the task exits", || (!is_running(pid)).then_some(()));
        agent.start();
        let alloc = wait_terminal(agent.api(), &alloc, "failed");
        let terminated = event(&alloc, "t", "Terminated");
        assert_eq!(terminated["Details"]["oom_killed"], "true", "{terminated:#}");
        assert!(text(&terminated["DisplayMessage"]).contains("OOM Killed"), "{terminated:#}");
    });
}

#[test]
fn service_that_exited_during_agent_downtime_is_restarted() {
    world(|world| {
        let script = "echo up; [ -e /local/second ] || { touch /local/second; while [ ! -e /local/go ]; do sleep 0.05; done; exit 1; }; exec sleep 1000";
        let (agent, alloc) = run_then_kill_agent(world, &service("s", script).restarts(2, 1));
        let pid = agent.task_pid(&alloc, "t");
        open_gate(&agent, &alloc);
        eventually("the task exits", || (!is_running(pid)).then_some(()));
        agent.start();
        let full = agent
            .api()
            .wait_alloc(&alloc, "was restarted", |a| a["TaskStates"]["t"]["Restarts"] == 1 && a["TaskStates"]["t"]["State"] == "running");
        assert_eq!(full["ClientStatus"], "running");
        assert_ne!(agent.task_pid(&alloc, "t"), pid);
    });
}

#[test]
fn job_stopped_during_node_downtime_stops_when_the_node_returns() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let client = world.agent("c").client_of(&server).start();
        let job = service("s", "exec sleep 1000");
        let alloc = server.api().run_one(&job);
        let pid = client.task_pid(&alloc, "t");
        client.kill();
        server.api().delete(&job.path(""));
        assert!(is_running(pid));
        client.start();
        server.api().wait_status(&alloc, "complete");
        assert!(!is_running(pid));
    });
}

#[test]
fn secrets_lost_in_a_reboot_are_restored_even_after_an_interrupted_start() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("keys", "echo \"<$(cat /secrets/key)>\"; exec sleep 10000").template("key", "secrets/key").restarts(3, 1);
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "<key>");
        let task = nix::unistd::Pid::from_raw(agent.task_pid(&alloc, "t"));
        assert!(agent.terminate().success());
        nix::sys::signal::kill(task, nix::sys::signal::Signal::SIGKILL).unwrap();
        floe_runtime::unmount_secrets(&agent.data().join("alloc").join(&alloc).join("t/secrets")).unwrap();
        agent.crash_at(Some("start: the task is drafted"));
        agent.launch();
        agent.wait();
        agent.crash_at(None);
        agent.start();
        assert_eq!(agent.api().wait_output(&alloc, "t", ">\n<"), "<key>\n<key>\n");
    });
}

#[test]
fn alloc_restart_skips_the_delay_and_all_tasks_reruns_prestart_tasks() {
    world(|world| {
        let agent = world.start_agent("n1");
        let mut first = service("", "printf x >>/alloc/data/runs").json()["TaskGroups"][0]["Tasks"][0].clone();
        (first["Name"], first["Lifecycle"]) = (json!("first"), json!({ "Hook": "prestart" }));
        let job = service("again", "mkdir /local/once && exit 1; cat /alloc/data/runs; echo .; exec sleep 10000").restarts(1, 600_000);
        let alloc = agent.api().run_one(&job.group(|g| g["Tasks"].as_array_mut().unwrap().push(first)));
        agent.api().wait_alloc(&alloc, "waits to restart", |a| a["TaskStates"]["t"]["Restarts"] == 1);
        world.floe(&["alloc", "restart", &alloc]).ok();
        agent.api().wait_output(&alloc, "t", "x.");
        agent.api().wait_alloc(&alloc, "is running", |a| a["TaskStates"]["t"]["State"] == "running");
        world.floe(&["alloc", "restart", "-all-tasks", &alloc]).ok();
        assert_eq!(agent.api().wait_output(&alloc, "t", "xx."), "x.\nxx.\n");
    });
}
