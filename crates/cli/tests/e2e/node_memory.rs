//! A node that runs out of memory: which task is killed, and what is blamed. A limit on the tasks' parent cgroup stands for the node's memory.

use crate::{
    agent::Agent,
    api::text,
    job::{Job, service},
    volume_backups::fixtures::assert_contains,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, path::Path};

const NODE_MIB: u64 = 400;

/// Limits the tasks of `n1`, of which one must be running.
fn limit_node(world: &World) {
    let slice = format!("{}.n1.slice", world.tag());
    let files = [format!("/sys/fs/cgroup/memory/{slice}/memory.limit_in_bytes"), format!("/sys/fs/cgroup/{slice}/memory.max")];
    fs::write(files.iter().find(|file| Path::new(file).exists()).unwrap(), (NODE_MIB << 20).to_string()).unwrap();
}

/// A service that runs `script`, in which `hold N` starts a process with N MiB, and `pause` waits for SIGUSR1.
fn holder(name: &str, script: &str, (reserved_mib, max_mib): (i64, i64)) -> Job {
    let functions = "hold() { dd if=/dev/zero bs=$1M count=1 | { head -c 1 >/dev/null; echo holds; sleep 9000; }; }; \
                     trap : USR1; pause() { echo paused; sleep 9000 & wait $!; }";
    service(name, &format!("{functions}; {script}; exec sleep 9000")).restarts(10, 1).task(|t| {
        (t["Resources"]["MemoryMB"], t["Resources"]["MemoryMaxMB"]) = (json!(reserved_mib), json!(max_mib));
    })
}

fn start(agent: &Agent, job: &Job, output: &str) -> String {
    let alloc = agent.api().run_one(job);
    agent.api().wait_output(&alloc, "t", output);
    alloc
}

fn score(agent: &Agent, alloc: &str) -> u32 {
    fs::read_to_string(format!("/proc/{}/oom_score_adj", agent.task_pid(alloc, "t"))).unwrap().trim().parse().unwrap()
}

/// The latest event of a kill for memory.
fn kill_event(agent: &Agent, alloc: &str) -> Option<Value> {
    let events = agent.api().alloc(alloc)["TaskStates"]["t"]["Events"].as_array()?.clone();
    events.into_iter().rfind(|event| event["Type"] == "Out Of Memory" || event["Details"]["oom_killed"] == "true")
}

/// Returns the event of the first kill, which must be in `victim`.
fn wait_for_kill(agent: &Agent, victim: &str, bystander: &str) -> Value {
    eventually("a process is killed", || {
        assert_eq!(kill_event(agent, bystander), None);
        kill_event(agent, victim)
    })
}

#[test]
fn a_burst_of_small_workers_does_not_kill_their_large_neighbour() {
    world(|world| {
        let agent = world.start_agent("n1");
        let db = start(&agent, &holder("db", "hold 150", (192, 0)), "holds");
        limit_node(world);
        let workers = start(&agent, &holder("workers", "for n in $(seq 10); do hold 30 & done", (32, -1)), "holds");
        let event = wait_for_kill(&agent, &workers, &db);
        assert_contains(text(&event["DisplayMessage"]), &["the node ran out of memory", "beyond their reservation: workers/t"]);
        assert_eq!((score(&agent, &db), kill_event(&agent, &db)), (0, None));
    });
}

#[test]
fn of_two_tasks_without_a_limit_the_one_beyond_its_reservation_is_killed() {
    world(|world| {
        let agent = world.start_agent("n1");
        let db = start(&agent, &holder("db", "hold 170", (192, -1)), "holds");
        limit_node(world);
        let script = "pause; for n in $(seq 8); do hold 20 & done; pause; for n in $(seq 6); do hold 20 & done";
        let workers = start(&agent, &holder("workers", script, (128, -1)), "paused");
        world.floe(&["alloc", "signal", "-s", "SIGUSR1", &workers]).ok();
        eventually("the workers are first in line", || (score(&agent, &workers) > 700).then_some(()));
        world.floe(&["alloc", "signal", "-s", "SIGUSR1", &workers]).ok();
        wait_for_kill(&agent, &workers, &db);
        assert_eq!(kill_event(&agent, &db), None);
    });
}

#[test]
fn a_task_that_volunteers_is_killed_first_and_is_not_blamed() {
    world(|world| {
        let agent = world.start_agent("n1");
        let cache = holder("cache", "exec perl -e '$| = 1; $x = 1; $x x= 40e6; print qq(holds); sleep 9000'", (128, 0))
            .task(|t| t["Config"]["oom_score_adj"] = json!(1000));
        let cache = start(&agent, &cache, "holds");
        limit_node(world);
        let hog = start(&agent, &holder("hog", "for n in 1 2; do hold 100 & done; pause; hold 85 & hold 85", (32, -1)), "holds\nholds");
        eventually("the hog is ranked", || (score(&agent, &hog) > 500).then_some(()));
        world.floe(&["alloc", "signal", "-s", "SIGUSR1", &hog]).ok();
        assert_eq!(wait_for_kill(&agent, &cache, &hog)["Details"]["oom_cause"], "node");
        // The kernel counts a kill before the process has ended, so the agent may report the kill first, and then the exit.
        let exit = eventually("the task ends", || kill_event(&agent, &cache).filter(|event| event["Type"] == "Terminated"));
        assert_eq!(exit["Details"]["oom_cause"], "node", "{exit:#}");
        let status = world.floe(&["alloc", "status", &cache]).ok();
        assert_contains(&status, &["OOM Killed\" (the node ran out of memory; beyond their reservation: hog/t)"]);
        assert!(!status.contains("its limit is"), "{status}");
    });
}
