//! Rolling restarts of all servers, both graceful (as in an upgrade) and by crash, while clients write to every server and a task runs.
//!
//! Mixed-version clusters are tested in consensus/tests/consensus/versions.rs, where a server can pretend to be older, and here against an older
//! build with `./dev upgrade COMMIT`.

use crate::{
    cluster::{leader, members, three_servers_from, wait_voters},
    job::web,
    keyring::kek,
    load::WriteLoad,
    world::{eventually, world},
};
use serde_json::json;

mod slow {
    use super::*;

    #[test]
    fn servers_are_restarted_in_turn_under_load() {
        world(|world| {
            // Lengthen the election timeout, so that even on a busy machine elections happen only when a server is down.
            let key = kek(world, "a.kek");
            let servers = three_servers_from(world, |builder| {
                builder.older_build().set(|c| {
                    c["server"]["raft_multiplier"] = json!(3);
                    c["keyring"] = json!({ "file": { "path": key } });
                })
            });
            let client = world.agent("c").client_of(&servers[0]).older_build().start();
            let alloc = servers[0].api().run_one(&web("web"));
            let pid = client.task_pid(&alloc, "t");
            // Clients may be upgraded before the servers, too.
            let early = world.agent("early").client_of(&servers[0]).start();
            let on_early = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "early" }]);
            let early_alloc = servers[0].api().run_one(&web("early").set(|j| j["Constraints"] = on_early));
            let early_pid = early.task_pid(&early_alloc, "t");
            let load = WriteLoad::default();
            servers.iter().for_each(|server| load.add(server));
            load.during(|| {
                load.wait_acked_by_all("before");
                for is_graceful in [true, false] {
                    // Graceful restarts do the leader last, as in an upgrade. Crashes hit the leader first.
                    let leader_name = leader(&servers, &servers[0]).name().to_owned();
                    let mut order = servers.clone();
                    order.sort_by_key(|server| (server.name() == leader_name) == is_graceful);
                    for server in order {
                        load.remove(&server);
                        if is_graceful {
                            assert!(server.terminate().success());
                        } else {
                            server.kill();
                        }
                        load.wait_acked_by_all(&format!("without {}", server.name()));
                        server.upgrade();
                        server.start();
                        load.add(&server);
                        load.wait_acked_by_all(&format!("with {} again", server.name()));
                        load.check_so_far(&server);
                        eventually("all servers are healthy before the next restart", || {
                            let health = server.api().try_get("/v1/operator/autopilot/health")?;
                            (health["Healthy"] == true && health["FailureTolerance"] == 1).then_some(())
                        });
                    }
                }
            });
            for server in &servers {
                wait_voters(server, &["s1", "s2", "s3"]);
                load.check(server);
            }
            assert_eq!(members(&servers[0]).unwrap().len(), 3);
            assert_eq!(client.task_pid(&alloc, "t"), pid, "the task was not restarted");
            client.kill();
            client.upgrade();
            client.start();
            assert_eq!(client.task_pid(&alloc, "t"), pid);
            // Once all servers are upgraded, use a feature that only the current build supports.
            for server in &servers {
                let variable = json!({ "Path": server.name(), "Items": { "a": "b" } });
                assert_eq!(server.api().put(&format!("/v1/var/{}", server.name()), &variable)["Path"], server.name());
            }
            for (alloc, pid) in [(alloc, pid), (early_alloc, early_pid)] {
                assert_eq!(servers[0].api().alloc(&alloc)["DesiredStatus"], "run");
                assert!(std::path::Path::new(&format!("/proc/{pid}")).exists(), "the task of {alloc} was restarted");
            }
        });
    }
}
