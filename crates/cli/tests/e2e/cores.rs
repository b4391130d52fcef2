//! Reserved CPU cores: the task runs on them, and all other tasks run elsewhere.

use crate::{
    agent::Agent,
    api::id,
    job::{Job, service},
    world::world,
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Maximum time for a task's CPU set to be updated.
const CPUSET_TIMEOUT: Duration = Duration::from_secs(20);

fn with_cores(job: Job, cores: usize) -> Job {
    job.task(|t| t["Resources"] = json!({ "Cores": cores, "MemoryMB": 32 }))
}

/// The CPUs that the kernel allows the task to run on.
fn allowed_cpus(agent: &Agent, alloc: &str) -> String {
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.task_pid(alloc, "t"))).unwrap();
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim().to_owned()
}

fn wait_allowed_cpus(agent: &Agent, alloc: &str, expected: &str) {
    let started = Instant::now();
    loop {
        let current = allowed_cpus(agent, alloc);
        if current == expected {
            return;
        }
        assert!(started.elapsed() < CPUSET_TIMEOUT, "the task runs on {current:?}, and not on {expected:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The node's reservable cores. The tests need at least two.
fn reservable_cores(agent: &Agent) -> Vec<Value> {
    let node = agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])));
    let all = node["NodeResources"]["Cpu"]["ReservableCpuCores"].as_array().unwrap().clone();
    assert!(all.len() >= 2, "{node:#}");
    assert_eq!(node["Attributes"]["cpu.reservablecores"], all.len().to_string());
    all
}

#[test]
fn reserved_cores_are_exclusive_and_other_tasks_move() {
    world(|world| {
        let agent = world.start_agent("n1");
        let all = reservable_cores(&agent);
        let (reserved, rest) = (all[0].to_string(), all.len() - 1);
        let neighbour = agent.api().run_one(&service("neighbour", "exec sleep 10000"));
        let all_cpus = allowed_cpus(&agent, &neighbour);

        let script = "echo on $NOMAD_CPU_CORES sees $(nproc); exec sleep 10000";
        let first = with_cores(service("first", script), 1);
        let alloc = agent.api().run_one(&first);
        assert_eq!(agent.api().wait_output(&alloc, "t", "sees"), format!("on {reserved} sees 1\n"));
        assert_eq!(allowed_cpus(&agent, &alloc), reserved);
        let shared_cpus = allowed_cpus(&agent, &neighbour);
        assert!(shared_cpus != all_cpus && !shared_cpus.split([',', '-']).any(|core| core == reserved), "{shared_cpus}");
        let late = agent.api().run_one(&service("late", &format!("{script} & exec sleep 10000")));
        assert_eq!(agent.api().wait_output(&late, "t", "sees"), format!("on sees {rest}\n"));
        let output = world.floe(&["alloc", "status", &alloc]).ok();
        assert!(output.contains(&format!("core {reserved}")), "{output}");

        let all_cores_job = with_cores(service("all", "exec sleep 10000"), all.len());
        let eval = agent.api().evaluate(&all_cores_job);
        assert_eq!(eval["FailedTGAllocs"]["g"]["DimensionExhausted"]["cores"], 1, "{eval:#}");
        agent.api().delete("/v1/job/all?purge=true");

        // A restarted agent still knows the reservations, and releases cores when their allocation stops.
        agent.kill();
        agent.start();
        agent.api().wait_status(&alloc, "running");
        assert_eq!((allowed_cpus(&agent, &alloc), allowed_cpus(&agent, &neighbour)), (reserved, shared_cpus));
        agent.api().delete("/v1/job/first");
        wait_allowed_cpus(&agent, &neighbour, &all_cpus);
        wait_allowed_cpus(&agent, &late, &all_cpus);
    });
}

#[test]
fn tasks_avoid_cores_reserved_for_the_node() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["reserved"] = json!({ "cores": "0" })).start();
        let node = agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])));
        assert!(!node["NodeResources"]["Cpu"]["ReservableCpuCores"].as_array().unwrap().contains(&json!(0)), "{node:#}");
        let alloc = agent.api().run_one(&service("s", "exec sleep 10000"));
        assert!(!allowed_cpus(&agent, &alloc).starts_with('0'));
        let plain = agent.api().run_one(&service("plain", "exec sleep 10000").task(|t| t["Driver"] = json!("raw_exec")));
        let status = agent.api().alloc(&plain);
        assert_eq!(status["ClientStatus"], "running", "{status:#}");
    });
}
