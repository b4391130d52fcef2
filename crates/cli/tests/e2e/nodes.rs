//! Node failure and recovery, with server-only and client-only agents.

use crate::{
    agent::Agent,
    api::{id, text},
    cluster::{leader, members, three_servers, three_servers_with},
    files::floe,
    http::Request,
    job::{service, web},
    restart::port,
    traffic::wait_page,
    world::{HOST, World, eventually, world},
};
use floe_control::heartbeat::FAILOVER_TTL;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// Starts two clients and a server that detects missed heartbeats within a few seconds.
fn cluster(world: &World) -> (Arc<Agent>, [Arc<Agent>; 2]) {
    let short_ttl = |c: &mut Value| {
        c["server"]["min_heartbeat_ttl"] = json!("1s");
        c["server"]["heartbeat_grace"] = json!("1s");
    };
    let server = world.agent("s").server_only().set(short_ttl).start();
    let clients = ["c1", "c2"].map(|name| world.agent(name).client_of(&server).start());
    (server, clients)
}

fn node_of<'a>(agents: &'a [Arc<Agent>; 2], alloc: &Value) -> &'a Arc<Agent> {
    agents.iter().find(|a| alloc["NodeName"] == a.name()).unwrap()
}

fn wait_node(server: &Agent, name: &str, status: &str) -> Value {
    server.api().wait(&format!("node {name} is {status}"), "/v1/nodes", |nodes| {
        nodes.as_array()?.iter().find(|n| n["Name"] == name && n["Status"] == status).cloned()
    })
}

#[test]
fn dead_node_allocs_are_replaced_and_stale_tasks_stop_on_return() {
    world(|world| {
        let (server, clients) = cluster(world);
        // A node that was marked down returns to find tasks that are no longer wanted. That must not be logged as an error.
        let job = web("web").copies(3).with_service("web", &["a"]);
        let before = server.api().run(&job);
        let victim = node_of(&clients, &before[0]).clone();
        let survivor = clients.iter().find(|c| c.name() != victim.name()).unwrap();
        let stale: Vec<&Value> = before.iter().filter(|a| a["NodeName"] == victim.name()).collect();
        let stale_pids: Vec<i32> = stale.iter().map(|a| victim.task_pid(&id(a), "t")).collect();
        victim.kill();
        wait_node(&server, victim.name(), "down");
        let moved = server.api().wait("three allocations run on the surviving node", &job.path("/allocations"), |all| {
            let running = all.as_array()?.iter().filter(|a| a["ClientStatus"] == "running" && a["NodeName"] == survivor.name());
            Some(running.cloned().collect::<Vec<_>>()).filter(|r| r.len() == 3)
        });
        for alloc in &stale {
            let full = server.api().alloc(&id(alloc));
            assert_eq!((&full["ClientStatus"], &full["DesiredStatus"]), (&json!("lost"), &json!("stop")), "{full:#}");
            assert!(text(&full["DesiredDescription"]).contains("node is down"), "{}", full["DesiredDescription"]);
        }
        let instances = server.api().wait("the catalog lists the new instances", "/v1/service/web", |instances| {
            let all = instances.as_array()?;
            let nodes: Vec<&Value> = all.iter().map(|i| &i["NodeID"]).collect();
            (all.len() == 3 && nodes.iter().all(|n| **n == moved[0]["NodeID"])).then(|| all.clone())
        });
        for instance in instances {
            let port = u16::try_from(instance["Port"].as_u64().unwrap()).unwrap();
            assert_eq!(wait_page(HOST, port).trim(), text(&instance["AllocID"]));
        }
        let alive = |pid: &i32| Path::new(&format!("/proc/{pid}")).exists();
        assert!(stale_pids.iter().all(alive), "tasks of a dead agent keep running");
        victim.start();
        wait_node(&server, victim.name(), "ready");
        eventually("the stale tasks exit", || (!stale_pids.iter().any(alive)).then_some(()));
        for alloc in stale {
            assert_eq!(server.api().alloc(&id(alloc))["ClientStatus"], "lost");
        }
        let running = server.api().allocs(&job).iter().filter(|a| a["ClientStatus"] == "running").count();
        assert_eq!(running, 3, "a returning node causes no new placements");
    });
}

#[test]
fn node_that_dies_with_the_leader_is_detected_promptly() {
    world(|world| {
        // Use the default timings, because the guarantee applies to them.
        let servers = three_servers(world);
        let clients = ["c1", "c2"].map(|name| world.agent(name).client_of(&servers[0]).start());
        let job = web("web").copies(2);
        let before = servers[0].api().run(&job);
        assert_ne!(before[0]["NodeName"], before[1]["NodeName"]);
        let (victim, survivor) = (node_of(&clients, &before[0]), node_of(&clients, &before[1]));
        let (lost, kept) = (id(&before[0]), id(&before[1]));
        let pid = survivor.task_pid(&kept, "t");
        // Look up the leader right before killing it: on a busy machine leadership may have changed during setup.
        let old_leader = leader(&servers, &servers[0]);
        let died = Instant::now();
        for agent in [old_leader, victim] {
            agent.signal(Signal::SIGKILL);
        }
        for agent in [old_leader, victim] {
            agent.wait();
        }
        let server = servers.iter().find(|s| s.is_running()).unwrap();
        wait_node(server, victim.name(), "down");
        let detected = died.elapsed();
        server.api().wait("a replacement runs on the surviving node", &job.path("/allocations"), |all| {
            let is_new = |a: &&Value| a["NodeName"] == survivor.name() && a["ClientStatus"] == "running" && id(a) != kept;
            all.as_array()?.iter().find(is_new).map(drop)
        });
        let moved = died.elapsed();
        eprintln!("marked down after {detected:?}, and its work ran elsewhere after {moved:?}");
        // Leave time for an election and a task start on a busy machine.
        let bound = 3 * Duration::from_nanos(FAILOVER_TTL.0.try_into().unwrap());
        assert!(moved < bound, "the replacement started only after {moved:?}");
        assert_eq!(server.api().alloc(&lost)["ClientStatus"], "lost");
        // The new leader had no heartbeat from the surviving node either, and did not mark it down.
        wait_node(server, survivor.name(), "ready");
        assert_eq!(server.api().alloc(&kept)["ClientStatus"], "running");
        assert_eq!(survivor.task_pid(&kept, "t"), pid);
        old_leader.start();
        victim.start();
        wait_node(server, victim.name(), "ready");
    });
}

#[test]
fn system_job_follows_node_failure_and_recovery() {
    world(|world| {
        let (server, clients) = cluster(world);
        let job = service("sys", "exec sleep 10000").kind("system");
        let running = |names: &[&str]| {
            server.api().wait(&format!("the job runs on {names:?}"), &job.path("/allocations"), |all| {
                let running = all.as_array()?.iter().filter(|a| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run");
                let mut found: Vec<&str> = running.map(|a| text(&a["NodeName"])).collect();
                found.sort_unstable();
                (found == names).then_some(())
            });
        };
        server.api().submit(&job);
        running(&["c1", "c2"]);
        clients[0].kill();
        wait_node(&server, "c1", "down");
        running(&["c2"]);
        clients[0].start();
        running(&["c1", "c2"]);
    });
}

#[test]
fn dynamic_node_meta_affects_placement_and_survives_restart() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let client = world.agent("c1").client_of(&server).set(|c| c["client"]["meta"] = json!({ "rack": "r1" })).start();
        let meta = |arguments: &[&str]| floe(world, &server, &[&["node", "meta"], arguments].concat());
        let constraints = json!([{ "LTarget": "${meta.rack}", "RTarget": "r2", "Operand": "=" }]);
        let job = service("there", "echo $NOMAD_META_x; exec sleep 10000").set(|j| j["Constraints"] = constraints);
        server.api().submit(&job);
        let output = meta(&["apply", "-node-id", "c1", "rack=r2", "extra=1"]).ok();
        assert!(output.contains("rack") && output.contains("r2") && output.contains("floe node meta"), "{output}");
        server.api().wait("the job is placed", &job.path("/allocations"), |all| (all[0]["ClientStatus"] == "running").then_some(()));
        client.terminate();
        client.start();
        client.wait_ready();
        let metadata = meta(&["read", "-node-id", "c1", "-json"]).json();
        assert_eq!(
            metadata,
            json!({ "Meta": { "extra": "1", "rack": "r2" }, "Dynamic": { "extra": "1", "rack": "r2" }, "Static": { "rack": "r1" } })
        );
        let output = meta(&["apply", "-node-id", "c1", "-unset", "rack,extra"]).ok();
        assert!(output.contains("This node has no metadata") && output.contains("overriding the configuration: rack"), "{output}");
        meta(&["apply", "-node-id", "c1", "rack"]).fails(1, &["is not KEY=VALUE"]);
        meta(&["apply", "-node-id", "c1", "a b=c"]).fails(1, &["is not a valid node metadata key"]);
        assert_eq!(floe(world, &client, &["node", "meta", "read", "-json"]).json()["Static"], json!({ "rack": "r1" }));
    });
}

#[test]
fn client_only_agent_forwards_requests() {
    world(|world| {
        let (server, clients) = cluster(world);
        let via_client = [0, 1].map(|n| clients[n].api().with_token_of(&server.api()));
        let job = web("web").copies(2);
        let allocs = via_client[1].run(&job);
        assert_eq!(server.api().allocs(&job).len(), 2);
        for alloc in &allocs {
            let id = id(alloc);
            let full = server.api().alloc(&id);
            assert_eq!(wait_page(HOST, port(&full, "http")).trim(), id.as_str());
        }
        // Logs can be read through any agent, wherever the task runs.
        let echo_job = service("talk", "echo hello; exec sleep 10000").kind("system").group(|g| g["Name"] = json!("g"));
        server.api().submit(&echo_job);
        let all = server.api().wait("both allocations run", &echo_job.path("/allocations"), |all| {
            let running: Vec<String> = all.as_array()?.iter().filter(|a| a["ClientStatus"] == "running").map(id).collect();
            (running.len() == 2).then_some(running)
        });
        for api in [server.api(), via_client[0], via_client[1]] {
            for alloc in &all {
                assert_eq!(api.wait_output(alloc, "t", "hello"), "hello\n");
            }
        }
        // Root on a client machine has access to that node only.
        let own = all.iter().filter(|id| !clients[0].api().logs(id, "t", "stdout").is_empty()).count();
        assert_eq!(
            (own, clients[0].api().get("/v1/allocations").as_array().unwrap().iter().filter(|a| a["JobID"] == "talk").count()),
            (1, 1)
        );
        let refused = clients[0].api().send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()));
        assert!(refused.status() == 403 && refused.text().contains("this machine is a client"), "{}", refused.text());
        let address = format!("http://{}", clients[0].http());
        world.floe(&["logs", "-address", &address, "talk"]).fails(1, &["jobs cannot be listed", "this machine is a client"]);
        assert_eq!(clients[0].api().get("/v1/agent/health")["client"]["ok"], true);
        assert_eq!(clients[0].api().get("/v1/agent/self")["config"]["NodeName"], "c1");
    });
}

#[test]
fn clients_survive_server_restarts() {
    world(|world| {
        let (server, clients) = cluster(world);
        let job = service("s", "exec sleep 10000").copies(2);
        let before: Vec<(String, i32)> =
            server.api().run(&job).iter().map(|a| (id(a), node_of(&clients, a).task_pid(&id(a), "t"))).collect();
        for round in 0..3 {
            if round == 1 {
                assert!(server.terminate().success())
            } else {
                server.kill()
            }
            server.start();
            let more = service(&format!("more{round}"), "exec sleep 10000");
            server.api().run_one(&more);
        }
        for name in ["c1", "c2"] {
            wait_node(&server, name, "ready");
        }
        for (alloc, pid) in before {
            assert_eq!(server.api().alloc(&alloc)["ClientStatus"], "running");
            assert!(Path::new(&format!("/proc/{pid}")).exists());
        }
        assert_eq!(server.api().allocs(&job).len(), 2);
    });
}

#[test]
fn client_fails_over_from_a_removed_server_that_keeps_running() {
    world(|world| {
        let servers = three_servers_with(world, |_| {});
        let client = world.agent("c").client_of(&servers[1]).start();
        let alloc = servers[0].api().run_one(&service("old", "exec sleep 10000"));
        let pid = client.task_pid(&alloc, "t");
        let peers = members(&servers[0]).unwrap();
        let id = text(&peers.iter().find(|m| m["Node"] == "s2").unwrap()["ID"]).to_owned();
        world.floe(&["operator", "raft", "remove-peer", "-peer-id", &id, "-address", &format!("http://{}", servers[0].http())]).ok();
        eventually("the server logs its removal", || servers[1].log().contains("this server was removed from the cluster").then_some(()));
        // The client gets new allocations from another server.
        servers[0].api().run(&service("new", "exec sleep 10000"));
        assert_eq!(servers[0].api().get(&format!("/v1/allocation/{alloc}"))["ClientStatus"], "running");
        assert_eq!(client.task_pid(&alloc, "t"), pid, "the task was not restarted");
        servers[1].terminate();
    });
}

#[test]
fn idle_node_does_not_register_again() {
    world(|world| {
        let agent = world.start_agent("n1");
        let registrations = || agent.log().matches("the node is registered").count();
        // The node registers repeatedly while drivers are being detected. After that it must not register for a full network scan interval
        // (10 s).
        eventually("no registration for 12 s", || {
            let before = registrations();
            std::thread::sleep(std::time::Duration::from_secs(12));
            (registrations() == before).then_some(())
        });
    });
}
