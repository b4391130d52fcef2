//! `floe job plan` shows overlapping allocations, and launch times by Nomad's reading of a cron expression.

use crate::{
    api::text,
    command::Outcome,
    job::{Job, batch, web},
    world::{World, world},
};
use serde_json::json;

pub(crate) fn floe_job(world: &World, arguments: &[&str], job: &Job) -> Outcome {
    let file = world.file("job.json", json!({ "Job": job.json() }).to_string());
    world.floe(&[&["job"], arguments, &[file.to_str().unwrap()]].concat())
}

#[test]
fn a_plan_says_when_allocations_overlap() {
    world(|world| {
        world.start_agent("n1");
        let plan = |job: &Job| {
            let outcome = floe_job(world, &["plan"], job);
            assert_eq!(outcome.code, Some(1), "{outcome:#?}");
            ["will overlap: a replacement", "will overlap: canaries"].map(|line| outcome.stdout.contains(line))
        };
        let job = web("single").with_service("single", &[]);
        assert_eq!(plan(&job), [false, false], "a new job replaces nothing");
        floe_job(world, &["run"], &job).ok();
        assert_eq!(plan(&job.clone().copies(2)), [false, false], "the running allocation is updated in place");
        let changed = job.task(|t| t["Env"] = json!({ "V": "2" }));
        assert_eq!(plan(&changed), [true, false]);
        assert_eq!(plan(&changed.clone().set(|j| j["Update"]["Order"] = json!("stop_first"))), [false, false]);
        assert!(plan(&changed.set(|j| j["Update"]["Canary"] = json!(1)))[1]);
    });
}

#[test]
fn cron_names_and_steps_mean_what_they_do_in_nomad() {
    world(|world| {
        let api = world.agent("s1").server_only().start().api();
        let job = |cron: &str| batch("cron", "true").set(|j| j["Periodic"] = json!({ "Specs": [cron] }));
        // 1 January 2090 is a Sunday.
        for (cron, next) in [
            ("? ? ? February Monday 2090", "2090-02-06T00:00:00Z"),
            ("0 0 * * 1/2 2090", "2090-01-02T00:00:00Z"),
            ("0 0 * * Monday/2 2090", "2090-01-02T00:00:00Z"),
            ("0 0 1 1 * */50", "2070-01-01T00:00:00Z"),
        ] {
            let plan = api.put("/v1/job/cron/plan", &json!({ "Job": job(cron).json() }));
            assert_eq!(text(&plan["NextPeriodicLaunch"]), next, "{cron}");
        }
        let output = floe_job(world, &["run"], &job("0 0 * * MON/2 2090")).ok();
        assert!(output.contains("Next periodic launch: 2090-01-02T00:00:00Z"), "{output}");
        floe_job(world, &["plan"], &job("0 0 * * MON/2 2090")).ok();
    });
}
