//! Periodic and parameterized jobs, namespaces, node pools and preemption through the CLI.

use crate::{
    api::{id, text},
    files::floe,
    job::{Job, batch, service},
    keyring::kek,
    world::world,
};
use serde_json::json;

#[test]
fn declared_jobs_launch_in_their_namespace_and_are_pruned() {
    world(|world| {
        let key = kek(world, "kek");
        let agent = world.agent("n1").set(|c| (c["region"], c["keyring"]) = (json!("north"), json!({ "file": { "path": key } }))).start();
        let run = |line: &str| floe(world, &agent, &line.replace('~', world.dir().to_str().unwrap()).split(' ').collect::<Vec<_>>());
        std::fs::create_dir(world.dir().join("jobs")).unwrap();
        let declare = |job: Job| {
            let job = job.set(|j| (j["Namespace"], j["Region"]) = (json!("apps"), json!("north")));
            world.file(&format!("jobs/{}.json", job.id()), json!({ "Job": job.json() }).to_string())
        };
        let worker = batch("worker", "cd $NOMAD_TASK_DIR; cat in/data secret; exit $NOMAD_META_code")
            .restarts(0, 100)
            .template("{{ with nomadVar \"nomad/jobs/worker\" }}{{ .word }}{{ end }}", "local/secret")
            .set(|j| j["ParameterizedJob"] = json!({ "MetaRequired": ["code"] }))
            .group(|g| g["ReschedulePolicy"] = json!({ "Attempts": 0 }))
            .task(|t| t["DispatchPayload"] = json!({ "File": "in/data" }));
        let cron = batch("cron", "true").set(|j| j["Periodic"] = json!({ "Spec": "*/2 * * * * * *", "ProhibitOverlap": true }));
        let files = [declare(worker), declare(cron)];
        world.file("apps.json", r#"{"name": "apps", "capabilities": {"disabled_task_drivers": ["qemu"]}}"#);
        world.file("pool.json", r#"{"node_pool": {"edge": {"scheduler_config": {"scheduler_algorithm": "spread"}}}}"#);
        let reconcile = "job reconcile -owner me -prune -namespace-file ~/apps.json -node-pool-file ~/pool.json ~/jobs";
        run("job run ~/jobs/cron.json").fails(1, &["namespace \"apps\" does not exist"]);
        assert!(run(reconcile).ok().contains("2 created, 2 changed"));
        assert!(run(reconcile).ok().contains("4 unchanged"));
        assert!(run("namespace status ap").ok().contains("qemu") && run("node pool info edge").ok().contains("spread"));

        run("var put -namespace apps nomad/jobs/worker word=hidden").ok();
        world.file("payload", "payload ");
        run("job dispatch -meta code=0 worker").fails(1, &["not found"]);
        run("job dispatch -namespace * -wait -meta code=0 work ~/payload").ok();
        let allocs = agent.api().get("/v1/allocations?namespace=apps");
        let alloc = allocs.as_array().unwrap().iter().find(|a| text(&a["JobID"]).starts_with("worker/dispatch-")).unwrap();
        assert_eq!(run(&format!("alloc logs -namespace * {}", id(alloc))).ok().trim(), "payload hidden");
        run("job dispatch -namespace apps -wait -meta code=3 worker ~/payload").fails(2, &[]);

        agent
            .api()
            .wait("a periodic child job finishes", "/v1/job/cron/summary?namespace=apps", |s| (s["Children"]["Dead"] != 0).then_some(()));
        run("job periodic force -namespace apps -wait cron").ok();
        assert!(run("job status -namespace * cr").ok().contains("cron/periodic-"));
        files.iter().for_each(|file| std::fs::remove_file(file).unwrap());
        assert!(run(reconcile).ok().contains("2 pruned"));
        agent
            .api()
            .wait("all jobs are dead", "/v1/jobs?namespace=*", |jobs| jobs.as_array()?.iter().all(|j| j["Status"] == "dead").then_some(()));
        run("namespace delete apps").fails(1, &["variable"]);
    });
}

#[test]
fn a_preempted_service_returns_when_the_port_is_free() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let [low, high] = [("low", 10), ("high", 90)].map(|(name, priority)| {
            service(name, "exec sleep 999").network("host").static_port("http", 18_080, 0).set(|j| j["Priority"] = json!(priority))
        });
        let victim = api.run_one(&low);
        floe(world, &agent, &["operator", "scheduler", "set-config", "-preempt-service-scheduler=true"]).ok();
        let winner = api.run_one(&high);
        assert_eq!(api.wait_status(&victim, "complete")["PreemptedByAllocation"], winner);
        api.stop(&high);
        api.wait("the low-priority job runs again", "/v1/job/low/allocations", |all| {
            all.as_array()?.iter().any(|a| a["ClientStatus"] == "running").then_some(())
        });
    });
}
