//! Deployment actions, job versions, evaluations and dependencies: their errors and permissions.

use crate::world::{TestResponse, World, job};
use axum::{body::Body, http::Request};
use serde_json::{Value, json};

fn job_with(id: &str, job_type: &str, fields: Value) -> Value {
    let mut job = job(id, job_type, 1);
    job["TaskGroups"][0].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({ "Job": job })
}

async fn call(world: &World, token: &str, line: &str, body: Value) -> TestResponse {
    let (method, path) = line.split_once(' ').unwrap();
    world.send(Request::builder().method(method).uri(path).header("X-Nomad-Token", token).body(Body::from(body.to_string())).unwrap()).await
}

#[tokio::test]
async fn impossible_dependencies_and_updates_are_refused() {
    let world = World::new().await;
    let first = world.put("/v1/jobs", &job_with("a", "service", json!({"DependsOn": [{"Job": "b"}]}))).await.ok();
    assert!(first["Warnings"].to_string().contains("not registered"));
    assert_eq!(world.get("/v1/job/a/depends-on").await.ok()[0]["Blocking"], true);
    for (fields, cause) in [
        (json!({"DependsOn": [{"Job": "a"}]}), r#"cycle: "b.g" -> "a.g" -> "b.g""#),
        (json!({"DependsOn": [{"Group": "g"}]}), r#"cycle: "b.g" -> "b.g""#),
        (json!({"DependsOn": [{"Group": "x"}]}), "no group \"x\""),
        (json!({"DependsOn": [{"Job": "a", "Group": "x"}]}), "no group \"x\""),
        (json!({"DependsOn": [{"Job": "a", "Condition": "complete"}]}), "never becomes complete"),
        (json!({"DependsOn": [{}]}), "set job, group or both"),
        (json!({"Update": {"Order": "start_first"}, "EphemeralDisk": {"Sticky": true}}), "sticky disk"),
        (json!({"Update": {"Canary": 1}, "Volumes": {"v": {"Type": "host", "Source": "v", "PerAlloc": true}}}), "per_alloc"),
    ] {
        world.put("/v1/jobs", &job_with("b", "service", fields)).await.fails_with(400, cause);
    }
    world.put("/v1/jobs", &job_with("b", "system", json!({"Update": {"Canary": 101}}))).await.fails_with(400, "percentage");
    assert_eq!(world.get("/v1/jobs").await.column("ID"), ["a"]);
    world.stop().await;
}

#[tokio::test]
async fn a_tagged_version_is_kept_and_can_be_reverted_to() {
    let world = World::new().await;
    let tag = async |name: &str, body| world.put(&format!("/v1/job/j/versions/{name}/tag"), &body).await;
    for count in 1..10 {
        world.put("/v1/jobs", &job_with("j", "service", json!({"Count": count}))).await.ok();
        tag("good", json!({"Version": 0})).await.ok();
    }
    tag("good", json!({})).await.fails_with(400, "already exists on version 0");
    tag("gone", json!({"Version": 1})).await.fails_with(400, "version 1 not found");
    tag(&"x".repeat(129), json!({})).await.fails_with(400, "128 bytes");
    tag("x", json!({"Description": "x".repeat(4097)})).await.fails_with(400, "4096 bytes");
    tag(&"x".repeat(128), json!({"Version": 0, "Latest": true, "Description": "x".repeat(4096)})).await.ok();
    let history = world.get("/v1/job/j/versions?diffs=true&diff_tag=good").await.ok();
    assert_eq!(history["Diffs"][0]["TaskGroups"][0]["Fields"][0]["Old"], "1");
    for (body, cause) in [
        (json!({}), "JobVersion"),
        (json!({"JobVersion": 8}), "already the current"),
        (json!({"JobVersion": 0, "EnforcePriorVersion": 7}), "enforcing version 7"),
        (json!({"JobVersion": 0, "JobID": "other"}), "does not match"),
    ] {
        world.put("/v1/job/j/revert", &body).await.fails_with(400, cause);
    }
    for _ in 0..2 {
        world.put("/v1/job/j/revert?idempotency_token=t", &json!({"JobVersion": 0, "EnforcePriorVersion": 8})).await.ok();
    }
    world.put("/v1/job/j/stable", &json!({"JobVersion": 9, "Stable": true})).await.ok();
    let job = world.get("/v1/job/j").await.ok();
    assert_eq!(json!([job["Version"], job["TaskGroups"][0]["Count"], job["VersionTag"], job["Stable"]]), json!([9, 1, null, true]));
    world.delete("/v1/job/j/versions/good/tag").await.ok();
    world.put("/v1/job/j/revert", &json!({"JobVersion": 0})).await.fails_with(400, "not found");
    world.stop().await;
}

#[tokio::test]
async fn each_action_needs_its_own_capability() {
    let world = World::with_acl("root").await;
    world.add_node("n1").await;
    let root = async |line: &str, body| call(&world, "root", line, body).await;
    let eval = root("PUT /v1/jobs", job_with("j", "service", json!({}))).await.ok();
    let deployment = root(&format!("GET /v1/job/j/deployment?index={}", eval["Index"]), json!({})).await.ok();
    let allow =
        async |rule: String| root("PUT /v1/acl/policy/p", json!({"Rules": format!("namespace \"default\" {{ {rule} }}")})).await.ok();
    allow("policy = \"read\"".to_owned()).await;
    let token = root("PUT /v1/acl/token", json!({"Type": "client", "Policies": ["p"]})).await.ok();
    let user = async |line: &str, body| call(&world, token["SecretID"].as_str().unwrap(), line, body).await;
    for (capability, path, body, error) in [
        ("promote-deployment", "deployment/promote/@", json!({"All": true}), "no canaries"),
        ("set-alloc-health-deployment", "deployment/allocation-health/@", json!({"HealthyAllocationIDs": ["x"]}), "not an active"),
        ("unblock-deployment", "deployment/unblock/@", json!({}), "not blocked"),
        ("fail-deployment", "deployment/fail/@", json!({}), ""),
        ("pause-deployment", "deployment/pause/@", json!({}), "can't resume terminal deployment"),
        ("revert-job", "job/j/revert", json!({"JobVersion": 5}), "not found"),
        ("stable-job", "job/j/stable", json!({}), ""),
        ("tag-job-version", "job/j/versions/t/tag", json!({}), ""),
    ] {
        let line = format!("PUT /v1/{}", path.replace('@', deployment["ID"].as_str().unwrap()));
        user(&line, body.clone()).await.fails_with(403, capability);
        allow(format!("capabilities = [\"{capability}\"]")).await;
        let response = user(&line, body).await;
        if error.is_empty() { drop(response.ok()) } else { response.fails_with(400, error) }
    }
    let (delete, all) = ("DELETE /v1/evaluations", json!({"Filter": "JobID == j"}));
    user("GET /v1/evaluations/count", json!({})).await.fails_with(403, "read-job");
    user(delete, all.clone()).await.fails_with(403, "management");
    root(delete, all.clone()).await.fails_with(400, "must be paused");
    root("PUT /v1/operator/scheduler/configuration", json!({"PauseEvalBroker": true})).await.ok();
    root(delete, json!({})).await.fails_with(400, "either");
    root(delete, json!({"EvalIDs": [eval["EvalID"]]})).await.fails_with(400, "has allocations");
    assert_eq!(root("GET /v1/evaluations/count", json!({})).await.ok()["Count"], 2);
    assert_eq!(root(delete, all).await.ok()["Count"], 1);
    world.stop().await;
}
