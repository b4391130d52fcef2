//! Multi-server clusters: joining, failover, address changes, disk loss and removal.

use crate::{
    agent::{Agent, AgentBuilder},
    api::text,
    command::run,
    http::Request,
    job::{service, web},
    world::{World, eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, sync::Arc, thread, time::Duration};

/// Shortens the autopilot thresholds so that new servers are promoted to voters quickly.
pub(crate) fn fast_autopilot(builder: AgentBuilder<'_>) -> AgentBuilder<'_> {
    builder.set(|c| c["autopilot"] = json!({ "server_stabilization_time": "1s", "last_contact_threshold": "1s" }))
}

/// Starts three voting servers. The first one bootstraps the cluster.
pub(crate) fn three_servers(world: &World) -> Vec<Arc<Agent>> {
    three_servers_with(world, |_| {})
}

/// Like [`three_servers`], with additional settings.
pub(crate) fn three_servers_with(world: &World, set: impl Fn(&mut Value)) -> Vec<Arc<Agent>> {
    three_servers_from(world, |builder| builder.set(&set))
}

pub(crate) fn three_servers_from<'w>(world: &'w World, configure: impl Fn(AgentBuilder<'w>) -> AgentBuilder<'w>) -> Vec<Arc<Agent>> {
    let mut servers = vec![configure(fast_autopilot(world.agent("s1").server_only())).start()];
    for name in ["s2", "s3"] {
        servers.push(configure(fast_autopilot(world.agent(name)).joins(&servers[0])).start());
    }
    wait_voters(&servers[0], &["s1", "s2", "s3"]);
    servers
}

pub(crate) fn members(server: &Agent) -> Option<Vec<Value>> {
    server.api().try_get("/v1/operator/raft/configuration")?["Servers"].as_array().cloned()
}

/// Waits until the members are exactly `names` and all of them are voters.
pub(crate) fn wait_voters(server: &Agent, names: &[&str]) {
    eventually(&format!("{names:?} are the voters"), || {
        let mut voters: Vec<String> =
            members(server)?.iter().map(|m| if m["Voter"] == true { text(&m["Node"]).to_owned() } else { "-".to_owned() }).collect();
        voters.sort();
        (voters == names).then_some(())
    });
}

/// The current leader, according to `server`.
pub(crate) fn leader<'a>(servers: &'a [Arc<Agent>], server: &Agent) -> &'a Arc<Agent> {
    let name = eventually("there is a leader", || {
        let all = members(server)?;
        let found = all.iter().find(|m| m["Leader"] == true).map(|m| text(&m["Node"]).to_owned())?;
        servers.iter().any(|s| s.name() == found && s.is_running()).then_some(found)
    });
    servers.iter().find(|s| s.name() == name).unwrap()
}

/// Registers a job with no allocations. Returns whether the write was acknowledged.
pub(crate) fn write(server: &Agent, id: &str) -> bool {
    let job = service(id, "true").copies(0);
    let request = Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string());
    server.api().try_send(&request).is_ok_and(|response| response.status() == 200)
}

/// Retries [`write`] until it is acknowledged, because a busy machine can lose its leader at any time.
pub(crate) fn write_retrying(server: &Agent, id: &str) {
    eventually("a write is acknowledged", || write(server, id).then_some(()));
}

pub(crate) fn job_ids(server: &Agent) -> Vec<String> {
    server.api().get("/v1/jobs").as_array().unwrap().iter().map(|j| text(&j["ID"]).to_owned()).collect()
}

#[test]
fn three_servers_survive_leader_failures_and_shrink_to_one() {
    world(|world| {
        let servers = three_servers(world);
        for server in &servers {
            assert!(write(server, &format!("by-{}", server.name())), "every server accepts writes");
            assert!(job_ids(server).contains(&format!("by-{}", server.name())), "every server reads its own writes");
        }
        for round in 0..3 {
            let victim = leader(&servers, &servers[round]).clone();
            victim.kill();
            let survivor = servers.iter().find(|s| s.is_running()).unwrap();
            eventually("the other servers accept writes again", || write(survivor, &format!("round-{round}")).then_some(()));
            victim.start();
            eventually("the restarted server catches up", || {
                let stale = victim.api().try_get("/v1/jobs?stale")?;
                stale.as_array()?.iter().any(|j| j["ID"] == format!("round-{round}")).then_some(())
            });
        }
        let all = job_ids(&servers[0]);
        assert_eq!(all.len(), 6, "nothing acknowledged is lost: {all:?}");
        for removed in ["s3", "s2"] {
            let server = servers.iter().find(|s| s.name() == removed).unwrap();
            let out = world.floe(&[
                "operator",
                "raft",
                "remove-peer",
                "-address",
                &format!("http://{}", servers[0].http()),
                "-peer-address",
                &server.rpc(),
            ]);
            assert!(out.ok().contains("Removed"));
            eventually("the server is no longer a member", || members(&servers[0])?.iter().all(|m| m["Node"] != removed).then_some(()));
            eventually("the server logs its removal", || server.log().contains("this server was removed from the cluster").then_some(()));
            server.terminate();
            // The server still has its identity and log, but is not admitted again.
            server.launch();
            eventually("the server logs its removal again", || (server.log().matches("this server was removed").count() > 1).then_some(()));
            assert!(members(&servers[0]).unwrap().iter().all(|m| m["Node"] != removed));
            server.terminate();
        }
        write_retrying(&servers[0], "alone");
        wait_voters(&servers[0], &["s1"]);
    });
}

#[test]
fn leader_transfers_leadership_on_shutdown() {
    world(|world| {
        let servers = three_servers(world);
        for _ in 0..2 {
            let first = leader(&servers, &servers[0]).clone();
            assert!(first.terminate().success());
            assert!(!first.log().contains("failed to transfer leadership"), "{}", first.log());
            let other = servers.iter().find(|server| server.name() != first.name()).unwrap();
            write_retrying(other, &format!("without-{}", first.name()));
            first.start();
            wait_voters(&first, &["s1", "s2", "s3"]);
        }
    });
}

#[test]
fn join_token_admits_one_machine() {
    world(|world| {
        let first = fast_autopilot(world.agent("s1").server_only()).start();
        let second = fast_autopilot(world.agent("s2")).joins(&first).start();
        wait_voters(&first, &["s1", "s2"]);
        let token_reuser =
            fast_autopilot(world.agent("thief")).joins(&first).set(|c| c["join_token_file"] = json!(world.dir().join("s2.token"))).build();
        let out = run(token_reuser.base_command()).fails(1, &["rejected the join request", "already used", "floe server token"]);
        assert!(!out.contains("panicked"));
        let as_client = world.agent("c").client_of(&first).set(|c| {
            c["client"]["enabled"] = json!(false);
            c["server"] = json!({ "enabled": true, "retry_join": [first.rpc()] });
        });
        run(as_client.build().base_command()).fails(1, &["is for a client", "-server"]);
        // A member no longer needs its token or the token file.
        second.terminate();
        fs::remove_file(world.dir().join("s2.token")).unwrap();
        second.start();
        wait_voters(&first, &["s1", "s2"]);
    });
}

#[test]
fn client_fails_over_to_another_server() {
    world(|world| {
        let servers = three_servers(world);
        let client = world.agent("c").client_of(&servers[0]).start();
        let job = web("web").copies(2);
        servers[1].api().run(&job);
        let via_client = client.api().with_token_of(&servers[1].api());
        assert_eq!(via_client.get("/v1/jobs")[0]["ID"], "web", "a client forwards requests");
        servers[0].kill();
        eventually("the client finds another server", || via_client.try_get("/v1/jobs").map(drop));
        eventually("the other servers accept writes", || write(&servers[1], "other").then_some(()));
        let scaled_up = web("web").copies(3);
        servers[2].api().run(&scaled_up);
        let node = &servers[2].api().get("/v1/nodes")[0];
        assert_eq!(node["Status"], "ready", "{node:#}");
        servers[0].start();
    });
}

#[test]
fn cluster_recovers_after_all_addresses_change() {
    world(|world| {
        let servers = three_servers(world);
        write_retrying(&servers[0], "before");
        servers.iter().for_each(|s| assert!(s.terminate().success()));
        for (server, port) in servers.iter().zip(7001..) {
            server.reconfigure(|c| {
                c["ports"]["rpc"] = json!(port);
                c["server"]["retry_join"] = json!(["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"]);
            });
        }
        servers.iter().for_each(|s| s.launch());
        servers.iter().for_each(|s| s.wait_ready());
        eventually("the membership has the new addresses", || {
            let all = members(&servers[0])?;
            all.iter().all(|m| text(&m["Address"]).starts_with("127.0.0.1:700")).then_some(())
        });
        write_retrying(&servers[1], "after");
        assert_eq!(job_ids(&servers[2]), ["after", "before"]);
    });
}

#[test]
fn quorum_loss_names_missing_servers_and_keeps_tasks_running() {
    world(|world| {
        let servers = three_servers(world);
        let client = world.agent("c").client_of(&servers[0]).start();
        let job = web("web");
        let alloc = servers[0].api().run_one(&job);
        let pid = client.task_pid(&alloc, "t");
        servers[1].kill();
        servers[2].kill();
        // The first write may still reach the log of a leader that has not yet noticed the loss of quorum.
        let refused = eventually("writes are refused", || {
            let body = json!({ "Job": service("lost", "true").copies(0).json() }).to_string();
            let response = Request::new("PUT", "/v1/jobs").body(body).send(servers[0].http()).ok()?;
            let text = response.text();
            (response.status() != 200 && !text.contains("may still be applied")).then_some(text)
        });
        for name in ["s2", "s3", &servers[1].rpc(), &servers[2].rpc()] {
            assert!(refused.contains(name), "{name} is not in: {refused}");
        }
        let stale = Request::new("GET", "/v1/jobs?stale").send(servers[0].http()).unwrap();
        assert!(stale.text().contains("\"ID\":\"web\""), "stale reads still work: {}", stale.text());
        assert_eq!(stale.header("x-nomad-knownleader"), Some("false"));
        let last_contact_ms: u64 = stale.header("x-nomad-lastcontact").unwrap().parse().unwrap();
        assert!(last_contact_ms > 0, "the response reports its staleness");
        let api = format!("http://{}", servers[0].http());
        world.floe(&["job", "status", "-address", &api]).fails(1, &["do not respond"]);
        assert!(world.floe(&["job", "status", "-stale", "-address", &api]).ok().contains("web"));
        let alive = world.floe(&["server", "members", "-address", &api]).ok();
        assert!(alive.lines().any(|l| l.starts_with("s1") && l.contains("alive")) && alive.matches("failed").count() == 2, "{alive}");
        assert!(std::path::Path::new(&format!("/proc/{pid}")).exists(), "tasks keep running");
        servers[1].start();
        eventually("two servers form a quorum", || write(&servers[0], "again").then_some(()));
        servers[2].start();
        assert_eq!(client.task_pid(&alloc, "t"), pid);
    });
}

#[test]
fn a_server_that_lost_its_disk_joins_as_a_new_one() {
    world(|world| {
        let servers = three_servers(world);
        let lost = &servers[2];
        let old = members(&servers[0]).unwrap().into_iter().find(|m| m["Node"] == "s3").unwrap();
        lost.kill();
        // A server that lost only its log must refuse to start.
        fs::rename(lost.data().join("server"), world.dir().join("server.gone")).unwrap();
        let out = run(lost.base_command()).fails(1, &["log is gone", "join again with a token"]);
        assert!(!out.contains("panicked"));
        fs::remove_dir_all(lost.data()).unwrap();
        let token = servers[0].api().put("/v1/operator/join-token", &json!({ "Role": "server" }));
        world.file("s3.token", text(&token["Token"]));
        lost.start();
        // The old member is removed automatically, because the new one replaces it.
        eventually("the old member is removed", || members(&servers[0]).filter(|all| all.iter().all(|m| m["ID"] != old["ID"])));
        wait_voters(&servers[0], &["s1", "s2", "s3"]);
        let new = members(&servers[0]).unwrap().into_iter().find(|m| m["Node"] == "s3").unwrap();
        assert_ne!(new["ID"], old["ID"]);
        write_retrying(lost, "by-the-new-one");
    });
}

#[test]
fn removal_preserves_quorum_and_indeterminate_writes_are_reported() {
    world(|world| {
        let servers = three_servers(world);
        let first = leader(&servers, &servers[0]).clone();
        let others: Vec<_> = servers.iter().filter(|s| s.name() != first.name()).collect();
        let floe = |agent: &Agent, args: &[&str]| world.floe(&[args, &["-address", &format!("http://{}", agent.http())]].concat());
        let all = members(&first).unwrap();
        let id = |server: &Agent| text(&all.iter().find(|m| m["Node"] == server.name()).unwrap()["ID"]).to_owned();
        // The first request follows at once, while the dead server's last response is recent.
        others[0].kill();
        // Send the request to the leader and to the server being removed.
        for target in [&first, others[1]] {
            floe(target, &["operator", "raft", "remove-peer", "-peer-id", &id(others[1])])
                .fails(1, &["1 of the resulting 2 voters are reachable"]);
        }
        let file = "job \"doubt\" {\n group \"g\" {\n count = 0\n task \"t\" {\n driver = \"exec\"\n config { command = \"/bin/true\" }\n }\n }\n}";
        let file = world.file("doubt.hcl", file);
        let run = |server: &Agent| floe(server, &["job", "run", "-detach", file.to_str().unwrap()]);
        // A write that arrives after the leader has noticed its lost quorum is refused for certain, so that attempt does not count.
        let mut attempts = (0..5).map(|n| {
            write_retrying(&first, &format!("still-{n}"));
            let current = leader(&servers, &first);
            let follower = if current.name() == first.name() { others[1] } else { &first };
            let (input, mut pipe) = std::io::pipe().unwrap();
            let mut command = world.command(&["job", "run", "-detach", "-address", &format!("http://{}", current.http()), "-"]);
            command.stdin(input);
            let running = std::thread::spawn(|| crate::command::run(command));
            // More than the pipe holds, so that the CLI has started before the quorum is lost.
            let padded = format!("{}\n#{}\n", std::fs::read_to_string(&file).unwrap(), " ".repeat(64 << 10));
            std::io::Write::write_all(&mut pipe, padded.as_bytes()).unwrap();
            follower.signal(Signal::SIGSTOP);
            drop(pipe);
            let outcome = running.join().unwrap();
            follower.signal(Signal::SIGCONT);
            outcome
        });
        let in_time = attempts.find(|outcome| !outcome.stderr.contains("register-job: no cluster leader"));
        in_time.expect("a write reaches the leader").fails(1, &["may still be applied"]);
        eventually("the cluster accepts writes again", || run(&first).code.filter(|code| *code == 0));
    });
}

/// A removed server keeps a stale list of removed members, which must not evict members that were re-added later.
#[test]
fn restarting_a_removed_server_does_not_evict_members() {
    world(|world| {
        let servers = three_servers(world);
        let fourth = fast_autopilot(world.agent("s4")).joins(&servers[0]).start();
        wait_voters(&servers[0], &["s1", "s2", "s3", "s4"]);
        let all: Vec<Arc<Agent>> = servers.iter().cloned().chain([fourth.clone()]).collect();
        let addresses: Vec<String> = all.iter().map(|s| s.rpc()).collect();
        for server in &servers[1..] {
            assert!(server.terminate().success());
            server.reconfigure(|c| c["server"]["retry_join"] = json!(addresses));
            server.start();
        }
        let ids: BTreeMap<String, String> =
            members(&servers[0]).unwrap().iter().map(|m| (text(&m["Node"]).to_owned(), text(&m["ID"]).to_owned())).collect();
        let api = format!("http://{}", servers[0].http());
        let operator = |args: &[&str]| world.floe(&[&["operator", "raft", args[0], "-address", &api], &args[1..]].concat());
        for name in ["s2", "s3", "s4"] {
            operator(&["remove-peer", "-peer-id", &ids[name]]).ok();
        }
        eventually("the last server logs its removal", || fourth.log().contains("was removed from the cluster").then_some(()));
        fourth.terminate();
        for server in &servers[1..] {
            operator(&["add-peer", "-peer-id", &ids[server.name()], "-peer-address", &server.rpc()]).ok();
        }
        wait_voters(&servers[0], &["s1", "s2", "s3"]);
        // This server never becomes healthy.
        fourth.launch();
        // Servers announce their address to all peers every ten seconds. Wait until they have contacted this one.
        thread::sleep(Duration::from_secs(12));
        for server in &servers {
            assert!(write(server, &format!("by-{}", server.name())), "{}", server.log());
        }
        assert!(members(&fourth).is_none(), "a removed server cannot list the members");
        fourth.kill();
    });
}

#[test]
fn missing_join_token_does_not_bootstrap_a_cluster() {
    world(|world| {
        let agent = world.agent("s1").set(|c| c["join_token_file"] = json!("/nonexistent")).build();
        run(agent.base_command()).fails(1, &["join token file /nonexistent is missing or empty", "floe server token -server"]);
    });
}

#[test]
fn server_removed_by_autopilot_rejoins_automatically() {
    world(|world| {
        let servers = three_servers_with(world, |c| c["autopilot"]["dead_server_timeout"] = json!("2s"));
        let id = |server: &Agent| members(server)?.iter().find(|m| m["Node"] == "s3").map(|m| text(&m["ID"]).to_owned());
        let old = id(&servers[0]).unwrap();
        servers[2].kill();
        eventually("autopilot removes the server", || members(&servers[0])?.iter().all(|m| m["Node"] != "s3").then_some(()));
        write_retrying(&servers[0], "meanwhile");
        // No operator action is needed: the server was removed only for being dead.
        servers[2].start();
        wait_voters(&servers[0], &["s1", "s2", "s3"]);
        assert_eq!(id(&servers[1]).as_deref(), Some(old.as_str()), "the member ID is unchanged");
        write_retrying(&servers[2], "again");
        assert_eq!(job_ids(&servers[2]), ["again", "meanwhile"]);
        // The server counts towards quorum again, so one of the others may fail.
        servers[1].kill();
        eventually("writes resume", || write(&servers[2], "without-s2").then_some(()));
    });
}

mod slow {
    use super::*;

    #[test]
    fn removed_server_can_be_readded_with_its_id() {
        world(|world| {
            let servers = three_servers(world);
            let api = format!("http://{}", servers[0].http());
            let operator = |args: &[&str]| world.floe(&[&["operator", "raft", args[0], "-address", &api], &args[1..]].concat());
            let old = members(&servers[0]).unwrap().into_iter().find(|m| m["Node"] == "s3").unwrap();
            let (id, address) = (text(&old["ID"]), servers[2].rpc());
            let add = |id: &str, address: &str| operator(&["add-peer", "-peer-id", id, "-peer-address", address]);
            add(id, &address).fails(1, &["is already a member"]);
            add("11111111-1111-8111-8111-111111111111", &address).fails(1, &["was removed from this cluster", "floe server token -server"]);
            let out = operator(&["remove-peer", "-peer-id", id]);
            assert!(out.stderr.contains("2 voters: the cluster tolerates no failure"), "{out:#?}");
            eventually("the server logs its removal", || servers[2].log().contains("add it back with its current state").then_some(()));
            write_retrying(&servers[0], "meanwhile");
            add(id, "nowhere").fails(1, &["is not an RPC address"]);
            for round in 0..2 {
                // First while the server is running, then while it is stopped and returns at another address.
                if round == 1 {
                    operator(&["remove-peer", "-peer-id", id]).ok();
                    servers[2].terminate();
                }
                assert!(add(id, &address).ok().contains("Re-added the server"));
                if round == 1 {
                    servers[2].reconfigure(|c| c["ports"]["rpc"] = json!(7003));
                    servers[2].start();
                }
                wait_voters(&servers[0], &["s1", "s2", "s3"]);
            }
            let new = members(&servers[0]).unwrap().into_iter().find(|m| m["Node"] == "s3").unwrap();
            assert_eq!((text(&new["ID"]), text(&new["Address"])), (id, "127.0.0.1:7003"));
            write_retrying(&servers[2], "again");
            assert_eq!(job_ids(&servers[2]), ["again", "meanwhile"]);
        });
    }

    #[test]
    fn a_client_whose_certificate_is_revoked_is_refused_by_every_server() {
        world(|world| {
            let servers = three_servers(world);
            let revoked = world.agent("x1").client_of(&servers[0]).start();
            let node = text(&servers[0].api().get("/v1/nodes")[0]["ID"]).to_owned();
            let old = servers[0].api().run_one(&web("web"));
            let pid = revoked.task_pid(&old, "t");
            world.agent("x2").client_of(&servers[1]).start();
            let api = format!("http://{}", servers[2].http());
            let revoke = |node: &str| world.floe(&["node", "revoke", "-address", &api, node]);
            revoke("11111111").fails(1, &["no node with id"]);
            let server = text(&members(&servers[0]).unwrap()[0]["ID"]).to_owned();
            revoke(&server).fails(1, &["is a server", "remove-peer"]);
            assert!(revoke("x1").ok().contains(&node));
            eventually("the allocation is rescheduled", || {
                let allocs = servers[0].api().get("/v1/job/web/allocations");
                allocs.as_array()?.iter().any(|a| a["ClientStatus"] == "running" && a["ID"] != old).then_some(())
            });
            for server in &servers {
                let nodes = server.api().get("/v1/nodes");
                let status = |name: &str| nodes.as_array().unwrap().iter().find(|n| n["Name"] == name).unwrap()["Status"].clone();
                assert_eq!((status("x1"), status("x2")), (json!("down"), json!("ready")));
            }
            // Every server rejects the revoked client's requests.
            let refused = |target: &str| {
                revoked.reconfigure(|c| c["client"]["servers"] = json!([target]));
                revoked.terminate();
                revoked.launch();
                eventually(&format!("{target} rejects the client"), || {
                    let response = Request::get("/v1/jobs").send(revoked.http()).ok()?;
                    (response.status() == 403).then(|| response.text())
                })
            };
            for server in &servers {
                assert!(refused(&server.rpc()).contains("was removed from the cluster for good"));
            }
            assert!(std::path::Path::new(&format!("/proc/{pid}")).exists(), "the task keeps running, because no server can stop it");
            // Once stopped and wiped, the machine can join as a new node.
            revoked.terminate();
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL).unwrap();
            eventually("the task exits", || (!std::path::Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
            // Simulate a reboot.
            world.unmount_all();
            fs::remove_dir_all(revoked.data()).unwrap();
            let token = servers[0].api().put("/v1/operator/join-token", &json!({ "Role": "client" }));
            world.file("x1.token", text(&token["Token"]));
            revoked.reconfigure(|c| c["client"]["servers"] = json!([servers[0].rpc()]));
            revoked.start();
            let nodes = servers[0].api().get("/v1/nodes").as_array().unwrap().clone();
            assert_eq!(nodes.len(), 3);
            // A node name takes precedence over an ID prefix.
            let other = text(&nodes.iter().find(|n| n["Name"] == "x2").unwrap()["ID"]).to_owned();
            let prefix_name = &other[..4];
            world.agent(prefix_name).client_of(&servers[0]).start();
            let output = revoke(prefix_name).ok();
            let nodes = servers[0].api().get("/v1/nodes");
            let named = nodes.as_array().unwrap().iter().find(|n| n["Name"] == prefix_name).unwrap().clone();
            assert!(output.contains(text(&named["ID"])) && !output.contains(&other), "{output}");
        });
    }
}
