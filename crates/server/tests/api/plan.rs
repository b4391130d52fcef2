//! Job plans: dry runs of a registration.

use crate::world::{World, job, web};
use serde_json::{Value, json};

fn plan(job: &Value) -> Value {
    json!({"Job": job, "Diff": true})
}

#[tokio::test]
async fn plan_predicts_the_registration() {
    let world = World::populated().await;
    let index = world.get("/v1/job/web").await.ok()["JobModifyIndex"].clone();
    let same = world.put("/v1/job/web/plan", &plan(&web())).await.ok();
    assert_eq!((&same["JobModifyIndex"], &same["Diff"]["Type"], &same["CreatedEvals"]), (&index, &json!("None"), &json!([])));
    assert_eq!((&same["FailedTGAllocs"], &same["Warnings"]), (&json!({}), &json!("")));
    assert_eq!(same["NextPeriodicLaunch"], "0001-01-01T00:00:00Z");
    assert_eq!(same["Annotations"]["DesiredTGUpdates"]["g"]["Ignore"], 2);
    assert_eq!(same["Annotations"]["PreemptedAllocs"], json!([]));

    let mut changed = web();
    changed["TaskGroups"][0]["Tasks"][0]["Env"] = json!({"A": "1"});
    let before = world.server.view().digest();
    let planned = world.put("/v1/job/web/plan", &plan(&changed)).await;
    assert_eq!(world.server.view().digest(), before, "a plan writes nothing");
    assert_eq!(planned.index(), world.server.view().index());
    let planned = planned.ok();
    let group = &planned["Diff"]["TaskGroups"][0];
    assert_eq!((&planned["Diff"]["Type"], &planned["Diff"]["ID"], &group["Type"]), (&json!("Edited"), &json!("web"), &json!("Edited")));
    assert_eq!(group["Tasks"][0]["Annotations"], json!(["forces create/destroy update"]));
    assert_eq!(group["Tasks"][0]["Fields"], json!([{"Type": "Added", "Name": "Env[A]", "Old": "", "New": "1", "Annotations": []}]));
    let updates = &planned["Annotations"]["DesiredTGUpdates"]["g"];
    let names = ["Place", "DestructiveUpdate", "Ignore", "Stop", "InPlaceUpdate", "Migrate", "Canary", "Preemptions"];
    assert_eq!(names.map(|k| updates[k].as_u64().unwrap()), [0, 1, 1, 0, 0, 0, 0, 0], "{updates}");
    assert_eq!(group["Updates"], json!({"create/destroy update": 1, "ignore": 1}));

    let mut scaled = web();
    scaled["TaskGroups"][0]["Count"] = json!(3);
    let group = world.put("/v1/job/web/plan", &plan(&scaled)).await.ok()["Diff"]["TaskGroups"][0].clone();
    let count = json!([{"Type": "Edited", "Name": "Count", "Old": "2", "New": "3", "Annotations": ["forces create"]}]);
    assert_eq!((&group["Fields"], &group["Updates"]), (&count, &json!({"create": 1, "in-place update": 2})));

    // Registering with the plan's modify index does what the plan predicted.
    let register = json!({"Job": changed, "EnforceIndex": true, "JobModifyIndex": planned["JobModifyIndex"]});
    let eval = world.put("/v1/jobs", &register).await.ok()["EvalID"].as_str().unwrap().to_owned();
    world.wait(&format!("/v1/evaluation/{eval}"), |e| e["Status"] == "complete").await;
    let allocs = world.get(&format!("/v1/evaluation/{eval}/allocations")).await.ok();
    assert_eq!(allocs.as_array().unwrap().len(), 1, "one is replaced: {allocs}");
    world.put("/v1/jobs", &register).await.fails_with(500, "Enforcing job modify index");
    world.stop().await;
}

#[tokio::test]
async fn planning_a_new_job_does_not_create_it() {
    let world = World::populated().await;
    let new = job("new/one", "batch", 2);
    let planned = world.put("/v1/job/new/one/plan", &plan(&new)).await.ok();
    assert_eq!((&planned["JobModifyIndex"], &planned["Diff"]["Type"]), (&json!(0), &json!("Added")));
    assert_eq!(planned["Annotations"]["DesiredTGUpdates"]["g"]["Place"], 2);
    let without_diff = world.put("/v1/job/new%2Fone/plan?stale", &json!({"Job": new})).await.ok();
    assert_eq!((&without_diff["Diff"], &without_diff["Annotations"]), (&Value::Null, &planned["Annotations"]));
    world.get("/v1/job/new/one").await.fails(404, "job not found");
    world.stop().await;
}

#[tokio::test]
async fn plan_reports_placement_failures() {
    let world = World::populated().await;
    let mut big = job("big", "service", 3);
    big["TaskGroups"][0]["Tasks"][0]["Resources"] = json!({"MemoryMB": 6000});
    let planned = world.put("/v1/job/big/plan", &plan(&big)).await.ok();
    assert_eq!(planned["Annotations"]["DesiredTGUpdates"]["g"]["Place"], 3);
    assert_eq!(planned["FailedTGAllocs"]["g"]["DimensionExhausted"]["memory"], 2);
    assert_eq!(planned["CreatedEvals"][0]["TriggeredBy"], "queued-allocs");
    let eval_id = planned["CreatedEvals"][0]["ID"].as_str().unwrap();
    world.get(&format!("/v1/evaluation/{eval_id}")).await.fails(404, "eval not found");
    world.stop().await;
}

#[tokio::test]
async fn plan_and_registration_fail_with_the_same_errors() {
    let world = World::new().await;
    let mut invalid = web();
    invalid["TaskGroups"][0]["Tasks"][0]["Kind"] = json!("x");
    let register = world.put("/v1/jobs", &json!({"Job": invalid})).await;
    world.put("/v1/job/web/plan", &plan(&invalid)).await.fails(400, &register.text());
    assert!(register.text().contains("not supported yet"), "{}", register.text());
    world.put("/v1/job/web/plan", &json!({})).await.fails(400, "Job must be specified");
    world.put("/v1/job/other/plan", &plan(&web())).await.fails(400, "Job ID does not match name");
    world.put("/v1/job/web/plan?idempotency_token=x", &plan(&web())).await.fails_with(400, "not supported yet");
    world.get("/v1/job/web/plan").await.fails_with(405, "not allowed");
    let mut unknown = plan(&web());
    unknown["Job"]["Pritority"] = json!(3);
    let planned = world.put("/v1/job/web/plan", &unknown).await.ok();
    assert_eq!(planned["Warnings"], "unknown field Job.Pritority (did you mean Priority?) was ignored");
    world.stop().await;
}

#[tokio::test]
async fn concurrent_plans_are_queued() {
    let world = World::populated().await;
    let body = plan(&web());
    let responses = futures::future::join_all((0..12).map(|_| world.put("/v1/job/web/plan", &body))).await;
    for response in responses {
        assert_eq!(response.ok()["Diff"]["Type"], "None");
    }
    world.stop().await;
}
