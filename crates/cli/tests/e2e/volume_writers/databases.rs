//! A volume with a database server's files has one writer, although its job shows no database and declares that the volume is shared.

use super::{EXIT, log, node, run, submit, updated, waiting, with_mode, writer};
use crate::{
    api::{Api, text},
    job::Job,
    plan_effects::floe_job,
    world::{World, world},
};
use serde_json::json;
use std::fs;

const SINGLE: &str = "Waiting for single-writer host volume";

/// An update of this job would start first.
fn site(name: &str) -> Job {
    with_mode(writer(name), "multi").set(|job| job["Update"] = json!({ "Order": "start_first", "MinHealthyTime": 1 }))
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
        floe_job(world, &["run", "-detach"], &updated(job.clone())).fails(1, &["remove order"]);
        world.floe(&["console", "db", "--", "true"]).fails(1, &["single writer", "floe exec"]);
        assert_eq!(api.allocs(&job).len(), 1);

        let release = super::hold(&agent, &alloc);
        let new = waiting(&api, &submit(&api, updated(with_mode(writer("db"), "multi"))), EXIT);
        release();
        assert_eq!(api.wait_output(&new, "t", "ready"), "start end start ready\n");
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
        crate::world::eventually("two tasks have started", || (log(world) == "start\nstart\n").then_some(()));
    });
}
