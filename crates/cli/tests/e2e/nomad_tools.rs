//! Requests of Nomad's tools and scripts, with the results that Nomad 2.0 gives.

use crate::{
    api::{Api, event, events, id, text},
    files::floe,
    http::{Request, TOKEN_HEADER},
    job::{batch, seconds, service},
    saved_files::write_file,
    world::{HOST, eventually, world},
};
use serde_json::{Value, json};
use std::net::TcpListener;

const SLEEP_SCRIPT: &str = "exec sleep 1000";

/// Sends a request as Nomad's Go client does, and asserts that it succeeds.
fn go(api: Api, method: &str, path: &str, body: &Value) -> Value {
    let request = Request::new(method, path).header("User-Agent", "Go-http-client/1.1");
    let response = api.send(if body.is_null() { request } else { request.body(body.to_string()) });
    assert_eq!(response.status(), 200, "{method} {path}: {}", response.text());
    response.json()
}

fn filtered(path: &str, filter: &str) -> String {
    let filter: String = filter.bytes().map(|byte| format!("%{byte:02X}")).collect();
    format!("{path}{}filter={filter}", if path.contains('?') { '&' } else { '?' })
}

fn refusal(api: Api, path: &str, body: &Value) -> String {
    let response = api.send(Request::new("PUT", path).body(body.to_string()));
    assert_eq!(response.status(), 400, "{path}: {}", response.text());
    response.text()
}

const PACK: &str = r#"job "app" {
  group "g" {
    update { min_healthy_time = "100ms" }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
    }
  }
}"#;

#[test]
fn nomad_pack_plans_runs_lists_and_destroys_a_job() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let get = |path: &str| go(api, "GET", path, &Value::Null);
        let parse = |canonical: bool| go(api, "PUT", "/v1/jobs/parse", &json!({ "JobHCL": PACK, "Canonicalize": canonical }));
        assert_eq!(parse(false)["Namespace"], Value::Null, "the pack leaves the namespace to the caller");
        let mut job = parse(true);
        job["Meta"] = json!({ "pack.name": "app", "pack.deployment_name": "app@latest" });
        assert!(api.send(Request::get("/v1/job/app")).text().contains("not found"));

        let request = json!({ "Job": job, "Diff": true, "PolicyOverride": false });
        let outcome = |plan: &Value| json!([plan["FailedTGAllocs"], plan["Annotations"]["PreemptedAllocs"], plan["CreatedEvals"]]);
        assert_eq!(outcome(&go(api, "PUT", "/v1/job/app/plan", &request)), json!([null, null, null]));
        let curl = api.send(Request::new("PUT", "/v1/job/app/plan").header("User-Agent", "curl/8").body(request.to_string()));
        assert_eq!(outcome(&curl.json()), json!([null, null, []]));
        assert_eq!(outcome(&api.put("/v1/job/app/plan", &request)), json!([{}, [], []]), "released clients refuse null");

        let typed = api.send(Request::new("PUT", "/v1/job/app/plan").header("User-Agent", "floe-api").body(request.to_string()));
        assert_eq!(outcome(&typed.json()), json!([{}, [], []]));

        let source = json!({ "Source": PACK, "Format": "hcl2" });
        let eval = go(api, "PUT", "/v1/jobs", &json!({ "Job": job, "Submission": source }));
        let eval = format!("/v1/evaluation/{}", text(&eval["EvalID"]));
        let deployed = |name: &str| get(&filtered("/v1/jobs?namespace=*", &format!("Meta[\"pack.deployment_name\"] == \"{name}\"")));
        assert_eq!((id(&deployed("app@latest")[0]), deployed("other")), ("app".to_owned(), json!([])));
        api.wait("the deployment succeeds", "/v1/job/app/deployment", |d| (d["Status"] == "successful").then_some(()));
        assert_eq!((&get(&eval)["FailedTGAllocs"], &get(&eval)["Status"]), (&Value::Null, &json!("complete")));
        assert_eq!(floe(world, &agent, &["operator", "api", &eval]).json()["FailedTGAllocs"], Value::Null);
        assert_eq!(get(&format!("{eval}/allocations"))[0]["ClientStatus"], "running");
        let deployment = get(&format!("/v1/deployment/{}", text(&get(&eval)["DeploymentID"])));
        assert_eq!(deployment["TaskGroups"]["g"]["HealthyAllocs"], 1);

        assert_eq!(get(&format!("/v1/job/{}", id(&get("/v1/jobs")[0])))["Meta"]["pack.name"], "app");
        let stored = get("/v1/job/app");
        assert_eq!(json!([stored["Constraints"], stored["TaskGroups"][0]["Meta"]]), json!([null, null]));
        go(api, "DELETE", "/v1/job/app?purge=", &Value::Null);
        assert_eq!(get("/v1/job/app")["Stop"], true, "an empty parameter counts as missing");
        go(api, "DELETE", "/v1/job/app?purge=true&global=true&eval_priority=0&no_shutdown_delay=false", &Value::Null);
        assert_eq!(get("/v1/jobs"), json!([]));
        api.wait("the task stops", "/v1/allocations", |all| (all[0]["ClientStatus"] == "complete").then_some(()));

        go(api, "PUT", "/v1/namespace/team", &json!({ "Name": "team" }));
        job["Stop"] = json!(true);
        go(api, "PUT", "/v1/jobs?namespace=team", &json!({ "Job": job }));
        assert_eq!((&get("/v1/job/app?namespace=team")["Namespace"], get("/v1/jobs")), (&json!("team"), json!([])));
        api.put("/v1/jobs?namespace=team", &json!({ "Job": job }));
        floe(world, &agent, &["job", "run", "-detach", "-namespace", "team", &write_file(world, "app.json", job.to_string())]).ok();
        assert_eq!(get("/v1/jobs"), json!([]), "the request's namespace applies for other callers too");
    });
}

#[test]
fn filters_see_what_the_caller_may_read_of_the_whole_object() {
    world(|world| {
        let agent = world.agent("n1").set(|c| (c["client"]["meta"], c["addresses"]) = (json!({ "rack": "r1" }), json!({ "http": HOST })));
        let agent = agent.start();
        let api = agent.api();
        api.run_one(&service("web", SLEEP_SCRIPT).set(|j| j["Meta"] = json!({ "team": "a" })));
        api.put("/v1/jobs", &json!({ "Job": batch("yearly", "true").set(|j| j["Periodic"] = json!({ "Specs": ["@yearly"] })).json() }));
        let count = |path: &str, filter: &str| api.get(&filtered(path, filter)).as_array().unwrap().len();
        for (path, filter) in [
            ("/v1/nodes", "Meta.rack == r1"),
            ("/v1/nodes?os=true", "Attributes[\"kernel.name\"] == linux"),
            ("/v1/node/pool/default/nodes", "NodeResources.Memory is not empty"),
            ("/v1/jobs", "Meta.team == a"),
            ("/v1/jobs", "Periodic == true"),
            ("/v1/jobs", "\"@yearly\" in Periodic.Specs"),
            ("/v1/jobs/statuses", "Meta.team == a"),
            ("/v1/node/pool/default/jobs", "Meta.team == a"),
            ("/v1/allocations", "Job.Meta.team == a"),
            ("/v1/allocations?task_states=false", "TaskStates.t.State == running"),
            ("/v1/job/web/allocations", "Metrics.NodesEvaluated == 1"),
        ] {
            assert_eq!(count(path, filter), 1, "{path}: {filter}");
        }
        assert_eq!(count("/v1/allocations", "Job.Meta.team == b"), 0);
        assert_eq!(api.get(&filtered("/v1/nodes", "Meta.rack == r1"))[0].get("Meta"), None, "the row stays short");

        // This policy is HCL1.
        let rules = "namespace \"default\" { capabilities = [\"list-jobs\"] variables { path \"a\" { capabilities = [\"list\"] } } }";
        api.put("/v1/acl/policy/list", &json!({ "Name": "list", "Rules": rules }));
        let token = api.put("/v1/acl/token", &json!({ "Type": "client", "Policies": ["list"] }));
        let listing = |filter: &str| api.send(Request::get(&filtered("/v1/jobs", filter)).header(TOKEN_HEADER, text(&token["SecretID"])));
        let by_group = "any TaskGroups as g { g.Name == g }";
        assert_eq!((count("/v1/jobs", by_group), listing(by_group).status()), (2, 400));
        assert_eq!(id(&listing("Meta.team == a").json()[0]), "web");
        let role = json!({ "Name": "r", "Policies": [{ "Name": "absent" }] });
        assert!(refusal(api, "/v1/acl/role", &role).contains("cannot find policy absent"));
        let repeated = json!({ "Name": "twice", "Rules": "node { policy = \"deny\" policy = \"write\" }" });
        refusal(api, "/v1/acl/policy/twice", &repeated);

        let stub = api.get("/v1/nodes")[0].clone();
        let node = api.get(&format!("/v1/node/{}", id(&stub)));
        assert_eq!(json!([stub["Address"], node["HTTPAddr"], node["TLSEnabled"]]), json!([HOST, format!("{HOST}:4646"), true]));
    });
}

mod slow {
    use super::*;

    #[test]
    fn allocations_report_files_checks_and_failures_as_in_nomad() {
        world(|world| {
            let (agent, listener) = (world.start_agent("n1"), TcpListener::bind((HOST, 0)).unwrap());
            let api = agent.api();
            let checks = json!([{ "Name": "c", "Type": "tcp", "Interval": seconds(60), "Timeout": seconds(30) }]);
            let services = json!([{ "Name": "s", "PortLabel": listener.local_addr().unwrap().port().to_string(), "Checks": checks }]);
            let alloc = api.run_one(&service("say", "echo hello; exec sleep 1000").group(|g| g["Services"] = services));
            api.wait_output(&alloc, "t", "hello");
            for (query, expected) in [("&offset=0&limit=0", "hello\n"), ("&offset=1", "ello\n"), ("&offset=0&limit=2", "he")] {
                let path = format!("/v1/client/fs/readat/{alloc}?path=alloc/logs/t.stdout.0{query}");
                assert_eq!(api.send(Request::get(&path)).text(), expected, "{query}");
            }
            let check = eventually("the check passes", || {
                api.get(&format!("/v1/allocation/{alloc}/checks")).as_object()?.values().find(|c| c["Status"] == "success").cloned()
            });
            assert_eq!(check["Output"], "nomad: tcp ok");

            let typo = batch("typo", "").task(|t| t["Config"] = json!({ "command": "no-such-program" }));
            api.submit(&typo);
            let failed =
                api.wait("the task fails", &typo.path("/allocations"), |all| all.get(0).filter(|a| a["ClientStatus"] == "failed").cloned());
            assert!(events(&failed, "t").ends_with(&["Driver Failure".to_owned(), "Not Restarting".to_owned()]), "{failed:#}");
            assert_eq!(event(&failed, "t", "Not Restarting")["FailsTask"], true);
            assert!(text(&failed["ClientDescription"]).contains("no-such-program"), "{failed:#}");
            let restart = format!("/v1/client/allocation/{}/restart", id(&failed));
            assert!(refusal(api, &restart, &json!({})).contains("restart of an alloc that should not run"));
        });
    }

    #[test]
    fn system_job_scales_to_zero_and_its_namespace_is_deleted_while_it_stops() {
        world(|world| {
            let agent = world.start_agent("n1");
            let api = agent.api();
            api.put("/v1/namespace/brief", &json!({ "Name": "brief" }));
            let job = service("all", SLEEP_SCRIPT).kind("system").set(|j| j["Namespace"] = json!("brief"));
            let job = job.task(|t| t["ShutdownDelay"] = json!(seconds(2)));
            let job = job.group(|g| g["Scaling"] = json!({ "Min": 0, "Max": 1, "Policy": { "cooldown": "1m" } }));
            assert!(text(&api.put("/v1/jobs", &json!({ "Job": job.json() }))["Warnings"]).contains("only an external autoscaler"));
            let wait_running = |count: usize| {
                api.wait(&format!("{count} allocations run"), "/v1/allocations?namespace=*", |all| {
                    (all.as_array()?.iter().filter(|a| a["ClientStatus"] == "running").count() == count).then_some(())
                });
            };
            let (path, count) = ("/v1/job/all/scale?namespace=brief", |count: u64| json!({ "Count": count, "Target": { "Group": "g" } }));
            wait_running(1);
            assert!(refusal(api, path, &count(2)).contains("jobs of type \"system\" can only be scaled between 0 and 1"));
            for wanted in [0, 1] {
                api.wait("no deployment runs", "/v1/job/all/deployment?namespace=brief", |d| (d["Status"] != "running").then_some(()));
                api.put(path, &count(wanted));
                wait_running(usize::try_from(wanted).unwrap());
            }
            assert_eq!(api.send(Request::new("DELETE", "/v1/namespace/brief")).status(), 400);
            api.delete("/v1/job/all?namespace=brief&purge=true");
            api.delete("/v1/namespace/brief");
            wait_running(0);
        });
    }
}
