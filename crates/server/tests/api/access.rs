//! Access control: every route for anonymous callers, readers, writers and management tokens, and the creation of policies and tokens.

use crate::world::{TestResponse, World, job, web};
use axum::{
    body::Body,
    http::{Method, Request},
};
use serde_json::{Value, json};

pub const OPERATOR: &str = "the operator's token";

/// Builds policy rules that grant read access, or everything short of management.
fn rules(level: &str, variables: &str) -> String {
    format!(
        "namespace \"default\" {{\n policy = \"{level}\"\n capabilities = [{}]\n variables {{\n path \"*\" {{ capabilities = [{variables}] }}\n }}\n}}\n\
         node {{ policy = \"{level}\" }}\nagent {{ policy = \"{level}\" }}\noperator {{ policy = \"{level}\" }}\n",
        if level == "write" { "\"host-volume-write\"" } else { "" },
    )
}

impl World {
    pub async fn send_as(&self, method: &str, path: &str, token: &str, body: &Value) -> TestResponse {
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let request = Request::builder().method(method).uri(path).header("X-Nomad-Token", token);
        self.send(request.body(Body::from(if body.is_null() { String::new() } else { body.to_string() })).unwrap()).await
    }

    pub async fn as_operator(&self, method: &str, path: &str, body: &Value) -> Value {
        self.send_as(method, path, OPERATOR, body).await.ok()
    }

    /// Creates a policy and a token that has it. Returns the token's secret.
    pub async fn token_with(&self, name: &str, rules: &str) -> String {
        self.as_operator("PUT", &format!("/v1/acl/policy/{name}"), &json!({ "Rules": rules })).await;
        let token = self.as_operator("PUT", "/v1/acl/token", &json!({ "Name": name, "Type": "client", "Policies": [name] })).await;
        token["SecretID"].as_str().unwrap().to_owned()
    }
}

/// Each action with the lowest level that may perform it: 0 anonymous, 1 reader, 2 writer, 3 management.
const ACTIONS: &[(&str, &str, usize)] = &[
    ("GET", "/v1/jobs", 1),
    ("PUT", "/v1/jobs", 2),
    ("PUT", "/v1/jobs/parse", 1),
    ("PUT", "/v1/validate/job", 1),
    ("GET", "/v1/job/web", 1),
    ("PUT", "/v1/job/web", 2),
    ("DELETE", "/v1/job/none", 2),
    ("GET", "/v1/job/web/allocations", 1),
    ("GET", "/v1/job/web/evaluations", 1),
    ("GET", "/v1/job/web/deployments", 1),
    ("GET", "/v1/job/web/deployment", 1),
    ("GET", "/v1/job/web/summary", 1),
    ("GET", "/v1/job/web/versions", 1),
    ("GET", "/v1/job/web/submission", 1),
    ("GET", "/v1/job/web/services", 1),
    ("PUT", "/v1/job/none/evaluate", 2),
    ("PUT", "/v1/job/web/plan", 2),
    ("GET", "/v1/allocations", 1),
    ("GET", "/v1/allocation/ALLOC", 1),
    ("GET", "/v1/allocation/ALLOC/services", 1),
    ("PUT", "/v1/allocation/none/stop", 2),
    ("GET", "/v1/evaluations", 1),
    ("GET", "/v1/evaluation/none", 1),
    ("GET", "/v1/evaluation/none/allocations", 1),
    ("GET", "/v1/deployments", 1),
    ("GET", "/v1/deployment/none", 1),
    ("GET", "/v1/deployment/allocations/none", 1),
    ("GET", "/v1/nodes", 1),
    ("GET", "/v1/node/n1", 1),
    ("GET", "/v1/node/n1/allocations", 1),
    ("PUT", "/v1/node/none/drain", 2),
    ("PUT", "/v1/node/none/eligibility", 2),
    ("GET", "/v1/services", 1),
    ("GET", "/v1/service/www", 1),
    ("GET", "/v1/client/fs/logs/none?task=task", 2),
    ("GET", "/v1/client/fs/ls/none", 2),
    ("GET", "/v1/client/fs/cat/none?path=a", 2),
    ("GET", "/v1/client/stats", 1),
    ("GET", "/v1/client/metadata", 1),
    ("PUT", "/v1/client/metadata", 2),
    ("PUT", "/v1/client/images/gc?node_id=none", 2),
    ("PUT", "/v1/client/gc?node_id=none", 2),
    ("PUT", "/v1/client/allocation/none/gc", 2),
    ("GET", "/v1/client/allocation/none/exec?command=%5B%22ls%22%5D", 2),
    ("GET", "/v1/client/allocation/none/stats", 1),
    ("PUT", "/v1/client/allocation/none/restart", 2),
    ("PUT", "/v1/client/allocation/none/signal", 2),
    ("PUT", "/v1/system/gc", 3),
    ("GET", "/v1/status/leader", 0),
    ("GET", "/v1/status/peers", 0),
    ("GET", "/v1/regions", 0),
    ("GET", "/v1/agent/self", 1),
    ("GET", "/v1/agent/members", 1),
    ("GET", "/v1/agent/health", 0),
    ("PUT", "/v1/agent/reload", 2),
    ("GET", "/v1/metrics?format=prometheus", 0),
    ("GET", "/v1/operator/raft/configuration", 1),
    ("DELETE", "/v1/operator/raft/peer?id=none", 2),
    ("PUT", "/v1/operator/raft/peer?id=none", 2),
    ("PUT", "/v1/operator/raft/transfer-leadership?id=none", 2),
    ("GET", "/v1/operator/autopilot/health", 1),
    ("PUT", "/v1/operator/join-token", 3),
    ("GET", "/v1/operator/snapshot", 3),
    ("PUT", "/v1/operator/snapshot", 3),
    ("GET", "/v1/operator/recovery", 1),
    ("PUT", "/v1/operator/recovery", 3),
    ("PUT", "/v1/operator/node/none/revoke", 2),
    ("GET", "/v1/operator/ca", 1),
    ("PUT", "/v1/operator/ca/rotate", 2),
    ("GET", "/v1/operator/keyring/keys", 1),
    ("PUT", "/v1/operator/keyring/rotate", 2),
    ("DELETE", "/v1/operator/keyring/key/none", 2),
    ("GET", "/v1/vars", 0),
    ("GET", "/v1/var/none", 1),
    ("PUT", "/v1/var/none", 2),
    ("DELETE", "/v1/var/none", 2),
    ("GET", "/v1/volumes", 1),
    ("GET", "/v1/volumes/claims", 1),
    ("DELETE", "/v1/volumes/claim/none", 2),
    ("PUT", "/v1/volume/host/create", 2),
    ("PUT", "/v1/volume/host/register", 2),
    ("GET", "/v1/volume/host/none", 1),
    ("DELETE", "/v1/volume/host/none", 2),
    ("GET", "/v1/volumes?type=csi", 1),
    ("GET", "/v1/volume/csi/none", 1),
    ("PUT", "/v1/volume/csi/none/create", 2),
    ("DELETE", "/v1/volume/csi/none/delete", 2),
    ("GET", "/v1/volumes/snapshot", 3),
    ("GET", "/v1/plugins", 3),
    ("PUT", "/v1/acl/bootstrap", 3),
    ("GET", "/v1/acl/policies", 3),
    ("GET", "/v1/acl/policy/none", 3),
    ("PUT", "/v1/acl/policy/none", 3),
    ("DELETE", "/v1/acl/policy/none", 3),
    ("GET", "/v1/acl/tokens", 3),
    ("PUT", "/v1/acl/token", 3),
    ("GET", "/v1/acl/token/none", 3),
    ("PUT", "/v1/acl/token/none", 3),
    ("DELETE", "/v1/acl/token/none", 3),
    // This route also admits local callers, but no caller in this test is local.
    ("GET", "/v1/client/nix/nix-cache-info", 3),
];

#[tokio::test(flavor = "multi_thread")]
async fn every_action_requires_its_access_level() {
    let world = World::with_acl(OPERATOR).await;
    world.add_node("n1").await;
    let run = world.as_operator("PUT", "/v1/jobs", &json!({ "Job": web() })).await;
    assert!(!run["EvalID"].as_str().unwrap().is_empty());
    let reader = world.token_with("reader", &rules("read", "\"read\", \"list\"")).await;
    let writer = world.token_with("writer", &rules("write", "\"read\", \"list\", \"write\", \"destroy\"")).await;
    for (method, path, min_level) in ACTIONS {
        for (level, token) in ["", &reader, &writer, OPERATOR].into_iter().enumerate() {
            let response = world.send_as(method, &path.replace("ALLOC", "none"), token, &Value::Null).await;
            let is_denied = response.status == 403 && response.text().starts_with("Permission denied");
            assert_eq!(is_denied, level < *min_level, "{method} {path} at level {level}: {} {}", response.status, response.text());
        }
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn csi_jobs_need_their_capabilities() {
    let world = World::with_acl(OPERATOR).await;
    let token = world.token_with("submitter", "namespace \"default\" { capabilities = [\"submit-job\"] }").await;
    let (mut plugin, mut consumer) = (web(), web());
    plugin["TaskGroups"][0]["Tasks"][0]["CSIPluginConfig"] = json!({ "ID": "p", "Type": "node" });
    consumer["TaskGroups"][0]["Volumes"] =
        json!({ "v": { "Type": "csi", "Source": "v", "AccessMode": "single-node-writer", "AttachmentMode": "file-system" } });
    for (job, missing) in [(plugin, "csi-register-plugin"), (consumer, "csi-mount-volume")] {
        world
            .send_as("PUT", "/v1/jobs", &token, &json!({ "Job": job }))
            .await
            .fails(403, &format!("Permission denied: this needs {missing} in namespace \"default\""));
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_headers_do_not_bypass_acls() {
    let world = World::with_acl(OPERATOR).await;
    for (method, path) in [
        ("POST", "/v1/client/allocation/none/exec?ws_handshake=true&command=%5B%22id%22%5D"),
        ("GET", "/v1/jobs"),
        ("PUT", "/v1/node/n1/drain"),
    ] {
        let request = Request::builder().method(method).uri(path).header("x-floe-passed-on", "true").header("x-floe-as-node", "true");
        let response = world.send(request.body(Body::empty()).unwrap()).await;
        // A request that is not a websocket upgrade is rejected before the token check.
        assert!(
            response.status == 403 || response.text().contains("requires a websocket"),
            "{method} {path}: {} {}",
            response.status,
            response.text()
        );
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cas_conflict_does_not_leak_a_variable_to_writers() {
    let world = World::with_acl(OPERATOR).await;
    let variable = "namespace \"default\" {\n variables {\n path \"a\" { capabilities = [\"write\", \"destroy\"] }\n }\n}";
    let token = world.token_with("writer", variable).await;
    let items = json!({ "Items": { "password": "hunter2" } });
    world.as_operator("PUT", "/v1/var/a", &items).await;
    for (method, path) in [("PUT", "/v1/var/a?cas=0"), ("DELETE", "/v1/var/a?cas=1")] {
        let conflict = world.send_as(method, path, &token, &items).await;
        assert!(conflict.status == 409 && !conflict.text().contains("hunter2"), "{}", conflict.text());
        assert!(world.send_as(method, path, OPERATOR, &items).await.text().contains("hunter2"));
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_filtered_by_permission() {
    let world = World::with_acl(OPERATOR).await;
    world.add_node("n1").await;
    let anonymous = "/v1/acl/policy/anonymous";
    world.as_operator("PUT", anonymous, &json!({ "Rules": "namespace \"*\" { policy = \"read\" }" })).await;
    world.run_job_in("default", job("web", "service", 1)).await;
    world.run_job_in("other", job("theirs", "service", 1)).await;
    world.as_operator("DELETE", anonymous, &Value::Null).await;
    let token = world.token_with("default-only", "namespace \"default\" { policy = \"read\" }\nnode { policy = \"read\" }").await;
    let column = async |path: &str, token: &str, field: &str| {
        let mut found = world.send_as("GET", path, token, &Value::Null).await.column(field);
        found.sort();
        found
    };
    for path in ["/v1/jobs", "/v1/allocations", "/v1/evaluations", "/v1/deployments"] {
        let path = format!("{path}?namespace=*");
        assert_eq!(column(&path, &token, "Namespace").await, ["default"], "{path}");
        assert_eq!(column(&path, OPERATOR, "Namespace").await, ["default", "other"], "{path}");
    }
    assert_eq!(column("/v1/node/n1/allocations", &token, "JobID").await, ["web"]);
    for path in ["/v1/jobs?namespace=other", "/v1/job/theirs?namespace=other"] {
        world.send_as("GET", path, &token, &Value::Null).await.fails_with(403, "namespace \"other\"");
    }
    let other_alloc = column("/v1/allocations?namespace=other", OPERATOR, "ID").await.remove(0);
    world
        .send_as("GET", &format!("/v1/allocation/{other_alloc}"), &token, &Value::Null)
        .await
        .fails_with(403, "read-job in namespace \"other\"");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_body_cannot_bypass_acls() {
    let world = World::with_acl(OPERATOR).await;
    let token = world.token_with("dev", "namespace \"dev\" { policy = \"write\" }\nhost_volume \"data\" { policy = \"read\" }").await;
    let mut spec = job("a", "batch", 1);
    let plan = async |job: &Value| world.send_as("PUT", "/v1/job/a/plan?namespace=dev", &token, &json!({ "Job": job })).await.text();
    spec["Namespace"] = json!("default");
    assert!(plan(&spec).await.contains("plan-job in namespace \"default\""));
    spec["Namespace"] = json!("dev");
    assert!(plan(&spec).await.contains("does not exist"), "the request passed the ACL check");
    for (read_only, source, is_denied) in [(true, "data", false), (false, "data", true), (true, "other", true)] {
        spec["TaskGroups"][0]["Volumes"] = json!({ "v": { "Name": "v", "Type": "host", "Source": source, "ReadOnly": read_only } });
        assert_eq!(plan(&spec).await.contains("on the host volume"), is_denied, "{source} {read_only}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_bootstrapped_validated_and_deleted() {
    let world = World::with_acl(OPERATOR).await;
    let first = world.as_operator("PUT", "/v1/acl/bootstrap", &Value::Null).await;
    let secret = first["SecretID"].as_str().unwrap();
    assert_eq!((first["Type"].as_str(), first["Name"].as_str()), (Some("management"), Some("Bootstrap Token")));
    world.send_as("PUT", "/v1/acl/bootstrap", OPERATOR, &Value::Null).await.fails_with(400, "ACL bootstrap already done");
    let own = world.send_as("GET", "/v1/acl/token/self", secret, &Value::Null).await.ok();
    assert_eq!((&own["AccessorID"], own["SecretID"].as_str()), (&first["AccessorID"], Some(secret)));
    assert!(!String::from_utf8_lossy(&world.server.view().encode()).contains(secret), "the secret is not stored");
    let bearer = Request::get("/v1/jobs").header("Authorization", format!("Bearer {secret}")).body(Body::empty()).unwrap();
    world.send(bearer).await.ok();

    for (body, expected) in [
        (json!({ "Type": "client" }), "needs policies"),
        (json!({ "Type": "management", "Policies": ["a"] }), "cannot have policies"),
        (json!({ "Type": "management", "ExpirationTTL": "30s" }), "TTL must be between"),
        (json!({ "Type": "management", "AccessorID": "x" }), "omit them"),
        (json!({ "Type": "client", "Roles": [{ "Name": "a" }] }), "there is no ACL role \"a\""),
    ] {
        world.send_as("PUT", "/v1/acl/token", secret, &body).await.fails_with(400, expected);
    }
    for (rules, expected) in
        [("# nothing", "has no rule"), ("namespace \"a\" { policy = \"all\" }", "unknown value"), ("nodes {}", "nodes")]
    {
        world.send_as("PUT", "/v1/acl/policy/a", secret, &json!({ "Rules": rules })).await.fails_with(400, expected);
    }
    world
        .send_as("PUT", "/v1/acl/policy/a", secret, &json!({ "Rules": "node {}", "JobACL": { "JobID": "a" } }))
        .await
        .fails_with(400, "JobACL");

    let accessor = first["AccessorID"].as_str().unwrap();
    world.as_operator("DELETE", &format!("/v1/acl/token/{accessor}"), &Value::Null).await;
    world.send_as("GET", "/v1/status/leader", secret, &Value::Null).await.ok();
    world.send_as("GET", "/v1/jobs", secret, &Value::Null).await.fails(403, "ACL token not found");
    world.send_as("GET", &format!("/v1/acl/token/{accessor}"), OPERATOR, &Value::Null).await.fails(404, "ACL token not found");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_a_token_get_the_anonymous_policy() {
    let world = World::with_acl(OPERATOR).await;
    world.get("/v1/jobs").await.fails_with(403, "no token was given");
    world.as_operator("PUT", "/v1/acl/policy/anonymous", &json!({ "Rules": "namespace \"*\" { policy = \"read\" }" })).await;
    world.get("/v1/jobs").await.ok();
    world.put("/v1/jobs", &json!({ "Job": web() })).await.fails_with(403, "register-job");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn token_routes_fail_when_acls_are_disabled() {
    let world = World::new().await;
    world.get("/v1/acl/tokens").await.fails_with(400, "ACL support disabled");
    world.put("/v1/acl/token", &json!({ "Type": "management" })).await.fails_with(400, "ACL support disabled");
    world.stop().await;
}
