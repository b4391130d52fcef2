//! Child jobs, namespaces, node pools and the scheduler's settings.

use crate::world::{TestResponse, World, job};
use axum::{body::Body, http::Request};
use floe_api::types::JobDispatchRequest;
use serde_json::{Value, json};

fn job_with(field: &str, value: Value) -> Value {
    let mut job = job("j", "batch", 1);
    job[field] = value;
    json!({ "Job": job })
}

async fn call(world: &World, token: &str, line: &str, body: Value) -> TestResponse {
    let (method, path) = line.split_once(' ').unwrap();
    world.send(Request::builder().method(method).uri(path).header("X-Nomad-Token", token).body(Body::from(body.to_string())).unwrap()).await
}

#[tokio::test]
async fn dispatch_checks_its_arguments() {
    let world = World::new().await;
    world.put("/v1/jobs", &job_with("ParameterizedJob", json!({ "Payload": "required", "MetaRequired": ["a"] }))).await.ok();
    let sized = |bytes| json!({ "Payload": JobDispatchRequest::with_payload(&vec![0; bytes]).payload, "Meta": { "a": "1" } });
    for (body, cause) in [
        (sized(0), "requires a payload"),
        (sized(16_385), "limit is 16384"),
        (json!({ "Payload": "!" }), "base64"),
        (json!({ "Payload": "eA==" }), "missing: \"a\""),
        (json!({ "Payload": "eA==", "Meta": { "b": "" } }), "key \"b\""),
        (json!({ "Meta": { "a": "x".repeat(65_537) } }), "at most 65536"),
        (json!({ "IdPrefixTemplate": "../x" }), "ID prefix"),
        (json!({ "Priority": 101 }), "priority"),
    ] {
        world.put("/v1/job/j/dispatch", &body).await.fails_with(400, cause);
    }
    let path = "/v1/job/j/dispatch?idempotency_token=t";
    let first = world.put(path, &sized(16_384)).await.ok();
    assert_eq!(world.put(path, &sized(1)).await.ok()["DispatchedJobID"], first["DispatchedJobID"]);
    assert_eq!(world.get("/v1/job/j/summary").await.ok()["Children"]["Pending"], 1);
    world.delete("/v1/job/j").await.ok();
    world.put(path, &sized(1)).await.fails_with(400, "stopped");
    world.stop().await;
}

#[tokio::test]
async fn unrunnable_jobs_are_rejected_at_submission() {
    let world = World::new().await;
    for (field, value, cause) in [
        ("Periodic", json!({ "Spec": "0 0 31 4 *" }), "never fires"),
        ("Periodic", json!({ "Spec": "0 0 1 1 * 2001" }), "never fires again"),
        ("Periodic", json!({ "Spec": "@daily", "TimeZone": "Mars/Base" }), "Mars/Base"),
        ("Namespace", json!("apps"), "namespace \"apps\" does not exist"),
        ("Region", json!("north"), "federation"),
    ] {
        world.put("/v1/jobs", &job_with(field, value)).await.fails_with(400, cause);
    }
    world.put("/v1/namespace", &json!({ "Name": "*" })).await.fails_with(400, "invalid name");
    world.put("/v1/namespace/default", &json!({ "Hash": "AAAA" })).await.ok();
    world.put("/v1/namespace/apps", &json!({ "Quota": "q" })).await.fails_with(400, "Quota");
    for (rules, cause) in [
        (json!({ "Capabilities": { "EnabledTaskDrivers": ["java"] } }), "task driver"),
        (json!({ "Capabilities": { "DisabledNetworkModes": ["host"] } }), "network mode"),
        (json!({ "NodePoolConfiguration": { "Default": "edge", "Denied": ["g*"] } }), "node pool"),
    ] {
        world.put("/v1/namespace/apps", &rules).await.ok();
        world.put("/v1/jobs?namespace=apps", &job_with("NodePool", json!("gpu"))).await.fails_with(400, cause);
    }
    world.put("/v1/node/pool/edge", &json!({})).await.ok();
    world.put("/v1/jobs", &job_with("Namespace", json!("apps"))).await.ok();
    assert_eq!(world.get("/v1/node/pool/edge/jobs?namespace=*").await.column("ID"), ["j"]);
    for (path, cause) in
        [("namespace/apps", "jobs"), ("node/pool/edge", "jobs"), ("namespace/default", "built in"), ("node/pool/all", "built in")]
    {
        world.delete(&format!("/v1/{path}")).await.fails_with(400, cause);
    }
    world.delete("/v1/job/j?namespace=apps&purge=true").await.ok();
    for path in ["/v1/namespace/apps", "/v1/node/pool/edge"] {
        world.delete(path).await.ok();
        world.get(path).await.fails_with(404, "not found");
    }
    world.stop().await;
}

#[tokio::test]
async fn a_token_sees_only_its_namespaces_and_pools() {
    let world = World::with_acl("root").await;
    world.add_node("n9").await;
    let root = async |line: &str, body| call(&world, "root", line, body).await.ok();
    for name in ["mine", "other"] {
        root(&format!("PUT /v1/namespace/{name}"), json!({})).await;
        root(&format!("PUT /v1/node/pool/{name}"), json!({})).await;
        root("PUT /v1/jobs", job_with("Namespace", json!(name))).await;
        let mut response = call(&world, "root", &format!("GET /v1/allocations?namespace={name}"), json!({})).await;
        while response.ok() == json!([]) {
            response = call(&world, "root", &format!("GET /v1/allocations?namespace={name}&index={}", response.index()), json!({})).await;
        }
    }
    let rules = "namespace \"mine\" { policy = \"write\" }\nnode_pool \"mi*\" { capabilities = [\"read\"] }";
    root("PUT /v1/acl/policy/p", json!({ "Rules": rules })).await;
    let token = root("PUT /v1/acl/token", json!({ "Type": "client", "Policies": ["p"] })).await;
    let user = async |line: &str, body| call(&world, token["SecretID"].as_str().unwrap(), line, body).await;
    for (list, column) in
        [("namespaces", "Name"), ("node/pools", "Name"), ("jobs", "Namespace"), ("allocations", "Namespace"), ("evaluations", "Namespace")]
    {
        assert_eq!(user(&format!("GET /v1/{list}?namespace=*"), json!({})).await.column(column), ["mine"], "{list}");
    }
    user("PUT /v1/jobs", job_with("Namespace", json!("mine"))).await.ok();
    for (query, namespace) in [("", "other"), ("", ""), ("?namespace=mine", "other"), ("?namespace=*", "other")] {
        user(&format!("PUT /v1/jobs{query}"), job_with("Namespace", json!(namespace))).await.fails_with(403, "register-job");
    }
    let alloc = root("GET /v1/allocations?namespace=other", json!({})).await[0].clone();
    for line in [
        &format!("GET /v1/allocation/{}?namespace=mine", alloc["ID"].as_str().unwrap()),
        &format!("GET /v1/evaluation/{}?namespace=*", alloc["EvalID"].as_str().unwrap()),
        "GET /v1/job/j?namespace=other",
        "PUT /v1/job/j/dispatch?namespace=other",
        "PUT /v1/job/j/periodic/force?namespace=other",
        "GET /v1/namespace/other",
        "PUT /v1/namespace/mine",
        "GET /v1/node/pool/other",
        "GET /v1/node/pool/mine/nodes",
        "PUT /v1/node/pool/mine",
        "DELETE /v1/node/pool/mine",
        "PUT /v1/operator/scheduler/configuration",
    ] {
        user(line, json!({})).await.fails_with(403, "Permission denied");
    }
    world.stop().await;
}

#[tokio::test]
async fn eval_broker_can_be_paused_and_registration_rejected() {
    let (world, path) = (World::new().await, "/v1/operator/scheduler/configuration");
    world.put(path, &json!({ "PauseEvalBroker": true })).await.ok();
    let registered = world.put("/v1/jobs", &job_with("Priority", json!(50))).await.ok();
    let eval = format!("/v1/evaluation/{}", registered["EvalID"].as_str().unwrap());
    assert_eq!(world.put(&format!("{path}?cas=0"), &json!({})).await.ok()["Updated"], false);
    assert_eq!(world.get(&format!("{eval}?index={}&wait=300ms", registered["Index"])).await.ok()["Status"], "pending");
    world.put(path, &json!({ "RejectJobRegistration": true })).await.ok();
    world.wait(&eval, |e| e["Status"] == "complete").await;
    world.put("/v1/jobs", &job_with("Priority", json!(50))).await.fails_with(403, "rejects job registration");
    world.stop().await;
}
