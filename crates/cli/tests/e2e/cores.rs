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
const SOON: Duration = Duration::from_secs(20);

fn asking(job: Job, cores: usize) -> Job {
    job.task(|t| t["Resources"] = json!({ "Cores": cores, "MemoryMB": 32 }))
}

/// The CPUs that the kernel allows the task to run on.
fn place(agent: &Agent, alloc: &str) -> String {
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.task_pid(alloc, "t"))).unwrap();
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim().to_owned()
}

fn wait_place(agent: &Agent, alloc: &str, wanted: &str) {
    let started = Instant::now();
    loop {
        let now = place(agent, alloc);
        if now == wanted {
            return;
        }
        assert!(started.elapsed() < SOON, "the task runs on {now:?}, and not on {wanted:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The node's reservable cores. The tests need at least two.
fn reservable(agent: &Agent) -> Vec<Value> {
    let node = agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])));
    let all = node["NodeResources"]["Cpu"]["ReservableCpuCores"].as_array().unwrap().clone();
    assert!(all.len() >= 2, "{node:#}");
    assert_eq!(node["Attributes"]["cpu.reservablecores"], all.len().to_string());
    all
}

#[test]
fn who_reserves_cores_has_them_alone_and_the_others_move() {
    world(|world| {
        let agent = world.start_agent("n1");
        let all = reservable(&agent);
        let (own, rest) = (all[0].to_string(), all.len() - 1);
        let neighbour = agent.api().run_one(&service("neighbour", "exec sleep 10000"));
        let everywhere = place(&agent, &neighbour);

        let script = "echo on $NOMAD_CPU_CORES sees $(nproc); exec sleep 10000";
        let first = asking(service("first", script), 1);
        let alloc = agent.api().run_one(&first);
        assert_eq!(agent.api().wait_output(&alloc, "t", "sees"), format!("on {own} sees 1\n"));
        assert_eq!(place(&agent, &alloc), own);
        let left = place(&agent, &neighbour);
        assert!(left != everywhere && !left.split([',', '-']).any(|core| core == own), "{left}");
        let late = agent.api().run_one(&service("late", &format!("{script} & exec sleep 10000")));
        assert_eq!(agent.api().wait_output(&late, "t", "sees"), format!("on sees {rest}\n"));
        let shown = world.floe(&["alloc", "status", &alloc]).ok();
        assert!(shown.contains(&format!("core {own}")), "{shown}");

        let all_of_them = asking(service("all", "exec sleep 10000"), all.len());
        let eval = agent.api().evaluate(&all_of_them);
        assert_eq!(eval["FailedTGAllocs"]["g"]["DimensionExhausted"]["cores"], 1, "{eval:#}");
        agent.api().delete("/v1/job/all?purge=true");

        // A restarted agent still knows the reservations, and releases cores when their allocation stops.
        agent.kill();
        agent.start();
        agent.api().wait_status(&alloc, "running");
        assert_eq!((place(&agent, &alloc), place(&agent, &neighbour)), (own, left));
        agent.api().delete("/v1/job/first");
        wait_place(&agent, &neighbour, &everywhere);
        wait_place(&agent, &late, &everywhere);
    });
}

#[test]
fn no_task_runs_on_what_the_node_keeps_for_itself() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["reserved"] = json!({ "cores": "0" })).start();
        let node = agent.api().get(&format!("/v1/node/{}", id(&agent.api().get("/v1/nodes")[0])));
        assert!(!node["NodeResources"]["Cpu"]["ReservableCpuCores"].as_array().unwrap().contains(&json!(0)), "{node:#}");
        let alloc = agent.api().run_one(&service("s", "exec sleep 10000"));
        assert!(!place(&agent, &alloc).starts_with('0'));
        let plain = agent.api().run_one(&service("plain", "exec sleep 10000").task(|t| t["Driver"] = json!("raw_exec")));
        let status = agent.api().alloc(&plain);
        assert_eq!(status["ClientStatus"], "running", "{status:#}");
    });
}
