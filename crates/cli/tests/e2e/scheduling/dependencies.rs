//! `depends_on` follows the current health of the target job, not the result of its last deployment.

use super::{run, running};
use crate::{
    agent::Agent,
    api::id,
    files::floe,
    job::{Job, service},
    world::{World, world},
};
use serde_json::json;

/// Builds the job that others depend on: a service whose check passes while `/local/index.html` exists.
fn target(prepare: &str) -> Job {
    let check = json!([{"Type": "http", "Path": "/", "Interval": "1s", "Timeout": "1s"}]);
    let job = service("store", &format!("{prepare}; exec busybox httpd -f -p 8080 -h /local")).network("bridge").dynamic_port("http", 8080);
    // Use an interpolated service name, because a check's ID includes the name after interpolation.
    job.with_service("store-${NOMAD_ALLOC_INDEX}", &[]).group(|g| g["Services"][0]["Checks"] = check)
}

/// Submits a dependent job and asserts that it stays blocked until the target's check is fixed.
fn assert_dependent_starts_after_repair(world: &World, agent: &Agent, alloc: &str) {
    let (api, job) = (agent.api(), service("app", "exec sleep 600").group(|g| g["DependsOn"] = json!([{"Job": "store"}])));
    api.evaluate(&job);
    assert_eq!((api.allocs(&job).len(), &api.get("/v1/job/app/depends-on")[0]["Blocking"]), (0, &json!(true)));
    floe(world, agent, &["alloc", "exec", alloc, "/bin/sh", "-c", "echo ok >/local/index.html"]).ok();
    running(agent, &job, 1);
}

#[test]
fn target_that_becomes_healthy_after_its_deadline_unblocks_dependents() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = target("true").set(|j| (j["Update"]["HealthyDeadline"], j["Update"]["ProgressDeadline"]) = (json!("1s"), json!(0)));
        run(world, &agent, &job).fails(2, &[]);
        assert_dependent_starts_after_repair(world, &agent, &id(&running(&agent, &job, 1)[0]));
    });
}

#[test]
fn target_with_a_critical_check_blocks_dependents() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = target("echo ok >/local/index.html");
        run(world, &agent, &job).ok();
        let alloc = id(&running(&agent, &job, 1)[0]);
        floe(world, &agent, &["alloc", "exec", &alloc, "/bin/sh", "-c", "rm /local/index.html"]).ok();
        agent
            .api()
            .wait_alloc(&alloc, "has a critical check", |a| a["Checks"].as_object().unwrap().values().any(|c| c["Status"] == "critical"));
        assert_dependent_starts_after_repair(world, &agent, &alloc);
    });
}
