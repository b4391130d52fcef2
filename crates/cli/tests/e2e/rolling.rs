//! Rolling restarts of all servers, both graceful (as in an upgrade) and by crash, while clients write to every server and a task runs.
//!
//! Mixed-version clusters are tested in consensus/tests/consensus/versions.rs, where a server can pretend to be older, and here against an older
//! build with `./dev upgrade COMMIT`.

mod data;
mod stopped;

use crate::{
    agent::Agent,
    api::id,
    cluster::{leader, members, three_servers_from, wait_voters},
    command::{Running, run},
    data_dirs::files::{Files, older_floe, on_node},
    job::{service, web},
    keyring::kek,
    load::WriteLoad,
    world::{World, eventually, world},
};
use serde_json::json;

/// Takes a job through its life with the older CLI, on the node `c`.
fn use_older_cli(world: &World, server: &Agent, name: &str) {
    let floe = |arguments: &[&str]| run(world.program(&older_floe(), arguments));
    floe(&["var", "put", &format!("nomad/jobs/{name}"), "word=hello"]).ok();
    let template = format!("{{{{ with nomadVar \"nomad/jobs/{name}\" }}}}{{{{ .word }}}}{{{{ end }}}}");
    let job = on_node(service(name, "cat /local/word; exec sleep 10000").template(&template, "local/word"), "c");
    let file = world.file(&format!("{name}.json"), json!({ "Job": job.json() }).to_string());
    floe(&["job", "plan", file.to_str().unwrap()]).fails(1, &[]);
    floe(&["job", "run", file.to_str().unwrap()]).ok();
    let alloc = id(&server.api().allocs(&job)[0]);
    server.api().wait_output(&alloc, "t", "hello");
    for (arguments, expected) in [
        (&["job", "status", name][..], &alloc[..8]),
        (&["alloc", "status", &alloc], "running"),
        (&["alloc", "logs", &alloc], "hello"),
        (&["alloc", "exec", &alloc, "cat", "/local/word"], "hello"),
        (&["node", "status"], "early"),
        (&["server", "members"], "s3"),
    ] {
        let output = floe(arguments).ok();
        assert!(output.contains(expected), "{arguments:?}: {output}");
    }
    floe(&["job", "stop", name]).ok();
    server.api().wait_status(&alloc, "complete");
}

/// Saves and restores the state with the older CLI. A server of that build must restore all of the snapshot, or nothing.
fn use_older_cli_for_snapshots(world: &World, server: &Agent) {
    let file = world.dir().join("older.snap").display().to_string();
    let snapshot = |arguments: &[&str]| run(world.program(&older_floe(), &[&["operator", "snapshot"], arguments, &[&file]].concat()));
    let has_variable = |agent: &Agent| agent.api().try_get("/v1/var/s1").is_some();
    for command in ["save", "verify", "inspect"] {
        snapshot(&[command]).ok();
    }
    world.floe(&["var", "purge", "s1"]).ok();
    assert!(!has_variable(server));
    snapshot(&["restore"]).ok();
    assert!(has_variable(server));

    let old = world.agent("old").server_only().older_build().start();
    let outcome = snapshot(&["restore", "-force", "-address", &format!("http://{}", old.http())]);
    let has_content = old.api().try_get("/v1/job/web").is_some();
    assert!(has_content || outcome.stderr.contains("nothing was changed"), "{outcome:?}");
}

/// Lets the current build write a client's files, which the older one must then read.
fn upgrade_and_roll_back(client: &Agent, work: impl FnOnce()) {
    client.kill();
    client.upgrade();
    client.start();
    work();
    client.kill();
    client.roll_back();
    client.start();
}

fn wait_until_healthy(server: &Agent) {
    eventually("all servers are healthy before the next restart", || {
        let health = server.api().try_get("/v1/operator/autopilot/health")?;
        (health["Healthy"] == true && health["FailureTolerance"] == 1).then_some(())
    });
}

mod slow {
    use super::*;

    #[test]
    fn servers_are_restarted_in_turn_under_load() {
        world(|world| {
            // Lengthen the election timeout, so that even on a busy machine elections happen only when a server is down.
            let key = kek(world, "a.kek");
            let files = Files::new(world);
            let servers = three_servers_from(world, |builder| {
                files.configure(builder).older_build().set(|c| {
                    c["server"]["raft_multiplier"] = json!(3);
                    c["keyring"] = json!({ "file": { "path": key } });
                })
            });
            let client = files.configure(world.agent("c")).client_of(&servers[0]).older_build().build();
            client.crash_at(Some("restore: filling"));
            client.start();
            let alloc = servers[0].api().run_one(&web("web"));
            let pid = client.task_pid(&alloc, "t");
            // Clients may be upgraded before the servers, too.
            let early = world.agent("early").client_of(&servers[0]).start();
            let early_alloc = servers[0].api().run_one(&on_node(web("early"), "early"));
            let early_pid = early.task_pid(&early_alloc, "t");
            let far = &files.other_region();
            files.create(&servers[0], far);
            let load = WriteLoad::default();
            servers.iter().for_each(|server| load.add(server));
            load.during(|| {
                load.wait_acked_by_all("before");
                // Forward, back and forward again.
                for (is_graceful, is_rollback) in [(true, false), (true, true), (false, false)] {
                    if is_rollback {
                        upgrade_and_roll_back(&client, || {
                            files.check(&servers[0], far, "before-rollback");
                            use_older_cli(world, &servers[0], "upgraded");
                        });
                    }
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
                        if is_rollback {
                            server.roll_back();
                        } else {
                            server.upgrade();
                        }
                        server.start();
                        load.add(&server);
                        load.wait_acked_by_all(&format!("with {} again", server.name()));
                        load.check_so_far(&server);
                        wait_until_healthy(&server);
                    }
                    if is_rollback {
                        files.check(&servers[0], far, "after-rollback");
                    }
                }
            });
            for server in &servers {
                wait_voters(server, &["s1", "s2", "s3"]);
                load.check(server);
            }
            world.floe(&["operator", "upgrade", "finalize"]).ok();
            assert_eq!(servers[0].api().get("/v1/operator/upgrade")["ClusterVersion"], floe_state::command::CLUSTER_VERSION);
            assert_eq!(members(&servers[0]).unwrap().len(), 3);
            assert_eq!(client.task_pid(&alloc, "t"), pid, "the task was not restarted");
            use_older_cli(world, &servers[0], "old-client");
            client.upgrade();
            client.crash_at(None);
            files.check(&servers[0], far, "old-client-upload");
            // The older client crashes in the middle of a restore, and the upgraded one continues from its journal.
            let restore = Running::start(world.program(&older_floe(), &["volume", "restore", "-yes", "data"]));
            assert_eq!(client.wait().code(), None);
            client.start();
            assert!(restore.wait().success(), "{}", restore.stdout());
            assert_eq!(std::fs::read_to_string(files.table()).unwrap(), "backed up");
            files.check(&servers[0], far, "new-client-upload");
            use_older_cli(world, &servers[0], "new-client");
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
            use_older_cli_for_snapshots(world, &servers[0]);
        });
    }
}
