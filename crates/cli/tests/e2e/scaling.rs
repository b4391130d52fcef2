//! Task group scaling, both manual and by policy.

use crate::{
    api::{id, text},
    files::{cluster, floe},
    http::Request,
    job::{Job, service},
    outsider::Outsider,
    world::{eventually, world},
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const SLEEPS: &str = "exec sleep 1000";

fn scaled(job: Job, bounds: (u64, u64), policy: Value) -> Job {
    job.group(|g| g["Scaling"] = json!({ "Min": bounds.0, "Max": bounds.1, "Enabled": true, "Policy": policy }))
}

#[test]
fn a_count_is_changed_by_hand_and_stays_when_the_job_is_run_again() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let job = scaled(service("web", SLEEPS), (1, 3), json!({}));
        let first = api.run_one(&job);
        api.wait("its deployment is over", "/v1/job/web/deployment", |d| (d["Status"] == "successful").then_some(()));
        let said = floe(world, &agent, &["job", "scale", "web", "3"]).ok();
        assert!(said.contains("group \"g\" of job \"web\" scaled to 3"), "{said}");
        let running = || {
            api.allocs(&job).iter().filter(|a| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run").map(id).collect::<Vec<_>>()
        };
        assert!(running().len() == 3 && running().contains(&first), "{:?}", running());
        assert_eq!(api.get("/v1/job/web")["Version"], 0, "a count that is scaled makes no new version");

        // The job file still has a count of 1.
        let file = world.file("web.json", job.json().to_string());
        let file = file.to_str().unwrap();
        floe(world, &agent, &["job", "plan", file]).ok();
        let answer = api.put("/v1/jobs", &json!({ "Job": job.json() }));
        assert!(text(&answer["Warnings"]).contains("group \"g\" keeps its scaled count 3"), "{answer:#}");
        assert_eq!(running().len(), 3);

        floe(world, &agent, &["job", "scale", "web", "g", "4"]).fails(1, &["greater than scaling policy maximum: 4 > 3"]);
        floe(world, &agent, &["job", "scale", "web", "0"]).fails(1, &["less than scaling policy minimum: 0 < 1"]);
        floe(world, &agent, &["job", "scale", "web", "front", "1"]).fails(1, &["\"front\" does not exist"]);
        floe(world, &agent, &["job", "scale", "web", "many"]).fails(1, &["COUNT \"many\""]);
        floe(world, &agent, &["job", "scale", "-check-index", "1", "web", "2"]).fails(1, &["Enforcing job modify index 1"]);
        floe(world, &agent, &["job", "scale", "-detach", "web", "1"]).ok();
        eventually("two are stopped", || (running().len() == 1).then_some(()));
        let events = floe(world, &agent, &["job", "scaling-events", "web"]).ok();
        assert!(events.contains("PrevCount") && events.contains("scaled from the command line"), "{events}");
        let status = api.get("/v1/job/web/scale");
        assert_eq!(
            (&status["TaskGroups"]["g"]["Desired"], &status["TaskGroups"]["g"]["Events"][0]["PreviousCount"]),
            (&json!(1), &json!(3))
        );

        let listed = floe(world, &agent, &["scaling", "policy", "list"]).ok();
        assert!(listed.contains("Group:g,Job:web,Namespace:default"), "{listed}");
        let policy = id(&api.get("/v1/scaling/policies")[0]);
        let shown = floe(world, &agent, &["scaling", "policy", "info", &policy[..8]]).ok();
        assert!(shown.contains(&policy) && shown.contains("Max"), "{shown}");
        api.stop(&job);
        floe(world, &agent, &["job", "scale", "web", "2"]).fails(1, &["is stopped"]);
    });
}

/// A Prometheus stub that responds to every query with one value, or with an error.
#[derive(Clone, Default)]
struct Prometheus {
    value: Arc<Mutex<Option<f64>>>,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Prometheus {
    fn start(&self) -> Outsider {
        let own = self.clone();
        Outsider::start(move |path, _| {
            own.asked.lock().unwrap().push(path.to_owned());
            let said = match *own.value.lock().unwrap() {
                Some(value) => {
                    json!({ "status": "success", "data": { "resultType": "vector", "result": [{ "value": [1, value.to_string()] }] } })
                }
                None => json!({ "status": "error", "error": "queries are \u{7}too heavy" }),
            };
            (200, said.to_string())
        })
    }

    fn says(&self, value: Option<f64>) {
        *self.value.lock().unwrap() = value;
    }
}

#[test]
fn policies_change_counts_by_what_prometheus_says() {
    world(|world| {
        let prometheus = Prometheus::default();
        prometheus.says(Some(1.0));
        let outsider = prometheus.start();
        let agent = world.agent("n1").set(|c| c["autoscaler"] = json!({ "prometheus": { "address": outsider.url() } })).start();
        let api = agent.api();
        let check = json!({ "source": "prometheus", "query": "sum(queue{a=\"b\"})", "query_window": "1s", "strategy": { "target-value": { "target": 10 } } });
        let policy = json!({ "cooldown": "0s", "evaluation_interval": "1s", "check": { "queue": check } });
        let job = scaled(service("worker", SLEEPS), (1, 3), policy);
        api.run_one(&job);
        let desired = |count: u64| {
            eventually("the count follows", || (api.get("/v1/job/worker/scale")["TaskGroups"]["g"]["Running"] == count).then_some(()));
        };
        prometheus.says(Some(25.0));
        desired(3);
        assert!(prometheus.asked.lock().unwrap()[0].contains("/api/v1/query?query=sum%28queue%7Ba%3D%22b%22%7D%29"));
        prometheus.says(Some(5.0));
        desired(1);
        prometheus.says(None);
        let status = api.wait("trouble is told", "/v1/job/worker/scale", |status| {
            let newest = &status["TaskGroups"]["g"]["Events"][0];
            (newest["Error"] == true).then(|| newest.clone())
        });
        assert!(text(&status["Message"]).contains("check \"queue\": Prometheus at http://127.0.0.1:"), "{status:#}");
        assert!(text(&status["Message"]).ends_with("queries are too heavy") && status["Count"].is_null(), "{status:#}");
        world.expect_errors(&["failed to apply a group's scaling policy"]);
    });
}

#[test]
fn policies_change_counts_by_what_allocations_use_on_any_node() {
    world(|world| {
        let (server, _clients) = cluster(world);
        let api = server.api();
        let example = format!("{}/../../examples/scaling.hcl", env!("CARGO_MANIFEST_DIR"));
        floe(world, &server, &["job", "run", "-detach", &example]).ok();
        let status = api.wait("it is scaled", "/v1/job/worker/scale", |s| (s["TaskGroups"]["workers"]["Running"] == 4).then(|| s.clone()));
        let event = &status["TaskGroups"]["workers"]["Events"][0];
        assert!(text(&event["Message"]).starts_with("check \"cpu\" measured ") && event["Count"] == 4, "{event:#}");
        // An unsupported metric source is rejected at submission.
        let strange = scaled(
            service("strange", SLEEPS),
            (1, 2),
            json!({ "check": { "a": { "source": "datadog", "query": "x", "strategy": { "pass-through": {} } } } }),
        );
        let answer = api.send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": strange.json() }).to_string()));
        assert!(answer.status() == 400 && answer.text().contains("not supported yet: source \"datadog\""), "{}", answer.text());
    });
}
