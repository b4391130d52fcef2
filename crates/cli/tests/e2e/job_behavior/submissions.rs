//! The output of `job run` and `alloc logs`.

use crate::{
    agent::Agent,
    api::id,
    command::Outcome,
    files::floe,
    job::{Job, batch, seconds, service, web},
    world::{World, world},
};
use serde_json::json;

fn run(world: &World, agent: &Agent, job: &Job) -> Outcome {
    let file = world.file("job.json", json!({ "Job": job.json() }).to_string());
    floe(world, agent, &["job", "run", "-json", file.to_str().unwrap()])
}

#[test]
fn a_broken_system_update_stops_at_one_node_and_a_good_one_recovers() {
    world(|world| {
        let agent = world.start_agent("n1");
        let _clients = ["n2", "n3"].map(|name| world.agent(name).client_of(&agent).start());
        let good = web("sys").kind("system").with_service("sys", &[]).group(|g| {
            g["Services"][0]["Checks"] = json!([{ "Type": "http", "Path": "/", "Interval": seconds(1), "Timeout": seconds(5) }]);
            g["Update"] = json!({ "MaxParallel": 1, "MinHealthyTime": 100_000_000, "HealthyDeadline": seconds(60) });
        });
        let running = |version: u64| -> Vec<String> {
            let allocs = agent.api().allocs(&good);
            allocs
                .iter()
                .filter(|a| a["JobVersion"] == version && a["DesiredStatus"] == "run" && a["ClientStatus"] == "running")
                .map(id)
                .collect()
        };
        run(world, &agent, &good).ok();
        let old = running(0);
        assert_eq!(old.len(), 3);
        let not_listening = good.clone().script("exec sleep 999").group(|g| g["Update"]["HealthyDeadline"] = json!(seconds(2)));
        for bad in [not_listening, good.clone().script("exit 1")] {
            let out = run(world, &agent, &bad);
            assert_eq!((out.code, running(0).len()), (Some(2), 2), "{out:?}");
            assert!(out.stdout.contains("unhealthy") && old.iter().all(|alloc| !out.stdout.contains(&alloc[..8])), "{out:?}");
        }
        run(world, &agent, &good.clone().task(|t| t["Env"] = json!({ "FIXED": "1" }))).ok();
        assert_eq!(running(3).len(), 3);
    });
}

#[test]
fn job_run_reports_only_its_own_allocations() {
    world(|world| {
        let agent = world.start_agent("n1");
        for kind in ["service", "batch", "sysbatch"] {
            let job = service(kind, if kind == "service" { "exec sleep 999" } else { "true" }).kind(kind);
            let first = run(world, &agent, &job).ok();
            let old = id(&agent.api().allocs(&job)[0]);
            assert!(first.contains(&format!("placed: allocation {}", &old[..8])), "{first}");
            let same = run(world, &agent, &job).ok();
            assert!(same.contains("no allocation was placed or updated") && !same.contains(&old[..8]), "{same}");
            let broken = run(
                world,
                &agent,
                &job.clone().task(|t| t["Config"]["command"] = json!("/missing")).set(|j| {
                    if kind == "service" {
                        j["Update"] = json!({ "MaxParallel": 0 });
                    }
                }),
            );
            assert!(broken.code == Some(2) && !broken.stdout.contains(&old[..8]), "{broken:?}");
            let fixed = run(world, &agent, &job).ok();
            assert!(!fixed.contains("/missing"), "{fixed}");
        }
    });
}

#[test]
fn following_logs_shows_both_streams() {
    world(|world| {
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&batch("talk", "sleep 1; echo out; echo err >&2"));
        for (flags, stdout, stderr) in
            [(&["-f"][..], "out\n", "err\n"), (&["-f", "-stdout"], "out\n", ""), (&["-f", "-stderr"], "err\n", ""), (&[], "out\n", "err\n")]
        {
            let out = floe(world, &agent, &[&["alloc", "logs"], flags, &[&alloc]].concat());
            assert_eq!((out.code, out.stdout.as_str(), out.stderr.as_str()), (Some(0), stdout, stderr), "{flags:?}");
        }
    });
}
