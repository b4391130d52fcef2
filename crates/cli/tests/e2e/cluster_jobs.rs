//! `floe cluster jobs`, as the NixOS module runs it. nixos-tests has the cases that need generations.

use crate::{
    agent::Agent,
    command::{Outcome, Running},
    job::{Job, batch, service},
    keyring::kek,
    packages::with_nix,
    volume_backups::fixtures::assert_contains,
    world::{World, world},
};
use serde_json::json;
use std::{process::Command, sync::Arc};

const PROBLEM: &str = "declaration-not-applied";

fn start(world: &World, env: &[(&'static str, String)]) -> Arc<Agent> {
    let key = kek(world, "a.kek");
    world.agent("n1").env(env).set(|c| c["keyring"] = json!({ "file": { "path": key } })).start()
}

fn declare(world: &World, jobs: &[&Job]) {
    std::fs::create_dir_all(world.dir().join("jobs")).unwrap();
    for job in jobs {
        world.file(&format!("jobs/{}.json", job.id()), json!({ "Job": job.json() }).to_string());
    }
}

fn command(world: &World, flags: &[&str]) -> Command {
    let mut command = world.command(&["cluster", "jobs", "-owner", "cluster.test", "-prune"]);
    command.args(flags).arg(world.dir().join("jobs"));
    command
}

fn run(world: &World, flags: &[&str]) -> Outcome {
    crate::command::run(command(world, flags))
}

fn idle(id: &str, priority: u8) -> Job {
    service(id, "").copies(0).set(|job| job["Priority"] = json!(priority))
}

#[test]
fn older_jobs_are_a_problem_until_they_are_forced() {
    world(|world| {
        let agent = start(world, &[]);
        let priority = || agent.api().get("/v1/job/site")["Priority"].clone();
        for priority in [10, 20] {
            declare(world, &[&idle("site", priority), &idle("same", 1)]);
            run(world, &[]).ok();
        }
        declare(world, &[&idle("site", 10)]);
        assert_contains(&run(world, &[]).ok(), &["has newer jobs", "cluster-jobs -force"]);
        assert_eq!(priority(), 20);
        agent.api().wait_problem_text(PROBLEM, Some("sh /etc/floe/cluster-jobs -force"));
        let problems = world.floe(&["problems"]).stdout;
        assert!(problems.contains("Job \"site\" differs") && !problems.contains("\"same\""), "{problems}");
        run(world, &["-force"]).ok();
        assert_eq!(priority(), 10);
        agent.api().wait_problem_text(PROBLEM, None);
    });
}

#[test]
fn a_refused_job_is_retried_without_undoing_a_manual_change() {
    world(|world| {
        let agent = start(world, &[]);
        agent.api().submit(&idle("taken", 1));
        declare(world, &[&idle("site", 10), &idle("taken", 10)]);
        run(world, &[]).fails(1, &[]);
        agent.api().wait_problem_text(PROBLEM, Some("run by hand"));
        agent.api().delete("/v1/job/site");
        run(world, &[]).fails(1, &[]);
        agent.api().delete("/v1/job/taken?purge=true");
        assert_contains(&run(world, &[]).ok(), &["1 created"]);
        agent.api().wait_problem_text(PROBLEM, None);
        assert_contains(&run(world, &[]).ok(), &["has these jobs already"]);
        declare(world, &[&idle("taken", 20)]);
        run(world, &[]).ok();
        assert_eq!(agent.api().get("/v1/job/taken")["Priority"], 20);
        assert_eq!(agent.api().get("/v1/job/site")["Stop"], true);
    });
}

/// Declares a service and its migration.
fn declare_app(world: &World, migration: &str) {
    let schema = batch("schema", "").driver("nix").task(|task| task["Config"] = json!({ "command": migration }));
    let site = service("site", "exec sleep 10000").group(|group| group["DependsOn"] = json!([{ "Job": "schema" }]));
    declare(world, &[&schema, &site]);
}

#[test]
fn jobs_wait_until_the_node_has_their_packages() {
    with_nix(|nix| {
        let world = nix.world;
        let agent = start(world, &nix.trusting_env());
        let follow = || world.floe(&["releases", "status", "-monitor", "site"]).ok();
        declare_app(world, &format!("{}/bin/start", nix.build_wrapper("echo schema 1")));
        assert!(nix.is_collected());
        assert_contains(
            &run(world, &["-explain", "/"]).ok(),
            &["The jobs wait until these nodes are switched and have their packages: n1"],
        );
        let mut unit = command(world, &["-wait", "1m"]);
        unit.env("FLOE_DECLARED_COMMIT", "c0ffee");
        let unit = Running::start(unit);
        unit.wait_for("have their packages: n1");
        agent.api().wait_problem_text(PROBLEM, Some("-wrapper"));
        agent.api().wait_problem_text(PROBLEM, Some("floe cluster apply"));
        assert_eq!(agent.api().get("/v1/jobs"), json!([]));
        nix.build_wrapper("echo schema 1");
        assert!(unit.wait().success());
        assert_contains(&follow(), &["schema 1"]);
        assert_eq!(agent.api().get("/v1/release/site")["Commit"], "c0ffee");
        agent.api().wait_problem_text(PROBLEM, None);

        // A binary cache is as good as a switch.
        crate::world::eventually("the packages are collected", || nix.is_collected().then_some(()));
        declare_app(world, &format!("{}/bin/ls", nix.greet));
        run(world, &["-wait", "1m"]).ok();
        follow();
    });
}

#[test]
fn only_a_migration_that_never_started_is_repeated() {
    with_nix(|nix| {
        let world = nix.world;
        let agent = start(world, &nix.trusting_env());
        let follow = || world.floe(&["releases", "status", "-monitor", "site"]).stdout;
        declare_app(world, &format!("{}/bin/start", nix.build_wrapper("echo no such table; exit 1")));
        assert!(nix.is_collected());
        run(world, &["-force"]).ok();
        assert_contains(&follow(), &["release 1 failed", "neither on this node"]);
        nix.build_wrapper("echo no such table; exit 1");
        run(world, &[]).ok();
        assert_contains(&follow(), &["release 2 failed", "no such table"]);
        assert_contains(&run(world, &[]).ok(), &["has these jobs already"]);
        agent.api().wait_problem_text("release-failed", Some("floe releases retry site"));
        run(world, &["-force"]).fails(1, &[]);
        assert_contains(&follow(), &["release 2 failed"]);
        assert!(!agent.api().get("/v1/var/floe/declared-jobs/cluster~test").to_string().contains("site"));
    });
}
