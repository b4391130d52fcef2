//! CA rotation in a running cluster.

use crate::{
    agent::Agent,
    api::text,
    cluster::{three_servers, three_servers_with},
    http::Request,
    job::{service, web},
    world::{World, eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

fn rotate(world: &World, server: &Agent, flags: &[&str]) -> crate::command::Outcome {
    let api = format!("http://{}", server.http());
    world.floe(&[&["operator", "ca", "rotate", "-address", &api], flags].concat())
}

/// Returns the CA fingerprints and the rotation step that `server` reports.
fn ca_status(server: &Agent) -> Option<(Vec<String>, String)> {
    let response = server.api().try_get("/v1/operator/ca")?;
    let fingerprints = response["Authorities"].as_array()?.iter().map(|a| text(&a["Fingerprint"]).to_owned());
    Some((fingerprints.collect(), text(&response["Step"]).to_owned()))
}

/// Waits until the rotation has finished and the only CA differs from `old`.
fn wait_replaced(server: &Agent, old: &str) {
    eventually("the CA is replaced", || {
        let (fingerprints, step) = ca_status(server)?;
        (step.is_empty() && fingerprints.len() == 1 && fingerprints[0] != old).then_some(())
    });
}

fn current_ca(server: &Agent) -> String {
    ca_status(server).unwrap().0.remove(0)
}

/// Registers zero-count jobs on each server in turn until `stop` is set. Returns the number of attempts and the errors.
fn write_until(stop: &AtomicBool, servers: &[SocketAddr]) -> (usize, Vec<String>) {
    let mut failed = Vec::new();
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        let job = service(&format!("load-{}", written % 5), "true").copies(0);
        let request = Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string());
        match request.send(servers[written % servers.len()]) {
            Ok(response) if response.status() == 200 => {}
            Ok(response) => failed.push(response.text()),
            Err(error) => failed.push(error.to_string()),
        }
        written += 1;
    }
    (written, failed)
}

#[test]
fn rotation_completes_despite_server_crashes() {
    world(|world| {
        let servers = three_servers(world);
        let old = current_ca(&servers[0]);
        rotate(world, &servers[1], &[]).ok();
        // Kill the server that has the only copy of the new key first, then the others.
        for server in [&servers[1], &servers[0], &servers[2]] {
            server.kill();
            server.launch();
            eventually("the cluster has a leader again", || server.api().try_get("/v1/jobs").map(drop));
        }
        wait_replaced(&servers[0], &old);
        let intermediate = current_ca(&servers[0]);
        rotate(world, &servers[2], &[]).ok();
        wait_replaced(&servers[1], &intermediate);
    });
}

mod slow {
    use super::*;

    #[test]
    fn ca_rotates_without_disrupting_writes_or_tasks() {
        world(|world| {
            let servers = three_servers(world);
            let clients: Vec<Arc<Agent>> = ["c1", "c2"].iter().map(|name| world.agent(name).client_of(&servers[0]).start()).collect();
            let offline = world.agent("c3").client_of(&servers[0]).start();
            assert!(offline.terminate().success());
            eventually("the node is marked down", || {
                let nodes = servers[0].api().get("/v1/nodes");
                nodes.as_array()?.iter().any(|n| n["Name"] == "c3" && n["Status"] == "down").then_some(())
            });
            let alloc = servers[0].api().run_one(&web("web"));
            let host = clients.iter().find(|c| c.try_task_pid(&alloc, "t").is_some()).unwrap();
            let pid = host.task_pid(&alloc, "t");
            let unused = text(&servers[0].api().put("/v1/operator/join-token", &json!({ "Role": "client" }))["Token"]).to_owned();
            let old = current_ca(&servers[0]);
            let stop = AtomicBool::new(false);
            let addresses: Vec<SocketAddr> = servers.iter().map(|s| s.http()).collect();
            let (written, failed) = thread::scope(|scope| {
                let load = scope.spawn(|| write_until(&stop, &addresses));
                rotate(world, &servers[1], &[]).ok();
                rotate(world, &servers[2], &[]).fails(1, &["rotation is already in progress"]);
                wait_replaced(&servers[0], &old);
                // Every agent is told to trust only the new CA.
                for agent in servers.iter().chain(&clients) {
                    eventually(&format!("{} trusts only the new CA", agent.name()), || agent.log().contains("trusted=1").then_some(()));
                }
                stop.store(true, Ordering::Relaxed);
                load.join().unwrap()
            });
            assert!(failed.is_empty() && written > 10, "failures among {written} writes: {failed:#?}");
            assert_eq!(host.task_pid(&alloc, "t"), pid, "the task was not restarted");
            for agent in servers.iter().chain(&clients) {
                assert!(agent.terminate().success());
                agent.start();
                // Use a request that root is also allowed to make through a client.
                eventually(&format!("{} works", agent.name()), || agent.api().try_get("/v1/allocations").map(drop));
            }
            assert_eq!(host.task_pid(&alloc, "t"), pid);
            let new_token = servers[2].api().put("/v1/operator/join-token", &json!({ "Role": "client" }));
            assert!(
                world
                    .agent("c4")
                    .set(|c| {
                        c["server"]["enabled"] = json!(false);
                        c["client"]["servers"] = json!([servers[0].rpc()]);
                        c["join_token_file"] = json!(world.file("c4.token", text(&new_token["Token"])));
                    })
                    .start()
                    .log()
                    .contains("joining the cluster")
            );
            // A client that missed the rotation trusts no server and logs why. A join token from before the rotation fails too.
            offline.launch();
            eventually("the offline client logs the trust failure", || {
                offline.log().contains("no CA that this agent trusts signed").then_some(())
            });
            offline.terminate();
            fs::remove_dir_all(offline.data()).unwrap();
            world.file("c3.token", unused);
            offline.launch();
            eventually("the old token is refused", || offline.log().contains("a CA rotation invalidates join tokens").then_some(()));
            assert!(offline.terminate().success());
            let fresh = servers[0].api().put("/v1/operator/join-token", &json!({ "Role": "client" }));
            world.file("c3.token", text(&fresh["Token"]));
            offline.start();
        });
    }

    #[test]
    fn pending_agents_are_listed_and_can_be_skipped_with_force() {
        world(|world| {
            // Use long heartbeat timeouts, because the rotation stops waiting for a client once it is marked down.
            let long_ttl = |c: &mut Value| ["min_heartbeat_ttl", "heartbeat_grace"].iter().for_each(|key| c["server"][*key] = json!("1h"));
            let servers = three_servers_with(world, long_ttl);
            let client = world.agent("c1").client_of(&servers[0]).start();
            let (api, old) = (format!("http://{}", servers[0].http()), current_ca(&servers[0]));
            rotate(world, &servers[0], &["-force"]).fails(1, &["no CA rotation is in progress"]);
            client.signal(Signal::SIGSTOP);
            rotate(world, &servers[0], &[]).ok();
            let status_output = || world.floe(&["operator", "ca", "status", "-address", &api]).ok();
            eventually("only the client is pending", || {
                let out = status_output();
                (out.contains("step 1 of 2") && out.contains("c1") && !out.contains("s2")).then_some(())
            });
            rotate(world, &servers[0], &["-cancel"]).ok();
            assert_eq!(ca_status(&servers[0]).unwrap(), (vec![old.clone()], String::new()));
            rotate(world, &servers[0], &[]).ok();
            eventually("only the client is pending again", || {
                (status_output().contains("c1") && !status_output().contains("s3")).then_some(())
            });
            rotate(world, &servers[0], &["-force"]).ok();
            eventually("step 2", || status_output().contains("step 2 of 2").then_some(()));
            rotate(world, &servers[0], &["-cancel"]).fails(1, &["is already signing"]);
            eventually("the servers have their certificates", || {
                let response = servers[0].api().try_get("/v1/operator/ca")?;
                response["Pending"].as_array()?.iter().all(|p| p["Role"] != "server").then_some(())
            });
            rotate(world, &servers[0], &["-force"]).ok();
            wait_replaced(&servers[0], &old);
            // An existing connection keeps working, so restart the client to force a new one.
            client.kill();
            client.launch();
            eventually("the skipped client logs the trust failure", || {
                client.log().contains("no CA that this agent trusts signed").then_some(())
            });
            client.terminate();
            world.agent("c2").client_of(&servers[0]).start();
        });
    }
}
