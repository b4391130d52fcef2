//! A volume with a database server's files has one writer, although its job shows no database and declares that the volume is shared.

use super::{log, node, run, submit, updated, waiting, with_mode, writer};
use crate::{
    api::{Api, text},
    job::{Job, service},
    plan_effects::floe_job,
    volumes::mount_at_data,
    world::{World, eventually, world},
};
use serde_json::json;
use std::fs;

const SINGLE: &str = "Waiting for single-writer host volume";

/// An update of this job would start first.
fn site(name: &str) -> Job {
    let serve = |group: &mut serde_json::Value| {
        (group["Networks"], group["Services"]) = (json!([{ "Mode": "bridge" }]), json!([{ "Name": name, "Provider": "nomad" }]));
    };
    with_mode(writer(name), "multi").group(serve).set(|job| job["Update"] = json!({ "MinHealthyTime": 1 }))
}

fn create_server_files(world: &World) {
    fs::create_dir_all(world.dir().join("data/pg/pg_wal")).unwrap();
    world.file("data/pg/PG_VERSION", "17");
}

fn wait_reported(api: &Api, alloc: &str) {
    let node = format!("/v1/node/{}", text(&api.alloc(alloc)["NodeID"]));
    api.wait("the node reports the files", &node, |node| node["Attributes"].to_string().contains(alloc).then_some(()));
}

#[test]
fn a_change_that_needs_two_writers_is_refused_and_an_update_stops_first() {
    world(|world| {
        let (agent, job) = (node(world), site("db"));
        let api = agent.api();
        let alloc = run(&api, &job);
        create_server_files(world);
        wait_reported(&api, &alloc);
        agent.kill();
        agent.start();
        wait_reported(&api, &alloc);
        world.floe(&["job", "scale", "-detach", "db", "2"]).fails(1, &["its 2 allocations", "holds a database", "postgres.count"]);
        floe_job(world, &["run", "-detach"], &updated(job.clone()).set(|j| j["Update"]["Canary"] = json!(1))).fails(1, &["remove canary"]);
        world.floe(&["console", "db", "--", "true"]).fails(1, &["single writer", "floe exec"]);
        assert_eq!(api.allocs(&job).len(), 1);

        // The node would hold back a replacement that starts first, and the update would never end.
        api.submit(&updated(job));
        eventually("the replacement has started", || (log(world) == "start\nend\nstart\n").then_some(()));
    });
}

#[test]
fn the_node_holds_back_a_second_writer_that_no_server_has_refused() {
    world(|world| {
        let api = node(world).api();
        create_server_files(world);
        waiting(&api, &submit(&api, site("db").copies(2)), SINGLE);
        waiting(&api, &submit(&api, writer("other")), SINGLE);
        // A backup tool is another program, and both jobs declare that they share the volume.
        run(&api, &site("tool"));
        eventually("two tasks have started", || (log(world) == "start\nstart\n").then_some(()));
    });
}

#[test]
fn of_two_instances_that_began_on_an_empty_volume_only_one_runs_on() {
    world(|world| {
        let (api, job) = (node(world).api(), site("db").copies(2).restarts(2, 100));
        api.submit(&job);
        let starts = || fs::read_to_string(world.dir().join("data/log")).unwrap_or_default().matches("start").count();
        eventually("both have started", || (starts() == 2).then_some(()));
        create_server_files(world);
        api.wait("one task is killed and waits", "/v1/job/db/allocations", |all| {
            all.to_string().contains("a database has appeared").then_some(())
        });
        floe_job(world, &["run", "-detach"], &writer("import").kind("batch")).fails(1, &["beside job \"db\"", "read-only"]);
        api.wait("its restart waits", "/v1/job/db/allocations", |all| all.to_string().contains(&format!("\"{SINGLE}")).then_some(()));
        // The killed task had no time to log its end.
        assert_eq!(log(world), "start\nstart\n");
    });
}

#[test]
fn the_task_that_works_on_a_new_database_runs_on_although_it_began_later() {
    world(|world| {
        let api = node(world).api();
        // Like initdb, it has nothing open for a moment.
        let script =
            "mkdir -p /data/pg/pg_wal; echo 17 >/data/pg/PG_VERSION; sleep 1; cd /data/pg; echo ready; while sleep 0.1; do :; done";
        let worker = run(&api, &writer("worker").restarts(2, 100));
        let server = run(&api, &mount_at_data(service("db", script), "data"));
        api.wait("the worker is killed and waits", &format!("/v1/allocation/{worker}"), |alloc| {
            alloc["TaskStates"].to_string().contains(&format!("\"{SINGLE}")).then_some(())
        });
        let task = &api.alloc(&server)["TaskStates"]["t"];
        assert_eq!((&task["State"], &task["Restarts"]), (&json!("running"), &json!(0)));
    });
}

#[test]
fn two_instances_that_an_earlier_agent_has_started_are_a_problem() {
    world(|world| {
        let agent = node(world);
        let api = agent.api();
        api.submit(&site("db").copies(2));
        eventually("both have started", || (fs::read_to_string(world.dir().join("data/log")).ok()? == "start\nstart\n").then_some(()));
        api.wait("both run", "/v1/job/db/allocations", |all| all.as_array()?.iter().all(|a| a["ClientStatus"] == "running").then_some(()));
        agent.kill();
        create_server_files(world);
        agent.start();
        super::wait_problem(&api, "two-writers", "second writer of the database in host volume");
        assert_eq!(log(world), "start\nstart\n");
    });
}
