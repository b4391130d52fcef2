//! Full-length outages, with the default heartbeat timing.

use super::{Task, sleeper, stall, wait_node};
use crate::{
    cluster::{leader, three_servers},
    world::world,
};
use serde_json::json;
use std::{thread::sleep, time::Duration};

#[test]
fn combined_agent_survives_stalls_of_12_and_25_seconds() {
    world(|world| {
        let agent = world.start_agent("n1");
        let task = Task::run(&agent, &agent, sleeper("app"));
        for seconds in [12, 25] {
            stall(&[&agent], seconds);
            sleep(Duration::from_secs(5));
            task.assert_no_missed_heartbeat(&agent);
        }
    });
}

#[test]
fn tasks_survive_stalls_of_each_server_and_of_a_majority() {
    world(|world| {
        let servers = three_servers(world);
        let clients: Vec<_> = servers.iter().map(|s| world.agent(&format!("c-{}", s.name())).client_of(s).start()).collect();
        let pinned = |name: &str| sleeper(name).set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "RTarget": name }]));
        let tasks: Vec<Task> = clients.iter().map(|c| Task::run(&servers[0], c, pinned(c.name()))).collect();
        let first = leader(&servers, &servers[0]);
        let followers: Vec<_> = servers.iter().filter(|s| s.name() != first.name()).collect();
        for stalled in [followers[0], followers[1], first] {
            stall(&[stalled], 15);
            sleep(Duration::from_secs(3));
        }
        stall(&[followers[0], followers[1]], 25);
        // Sleep for longer than a new leader waits for a node's heartbeat.
        sleep(Duration::from_secs(20));
        tasks.iter().for_each(|task| task.assert_no_missed_heartbeat(&servers[0]));
    });
}

#[test]
fn restart_grace_and_lost_after_survive_leader_failover() {
    world(|world| {
        let servers = three_servers(world);
        let restarted = world.agent("c1").client_of(&servers[0]).start();
        let kept = Task::run(&servers[0], &restarted, sleeper("kept"));
        let killed = world.agent("c2").client_of(&servers[0]).start();
        let job = sleeper("expires").set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "RTarget": "c2" }]));
        let expires = Task::run(&servers[0], &killed, job.group(|g| g["Disconnect"] = json!({ "LostAfter": "20s" })));
        restarted.terminate();
        killed.kill();
        wait_node(&servers[0], "c2", "disconnected");
        let old = leader(&servers, &servers[0]);
        old.kill();
        let server = servers.iter().find(|s| s.is_running()).unwrap();
        wait_node(server, "c2", "down");
        server.api().wait_status(&expires.alloc, "lost");
        [old, &restarted, &killed].iter().for_each(|agent| agent.start());
        kept.assert_no_missed_heartbeat(server);
        expires.assert_still_running(server, 1);
    });
}
