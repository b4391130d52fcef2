//! Commands that wait for a job go on through an election.

use crate::{
    api::id,
    cluster::{fast_autopilot, wait_voters, write_retrying},
    command::Running,
    job::{seconds, service},
    world::world,
};
use serde_json::json;

#[test]
fn job_run_follows_its_job_through_the_loss_of_the_leader() {
    world(|world| {
        let first = fast_autopilot(world.agent("s1")).start();
        let second = fast_autopilot(world.agent("s2").server_only()).joins(&first).start();
        wait_voters(&first, &["s1", "s2"]);
        // It becomes healthy only when the test says so.
        let job = service("web", "sleep 1000").group(|group| {
            group["Update"] = json!({ "MinHealthyTime": seconds(280), "HealthyDeadline": seconds(300), "ProgressDeadline": 0 })
        });
        let (file, address) = (world.file("web.json", job.json().to_string()), format!("http://{}", first.http()));
        let run = Running::start(world.command(&["job", "run", "-address", &address, file.to_str().unwrap()]));
        run.wait_for("placed: allocation");
        second.kill();
        run.wait_for("waiting for the cluster");
        second.start();
        write_retrying(&first, "after");
        let api = first.api();
        let (deployment, alloc) = (id(&api.get("/v1/job/web/deployment")), id(&api.get("/v1/job/web/allocations")[0]));
        let health = json!({ "DeploymentID": deployment, "HealthyAllocationIDs": [alloc] });
        api.put(&format!("/v1/deployment/allocation-health/{deployment}"), &health);
        run.wait_for("is successful");
        assert!(run.wait().success());
    });
}
