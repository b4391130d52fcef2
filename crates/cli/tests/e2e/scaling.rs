//! Task group scaling, both manual and by policy.

use crate::{
    api::{id, text},
    files::{cluster, floe},
    http::Request,
    job::{Job, service},
    stub_server::StubServer,
    world::{eventually, world},
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const SLEEP_SCRIPT: &str = "exec sleep 1000";

fn with_scaling(job: Job, bounds: (u64, u64), policy: Value) -> Job {
    job.group(|g| g["Scaling"] = json!({ "Min": bounds.0, "Max": bounds.1, "Enabled": true, "Policy": policy }))
}

#[test]
fn manually_scaled_count_survives_resubmission() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let job = with_scaling(service("web", SLEEP_SCRIPT), (1, 3), json!({}));
        let first = api.run_one(&job);
        api.wait("the deployment succeeds", "/v1/job/web/deployment", |d| (d["Status"] == "successful").then_some(()));
        let output = floe(world, &agent, &["job", "scale", "web", "3"]).ok();
        assert!(output.contains("group \"g\" of job \"web\" scaled to 3"), "{output}");
        let running = || {
            api.allocs(&job).iter().filter(|a| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run").map(id).collect::<Vec<_>>()
        };
        assert!(running().len() == 3 && running().contains(&first), "{:?}", running());
        assert_eq!(api.get("/v1/job/web")["Version"], 0, "scaling does not create a job version");

        // The job file still has a count of 1.
        let file = world.file("web.json", job.json().to_string());
        let file = file.to_str().unwrap();
        floe(world, &agent, &["job", "plan", file]).ok();
        let response = api.put("/v1/jobs", &json!({ "Job": job.json() }));
        assert!(text(&response["Warnings"]).contains("group \"g\" keeps its scaled count 3"), "{response:#}");
        assert_eq!(running().len(), 3);

        floe(world, &agent, &["job", "scale", "web", "g", "4"]).fails(1, &["greater than scaling policy maximum: 4 > 3"]);
        floe(world, &agent, &["job", "scale", "web", "0"]).fails(1, &["less than scaling policy minimum: 0 < 1"]);
        floe(world, &agent, &["job", "scale", "web", "front", "1"]).fails(1, &["\"front\" does not exist"]);
        floe(world, &agent, &["job", "scale", "web", "many"]).fails(1, &["COUNT \"many\""]);
        floe(world, &agent, &["job", "scale", "-check-index", "1", "web", "2"]).fails(1, &["Enforcing job modify index 1"]);
        floe(world, &agent, &["job", "scale", "-detach", "web", "1"]).ok();
        eventually("two allocations are stopped", || (running().len() == 1).then_some(()));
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
        let info = floe(world, &agent, &["scaling", "policy", "info", &policy[..8]]).ok();
        assert!(info.contains(&policy) && info.contains("Max"), "{info}");
        api.stop(&job);
        floe(world, &agent, &["job", "scale", "web", "2"]).fails(1, &["is stopped"]);
    });
}

/// A Prometheus stub that responds to every query with one value, or with an error.
#[derive(Clone, Default)]
struct Prometheus {
    value: Arc<Mutex<Option<f64>>>,
    queries: Arc<Mutex<Vec<String>>>,
}

impl Prometheus {
    fn start(&self) -> StubServer {
        let state = self.clone();
        StubServer::start(move |path, _| {
            state.queries.lock().unwrap().push(path.to_owned());
            let body = match *state.value.lock().unwrap() {
                Some(value) => {
                    json!({ "status": "success", "data": { "resultType": "vector", "result": [{ "value": [1, value.to_string()] }] } })
                }
                None => json!({ "status": "error", "error": "queries are \u{7}too heavy" }),
            };
            (200, body.to_string())
        })
    }

    fn set_value(&self, value: Option<f64>) {
        *self.value.lock().unwrap() = value;
    }
}

#[test]
fn policies_scale_on_prometheus_metrics() {
    world(|world| {
        let prometheus = Prometheus::default();
        prometheus.set_value(Some(1.0));
        let stub = prometheus.start();
        let agent = world.agent("n1").set(|c| c["autoscaler"] = json!({ "prometheus": { "address": stub.url() } })).start();
        let api = agent.api();
        let check = json!({ "source": "prometheus", "query": "sum(queue{a=\"b\"})", "query_window": "1s", "strategy": { "target-value": { "target": 10 } } });
        let policy = json!({ "cooldown": "0s", "evaluation_interval": "1s", "check": { "queue": check } });
        let job = with_scaling(service("worker", SLEEP_SCRIPT), (1, 3), policy);
        api.run_one(&job);
        let wait_count = |count: u64| {
            eventually("the count follows the metric", || {
                (api.get("/v1/job/worker/scale")["TaskGroups"]["g"]["Running"] == count).then_some(())
            });
        };
        prometheus.set_value(Some(25.0));
        wait_count(3);
        assert!(prometheus.queries.lock().unwrap()[0].contains("/api/v1/query?query=sum%28queue%7Ba%3D%22b%22%7D%29"));
        prometheus.set_value(Some(5.0));
        wait_count(1);
        prometheus.set_value(None);
        let status = api.wait("the query error is reported", "/v1/job/worker/scale", |status| {
            let newest = &status["TaskGroups"]["g"]["Events"][0];
            (newest["Error"] == true).then(|| newest.clone())
        });
        assert!(text(&status["Message"]).contains("check \"queue\": Prometheus at http://127.0.0.1:"), "{status:#}");
        assert!(text(&status["Message"]).ends_with("queries are too heavy") && status["Count"].is_null(), "{status:#}");
        world.expect_errors(&["failed to apply a group's scaling policy"]);
    });
}

#[test]
fn policies_scale_on_allocation_usage_across_nodes() {
    world(|world| {
        let (server, _clients) = cluster(world);
        let api = server.api();
        let example = format!("{}/../../examples/scaling.hcl", env!("CARGO_MANIFEST_DIR"));
        floe(world, &server, &["job", "run", "-detach", &example]).ok();
        let status = api
            .wait("the group is scaled out", "/v1/job/worker/scale", |s| (s["TaskGroups"]["workers"]["Running"] == 4).then(|| s.clone()));
        let event = &status["TaskGroups"]["workers"]["Events"][0];
        assert!(text(&event["Message"]).starts_with("check \"cpu\" measured ") && event["Count"] == 4, "{event:#}");
        // An unsupported metric source is stored for an external autoscaler, with a warning.
        let unsupported = with_scaling(
            service("strange", SLEEP_SCRIPT),
            (1, 2),
            json!({ "check": { "a": { "source": "datadog", "query": "x", "strategy": { "pass-through": {} } } } }),
        );
        let response = api.send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": unsupported.json() }).to_string()));
        assert!(response.status() == 200 && response.text().contains("only an external autoscaler"), "{}", response.text());
    });
}
