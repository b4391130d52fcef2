//! Recovery from permanent quorum loss: the surviving servers continue, and tasks keep running.

use crate::{
    agent::Agent,
    api::text,
    cluster::{fast_autopilot, job_ids, members, three_servers, wait_voters, write, write_retrying},
    job::{batch, web},
    world::{World, eventually, world},
};
use serde_json::json;
use std::{fs, sync::Arc};

/// Runs `floe operator recover` on a server's data directory.
fn recover(world: &World, server: &Agent, extra_args: &[&str]) -> String {
    let data = server.data().to_str().unwrap();
    let args = [&["operator", "recover", "-data-dir", data], extra_args].concat();
    world.floe(&args).ok()
}

/// Parses the term and index of the last log entry from the command's output.
fn last_entry(output: &str) -> (u64, u64) {
    let entry = output.lines().find_map(|l| l.strip_prefix("Last entry")).unwrap().split_whitespace().next().unwrap();
    let (term, index) = entry.split_once('-').unwrap();
    (term.parse().unwrap(), index.parse().unwrap())
}

#[test]
fn a_node_that_is_ahead_of_the_survivor_reports_again_and_gets_new_work() {
    world(|world| {
        let servers = three_servers(world);
        let client = world.agent("c").client_of(&servers[0]).start();
        let job = batch("once", "exec sleep 1000").restarts(0, 0).group(|g| g["ReschedulePolicy"] = json!({ "Attempts": 0 }));
        let alloc = servers[0].api().run_one(&job);
        servers[0].kill();
        for n in 0..200 {
            write_retrying(&servers[1], &format!("lost{n}"));
        }
        servers[1].api().run_one(&web("lost"));
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(client.task_pid(&alloc, "t")), nix::sys::signal::Signal::SIGKILL).unwrap();
        servers[1].api().wait_status(&alloc, "failed");

        servers[1].kill();
        servers[2].kill();
        recover(world, &servers[0], &["-confirm"]);
        servers[0].start();
        servers[0].api().wait_status(&alloc, "failed");
        servers[0].api().run_one(&web("new"));
    });
}

#[test]
fn one_of_three_servers_recovers_keeps_tasks_and_accepts_new_servers() {
    world(|world| {
        let servers = three_servers(world);
        let client = world.agent("c").client_of(&servers[0]).start();
        let alloc = servers[0].api().run_one(&web("web"));
        let pid = client.task_pid(&alloc, "t");
        let running = world.floe(&["operator", "recover", "-data-dir", servers[0].data().to_str().unwrap()]);
        running.fails(1, &["in use by process"]);
        servers[1].kill();
        servers[2].kill();
        fs::remove_dir_all(servers[1].data()).unwrap();
        servers[0].kill();
        let output = recover(world, &servers[0], &[]);
        for expected in ["Nothing was changed", "-confirm", "Last entry", "s2", "s3", &servers[1].rpc()] {
            assert!(output.contains(expected), "{expected} is missing from: {output}");
        }
        assert_eq!(recover(world, &servers[0], &[]), output, "a run without -confirm changes nothing");
        assert!(recover(world, &servers[0], &["-confirm"]).contains("cluster of its own now"));
        world.floe(&["operator", "recover", "-data-dir", servers[0].data().to_str().unwrap()]).fails(1, &["only voter"]);
        servers[0].start();
        wait_voters(&servers[0], &["s1"]);
        write_retrying(&servers[0], "after");
        eventually("the node is back", || (servers[0].api().try_get("/v1/nodes")?[0]["Status"] == "ready").then_some(()));
        servers[0].api().run(&web("web").copies(2));
        assert_eq!(client.task_pid(&alloc, "t"), pid, "the task was not restarted");
        // An old server that restarts with its old data learns that it was removed.
        servers[2].launch();
        eventually("the server logs its removal", || servers[2].log().contains("was removed from the cluster").then_some(()));
        assert_eq!(members(&servers[0]).unwrap().len(), 1);
        servers[2].terminate();
        let mut grown = vec![servers[0].clone()];
        for name in ["s4", "s5"] {
            grown.push(fast_autopilot(world.agent(name)).joins(&servers[0]).start());
        }
        wait_voters(&servers[0], &["s1", "s4", "s5"]);
        write_retrying(&grown[2], "by-a-new-one");
        assert!(job_ids(&grown[1]).contains(&"after".to_owned()));
        assert_eq!(client.task_pid(&alloc, "t"), pid);
    });
}

#[test]
fn two_of_five_recover_and_the_other_three_form_no_second_cluster() {
    world(|world| {
        let mut servers = three_servers(world);
        for name in ["s4", "s5"] {
            servers.push(fast_autopilot(world.agent(name)).joins(&servers[0]).start());
        }
        wait_voters(&servers[0], &["s1", "s2", "s3", "s4", "s5"]);
        write_retrying(&servers[1], "before");
        servers.iter().for_each(|s| s.kill());
        let (a, b) = (&servers[0], &servers[1]);
        let (last_a, last_b) = (last_entry(&recover(world, a, &[])), last_entry(&recover(world, b, &[])));
        let (first, second): (&Arc<Agent>, &Arc<Agent>) = if last_a > last_b { (a, b) } else { (b, a) };
        let newest = last_a.max(last_b);
        // Rejoining is refused if it would discard entries that the recovered server lacks.
        let wrong = ["operator", "recover", "-data-dir", first.data().to_str().unwrap(), "-rejoin", "0-1", "-confirm"];
        world.floe(&wrong).fails(1, &["has entries that were lost there"]);
        recover(world, first, &["-survivor", second.name(), "-confirm"]);
        first.start();
        assert!(job_ids(first).contains(&"before".to_owned()));
        assert!(recover(world, second, &["-rejoin", &format!("{}-{}", newest.0, newest.1), "-confirm"]).contains("Done"));
        assert!(second.data().join("server.before-recovery/raft.redb").is_file(), "the old data is kept");
        second.reconfigure(|c| c["server"]["retry_join"] = json!([first.rpc()]));
        second.start();
        let mut names = [first.name(), second.name()];
        names.sort_unstable();
        wait_voters(first, &names);
        write_retrying(second, "after");
        // The other three servers are a quorum of the old configuration, but learn that they were removed.
        servers[2..].iter().for_each(|s| s.launch());
        for old in &servers[2..] {
            eventually("the server logs its removal", || old.log().contains("was removed from the cluster").then_some(()));
        }
        assert!(!write(&servers[2], "second-cluster"));
        assert_eq!(members(first).unwrap().iter().map(|m| text(&m["Node"]).to_owned()).collect::<Vec<_>>().len(), 2);
        write_retrying(first, "still");
        for old in &servers[2..] {
            old.terminate();
        }
    });
}
