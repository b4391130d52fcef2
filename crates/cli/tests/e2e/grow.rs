//! Scales from one server to five and back to one, while clients write through all servers and a task runs.

use crate::{
    agent::{Agent, AgentBuilder},
    api::{id, text},
    cluster::{fast_autopilot, leader, members, wait_voters},
    command::Outcome,
    job::web,
    load::WriteLoad,
    world::{World, eventually, world},
};
use serde_json::json;
use std::{collections::BTreeSet, fs, sync::Arc};

/// Longer election timeouts, so that five servers on a busy machine hold an election only when one is really down.
fn slow_elections(builder: AgentBuilder<'_>) -> AgentBuilder<'_> {
    fast_autopilot(builder).set(|c| c["server"]["raft_multiplier"] = json!(3))
}

/// Runs a CLI command against `server`.
fn operator(world: &World, server: &Agent, args: &[&str]) -> Outcome {
    world.floe(&[args, &["-address", &format!("http://{}", server.http())]].concat())
}

/// Adds a server as the guide describes: create a token on any member, then start the new server.
fn join(world: &World, name: &str, member: &Agent) -> Arc<Agent> {
    let token = world.file(&format!("{name}.token"), operator(world, member, &["server", "token", "-server"]).ok());
    let builder = slow_elections(world.agent(name).server_only()).set(|c| {
        c["join_token_file"] = json!(token);
        c["server"]["retry_join"] = json!([member.rpc()]);
    });
    builder.start()
}

/// Asserts that `list-peers` prints this warning about the voter count on standard error.
fn assert_warning(world: &World, server: &Agent, expected: &str) {
    let out = operator(world, server, &["operator", "raft", "list-peers"]);
    assert!(out.stderr.contains(expected), "{expected:?} is not in {out:#?}");
}

/// Adds one server, and waits until it is a voter and all servers accept writes.
fn add_server(world: &World, servers: &mut Vec<Arc<Agent>>, load: &WriteLoad, warning: Option<&str>) {
    let name = format!("s{}", servers.len() + 1);
    // Any member can create the token, so use the newest.
    let new = join(world, &name, servers.last().unwrap());
    servers.push(new.clone());
    let mut names: Vec<&str> = servers.iter().map(|s| s.name()).collect();
    names.sort_unstable();
    wait_voters(&new, &names);
    load.add(&new);
    load.wait_acked_by_all(&format!("with {} servers", servers.len()));
    let out = operator(world, &new, &["operator", "raft", "list-peers"]);
    match warning {
        Some(expected) => assert_warning(world, &servers[0], expected),
        None => assert!(!out.stderr.contains("voters:"), "{out:#?}"),
    }
    load.check_so_far(&new);
}

/// Removes the leader through one of the remaining servers. Returns the command's standard error.
fn remove_leader(world: &World, servers: &mut Vec<Arc<Agent>>, load: &WriteLoad) -> String {
    let old = leader(servers, servers.last().unwrap()).clone();
    servers.retain(|s| s.name() != old.name());
    let peer = members(&servers[0]).unwrap().into_iter().find(|m| m["Node"] == old.name()).unwrap();
    let out = operator(world, &servers[0], &["operator", "raft", "remove-peer", "-peer-id", text(&peer["ID"])]);
    assert_eq!(out.code, Some(0), "{out:#?}");
    let mut names: Vec<&str> = servers.iter().map(|s| s.name()).collect();
    names.sort_unstable();
    wait_voters(&servers[0], &names);
    eventually("the server logs its removal", || old.log().contains("this server was removed from the cluster").then_some(()));
    load.remove(&old);
    load.wait_acked_by_all(&format!("with {} servers, after the leader {} was removed", servers.len(), old.name()));
    assert!(old.terminate().success());
    fs::remove_dir_all(old.data()).unwrap();
    load.check_so_far(&servers[0]);
    out.stderr
}

mod slow {
    use super::*;

    #[test]
    fn scaling_from_one_to_five_and_back_loses_nothing() {
        world(|world| {
            let first = slow_elections(world.agent("s1").server_only()).start();
            let client = world.agent("c").client_of(&first).start();
            let alloc = first.api().run_one(&web("web"));
            let pid = client.task_pid(&alloc, "t");
            let load = WriteLoad::default();
            load.add(&first);
            let mut servers = vec![first];
            load.during(|| {
                load.wait_acked_by_all("with one server");
                add_server(world, &mut servers, &load, Some("2 voters: the cluster tolerates no failure"));
                add_server(world, &mut servers, &load, None);
                add_server(world, &mut servers, &load, Some("4 voters: the cluster tolerates no more failures than with one server fewer"));
                add_server(world, &mut servers, &load, None);
                // Under load, a server may briefly be reported unhealthy.
                eventually("the failure tolerance is 2", || {
                    let health = operator(world, &servers[4], &["operator", "autopilot", "health"]);
                    health.stdout.contains("Failure tolerance: 2").then_some(())
                });
                for (remaining, is_even) in [(4, true), (3, false), (2, true), (1, false)] {
                    let stderr = remove_leader(world, &mut servers, &load);
                    assert_eq!(stderr.contains(&format!("{remaining} voters: the cluster")), is_even, "{stderr}");
                }
            });
            let last = &servers[0];
            load.check(last);
            assert_eq!(client.task_pid(&alloc, "t"), pid, "the task was not restarted");
            // The client has switched to the last server, which did not exist when the client joined.
            let alloc_ids: BTreeSet<String> = last.api().run(&web("web").copies(2)).iter().map(id).collect();
            assert!(alloc_ids.contains(&alloc) && client.task_pid(&alloc, "t") == pid);
            last.kill();
            last.start();
            load.check(last);
        });
    }
}
