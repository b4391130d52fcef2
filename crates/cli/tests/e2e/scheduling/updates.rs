//! Failed updates: which allocations keep running, and how the deployment is retried.

use super::{agent_with_keyring, fail_fast, run, running};
use crate::{
    api::id,
    files::floe,
    job::{seconds, service},
    world::world,
};
use serde_json::json;

#[test]
fn running_the_same_file_again_retries_a_failed_deployment() {
    world(|world| {
        let agent = agent_with_keyring(world);
        let job = fail_fast(service("app", "grep -q 1 /local/ok && exec sleep 600"))
            .template("{{ if nomadVarExists \"nomad/jobs/app\" }}1{{ end }}", "local/ok");
        run(world, &agent, &job).fails(2, &[]);
        agent.api().wait("the job is pending", "/v1/job/app", |job| (job["Status"] == "pending").then_some(()));
        floe(world, &agent, &["var", "put", "nomad/jobs/app", "ok=1"]).ok();
        run(world, &agent, &job).ok();
        let alloc = id(&running(&agent, &job, 1)[0]);
        run(world, &agent, &job).ok();
        assert_eq!((id(&running(&agent, &job, 1)[0]), &agent.api().get("/v1/job/app")["Version"]), (alloc, &json!(1)));
    });
}

#[test]
fn an_update_that_cannot_be_placed_fails_at_its_deadline_and_reverts() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job =
            service("app", "exec sleep 600").network("host").static_port("http", 8080, 0).task(|t| t["KillTimeout"] = json!(seconds(1)));
        let old = agent.api().run_one(&job);
        agent.api().wait("the job is stable", "/v1/job/app", |job| (job["Stable"] == true).then_some(()));
        let update = json!({"Canary": 1, "AutoPromote": true, "AutoRevert": true, "MinHealthyTime": "100ms", "HealthyDeadline": "1s", "ProgressDeadline": "2s"});
        run(world, &agent, &job.clone().script("exec sleep 601").set(|j| j["Update"] = update)).fails(2, &[]);
        let deployments = floe(world, &agent, &["job", "deployments", "app"]).ok();
        assert!(deployments.contains("Failed due to progress deadline - rolling back to job version 0"), "{deployments}");
        assert_eq!(id(&running(&agent, &job, 1)[0]), old);
    });
}

#[test]
fn survivor_of_a_failed_update_is_rescheduled_at_its_own_version() {
    world(|world| {
        let agent = world.start_agent("n1");
        let policy = json!({"Unlimited": true, "Delay": seconds(5), "DelayFunction": "constant"});
        let job =
            service("app", "until [ -e /local/crash ]; do sleep 0.1; done; exit 1").copies(2).group(|g| g["ReschedulePolicy"] = policy);
        run(world, &agent, &job).ok();
        run(world, &agent, &fail_fast(job.clone().script("exit 1"))).fails(2, &[]);
        let survivor = id(&running(&agent, &job, 1)[0]);
        // Ignore the result: the task may exit and close the exec session before the command returns.
        floe(world, &agent, &["alloc", "exec", &survivor, "/bin/sh", "-c", "touch /local/crash"]);
        let crashed = agent.api().wait_alloc(&survivor, "is replaced", |alloc| alloc["NextAllocation"] != "");
        let replacement = agent.api().wait_status(crashed["NextAllocation"].as_str().unwrap(), "running");
        assert_eq!(replacement["Job"]["Version"], 0);
    });
}

#[test]
fn scale_down_waits_for_canary_promotion() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("app", "exec sleep 600")
            .copies(4)
            .set(|j| (j["Update"]["Canary"], j["Update"]["AutoPromote"]) = (json!(1), json!(true)));
        run(world, &agent, &job).ok();
        let before = running(&agent, &job, 4);
        run(world, &agent, &fail_fast(job.clone().script("exit 1").copies(2))).fails(2, &[]);
        agent.api().wait_quiet("/v1/evaluations");
        assert!(before.iter().all(|alloc| agent.api().alloc(&id(alloc))["DesiredStatus"] == "run"));
        run(world, &agent, &job.clone().script("exec sleep 601").copies(2)).ok();
        assert!(running(&agent, &job, 2).iter().all(|alloc| alloc["JobVersion"] == 2));
    });
}

#[test]
fn job_reconcile_does_not_retry_a_failed_deployment() {
    world(|world| {
        let agent = world.start_agent("n1");
        let file = world.file("jobs/app.json", json!({"Job": fail_fast(service("app", "exit 1")).json()}).to_string());
        let reconcile = || floe(world, &agent, &["job", "reconcile", "-owner", "ci", file.parent().unwrap().to_str().unwrap()]).ok();
        reconcile();
        agent.api().wait("the deployment fails", "/v1/job/app/deployment", |d| (d["Status"] == "failed").then_some(()));
        assert!(reconcile().contains("1 unchanged"));
        assert_eq!(agent.api().get("/v1/job/app")["Version"], 0);
    });
}
