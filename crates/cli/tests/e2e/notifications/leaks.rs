//! Plants marked secrets, provokes failures that quote them, and searches everything that leaves the node.

use super::{Webhook, wait_message};
use crate::{
    api::{id, text},
    command::{Running, run},
    http::Request,
    image_push::with_podman,
    job::{Job, seconds, service},
    keyring::{kek, wait_keys_settled},
    vault_consul::{StubStores, secret_template},
    volume_backups::fixtures::{Repository, writer},
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::fs;

const MARK: &str = "swordfish";
const REFERENCE: &str = "${secret.s.K}";
const VARIABLE: &str = r#"{{ with nomadVar "nomad/jobs" }}{{ .K }}{{ end }}"#;
const FAIL: &str = "cat /secrets/k; exit 2";

fn with_secret(name: &str, change: impl FnOnce(&mut Value)) -> Job {
    service(name, "exec sleep 10000")
        .task(|t| t["Secrets"] = json!([{ "Name": "s", "Provider": "nomad", "Path": "nomad/jobs" }]))
        .task(change)
}

fn with_file(job: Job, template: &str) -> Job {
    job.template(template, "secrets/k").task(|t| t["Templates"][0]["ChangeMode"] = json!("noop"))
}

fn with_check(job: Job, script: &str) -> Job {
    let check = json!({ "Type": "script", "Command": "/bin/sh", "Args": ["-c", script], "Interval": seconds(1), "Timeout": seconds(20) });
    let services = json!([{ "Name": job.id(), "Provider": "nomad", "Checks": [check] }]);
    job.task(|t| t["Services"] = services)
}

fn failing_jobs() -> Vec<Job> {
    let idle = |name| service(name, "exec sleep 10000");
    let from_env = |job| with_file(job, &format!("K={VARIABLE}")).task(|t| t["Templates"][0]["Envvars"] = json!(true));
    vec![
        with_secret("command", |t| t["Config"]["command"] = json!(format!("/bin/tool --password {REFERENCE}"))).kind("batch"),
        with_secret("artifact", |t| t["Artifacts"] = json!([{ "GetterSource": format!("http://127.0.0.1:1/{REFERENCE}") }])),
        with_secret("image", |t| t["Config"] = json!({ "image": format!("127.0.0.1:1/{REFERENCE}") })).driver("docker"),
        from_env(idle("template")).task(|t| t["Config"]["command"] = json!("/bin/${K}")),
        with_check(from_env(idle("check")), "printenv K; exit 2"),
        with_check(with_file(idle("vault"), &secret_template("secret/data/default/vault")), FAIL),
        with_file(idle("script"), VARIABLE).task(|t| {
            t["Templates"][0]["ChangeMode"] = json!("script");
            t["Templates"][0]["ChangeScript"] = json!({ "Command": "/bin/sh", "Args": ["-c", FAIL], "RunOnFirstRender": true });
        }),
    ]
}

/// Every GET route without a path parameter or with that of a job, allocation or app, except streams and a task's own files.
fn paths(jobs: &[Job], allocs: &[String]) -> Vec<String> {
    let api: Value = serde_json::from_str(include_str!("../../../../server/src/http/openapi.json")).unwrap();
    let mut paths = Vec::new();
    for (path, _) in api["paths"].as_object().unwrap().iter().filter(|(_, methods)| methods["get"].is_object()) {
        if ["/stream", "/monitor", "/client/fs/", "/exec", "/gc", "/pprof"].iter().any(|part| path.contains(part)) {
            continue;
        }
        let Some((start, rest)) = path.split_once('{') else {
            paths.push(path.clone());
            continue;
        };
        let end = rest.split_once('}').unwrap().1;
        if start.ends_with("/job/") || start.ends_with("/release/") {
            paths.extend(jobs.iter().map(|job| format!("{start}{}{end}", job.id())));
        } else if start.ends_with("/allocation/") {
            paths.extend(allocs.iter().map(|alloc| format!("{start}{alloc}{end}")));
        }
    }
    paths
}

/// Deploys the app `built`, whose build gets a marked argument and a marked file.
fn deploy_build(world: &World) {
    let job = r#"{ token }: { job.built.group.g.task.t = { driver = "docker"; resources = { cpu = 10; memory = 32; };
        config.build = { args.TOKEN = token; secrets.npm = "../npmrc"; }; }; }"#;
    world.file("built/jobs.nix", job);
    world.file("npmrc", MARK);
    world.file("built/Dockerfile", "FROM scratch\nARG TOKEN\nCOPY sleep /sleep\nCMD [\"/sleep\", \"10000\"]\n");
    fs::copy("/usr/bin/busybox", world.dir().join("built/sleep")).unwrap();
    with_podman(world, &format!("cd built; $FLOE deploy -detach -var token={MARK}")).ok();
    fs::remove_dir_all(world.dir().join("lib/containers")).unwrap();
}

#[test]
fn no_failure_publishes_a_secret() {
    world(|world| {
        let webhook = Webhook::start();
        let repository = Repository::new(world);
        let server = world.agent("s1").server_only().backs_up_to(&repository).set(|c| {
            c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } });
            c["audit"] = json!({ "enabled": true });
            c["notifications"] = json!({ "delay": "1s", "webhook": { "all": { "url": webhook.url("/all"), "include_output": true } } });
        });
        let server = server.start();
        let stores = StubStores::start();
        let node = stores.agent(world, "n1").backs_up_to(&repository).static_volume("data", &world.dir().join("data"));
        let node = node.client_of(&server).start();
        let api = server.api();
        wait_keys_settled(&server);
        let events = Running::start(world.command(&["events", "-json", "-index", "0"]));
        world.floe(&["var", "put", "nomad/jobs", &format!("K=Old{MARK}é9")]).ok();
        stores.put_secret("default/vault", &format!("vault \"{MARK}"));

        let jobs = failing_jobs();
        for job in &jobs {
            let file = world.file("job.json", json!({ "Job": job.json() }).to_string());
            world.floe(&["deploy", "-detach", file.to_str().unwrap()]).ok();
        }
        let is_redacted = |found: &Value| {
            assert!(!found.to_string().contains(MARK), "{found}");
            found.to_string().contains("[redacted]").then_some(())
        };
        for job in &jobs {
            api.wait(job.id(), &format!("/v1/job/{}/allocations", job.id()), is_redacted);
        }
        api.wait_problem_text("release-failed", Some("--password [redacted]"));
        wait_message(&webhook, "/all", "[redacted]");
        let database = |backup: Value| {
            let job = with_file(writer("db", "data"), VARIABLE).group(|g| g["Backup"] = backup);
            let file = world.file("db.json", json!({ "Job": job.json() }).to_string());
            world.floe(&["deploy", file.to_str().unwrap()]).ok();
            file
        };
        let (fail, warn) =
            (["/bin/sh", "-c", "cat /secrets/k >&2; exit 2"], ["/bin/sh", "-c", "echo floe-warning: $(cat /secrets/k) >&2; echo row"]);
        let file = database(json!({ "Schedule": "manual", "Before": fail }));
        world.floe(&["volume", "backup", "data"]).fails(1, &["[redacted]"]);
        world.floe(&["deploy", "-backup", file.to_str().unwrap()]).fails(2, &[]);
        database(json!({ "Schedule": "manual", "Dump": fail, "Load": fail }));
        world.floe(&["volume", "backup", "data"]).fails(1, &["[redacted]"]);
        database(json!({ "Schedule": "manual", "Dump": warn, "Load": fail, "Check": fail }));
        world.floe(&["volume", "backup", "data"]).fails(0, &["[redacted]"]);
        world.floe(&["volume", "drill", "data"]).fails(1, &["[redacted]"]);
        deploy_build(world);

        // The process keeps a value that the servers no longer have.
        node.kill();
        world.floe(&["var", "put", "-force", "nomad/jobs", &format!("K=New{MARK}7")]).ok();
        node.start();
        let checks = format!("/v1/client/allocation/{}/checks", text(&api.get("/v1/job/check/allocations")[0]["ID"]));
        eventually("the check has run again", || is_redacted(&api.try_get(&checks)?));

        let allocs: Vec<String> = api.get("/v1/allocations").as_array().unwrap().iter().map(id).collect();
        let jobs = [jobs, vec![service("db", ""), service("built", "")]].concat();
        let mut texts: Vec<String> = paths(&jobs, &allocs).iter().map(|path| api.send(Request::get(path)).text()).collect();
        texts.extend(webhook.requests("/all").into_iter().map(|request| request.body));
        texts.extend([server.log(), node.log(), events.stdout(), world.floe(&["problems", "-since", "1h"]).stdout]);
        let submission = api.get("/v1/job/built/submission?version=0").to_string();
        texts.extend([submission, repository.restic(world, &["snapshots", "--no-lock", "--json"]).ok()]);
        for text in texts {
            assert!(!text.contains(MARK), "{text}");
        }
        let files_with = |text| run(world.program("grep", &["-rlF", text, server.data().to_str().unwrap()])).stdout;
        assert_ne!(files_with("[redacted]"), "");
        assert_eq!(files_with(MARK), "");
    });
}

#[test]
fn a_redacted_snapshot_has_no_value_that_a_job_states() {
    world(|world| {
        let agent = world.agent("n1").backs_up_to(&Repository::new(world)).static_volume("data", &world.dir().join("data")).start();
        let command = json!(["/bin/sh", "-c", format!("echo {MARK} >&2; exit 2")]);
        let job = writer("db", "data")
            .template(MARK, "local/stated")
            .task(|t| (t["Env"], t["Meta"]) = (json!({ "K": MARK }), json!({ "K": MARK })))
            .group(|g| g["Backup"] = json!({ "Schedule": "manual", "Dump": command, "Load": command, "Check": command }));
        let file = world.file("db.json", json!({ "Job": job.json() }).to_string());
        world.floe(&["deploy", file.to_str().unwrap()]).ok();
        world.floe(&["deploy", "-backup", file.to_str().unwrap()]).fails(2, &[]);
        agent.api().wait("the output is stored", "/v1/volumes/operations", |all| all.to_string().contains(MARK).then_some(()));

        let [full, redacted] = ["full.snap", "redacted.snap"].map(|name| world.dir().join(name).display().to_string());
        world.floe(&["operator", "snapshot", "save", &full]).ok();
        world.floe(&["operator", "snapshot", "redact", &full, &redacted]).ok();
        let has_mark = |file: &str| format!("{:?}", floe_state::archive::decode(&fs::read(file).unwrap()).unwrap().state).contains(MARK);
        assert_eq!((has_mark(&full), has_mark(&redacted)), (true, false));
    });
}
