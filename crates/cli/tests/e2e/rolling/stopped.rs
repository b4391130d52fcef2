//! The upgrade from a release before the previous one, as the manual describes it: with all servers stopped, while the tasks run.

mod slow {
    use crate::{
        cluster::{three_servers_from, wait_voters, write_retrying},
        data_dirs::files::on_node,
        files::floe,
        job::{batch, web},
        keyring::kek,
        world::{eventually, world},
    };
    use floe_state::command::{CLUSTER_VERSION, PREVIOUS_VERSION};
    use serde_json::json;
    use std::path::Path;

    #[test]
    fn tasks_run_on_while_all_servers_are_stopped_and_upgraded() {
        upgrade(false);
    }

    #[test]
    fn a_server_that_is_upgraded_beside_old_ones_names_the_procedure() {
        upgrade(true);
    }

    fn upgrade(starts_one_early: bool) {
        world(|world| {
            let key = kek(world, "a.kek");
            let servers = three_servers_from(world, |builder| {
                builder.older_build().set(|c| {
                    c["server"]["raft_multiplier"] = json!(3);
                    c["keyring"] = json!({ "file": { "path": key } });
                })
            });
            let (api, clients) =
                (servers[0].api(), ["c", "late"].map(|name| world.agent(name).client_of(&servers[0]).older_build().start()));
            let tasks = clients.each_ref().map(|client| {
                let alloc = api.run_one(&on_node(web(client.name()), client.name()));
                (client.task_pid(&alloc, "t"), alloc)
            });
            api.put("/v1/var/app/db", &json!({ "Items": { "password": "hunter2" } }));
            // The oldest releases lack the route.
            let is_old =
                api.try_get("/v1/operator/upgrade").is_none_or(|status| status["ClusterVersion"].as_u64() < Some(PREVIOUS_VERSION.into()));
            let check = || world.floe(&["operator", "upgrade", "check", "-data-dir", servers[0].data().to_str().unwrap()]);
            assert_eq!(check().stderr.contains("stop floe on all servers"), is_old);

            if starts_one_early {
                assert!(is_old, "this test needs a build from before the previous release");
                let hasty = &servers[0];
                assert!(hasty.terminate().success());
                hasty.upgrade();
                hasty.launch();
                eventually("the new server names the old ones", || {
                    hasty.api().try_get("/v1/problems?stale").filter(|all| all.to_string().contains("servers-outdated"))
                });
                let status = eventually("the status is read", || {
                    Some(floe(world, hasty, &["operator", "upgrade", "status"])).filter(|own| own.code == Some(0))
                });
                assert!(status.stdout.contains("stop floe on all servers"), "{status:#?}");
            }

            servers.iter().for_each(|server| assert!(server.terminate().success()));
            check().ok();
            let [client, late] = &clients;
            assert!(client.terminate().success());
            for agent in servers.iter().chain([client]) {
                agent.upgrade();
                agent.launch();
            }
            servers.iter().chain([client]).for_each(|agent| agent.wait_ready());
            wait_voters(&servers[0], &["s1", "s2", "s3"]);
            write_retrying(&servers[0], "after-the-upgrade");
            let api = servers[0].api();
            api.run(&on_node(batch("new", "echo new"), "c"));

            let waiting = on_node(web("waiting"), "late");
            api.submit(&waiting);
            if is_old {
                api.wait("the old client is named", "/v1/problems", |all| all.to_string().contains("client-outdated").then_some(()));
                assert_eq!(api.allocs(&waiting), [] as [serde_json::Value; 0]);
            }
            assert!(late.terminate().success());
            late.upgrade();
            late.start();
            api.wait("the job runs", "/v1/job/waiting/allocations", |all| (all[0]["ClientStatus"] == "running").then_some(()));

            world.floe(&["operator", "upgrade", "finalize"]).ok();
            assert_eq!(api.get("/v1/operator/upgrade")["ClusterVersion"], CLUSTER_VERSION);
            assert_eq!(api.get("/v1/var/app/db")["Items"]["password"], "hunter2");
            for (pid, alloc) in tasks {
                assert_eq!(api.alloc(&alloc)["DesiredStatus"], "run");
                assert!(Path::new(&format!("/proc/{pid}")).exists(), "the task of {alloc} was restarted");
            }
        });
    }
}
