//! Secrets that lack a key, or that a job may not read.

use crate::{
    api::{Api, events, text},
    command::Outcome,
    dynamic_templates::{live_template, messages},
    job::{Job, batch, service},
    workload_identity::{file, signing_agent},
    world::{World, world},
};
use serde_json::{Value, json};

const SCRIPT: &str = "echo key=$KEY; exec sleep 10000";

fn reading(job: Job, path: &str, reference: &str) -> Job {
    job.task(|t| t["Secrets"] = json!([{ "Name": "app", "Path": path }])).task(|t| t["Env"] = json!({ "KEY": reference }))
}

fn nightly(job: Job) -> Job {
    job.set(|j| j["Periodic"] = json!({ "Enabled": true, "SpecType": "cron", "Spec": "0 0 1 1 *" }))
}

pub(crate) fn job_run(world: &World, job: &Job) -> Outcome {
    world.floe(&["job", "run", "-json", world.file("job.json", json!({ "Job": job.json() }).to_string()).to_str().unwrap()])
}

/// Runs a job that is accepted and then fails.
pub(crate) fn rollout_fails(world: &World, job: &Job, expected: &[&str]) {
    let outcome = job_run(world, job);
    assert!(outcome.code == Some(2) && expected.iter().all(|part| outcome.stdout.contains(part)), "{outcome:#?}");
}

/// Waits until exactly these jobs have a problem whose kind starts with `kind`. Returns the problems.
pub(crate) fn wait_problems(api: &Api, kind: &str, jobs: &[&str]) -> String {
    api.wait(&format!("{jobs:?} have the problem {kind}"), "/v1/problems", |all| {
        let open: Vec<&Value> = all.as_array()?.iter().filter(|problem| text(&problem["Kind"]).starts_with(kind)).collect();
        (open.len() == jobs.len() && open.iter().all(|problem| jobs.contains(&text(&problem["JobID"])))).then(|| json!(open).to_string())
    })
}

#[test]
fn a_missing_key_fails_the_command_and_the_old_version_keeps_running() {
    world(|world| {
        let agent = signing_agent(world, "n1").start();
        let api = agent.api();
        api.put("/v1/var/nomad/jobs/s", &json!({ "Items": { "SECRET_KEY": "hunter2" } }));
        // The static port keeps a replacement from starting first.
        let version = |path, reference| reading(service("s", SCRIPT).network("host").static_port("http", 18_461, 0), path, reference);
        let old = api.run_one(&version("nomad/jobs/s", "${secret.app.SECRET_KEY}"));
        job_run(world, &version("nomad/jobs/${NOMAD_JOB_ID}", "${secret.app.TYPO}")).fails(1, &["nomad/jobs/s has no key \"TYPO\""]);
        job_run(world, &version("nomad/jobs/s", "${secret.ap.SECRET_KEY}")).fails(1, &["no secret block of that name"]);
        assert_eq!(api.get("/v1/job/s")["Version"], 0);

        // Only the node can resolve this path.
        let computed = |reference| version("${NOMAD_META_path}", reference).set(|j| j["Meta"] = json!({ "path": "nomad/jobs/s" }));
        rollout_fails(world, &computed("${secret.app.TYPO}"), &["is failed", "has no key \"TYPO\""]);
        rollout_fails(world, &version("other", "${secret.app.SECRET_KEY}"), &["is failed", "may not read"]);
        agent.kill();
        agent.start();
        let without_deployment = computed("${secret.app.NEW}").set(|j| j["Update"] = json!({ "MaxParallel": 0 }));
        rollout_fails(world, &without_deployment, &["has no key \"NEW\""]);
        world.floe(&["job", "restart", "s"]).fails(1, &["waits for its replacement", "were not restarted", "has no key \"NEW\""]);
        assert_eq!(events(&api.alloc(&old), "t").last().unwrap(), "Started");
        api.put("/v1/var/nomad/jobs/s", &json!({ "Items": { "NEW": "two" } }));
        api.wait_status(&old, "complete");
        let running = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").map(crate::api::id);
        let new = api.wait("the replacement runs", "/v1/job/s/allocations", running);
        assert_eq!(api.wait_output(&new, "t", "\n"), "key=two\n");
        world.floe(&["job", "revert", "s", "0"]).fails(1, &["has no key \"SECRET_KEY\""]);

        api.put("/v1/var/nomad/jobs", &json!({ "Items": { "A": "1" } }));
        let first = reading(service("first", SCRIPT), "${NOMAD_META_path}", "${secret.app.B}");
        rollout_fails(world, &first.set(|j| j["Meta"] = json!({ "path": "nomad/jobs" })), &["is failed", "has no key \"B\""]);
        assert!(!events(&api.get("/v1/job/first/allocations")[0], "t").contains(&"Started".to_owned()));
        assert!(!agent.log().contains("hunter2"));
    });
}

#[test]
fn a_missing_key_on_another_node_spares_a_system_job_and_is_reverted() {
    world(|world| {
        let server = signing_agent(world, "s1").server_only().start();
        let (api, _client) = (server.api(), world.agent("n1").client_of(&server).start());
        api.put("/v1/var/nomad/jobs", &json!({ "Items": { "A": "1" } }));
        let version = |job: &Job, reference| {
            reading(job.clone(), "${NOMAD_META_path}", reference).set(|j| j["Meta"] = json!({ "path": "nomad/jobs" }))
        };
        let system = service("system", SCRIPT).kind("system").group(|g| g["ReschedulePolicy"] = Value::Null);
        let old = api.run_one(&version(&system, "${secret.app.A}"));
        rollout_fails(world, &version(&system, "${secret.app.B}"), &["has no key \"B\""]);

        let sticky = service("db", SCRIPT).group(|g| g["EphemeralDisk"]["Sticky"] = json!(true));
        let sticky = sticky.set(|j| j["Update"]["AutoRevert"] = json!(true));
        job_run(world, &version(&sticky, "${secret.app.A}")).ok();
        rollout_fails(world, &version(&sticky, "${secret.app.B}"), &["has no key \"B\"", "rolling back"]);
        api.wait("the rollback succeeds", "/v1/job/db/deployment", |d| (d["JobVersion"] == 2 && d["Status"] == "successful").then_some(()));
        assert_eq!(events(&api.alloc(&old), "t").last().unwrap(), "Started");
    });
}

#[test]
fn a_rollout_gets_the_new_secret_although_a_template_has_cached_the_old_one() {
    world(|world| {
        let agent = signing_agent(world, "n1").start();
        let api = agent.api();
        api.put("/v1/var/nomad/jobs/s", &json!({ "Items": { "KEY": "0" } }));
        let job = reading(service("s", SCRIPT), "nomad/jobs/s", "${secret.app.KEY}");
        let source = "{{ with nomadVar \"nomad/jobs/s\" }}{{ .KEY }}{{ end }}";
        let job = live_template(job, source, "local/key", |t| t["ChangeMode"] = json!("noop"));
        // A canary overlaps with the old allocation, so the cached value never loses its last subscriber.
        let job = job.set(|j| j["Update"]["Canary"] = json!(1)).set(|j| j["Update"]["AutoPromote"] = json!(true));
        job_run(world, &job).ok();
        let mut current = api.wait("the job runs", "/v1/job/s/allocations", |all| all.get(0).map(crate::api::id));
        for version in 1..=3 {
            world.floe(&["var", "set", "nomad/jobs/s", &format!("KEY={version}")]).ok();
            api.wait_status(&current, "complete");
            let newest = |all: &Value| all.as_array()?.iter().find(|alloc| alloc["JobVersion"] == version).map(crate::api::id);
            current = api.wait("the new version runs", "/v1/job/s/allocations", newest);
            assert_eq!(api.wait_output(&current, "t", "\n"), format!("key={version}\n"));
            let events = messages(&api.alloc(&current), "Template");
            assert!(events.iter().all(|event| !event.contains("does not run on this node")), "{events:?}");
        }
    });
}

#[test]
fn unreadable_paths_are_reported_at_submission() {
    world(|world| {
        let agent =
            signing_agent(world, "n1").set(|c| c["vault"] = json!({ "address": "http://127.0.0.1:1", "paths": ["kv/data/{{job}}"] }));
        let api = agent.start().api();
        api.put("/v1/var/nomad/jobs/shop", &json!({ "Items": { "A": "1" } }));
        let warnings = |job: &Job| {
            ["/v1/validate/job", "/v1/job/n/plan", "/v1/jobs"]
                .map(|path| api.put(path, &json!({ "Job": job.json() }))["Warnings"].to_string())
        };
        let block = |path, reference| reading(nightly(batch("n", "true")), path, reference);
        let template = |source| nightly(batch("n", "true")).template(source, "local/a");
        for (job, expected) in [
            // The keys of a variable that the job may not read stay hidden.
            (block("nomad/jobs/shop", "${secret.app.B}"), "may not read the variable"),
            (block("nomad/jobs/${NOMAD_JOB_ID}", ""), "may not read the variable"),
            (block("nomad/jobs/${NOMAD_JOB_PARENT_ID}", ""), "does not exist"),
            (template("{{ nomadVar `nomad/jobs/n@other` }}"), "may not read the variable"),
            (template("{{ secret `kv/shop` }}"), "vault.paths"),
        ] {
            let found = warnings(&job);
            assert!(found.iter().all(|text| text.contains(expected)), "{expected}: {found:?}");
        }
        world
            .floe(&["var", "put", "-namespace", "defualt", "nomad/jobs/shop", "A=new"])
            .fails(1, &["namespace \"defualt\" does not exist"]);
        let unresolved = batch("own", "echo $A").task(|t| t["Env"] = json!({ "A": "${secret.a.b}" }));
        job_run(world, &unresolved).fails(1, &["no secret block of that name", "env = true"]);
        let placeholder =
            batch("own", "echo $A").template("A=${secret.a.b}", "local/env").task(|t| t["Templates"][0]["Envvars"] = json!(true));
        assert_eq!(api.wait_output(&api.run_one(&placeholder), "t", "\n"), "${secret.a.b}\n");
        let parameterized = reading(batch("p", "true"), "nomad/jobs/shop", "").set(|j| j["ParameterizedJob"] = json!({}));
        assert!(api.put("/v1/jobs", &json!({ "Job": parameterized.json() })).to_string().contains("may not read"));

        let rules = "namespace \"default\" {\nvariables {\npath \"nomad/jobs/shop\" { capabilities = [\"read\"] }\n}\n}";
        api.put("/v1/acl/policy/n", &json!({ "Name": "n", "Rules": rules, "JobACL": { "Namespace": "default", "JobID": "n" } }));
        let allowed =
            block("nomad/jobs/shop", "${secret.app.A}").template("{{ secret `kv/n/db` }}{{ nomadVar `nomad/jobs/n` }}", "local/a");
        assert_eq!(warnings(&allowed), ["\"\""; 3]);
        job_run(world, &block("nomad/jobs/shop", "${secret.app.B}")).fails(1, &["has no key \"B\""]);
    });
}

#[test]
fn template_faults_are_problems_until_they_are_fixed() {
    world(|world| {
        let agent = signing_agent(world, "n1").start();
        let api = agent.api();
        let put = |items: Value| api.put("/v1/var/nomad/jobs", &json!({ "Items": items }));
        let with = |job, body: &str| {
            let source = format!("{{{{ with nomadVar `nomad/jobs` }}}}<{{{{ {body} }}}}>{{{{ end }}}}");
            live_template(job, &source, "local/a", |t| t["ChangeMode"] = json!("noop"))
        };
        put(json!({ "SECRET_KEY": "a", "N": "1" }));
        let alloc = api.run_one(&with(service("s", SCRIPT), ".SECRET_KEY"));
        api.run_one(&with(service("broken", SCRIPT), "parseInt .N"));
        api.submit(&with(nightly(batch("n", "true")), ".SECRET_KEY"));
        put(json!({ "N": "hunter2" }));
        api.wait_alloc(&alloc, "names the key", |a| messages(a, "Template").concat().contains("SECRET_KEY"));
        assert_eq!(file(&agent, &alloc, "local/a"), "<>");
        api.put("/v1/job/n/periodic/force", &Value::Null);
        assert!(wait_problems(&api, "template-key-missing", &["n", "s"]).contains("SECRET_KEY"));
        assert!(!wait_problems(&api, "template-stale", &["broken"]).contains("hunter2"));

        agent.kill();
        agent.start();
        put(json!({ "SECRET_KEY": "", "N": "1" }));
        api.put("/v1/job/n/periodic/force", &Value::Null);
        wait_problems(&api, "template-", &[]);
        assert_eq!(messages(&api.alloc(&alloc), "Template").len(), 2);
    });
}

#[test]
fn a_removed_key_is_a_problem_and_refuses_restarts() {
    world(|world| {
        let agent = signing_agent(world, "n1").start();
        let api = agent.api();
        let put = |items: Value| api.put("/v1/var/nomad/jobs", &json!({ "Items": items }));
        put(json!({ "SECRET_KEY": "one" }));
        let alloc = api.run_one(&reading(service("s", SCRIPT), "nomad/jobs", "${secret.app.SECRET_KEY}"));
        api.submit(&reading(nightly(batch("n", "true")), "nomad/jobs", "${secret.app.SECRET_KEY}"));
        put(json!({ "OTHER": "hunter2" }));
        let problems = wait_problems(&api, "secret-unusable", &["n", "s"]);
        assert!(problems.contains("SECRET_KEY") && !problems.contains("hunter2"), "{problems}");
        world.floe(&["job", "restart", "-yes", "s"]).fails(1, &["has no key \"SECRET_KEY\""]);
        world.floe(&["alloc", "restart", "-all-tasks", &alloc]).fails(1, &["has no key \"SECRET_KEY\""]);
        assert_eq!(events(&api.alloc(&alloc), "t").last().unwrap(), "Started");

        put(json!({ "SECRET_KEY": "two" }));
        wait_problems(&api, "secret-unusable", &[]);
        world.floe(&["alloc", "restart", &alloc]).ok();
        api.wait_output(&alloc, "t", "key=two");

        api.wait_alloc(&alloc, "runs again", |a| {
            a["ClientStatus"] == "running" && a["TaskStates"]["t"]["Restarts"] == 1 && a["TaskStates"]["t"]["State"] == "running"
        });
        put(json!({ "OTHER": "hunter2" }));
        world.floe(&["job", "restart", "-reschedule", "s"]).fails(1, &["its replacement cannot start", "has no key \"SECRET_KEY\""]);
        assert_eq!(events(&api.alloc(&alloc), "t").last().unwrap(), "Started");
        put(json!({ "SECRET_KEY": "three" }));
        api.wait_status(&alloc, "complete");
    });
}
