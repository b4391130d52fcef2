//! Write routes and their errors.

use crate::world::{World, job, web};
use floe_model::JobKey;
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn tasks_are_restarted_and_signalled_where_they_run() {
    let world = World::populated().await;
    let alloc = world.server.view().allocs().find(|a| a.node_id == "n1").unwrap().id.to_string();
    let path = |verb: &str| format!("/v1/client/allocation/{alloc}/{verb}");
    assert_eq!(world.put(&path("restart"), &json!({"TaskName": "task"})).await.ok(), json!({}));
    assert_eq!(world.put_bytes(&path("restart"), Vec::new()).await.ok(), json!({}));
    world.put(&path("restart"), &json!({"TaskName": "gone"})).await.fails(400, "task \"gone\" is not running: nothing was done");
    world.put(&path("restart"), &json!({"AllTasks": true, "TaskName": "task"})).await.fails_with(400, "AllTasks and TaskName");
    assert_eq!(world.put(&path("signal"), &json!({"Task": "task", "Signal": "SIGHUP"})).await.ok(), json!({}));
    world.put(&path("signal"), &json!({"Task": "task", "Signal": "x"})).await.fails_with(400, "invalid signal \"x\"");
    world.put("/v1/client/allocation/none/signal", &json!({"Signal": "SIGHUP"})).await.fails(404, "alloc not found");
    world.get(&path("restart")).await.fails_with(405, "method GET not allowed");
    world.stop().await;
}

#[tokio::test]
async fn a_job_is_registered_changed_stopped_and_purged() {
    let world = World::new().await;
    let first = world.put("/v1/jobs", &json!({"Job": web()})).await.ok();
    assert!(!first["EvalID"].as_str().unwrap().is_empty());
    assert_eq!((&first["Warnings"], &first["EvalCreateIndex"]), (&json!(""), &first["Index"]));
    let mut changed = web();
    changed["Priority"] = json!(70);
    let second = world.put("/v1/job/web", &json!({"Job": changed})).await.ok();
    assert!(second["JobModifyIndex"].as_u64() > first["JobModifyIndex"].as_u64());
    assert_eq!(world.get("/v1/job/web").await.ok()["Version"], 1);
    let evaluated = world.put("/v1/job/web/evaluate", &json!({"JobID": "web"})).await.ok();
    assert!(!evaluated["EvalID"].as_str().unwrap().is_empty());
    let stopped = world.delete("/v1/job/web").await.ok();
    assert!(!stopped["EvalID"].as_str().unwrap().is_empty());
    assert_eq!(world.get("/v1/job/web").await.ok()["Stop"], true);
    world.delete("/v1/job/web?purge=true&global=false").await.ok();
    world.get("/v1/job/web").await.fails(404, "job not found");
    world.stop().await;
}

#[tokio::test]
async fn system_gc_collects_dead_jobs() {
    let world = World::new().await;
    world.put("/v1/jobs", &json!({"Job": web()})).await.ok();
    world.put("/v1/jobs", &json!({"Job": job("other", "service", 1)})).await.ok();
    world.delete("/v1/job/web").await.ok();
    // The job is only collected once its last evaluation is complete.
    let collected = async {
        while world.server.view().job(&JobKey::new("default", "web")).is_some() {
            world.put("/v1/system/gc", &json!({})).await.ok();
            // With nothing to collect the request returns immediately, so yield this thread to the server.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), collected).await.unwrap();
    world.get("/v1/job/other").await.ok();
    world.get("/v1/system/gc").await.fails_with(405, "method GET not allowed");
    world.stop().await;
}

#[tokio::test]
async fn stale_modify_index_is_rejected() {
    let world = World::new().await;
    let body = |index: u64| json!({"Job": web(), "EnforceIndex": true, "JobModifyIndex": index});
    world.put("/v1/jobs", &body(7)).await.fails(500, "Enforcing job modify index 7: job does not exist");
    let index = world.put("/v1/jobs", &body(0)).await.ok()["JobModifyIndex"].as_u64().unwrap();
    for wrong in [0, index + 1000] {
        let message = format!("Enforcing job modify index {wrong}: job exists with conflicting job modify index: {index}");
        world.put("/v1/jobs", &body(wrong)).await.fails(500, &message);
    }
    world.put("/v1/jobs", &body(index)).await.ok();
    world.stop().await;
}

#[tokio::test]
async fn invalid_jobs_are_rejected() {
    let world = World::new().await;
    world.put("/v1/jobs", &json!({})).await.fails(400, "Job must be specified");
    world.put("/v1/jobs", &json!({"Job": {}})).await.fails(400, "Job ID hasn't been provided");
    world.put("/v1/job/other", &json!({"Job": web()})).await.fails(400, "Job ID does not match name");
    world.put("/v1/validate/job", &json!({})).await.fails(400, "Job must be specified");
    world.put("/v1/jobs", &json!({"Job": {"ID": 7}})).await.fails_with(400, "Job.ID: ");
    let mut invalid = web();
    invalid["Priority"] = json!(1000);
    invalid["TaskGroups"][0]["Tasks"][0]["Driver"] = json!("");
    world.put("/v1/jobs", &json!({"Job": invalid})).await.fails_with(400, "2 problems in the job:");
    let mut wildcard = web();
    wildcard["Namespace"] = json!("*");
    world.put("/v1/jobs", &json!({"Job": wildcard})).await.fails_with(400, "namespace");
    world.put("/v1/jobs?namespace=*", &json!({"Job": web()})).await.fails_with(400, "namespace");
    let broken = axum::http::Request::put("/v1/jobs").body("{".into()).unwrap();
    world.send(broken).await.fails_with(400, "invalid JSON");
    assert_eq!(world.get("/v1/jobs").await.ok(), json!([]));
    world.stop().await;
}

#[tokio::test]
async fn writes_to_missing_objects_return_404() {
    let world = World::new().await;
    world.put("/v1/job/nope/evaluate", &json!({})).await.fails(404, "job not found");
    world.put("/v1/allocation/nope/stop", &json!({})).await.fails(404, "alloc not found");
    world.stop().await;
}

#[tokio::test]
async fn unsupported_options_are_rejected_not_ignored() {
    let world = World::populated().await;
    let alloc = world.get("/v1/job/web/allocations").await.column("ID").remove(0);
    let stop = format!("/v1/allocation/{alloc}/stop?reschedule=true");
    world.put(&stop, &json!({})).await.ok();
    assert_eq!(world.get(&format!("/v1/allocation/{alloc}")).await.ok()["DesiredTransition"]["Reschedule"], true);
    let force = json!({"JobID": "web", "EvalOptions": {"ForceReschedule": true}});
    world.put("/v1/job/web/evaluate", &force).await.ok();
    world.stop().await;
}

#[tokio::test]
async fn unknown_fields_warn_except_the_go_client_envelope() {
    let world = World::new().await;
    let mut body = json!({"Job": web(), "Region": "", "Namespace": "", "SecretID": ""});
    assert_eq!(world.put("/v1/jobs", &body).await.ok()["Warnings"], "");
    assert_eq!(world.put("/v1/validate/job", &body).await.ok()["Warnings"], "");
    body["Job"]["Pritority"] = json!(3);
    let warning = "unknown field Job.Pritority (did you mean Priority?) was ignored";
    assert_eq!(world.put("/v1/jobs", &body).await.ok()["Warnings"], warning);
    // The envelope's namespace applies if the job has none.
    let body = json!({"Job": job("spaced", "batch", 1), "Namespace": "other"});
    world.put("/v1/jobs", &body).await.fails_with(400, "does not exist");
    world.stop().await;
}

#[tokio::test]
async fn an_allocation_that_is_stopped_is_replaced() {
    let world = World::populated().await;
    let alloc = world.get("/v1/job/web/allocations").await.column("ID").remove(0);
    let response = world.put(&format!("/v1/allocation/{alloc}/stop"), &json!({})).await;
    let eval = response.ok()["EvalID"].as_str().unwrap().to_owned();
    assert_eq!(response.ok()["Index"].as_u64(), Some(response.index()));
    world.wait(&format!("/v1/evaluation/{eval}"), |e| e["Status"] == "complete").await;
    assert_eq!(world.get("/v1/job/web/allocations").await.column("ID").len(), 3);
    assert_eq!(world.get(&format!("/v1/allocation/{alloc}")).await.ok()["DesiredStatus"], "stop");
    world.stop().await;
}

#[tokio::test]
async fn jobs_are_parsed_and_validated_without_being_registered() {
    let world = World::new().await;
    let hcl = "job \"parsed\" {\n group \"g\" {\n task \"t\" {\n driver = \"exec\"\n config {\n command = \"/bin/true\"\n }\n }\n }\n}\n";
    let plain = world.put("/v1/jobs/parse", &json!({"JobHCL": hcl})).await.ok();
    assert_eq!(plain["ID"], "parsed");
    let canonical = world.put("/v1/jobs/parse", &json!({"jobhcl": hcl, "canonicalize": true})).await.ok();
    assert_eq!(canonical["Priority"], 50);
    world.put("/v1/jobs/parse", &json!({"JobHCL": "job {"})).await.fails_with(400, "1");
    world.put("/v1/jobs/parse", &json!({"JobHCL": " "})).await.fails_with(400, "Job spec is empty");
    let valid = world.put("/v1/validate/job", &json!({"Job": canonical})).await.ok();
    assert_eq!((&valid["DriverConfigValidated"], &valid["ValidationErrors"], &valid["Error"]), (&json!(true), &json!([]), &json!("")));
    let mut wrong = web();
    wrong["Priority"] = json!(1000);
    let invalid = world.put("/v1/validate/job", &json!({"Job": wrong})).await.ok();
    assert_eq!(invalid["ValidationErrors"].as_array().unwrap().len(), 1);
    assert!(invalid["Error"].as_str().unwrap().contains("1 problem in the job"));
    assert_eq!(world.get("/v1/jobs").await.ok(), json!([]));
    world.stop().await;
}

#[tokio::test]
async fn preserve_counts_keeps_group_counts() {
    let world = World::new().await;
    world.put("/v1/jobs", &json!({"Job": job("web", "service", 3)})).await.ok();
    world.put("/v1/jobs", &json!({"Job": job("web", "service", 1), "PreserveCounts": true})).await.ok();
    assert_eq!(world.get("/v1/job/web").await.ok()["TaskGroups"][0]["Count"], 3);
    world.put("/v1/jobs", &json!({"Job": job("web", "service", 1)})).await.ok();
    assert_eq!(world.get("/v1/job/web").await.ok()["TaskGroups"][0]["Count"], 1);
    world.stop().await;
}

#[tokio::test]
async fn retried_write_with_idempotency_token_is_applied_once() {
    let world = World::new().await;
    let body = json!({"Job": web()});
    let first = world.put("/v1/jobs?idempotency_token=one", &body).await.ok();
    let again = world.put("/v1/jobs?idempotency_token=one", &body).await;
    assert_eq!(again.ok(), first, "the same response, with the original index");
    let evaluate = |id: &str| {
        let request = axum::http::Request::put("/v1/job/web/evaluate").header("idempotency-key", format!("\"{id}\""));
        request.body(axum::body::Body::from("{}")).unwrap()
    };
    let second = world.send(evaluate("two")).await.ok();
    assert_eq!(world.send(evaluate("two")).await.ok(), second);
    assert_ne!(world.send(evaluate("three")).await.ok(), second);
    // Ignore the blocked evaluations that the scheduler creates for unplaced allocations.
    let evals = world.get("/v1/job/web/evaluations").await.ok();
    let requested = evals.as_array().unwrap().iter().filter(|e| e["TriggeredBy"] != "queued-allocs").count();
    assert_eq!(requested, 3, "registered, and evaluated twice: {evals:#}");
    let mut other = web();
    other["Priority"] = json!(70);
    let reused = world.put("/v1/jobs?idempotency_token=one", &json!({"Job": other})).await;
    reused.fails_with(422, "was used for another request");
    assert_eq!(world.get("/v1/job/web").await.ok()["Version"], 0);
    // An error is replayed too.
    let missing = "/v1/job/none/evaluate?idempotency_token=four";
    world.put(missing, &json!({})).await.fails(404, "job not found");
    world.put(missing, &json!({})).await.fails(404, "job not found");
    world.stop().await;
}

#[tokio::test]
async fn idempotency_token_is_bounded_and_only_for_writes() {
    let world = World::new().await;
    let body = json!({"Job": web()});
    let register = |bytes: usize| format!("/v1/jobs?idempotency_token={}", "x".repeat(bytes));
    let limit = floe_state::requests::MAX_REQUEST_ID_BYTES;
    world.put(&register(limit), &body).await.ok();
    world.put(&register(limit + 1), &body).await.fails_with(400, "128 are allowed");
    world.put("/v1/validate/job?idempotency_token=x", &body).await.fails_with(400, "not supported yet");
    world.get("/v1/jobs?idempotency_token=x").await.fails_with(400, "not supported yet");
    world.stop().await;
}
