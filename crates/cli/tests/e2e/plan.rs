//! `floe job plan` predicts what `floe job run` then does.

use crate::{
    job::{Job, service},
    world::{World, world},
};
use serde_json::{Value, json};

fn write_job(world: &World, job: &Job) -> String {
    let path = world.file(&format!("{}.json", job.id()), json!({ "Job": job.json() }).to_string());
    path.to_str().unwrap().to_owned()
}

/// Returns the plan as JSON, and the exit code.
fn plan_json(world: &World, file: &str) -> (Value, i32) {
    let outcome = world.floe(&["job", "plan", "-json-output", file]);
    (serde_json::from_str(&outcome.stdout).unwrap_or_else(|e| panic!("{e}: {outcome:#?}")), outcome.code.unwrap())
}

#[test]
fn plan_shows_the_changes_that_run_makes() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", "exec sleep 10000").set(|j| j["Update"]["MaxParallel"] = json!(2));
        let file = write_job(world, &job);

        // A new job: the plan shows everything as added, and registers nothing.
        let outcome = world.floe(&["plan", &file]);
        assert_eq!(outcome.code, Some(1), "{outcome:#?}");
        for expected in ["+ Job: \"s\"", "+ Task Group: \"g\" (1 create)", "+ Task: \"t\" (forces create)", "All allocations can be placed"]
        {
            assert!(outcome.stdout.contains(expected), "{expected:?} is not in\n{}", outcome.stdout);
        }
        assert!(outcome.stdout.contains("floe job run -check-index 0 "), "{}", outcome.stdout);
        assert_eq!(agent.api().get("/v1/jobs"), json!([]));
        world.floe(&["job", "run", "-check-index", "0", &file]).ok();

        // An unchanged job: both the output and the exit code report no changes.
        let (same, code) = plan_json(world, &file);
        assert_eq!((code, &same["Diff"]["Type"]), (0, &json!("None")));
        let index = same["JobModifyIndex"].as_u64().unwrap().to_string();
        let output = world.floe(&["job", "plan", &file]).ok();
        assert!(output.contains("Task Group \"g\": 1 ignore") && output.contains(&format!("-check-index {index} ")), "{output}");

        // Change the task and the count.
        let changed = job.clone().copies(2).script("exec sleep 20000");
        let file = write_job(world, &changed);
        let outcome = world.floe(&["job", "plan", &file]);
        assert_eq!(outcome.code, Some(1), "{outcome:#?}");
        for expected in [
            "+/- Task Group: \"g\" (1 create, 1 create/destroy update)",
            "+/- Count: \"1\" => \"2\" (forces create)",
            "+/- Task: \"t\" (forces create/destroy update)",
            "+/- args[1]: \"exec sleep 10000\" => \"exec sleep 20000\"",
        ] {
            assert!(outcome.stdout.contains(expected), "{expected:?} is not in\n{}", outcome.stdout);
        }
        assert!(!outcome.stdout.contains("KillTimeout"), "unchanged fields are shown only with -verbose:\n{}", outcome.stdout);
        let verbose = world.floe(&["job", "plan", "-verbose", &file]).stdout;
        assert!(verbose.contains("    command: \"/bin/sh\""), "{verbose}");
        let without = world.floe(&["job", "plan", "-diff=false", &file]);
        assert_eq!((without.code, without.stdout.contains("Task: ")), (Some(1), false), "{without:#?}");

        // A concurrent update makes the plan's index stale.
        let other = write_job(world, &job.clone().script("exec sleep 30000"));
        world.floe(&["job", "run", "-check-index", &index, &other]).ok();
        let file = write_job(world, &changed);
        let late = world.floe(&["job", "run", "-check-index", &index, &file]);
        late.fails(1, &["Enforcing job modify index", "conflicting job modify index", "floe job plan"]);

        // With the index of a fresh plan, the run succeeds and does what was planned.
        let (output, code) = plan_json(world, &file);
        assert_eq!(code, 1);
        let updates = &output["Annotations"]["DesiredTGUpdates"]["g"];
        assert_eq!((&updates["Place"], &updates["DestructiveUpdate"], &updates["Ignore"]), (&json!(1), &json!(1), &json!(0)));
        let index = output["JobModifyIndex"].as_u64().unwrap().to_string();
        world.floe(&["job", "run", "-check-index", &index, &file]).ok();
        let allocs = agent.api().allocs(&changed);
        let current = allocs.iter().filter(|a| a["DesiredStatus"] == "run").count();
        assert_eq!((current, allocs.len()), (2, 4), "{allocs:#?}");
        assert_eq!(plan_json(world, &file).1, 0);
    });
}

#[test]
fn plan_errors_exit_255_and_change_nothing() {
    world(|world| {
        let agent = world.start_agent("n1");
        let plan = |file: &str| world.floe(&["job", "plan", file]);
        plan("/nonexistent.hcl").fails(255, &["/nonexistent.hcl"]);
        let broken = world.file("broken.hcl", "job \"x\" {");
        plan(broken.to_str().unwrap()).fails(255, &["broken.hcl"]);
        world.floe(&["job", "plan"]).fails(255, &["FILE"]);
        world.floe(&["plan", "-nonsense", "x.hcl"]).fails(255, &["nonsense"]);
        let refused = write_job(world, &service("refused", "true").task(|t| t["Kind"] = json!("x")));
        plan(&refused).fails(255, &["not supported yet", "kind"]);
        // A job that fits on no node is still planned, and the output names the exhausted resource.
        let big = write_job(world, &service("big", "true").task(|t| t["Resources"] = json!({ "CPU": 20, "MemoryMB": 100_000_000 })));
        let outcome = plan(&big);
        assert_eq!(outcome.code, Some(1), "{outcome:#?}");
        assert!(outcome.stdout.contains("failed to place 1 allocation(s)") && outcome.stdout.contains("memory"), "{}", outcome.stdout);
        assert_eq!(agent.api().get("/v1/jobs"), json!([]));
        agent.terminate();
        plan(&big).fails(255, &["cannot reach the agent"]);
    });
}

#[test]
fn job_versions_shows_each_diff() {
    world(|world| {
        let _agent = world.agent("n1").server_only().start();
        for script in ["exec sleep 10000", "exec sleep 20000", "exec sleep 30000"] {
            world.floe(&["job", "run", "-detach", &write_job(world, &service("s", script))]).ok();
        }
        let output = world.floe(&["job", "versions", "-diff", "s"]).ok();
        let order =
            ["= 2\n", "\"exec sleep 20000\" => \"exec sleep 30000\"", "= 1\n", "\"exec sleep 10000\" => \"exec sleep 20000\"", "= 0\n"];
        let positions: Vec<_> =
            order.iter().map(|expected| output.find(expected).unwrap_or_else(|| panic!("{expected:?} is not in\n{output}"))).collect();
        assert!(positions.is_sorted(), "{output}");
        assert!(!world.floe(&["job", "versions", "s"]).ok().contains("=>"));
        let one = world.floe(&["job", "history", "-p", "-version", "1", "s"]).ok();
        assert!(one.contains("10000") && !one.contains("30000"), "{one}");
        world.floe(&["job", "versions", "-version", "9", "s"]).fails(1, &["version 9 not found; available versions: 2, 1, 0"]);
    });
}
