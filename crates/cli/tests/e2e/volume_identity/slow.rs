//! Reboots, reinstallations, restored snapshots and cut-off nodes.

use super::*;
use crate::{
    keyring::{kek, wait_keys_settled},
    volume_backups::fixtures::Repository,
};
use nix::sys::signal::Signal;

fn wait_until_lost(server: &Agent, node: &Value) {
    server.api().wait("the node is lost", &format!("/v1/node/{}", text(node)), |node| (node["Status"] != "ready").then_some(()));
}

fn recoverable_server(world: &World) -> Arc<Agent> {
    let key = kek(world, "s.kek");
    let server = server(world).set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
    wait_keys_settled(&server);
    server
}

fn save_snapshot(world: &World) -> String {
    let path = world.dir().join("state.snap").display().to_string();
    world.floe(&["operator", "snapshot", "save", &path]).ok();
    path
}

/// Loses the server's disk, and starts it from a snapshot.
fn recover(world: &World, server: &Agent, snapshot: &str) {
    server.kill();
    fs::remove_dir_all(server.data()).unwrap();
    world.floe(&["operator", "recover", "-from-snapshot", snapshot, "-config", server.config().to_str().unwrap(), "-confirm"]).ok();
    server.start();
}

#[test]
fn a_boot_without_the_disk_starts_and_saves_nothing_until_a_restore() {
    world(|world| {
        let (repository, data, host) = (Repository::new(world), directory(world, "n1"), world.host());
        let agent = world.agent("n1").on(host).backs_up_to(&repository).static_volume("data", &data).start();
        let address = format!("http://{}", agent.http());
        let floe = |arguments: &[&str]| host.run(|| world.floe(&[arguments, &["-address", &address]].concat()));
        let job = writer("db", "data").restarts(3, 100);
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        floe(&["volume", "backup", "data"]).ok();
        let original = data_id(&agent, "data");

        world.power_off(host, &agent);
        let disk = remove_disk(&data);
        fs::create_dir(data.join("from-tmpfiles")).unwrap();
        agent.start();
        wait_for_refusal(&agent, &job, "lacks its data");
        assert_contains(&problem(&agent, "volume-data-missing").to_string(), &[data.to_str().unwrap(), "The last good backup"]);
        floe(&["volume", "backup", "data"]).fails(1, &["lacks its data"]);
        assert!(!data.join("starts").exists());

        floe(&["volume", "restore", "-yes", "data"]).ok();
        wait_for_start(&agent, &job, 2);
        assert_eq!(data_id(&agent, "data"), original);

        eventually("the generation rises", || (recorded(&agent, "data", "/Expected/Generation").as_u64()? > 1).then_some(()));
        agent.api().stop(&job);
        fs::remove_dir_all(&data).unwrap();
        fs::rename(disk, &data).unwrap();
        agent.api().submit(&job);
        wait_for_refusal(&agent, &job, "from before a restore");
        let found = eventually("the problem warns", || {
            open_problem(&agent, "volume-data-missing").map(|found| found.to_string()).filter(|found| found.contains("may have writes"))
        });
        assert_contains(&found, &["would overwrite", "below the mount point"]);
    });
}

#[test]
fn a_disk_that_returns_after_an_acceptance_keeps_its_history() {
    world(|world| {
        let (data, job) = (directory(world, "n1"), writer("db", "data"));
        let agent = world.agent("n1").backs_up_to(&Repository::new(world)).static_volume("data", &data).start();
        let accept = |cause: &str, starts| {
            agent.api().submit(&job);
            let found = eventually(cause, || open_problem(&agent, "volume-data-missing").filter(|found| found.to_string().contains(cause)));
            run_command_of(world, &found);
            wait_for_start(&agent, &job, starts);
            data_id(&agent, "data")
        };
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        let original = data_id(&agent, "data");
        agent.api().stop(&job);
        let disk = remove_disk(&data);
        let interim = accept("lacks its data", 1);
        world.floe(&["volume", "backup", "data"]).ok();
        assert_contains(&world.floe(&["volume", "backups"]).ok(), &[&text(&interim)[..8]]);
        agent.api().stop(&job);
        fs::remove_dir_all(&data).unwrap();
        fs::rename(disk, &data).unwrap();
        assert_eq!(accept("is back", 2), original);
        world.floe(&["volume", "restore", "-yes", "data"]).fails(1, &["is of other data", "-backup ID"]);
    });
}

#[test]
fn a_reinstalled_node_waits_for_the_data_of_its_namesake() {
    for has_disk in [true, false] {
        world(|world| {
            let (server, data) = (server(world).start(), directory(world, "a"));
            let (old, job) = (client(world, &server, "a"), writer("db", "data"));
            server.api().submit(&job);
            let node = wait_for_start(&server, &job, 1)["NodeID"].clone();
            data_id(&old, "data");
            server.api().stop(&job);
            old.kill();
            world.floe(&["operator", "reset", "-data-dir", old.data().to_str().unwrap(), "-confirm"]).ok();
            if !has_disk {
                world.floe(&["job", "stop", "-purge", "db"]).ok();
            }
            wait_until_lost(&server, &node);
            let disk = remove_disk(&data);
            fs::create_dir(data.join("from-tmpfiles")).unwrap();
            world.agent("a2").client_of(&server).static_volume("data", &data).set(|c| c["name"] = json!("a")).start();
            // A purged job has no claim that would hold it until the revocation.
            if has_disk {
                assert_contains(&server.api().evaluate(&job).to_string(), &[&format!("floe node revoke {}", text(&node))]);
                world.floe(&["node", "revoke", text(&node)]).ok();
            }
            assert_contains(&server.api().evaluate(&job).to_string(), &["waits for its data"]);
            let found = problem(&server, "volume-data-missing");
            assert_contains(&found.to_string(), &[data.to_str().unwrap(), "on node a"]);
            if has_disk {
                fs::remove_dir(data.join("from-tmpfiles")).unwrap();
                fs::rename(disk, &data).unwrap();
            } else {
                run_command_of(world, &found);
            }
            wait_for_start(&server, &job, 1 + usize::from(has_disk));
        });
    }
}

#[test]
fn a_snapshot_older_than_the_job_keeps_its_claims_and_dynamic_volumes() {
    for loses_server in [false, true] {
        world(|world| {
            let server = recoverable_server(world);
            let [a, _] = ["a", "b"].map(|name| client(world, &server, name));
            let snapshot = save_snapshot(world);
            dynamic_volume(world, "made", "a");
            let jobs = |node| ["data", "made"].map(|volume| preferring(writer(volume, volume), node));
            for job in jobs("a") {
                server.api().submit(&job);
                assert_eq!(wait_for_start(&server, &job, 1)["NodeName"], "a");
                data_id(&a, job.id());
            }
            let listed = || ["ID", "PluginID"].map(|field| world.floe(&["volume", "status", "-json"]).json()[0][field].clone());
            let before = listed();
            if loses_server {
                recover(world, &server, &snapshot);
            } else {
                world.floe(&["operator", "snapshot", "restore", &snapshot]).ok();
            }
            for job in jobs("b") {
                server.api().submit(&job);
                assert_eq!(wait_for_start(&server, &job, 2)["NodeName"], "a");
            }
            assert_eq!(listed(), before);
        });
    }
}

#[test]
fn a_server_recovered_from_before_a_move_never_starts_the_stale_copy() {
    for is_target_late in [false, true] {
        world(|world| {
            let server = recoverable_server(world);
            let [a, b] = ["a", "b"].map(|name| world.agent(name).client_of(&server).start());
            let (stale, job) = (dynamic_volume(world, "data", "a"), writer("db", "data"));
            server.api().submit(&job);
            wait_for_start(&server, &job, 1);
            let (original, snapshot) = (data_id(&a, "data"), save_snapshot(world));
            world.floe(&["volume", "move", "data", "b"]).ok();
            wait_for_start(&server, &job, 2);
            recorded(&a, "data", "/Successor");
            recorded(&b, "data", "/Predecessors/0");
            assert_eq!(data_id(&b, "data"), original);

            let late = if is_target_late { &b } else { &a };
            late.kill();
            recover(world, &server, &snapshot);
            if is_target_late {
                assert_contains(&problem(&server, "volume-data-missing").to_string(), &["is a stale copy", "on node b"]);
            } else {
                wait_for_start(&server, &job, 3);
            }
            late.start();
            assert_eq!(wait_for_start(&server, &job, 3)["NodeName"], "b");
            eventually("the old copy is held", || world.floe(&["volume", "status"]).ok().contains("moved").then_some(()));
            assert_eq!(fs::read_to_string(stale.join("starts")).unwrap(), "start\n");
        });
    }
}

/// Resets a client, and starts one of its name on its static volume, but with a new data directory.
fn reinstall(world: &World, server: &Agent, old: &Agent) -> Arc<Agent> {
    old.kill();
    world.floe(&["operator", "reset", "-data-dir", old.data().to_str().unwrap(), "-confirm"]).ok();
    let new = world.agent(&format!("{}2", old.name())).client_of(server);
    new.static_volume("data", &directory(world, old.name())).set(|c| c["name"] = json!(old.name())).start()
}

#[test]
fn an_old_copy_stays_guarded_when_either_node_gets_a_new_id() {
    world(|world| {
        let server = server(world).start();
        let (a, job) = (client(world, &server, "a"), writer("db", "data"));
        server.api().submit(&job);
        let first = wait_for_start(&server, &job, 1)["NodeID"].clone();
        let b = client(world, &server, "b");
        world.floe(&["volume", "move", "data", "b"]).ok();
        let second = wait_for_start(&server, &job, 2)["NodeID"].clone();
        recorded(&b, "data", "/Predecessors/0");
        let disk = remove_disk(&directory(world, "b"));
        reinstall(world, &server, &b);
        world.floe(&["node", "revoke", text(&second)]).ok();
        world.floe(&["volume", "delete", "-node", "a", "data"]).fails(1, &["may be the only copy"]);
        assert_contains(&problem(&server, "volume-data-missing").to_string(), &["Node a has an older copy"]);
        world.floe(&["volume", "accept", "-yes", "-node", "a", "data"]).ok();
        assert_eq!(wait_for_start(&server, &job, 2)["NodeName"], "a");
        eventually("the data is back", || open_problem(&server, "volume-data-missing").is_none().then_some(()));
        assert_eq!(open_problem(&server, "volume-diverged"), None, "a blank disk has no writes");

        fs::rename(disk, directory(world, "b")).unwrap();
        world.floe(&["volume", "accept", "-yes", "-node", "b", "data"]).ok();
        assert_eq!(wait_for_start(&server, &job, 3)["NodeName"], "b");
        reinstall(world, &server, &a);
        world.floe(&["node", "revoke", text(&first)]).ok();
        world.floe(&["volume", "delete", "-node", "a", "data"]).fails(1, &["may have writes"]);
    });
}

#[test]
fn a_restore_does_not_displace_the_volumes_of_a_node_that_was_reset() {
    world(|world| {
        let repository = Repository::new(world);
        let server = server(world).backs_up_to(&repository).start();
        let a = world.agent("a").client_of(&server).backs_up_to(&repository).static_volume("data", &directory(world, "a")).start();
        dynamic_volume(world, "made", "a");
        let jobs = ["data", "made"].map(|volume| writer(volume, volume));
        for job in &jobs {
            server.api().submit(job);
            wait_for_start(&server, job, 1);
            world.floe(&["volume", "backup", job.id()]).ok();
        }
        let node = server.api().get("/v1/nodes")[0]["ID"].clone();
        a.kill();
        world.floe(&["operator", "reset", "-data-dir", a.data().to_str().unwrap(), "-confirm"]).ok();
        world.file("a.token", text(&server.api().put("/v1/operator/join-token", &json!({ "Role": "client" }))["Token"]));
        a.start();
        wait_until_lost(&server, &node);
        let advice = format!("same machine, run floe node revoke {}", text(&node));
        eventually(&advice, || server.api().get("/v1/problems").to_string().contains(&advice).then_some(()));
        for job in &jobs {
            world.floe(&["volume", "restore", "-yes", job.id()]).fails(1, &[&format!("floe node revoke {}", text(&node))]);
        }
        world.floe(&["node", "revoke", text(&node)]).ok();
        for job in &jobs {
            wait_for_start(&server, job, 2);
        }
    });
}

#[test]
fn the_restore_of_a_lost_volume_spares_another_job_on_the_target() {
    world(|world| {
        let repository = Repository::new(world);
        let server = server(world).backs_up_to(&repository).start();
        let [(a, node), _] = ["a", "b"].map(|name| {
            let agent =
                world.agent(name).client_of(&server).backs_up_to(&repository).static_volume("data", &directory(world, name)).start();
            let job = crate::data_dirs::files::on_node(writer(name, "data"), name);
            server.api().submit(&job);
            (agent, wait_for_start(&server, &job, 1)["NodeID"].clone())
        });
        world.floe(&["volume", "backup", "-node", "a", "data"]).ok();
        let own = directory(world, "b").join("own");
        fs::write(&own, "").unwrap();
        a.kill();
        wait_until_lost(&server, &node);
        world.floe(&["volume", "restore", "-yes", "-to-node", "b", "data"]).fails(1, &["in use by another allocation"]);
        assert!(own.exists());
        world.floe(&["volume", "restore", "-yes", "-to", "data", "-to-node", "b", "data"]).ok();
        assert!(!own.exists());
        a.start();
    });
}

#[test]
fn the_copy_on_a_cut_off_node_is_guarded_and_can_be_taken_back() {
    world(|world| {
        let repository = Repository::new(world);
        let server = server(world).backs_up_to(&repository).start();
        let start =
            |name| world.agent(name).client_of(&server).backs_up_to(&repository).static_volume("data", &directory(world, name)).start();
        let (a, job) = (start("a"), writer("db", "data"));
        server.api().submit(&job);
        let node = wait_for_start(&server, &job, 1)["NodeID"].clone();
        start("b");
        world.floe(&["volume", "backup", "data"]).ok();
        a.signal(Signal::SIGSTOP);
        wait_until_lost(&server, &node);
        world.floe(&["volume", "restore", "-to-node", "b", "data"]).fails(1, &["may still"]);
        world.floe(&["volume", "restore", "-yes", "-to-node", "b", "data"]).ok();
        assert_eq!(wait_for_start(&server, &job, 2)["NodeName"], "b");
        fs::write(directory(world, "a").join("starts"), "start\n".repeat(10)).unwrap();
        a.signal(Signal::SIGCONT);

        let found = problem(&server, "volume-diverged");
        assert_eq!(found["NodeName"], "a");
        eventually("the old task stops", || directory(world, "a").join("stops").exists().then_some(()));
        world.floe(&["volume", "delete", "-node", "a", "data"]).fails(1, &["may have writes", "-force"]);
        run_command_of(world, &found);
        assert_eq!(wait_for_start(&server, &job, 11)["NodeName"], "a");
        world.floe(&["volume", "delete", "-node", "b", "data"]).fails(1, &["may have writes"]);
        world.floe(&["volume", "delete", "-force", "-node", "b", "data"]).ok();
        eventually("the problem ends", || open_problem(&server, "volume-diverged").is_none().then_some(()));
    });
}

#[test]
fn a_node_checks_its_volumes_without_a_server() {
    world(|world| {
        let (data, host) = (directory(world, "a"), world.host());
        let server = world.agent("s").server_only().on(world.host()).start();
        let agent = world.agent("a").client_of(&server).on(host).static_volume("data", &data).start();
        let job = writer("db", "data").restarts(3, 100);
        server.api().submit(&job);
        wait_for_start(&server, &job, 1);
        data_id(&agent, "data");
        server.kill();
        world.power_off(host, &agent);
        let disk = remove_disk(&data);
        agent.launch();
        eventually("the task waits", || agent.log().contains("lacks its data").then_some(()));
        // This fails if the task has written anything.
        fs::rename(disk, &data).unwrap();
        eventually("the task starts", || (fs::read_to_string(data.join("starts")).unwrap() == "start\nstart\n").then_some(()));
        server.start();
    });
}

#[test]
fn a_dynamic_volume_without_its_directory_can_be_restored_or_accepted() {
    world(|world| {
        let agent = world.agent("n1").backs_up_to(&Repository::new(world)).start();
        let (data, job) = (dynamic_volume(world, "data", "n1"), writer("db", "data"));
        agent.api().submit(&job);
        wait_for_start(&agent, &job, 1);
        world.floe(&["volume", "backup", "data"]).ok();
        for (remedy, starts) in [(["volume", "restore", "-yes", "data"].as_slice(), 2), (&["volume", "accept", "-yes", "data"], 1)] {
            agent.api().stop(&job);
            fs::remove_dir_all(&data).unwrap();
            agent.api().submit(&job);
            problem(&agent, "volume-data-missing");
            world.floe(remedy).ok();
            wait_for_start(&agent, &job, starts);
            eventually("the problem ends", || open_problem(&agent, "volume-data-missing").is_none().then_some(()));
        }
    });
}

#[test]
fn a_node_that_is_silent_since_a_recovery_is_named_at_submission() {
    world(|world| {
        let server = recoverable_server(world);
        let node = client(world, &server, "a");
        server.api().wait("the node registers", "/v1/nodes", |nodes| (nodes[0]["Status"] == "ready").then_some(()));
        let snapshot = save_snapshot(world);
        node.kill();
        recover(world, &server, &snapshot);
        let request = json!({ "Job": writer("db", "data").json() });
        let warns = || server.api().put("/v1/job/db/plan", &request).to_string().contains("node a has not reported its volumes");
        assert!(warns());
        node.start();
        eventually("the warning ends", || (!warns()).then_some(()));
    });
}

#[test]
fn no_volume_takes_the_name_of_one_that_is_not_reported_yet() {
    world(|world| {
        let server = recoverable_server(world);
        let node = world.agent("a").client_of(&server).start();
        let node_id = server.api().wait("the node registers", "/v1/nodes", |nodes| (nodes[0]["Status"] == "ready").then(|| id(&nodes[0])));
        let snapshot = save_snapshot(world);
        dynamic_volume(world, "data", &node_id);
        let original = recorded(&node, "data", "/Volume/ID");
        node.signal(Signal::SIGSTOP);
        recover(world, &server, &snapshot);
        let spec = world.dir().join(format!("data.{node_id}.volume.hcl"));
        world.floe(&["volume", "create", spec.to_str().unwrap()]).fails(1, &["node"]);
        assert_eq!(server.api().get("/v1/volumes"), json!([]));
        node.signal(Signal::SIGCONT);
        server.api().wait("the volume is known again", "/v1/volumes", |volumes| (volumes[0]["ID"] == original).then_some(()));
    });
}
