//! Messages for a new user's common mistakes, and the readability of plans.

use crate::{
    api::{event, id, text},
    images::{self, REGISTRY_PORT, RealRegistry, image, registry::Registry},
    job::{Job, batch, service},
    world::{World, world},
};
use serde_json::{Value, json};

const NEW_JOB: &str = r#"
job "shop" {
  update {
    healthy_deadline = "4m"
  }
  group "web" {
    count = 3
    network {
      port "http" { to = 8080 }
    }
    restart {
      attempts = 7
      interval = "1h"
    }
    service {
      name = "shop"
      port = "http"
      check {
        type     = "http"
        path     = "/"
        interval = "90s"
        timeout  = "1500ms"
      }
    }
    task "app" {
      driver = "docker"
      config {
        image = "shop:1"
        ports = ["http"]
      }
      env { Timeout = "5000000000" }
      restart { attempts = 2 }
      template {
        data        = "x"
        destination = "local/x"
      }
    }
  }
}
"#;

fn write(world: &World, name: &str, content: &str) -> String {
    world.file(name, content).to_str().unwrap().to_owned()
}

fn write_job(world: &World, job: &Job) -> String {
    write(world, "job.json", &json!({ "Job": job.json() }).to_string())
}

#[track_caller]
fn assert_text(output: &str, present: &[&str], absent: &[&str]) {
    present.iter().for_each(|part| assert!(output.contains(part), "{part:?} is not in\n{output}"));
    absent.iter().for_each(|part| assert!(!output.contains(part), "{part:?} is in\n{output}"));
}

#[test]
fn mistakes_are_explained() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["advertise_ip"] = json!("192.0.2.1")).start();
        let compose = "# The shop\nname: shop\nservices:\n  web:\n    image: nginx\n";
        for name in ["compose.yaml", "stack"] {
            world.floe(&["job", "run", &write(world, name, compose)]).fails(1, &[name, "does not read Docker Compose files"]);
        }
        world.floe(&["job", "run", &write(world, "pod.yml", "---\nkind: Pod\n")]).fails(1, &["does not read YAML"]);
        let embedded = NEW_JOB.replace("\"x\"", &format!("<<EOT\n{compose}EOT"));
        world.floe(&["job", "validate", &write(world, "embedded.hcl", &embedded)]).ok();

        let policy = write(world, "policy.hcl", "operator {\n capabilities = [\"snapshot-save\"]\n}");
        let namespace = write(world, "namespace.hcl", "name = \"a\"\nquota = \"q\"");
        for outcome in [world.floe(&["acl", "policy", "apply", "p", &policy]), world.floe(&["namespace", "apply", &namespace])] {
            assert_eq!(outcome.stderr.matches("not supported").count(), 1, "{outcome:#?}");
        }

        let periodic = batch("nightly", "true").set(|j| j["Periodic"] = json!({ "Spec": "0 3 1 1 *" }));
        world.floe(&["job", "run", &write_job(world, &periodic)]).ok();
        assert_text(&world.floe(&["job", "stop", "nightly"]).ok(), &["\"nightly\" is stopped"], &["evaluation"]);
        assert_text(&world.floe(&["job", "stop", "-purge", "nightly"]).ok(), &["\"nightly\" is purged"], &["evaluation"]);

        let node = agent.api().wait("the node is registered", "/v1/nodes", |nodes| nodes.get(0).cloned());
        assert_eq!(node["Address"], "192.0.2.1");
        let status = world.floe(&["node", "status", &id(&node)]).ok();
        assert!(status.lines().any(|line| line.starts_with("Address") && line.ends_with("= 192.0.2.1")), "{status}");
    });
}

#[test]
fn plan_hides_defaults_and_counts_the_whole_update() {
    world(|world| {
        let agent = world.start_agent("n1");
        let file = write(world, "shop.hcl", NEW_JOB);
        let plan = world.floe(&["job", "plan", &file]).stdout;
        let durations = ["HealthyDeadline: \"4m\"", "Interval: \"1h\"", "Interval: \"1m30s\"", "Timeout: \"1.5s\""];
        assert_text(
            &plan,
            &durations,
            &["KillTimeout", "LogConfig", "Priority", "Splay", "EphemeralDisk", "Header", "Method", "\"false\"", "\"0\""],
        );
        // The task's two attempts are the default of a service, but they override the group's.
        assert_text(&plan, &["Type: \"http\"", "Attempts: \"7\"", "Attempts: \"2\"", "Env[Timeout]: \"5000000000\""], &[]);
        assert!(plan.lines().count() < 60 && plan.matches("HealthyDeadline").count() == 1, "{plan}");
        let verbose = world.floe(&["job", "plan", "-verbose", &file]).stdout;
        assert_text(&verbose, &["KillTimeout: \"5s\"", "LogConfig", "ProgressDeadline: \"10m\""], &[]);
        assert_eq!(verbose.matches("000000\"").count(), 1, "a duration is in nanoseconds:\n{verbose}");
        assert_text(&world.floe(&["job", "plan", "-json-output", &file]).stdout, &["\"240000000000\"", "KillTimeout"], &["Rollouts"]);
        assert_text(&world.floe(&["job", "plan", &write_job(world, &batch("b", "true"))]).stdout, &["Type: \"batch\""], &[]);

        let job = service("s", "exec sleep 10000").copies(3);
        agent.api().run(&job);
        let changed = job.script("exec sleep 20000");
        let file = write_job(world, &changed);
        let counts = ["\"g\" (3 create/destroy update)", "\"g\": 3 create/destroy update (1 at a time)"];
        assert_text(&world.floe(&["job", "plan", &file]).stdout, &counts, &["ignore"]);
        let response: Value = serde_json::from_str(&world.floe(&["job", "plan", "-json-output", &file]).stdout).unwrap();
        assert_eq!(response["Diff"]["TaskGroups"][0]["Updates"], json!({ "create/destroy update": 1, "ignore": 2 }));
        assert_eq!(response["Annotations"]["Rollouts"], json!({ "g": { "Replace": 3, "Deferred": 2, "MaxParallel": 1 } }));
        let file = write_job(world, &changed.set(|j| j["Update"]["Canary"] = json!(1)));
        let counts = ["3 create/destroy update (1 at a time, after promotion), 1 canary"];
        assert_text(&world.floe(&["job", "plan", &file]).stdout, &counts, &["ignore"]);
    });
}

#[test]
fn plain_http_registry_is_explained_and_the_allocation_stays_pending() {
    world(|world| {
        let _registry = RealRegistry::start(world);
        // Registries on loopback use plain HTTP unless configured otherwise.
        let host = format!("127.0.0.1:{REGISTRY_PORT}");
        let agent = world.agent("n1").set(|c| c["client"]["images"] = json!({ "registry": { &host: { "insecure": false } } })).start();
        let job = images::job("plain", &format!("{host}/app:v1")).restarts(3, 60_000);
        agent.api().submit(&job);
        let alloc = agent.api().wait("the pull has failed", &job.path("/allocations"), |all| {
            all.as_array()?.iter().find(|alloc| alloc["TaskStates"]["t"]["Restarts"] == 1).cloned()
        });
        let advice = format!("registry \"{host}\" {{ insecure = true }}");
        assert_text(text(&event(&alloc, "t", "Driver Failure")["DisplayMessage"]), &[&advice], &["InvalidContentType"]);
        assert_eq!(alloc["ClientStatus"], "pending");
        let ca = write(world, "ca.pem", &world.floe(&["operator", "ca", "cert"]).ok());
        world.floe(&["-address", &format!("https://{host}"), "-ca-cert", &ca, "job", "status"]).fails(1, &["write http://"]);
    });
}

#[test]
fn hint_for_a_new_image_with_the_old_tag_works() {
    world(|world| {
        let (registry, agent) = (Registry::start(), world.start_agent("n1"));
        let (old, new) = (image(world, "old"), image(world, "new"));
        for (name, tag) in [("moving", "latest"), ("fixed", "v1")] {
            registry.push(name, tag, &old);
            let job = images::job(name, &registry.name(&format!("{name}:{tag}")));
            let run = |job: &Job| world.floe(&["job", "run", &write_job(world, job)]).ok();
            assert_text(&run(&job), &[], &["not pulled again"]);
            registry.push(name, tag, &new);
            if tag == "latest" {
                assert_text(&run(&job), &["was not pulled again", "`floe job restart moving`"], &[]);
                world.floe(&["job", "restart", name]).ok();
            } else {
                assert_text(&run(&job), &["was not pulled again", "set force_pull = true"], &[]);
                assert_text(&run(&job.clone().task(|t| t["Config"]["force_pull"] = json!(true))), &[], &["not pulled again"]);
            }
            let current = agent.api().allocs(&job).into_iter().find(|alloc| alloc["DesiredStatus"] == "run").unwrap();
            agent.api().wait_output(&id(&current), "t", "hello from new");
        }
    });
}
