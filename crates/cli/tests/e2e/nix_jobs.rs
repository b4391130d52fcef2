//! Nix job files with several jobs and shared files, through the built-in evaluator.

use crate::{
    command::{Running, run},
    world::{World, world, world_with_defaults},
};
use serde_json::{Value, json};

const COMMON: &str = r#"{
  job' = type: script: {
    inherit type;
    group.g = {
      update = if type == "service" then { min_healthy_time = "100ms"; } else null;
      restart.attempts = 0;
      reschedule = { attempts = 0; unlimited = false; };
      task.t = { driver = "exec"; config = { command = "sh"; args = [ "-c" script ]; }; };
    };
  };
}"#;

/// `app` sorts before `migrate`, which it depends on.
const STACK: &str = r#"{ count ? 1, type ? "service" }:
with import ./common.nix;
{
  app = job' type (if type == "service" then "exec sleep 10000" else "true") // { depends_on.job = "migrate"; };
  migrate = job' "batch" "true" // { priority = 50 * count; };
}"#;

fn write(world: &World, name: &str, text: &str) -> String {
    world.file(name, text).to_str().unwrap().to_owned()
}

fn ids(jobs: &Value) -> Vec<&str> {
    jobs.as_array().unwrap().iter().filter(|job| job["Stop"] != true).map(|job| job["ID"].as_str().unwrap()).collect()
}

#[test]
fn files_in_the_project_are_read_and_rendered_json_is_literal() {
    world(|world| {
        let source = r#"{ lib }: { job.a.group.g.task.t = { driver = "exec"; config.command = "true"; env = {
            TAG = (import ../common.nix).tag + (lib.importJSON ../data/a.json).n + (lib.importTOML ../data/b.toml).t.n;
            FILES = builtins.toJSON (builtins.readDir ../data);
            INI = lib.generators.toINI { } { main = { port = 80; tls = false; }; };
            SHELL = "\${1} $\${2} \${PORT:-80}";
        }; }; }"#;
        let file = write(world, "project/jobs/a.nix", source);
        write(world, "project/common.nix", "{ tag = \"v\"; }");
        write(world, "project/data/a.json", r#"{"n": "1"}"#);
        write(world, "project/data/b.toml", "[t]\nn = '2'");
        let output = |file: &str| world.floe(&["job", "run", "-output", file]);
        output(&file).fails(1, &["a.nix:3:", "leaves the project", "flake.nix or .git"]);
        write(world, "project/flake.nix", "{ outputs = _: { }; }");
        let job = output(&file).json();
        let env = json!({
            "TAG": "v12",
            "FILES": r#"{"a.json":"regular","b.toml":"regular"}"#,
            "INI": "[main]\nport=80\ntls=false\n",
            "SHELL": "${1} $${2} ${PORT:-80}",
        });
        assert_eq!(job["Job"]["TaskGroups"][0]["Tasks"][0]["Env"], env);

        let task = json!({ "driver": "exec", "config": { "command": "true" }, "env": env });
        let rendered = json!({ "literal": true, "job": { "a": { "group": { "g": { "task": { "t": task } } } } } });
        assert_eq!(output(&write(world, "a.json", &rendered.to_string())).json(), job);

        let unescaped = write(world, "b.nix", r#"{ job.b.name = "${NOMAD_PORT_http}"; }"#);
        output(&unescaped).fails(1, &["undefined variable", r"write \${NOMAD_PORT_http}"]);
        let mut without_nix = world.command(&["job", "validate", &write(world, "c.nix", "{ pkgs }: { }")]);
        without_nix.env("PATH", world.dir());
        run(without_nix).fails(1, &["the argument pkgs", "install"]);
    });
}

#[test]
fn several_jobs_are_validated_planned_and_run_together() {
    world(|world| {
        let agent = world.start_agent("n1");
        write(world, "common.nix", COMMON);
        let file = write(world, "stack.nix", STACK);
        let job = |arguments: &[&str]| world.floe(&[&["job"], arguments, &[file.as_str()]].concat());

        assert!(job(&["validate"]).ok().contains(r#"for "migrate", "app""#));
        job(&["validate", "-var", "count=9"]).fails(1, &[r#"job "migrate": "#]);
        job(&["run", "-var", "count=9"]).fails(1, &[r#"job "migrate": "#, "no job was submitted"]);
        job(&["run", "-check-index", "0"]).fails(1, &["-check-index applies to one job", "-job NAME"]);
        job(&["run", "-output"]).fails(1, &["-output applies to one job"]);
        job(&["run", "-job", "ap"]).fails(1, &[r#"no job "ap"; it has "migrate", "app""#]);
        assert_eq!(job(&["run", "-output", "-job", "app"]).json()["Job"]["ID"], "app");
        assert_eq!(agent.api().get("/v1/jobs"), json!([]));

        let plan = job(&["plan"]);
        assert!(plan.code == Some(1) && plan.stdout.contains("0 -job app ") && plan.stdout.contains("0 -job migrate "), "{plan:#?}");
        let output = job(&["run"]).ok();
        assert!(output.find(r#"job "app" submitted"#).unwrap() < output.find("placed").unwrap() && output.contains("healthy"), "{output}");
        assert_eq!(agent.api().get("/v1/job/app/submission")["Source"], STACK);
        assert_eq!(job(&["plan", "-job", "app"]).code, Some(0));

        // A job is not followed once its dependency has failed, and no source reveals a job of another namespace.
        world.floe(&["namespace", "apply", "other"]).ok();
        let failing = r#"with import ./common.nix; {
            job.big = job' "batch" "true" // { constraint = { attribute = "\${attr.kernel.name}"; value = "none"; }; };
            job.after = job' "service" "exec sleep 10000" // { depends_on.job = "big"; };
            job.elsewhere = job' "batch" "true" // { namespace = "other"; };
        }"#;
        let outcome = world.floe(&["job", "run", &write(world, "failing.nix", failing)]);
        assert!(outcome.code == Some(2) && format!("{}{}", outcome.stdout, outcome.stderr).contains("2 of 3 jobs"), "{outcome:#?}");
        assert_eq!(agent.api().try_get("/v1/job/big/submission?version=0"), None);
    });
}

#[test]
fn a_job_that_finishes_while_another_is_followed_keeps_its_outcome() {
    world(|world| {
        let agent = world.start_agent("n1");
        write(world, "common.nix", COMMON);
        // Job a is followed first, and starts only once the test has seen b's outcome.
        let source = r#"{ gate, script }: { job = with import ./common.nix; {
            a = job' "service" "exec sleep 10000" // { depends_on.job = gate; };
            b = job' "service" script // { update = { auto_revert = true; progress_deadline = "0s"; }; };
        }; }"#;
        let file = write(world, "pair.nix", source);
        for (gate, script, version, code, expected) in
            [("one", "exec sleep 10000", 0, 0, "healthy"), ("two", "exit 1", 2, 2, "rolled back")]
        {
            let (gate_flag, script_flag) = (format!("gate={gate}"), format!("script={script}"));
            let running = Running::start(world.command(&["job", "run", "-var", &gate_flag, "-var", &script_flag, &file]));
            running.wait_for("waits for");
            agent.api().wait("job b is stable", "/v1/job/b", |job| (job["Version"] == version && job["Stable"] == true).then_some(()));
            let opener = format!(r#"{{ job.{gate} = (import ./common.nix).job' "batch" "true"; }}"#);
            world.floe(&["job", "run", &write(world, "gate.nix", &opener)]).ok();
            assert_eq!(running.wait().code(), Some(code), "{}", running.stdout());
            let output = running.stdout();
            assert!(output.split_once(r#"Job "b""#).unwrap().1.contains(expected), "{output}");
        }
    });
}

#[test]
fn reconcile_skips_shared_files_but_stops_no_job_by_mistake() {
    world(|world| {
        let agent = world.start_agent("n1");
        let dir = world.dir().join("jobs");
        let reconcile = || world.floe(&["job", "reconcile", "-owner", "me", "-prune", dir.to_str().unwrap()]);
        let idle = r#"{ group.g = { count = 0; task.t = { driver = "exec"; config.command = "true"; }; }; }"#;
        write(world, "jobs/common.nix", &format!("{{ idle = _: {idle}; }}"));
        write(world, "jobs/pair.nix", "with import ./common.nix; { a = idle 1; b = idle 2; }");
        write(world, "jobs/web.nix", &format!("{{ tag ? 1 }}: {{ job.web = {idle}; }}"));
        write(world, "jobs/staging.nix", "{ job.staging = (import ./web.nix { tag = 2; }).job.web; }");
        let output = reconcile().ok();
        assert!(output.starts_with("skipped    common.nix: pair.nix uses it") && output.ends_with("4 created\n"), "{output}");

        // Without its default, web.nix passes for a template. Job b is really gone.
        write(world, "jobs/web.nix", &format!("{{ tag }}: {{ job.web = {idle}; }}"));
        write(world, "jobs/pair.nix", "with import ./common.nix; { a = idle 1; }");
        let output = reconcile().ok();
        assert!(output.contains("kept       web: the skipped file web.nix") && output.contains("pruned     b"), "{output}");

        for (text, expected) in [("{ }", "no job"), ("{ base.priority = 1; }", "no group"), ("{ pkgs }: { }", "floe deploy")] {
            write(world, "jobs/pair.nix", text);
            let outcome = reconcile();
            assert!(outcome.code == Some(1) && outcome.stdout.contains(expected), "{outcome:#?}");
        }
        assert_eq!(ids(&agent.api().get("/v1/jobs")), ["a", "staging", "web"]);
    });
}

#[test]
fn up_runs_every_job_of_a_file() {
    world_with_defaults(|world| {
        write(world, "stack/common.nix", COMMON);
        write(world, "stack/stack.nix", STACK);
        let mut up = world.command(&["up", world.dir().join("stack").to_str().unwrap(), "--once"]);
        up.env("FLOE_VAR_type", "batch");
        let output = run(up).ok();
        for expected in ["skipped", r#"job "migrate" submitted"#, r#"job "app" submitted"#] {
            assert!(output.contains(expected), "{expected:?} is not in:\n{output}");
        }
    });
}
