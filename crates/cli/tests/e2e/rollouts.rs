//! Canaries, rollbacks, restarts and dependencies through the CLI.

use crate::{
    api::id,
    files::floe,
    job::{Job, batch, service},
    world::world,
};
use serde_json::{Value, json};

fn app(script: &str, canary: u32) -> Job {
    let update = json!({"Canary": canary, "AutoRevert": true, "MinHealthyTime": "500ms", "ProgressDeadline": 0});
    let job = service("app", script).network("host").dynamic_port("http", 0).with_service("app", &["live"]).restarts(0, 100);
    job.group(|g| (g["Update"], g["Services"][0]["CanaryTags"]) = (update, json!(["next-${NOMAD_ALLOC_INDEX}"])))
}

#[test]
fn a_service_is_updated_rolled_back_and_restarted() {
    world(|world| {
        let agent = world.agent("n1").start();
        let api = agent.api();
        let run = |line: &str| floe(world, &agent, &line.split(' ').collect::<Vec<_>>());
        let submit = |job: Job| run(&format!("job run {}", world.file("job.json", json!({"Job": job.json()}).to_string()).display()));
        let only_instance = || api.wait("one instance", "/v1/service/app", |all| (all.as_array()?.len() == 1).then(|| all[0].clone()));
        submit(app("exec sleep 600", 0)).ok();
        let first = only_instance();
        run("job tag apply -name good app").ok();

        // Use a long `MinHealthyTime`, so that the client cannot mark the allocation healthy even if it notices the exit late.
        submit(app("exit 1", 0).group(|g| g["Update"]["MinHealthyTime"] = json!("50s"))).fails(2, &[]);
        assert!(run("job deployments app").ok().contains("rolling back to job version 0"));
        assert_eq!(only_instance()["AllocID"], first["AllocID"]);

        api.submit(&app("exec sleep 601", 1));
        let is_ready = |d: &Value| d["JobVersion"] == 3 && d["TaskGroups"]["g"]["HealthyAllocs"] == 1;
        let deployment = api.wait("a healthy canary", "/v1/job/app/deployment", |d| is_ready(d).then(|| id(d)));
        assert!(run("service info app").ok().contains("next-0") && run("job allocs app").ok().contains("3 (canary)"));
        run(&format!("deployment pause {deployment}")).ok();
        assert!(run("deployment list").ok().contains("paused"));
        run(&format!("deployment resume -detach {deployment}")).ok();
        run("job promote app").ok();
        assert_eq!(only_instance()["Tags"], json!(["live"]));
        run(&format!("deployment fail {deployment}")).fails(1, &["already successful"]);

        run("job revert app good").ok();
        let reverted = only_instance()["AllocID"].clone();
        run("job restart -batch-size 0 app").fails(1, &["positive"]);
        run("job restart -batch-size 50% app").ok();
        assert!(api.alloc(reverted.as_str().unwrap())["TaskStates"].as_object().unwrap().values().all(|task| task["Restarts"] == 1));
        run("job restart -reschedule app").ok();
        assert_ne!(only_instance()["AllocID"], reverted);
        run("job start app").fails(1, &["not stopped"]);
        run("job stop app").ok();
        run("job start app").ok();
        assert!(run("eval list -job app").ok().contains("job-deregister"));
    });
}

#[test]
fn a_service_waits_for_its_migration() {
    world(|world| {
        let agent = world.agent("n1").start();
        let (api, job) = (agent.api(), app("exec sleep 600", 0).group(|g| g["DependsOn"] = json!([{"Job": "migration"}])));
        api.submit(&job);
        api.wait("the job is queued", "/v1/job/app/summary", |s| (s["Summary"]["g"]["Queued"] == 1).then_some(()));
        assert!(floe(world, &agent, &["job", "status", "app"]).ok().contains("waiting (the job is not registered)"));
        api.submit(&batch("migration", "true"));
        api.wait("the deployment succeeds", "/v1/job/app/deployment", |d| (d["Status"] == "successful").then_some(()));
        assert_eq!(api.get("/v1/job/app/depends-on")[0]["Met"], true);
    });
}
