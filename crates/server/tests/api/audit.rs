//! The audit log.

use crate::{
    access::OPERATOR,
    world::{World, web},
};
use floe_server::{AuditConfig, AuditLog, http::AccessControl};
use serde_json::{Value, json};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_denials_are_recorded_without_secrets() {
    let (directory, mut access) = (tempfile::tempdir().unwrap(), AccessControl::with_operator(OPERATOR));
    let path = directory.path().join("audit.log");
    access.audit = Some(AuditLog::open(AuditConfig { path: path.clone(), max_bytes: 1 << 20, max_files: 1 }).unwrap());
    let world = World::start(None, access).await;
    let token = world.token_with("deployer", "namespace \"default\" { policy = \"write\" }").await;
    world.send_as("GET", "/v1/jobs", &token, &Value::Null).await.ok();
    world.send_as("PUT", "/v1/validate/job", &token, &json!({"Job": web()})).await.ok();
    world.send_as("PUT", "/v1/jobs", &token, &json!({"Job": web()})).await.ok();
    world.send_as("GET", "/v1/nodes", &token, &Value::Null).await;
    world.send_as("GET", "/v1/jobs", "stolen", &Value::Null).await;
    // Neither the body nor the query can change the recorded namespace.
    world.as_operator("PUT", "/v1/namespace", &json!({"Name": "beta"})).await;
    let mut beta_job = web();
    beta_job["Namespace"] = json!("beta");
    world.as_operator("PUT", "/v1/jobs?namespace=alpha", &json!({"Job": beta_job, "Namespace": "alpha"})).await;
    world.as_operator("DELETE", "/v1/job/web?namespace=beta", &json!({"Namespace": "alpha"})).await;
    world.delete("/v1/job/web").await;
    let read = async {
        loop {
            let text = std::fs::read_to_string(&path).unwrap();
            if text.contains("anonymous") && text.ends_with('\n') {
                return text;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let text = tokio::time::timeout(Duration::from_secs(20), read).await.unwrap();
    let summary = |line: &str| {
        let record: Value = serde_json::from_str(line).unwrap();
        json!([
            record["route"],
            record["namespace"],
            record["object"],
            record["caller"]["type"],
            record["caller"]["name"],
            record["status"]
        ])
    };
    let expected = json!([
        ["PutAclPolicy", null, "deployer", "root", null, 200],
        ["CreateAclToken", null, "deployer", "root", null, 200],
        ["RegisterJob", "default", "web", "token", "deployer", 200],
        ["Nodes", null, null, "token", "deployer", 403],
        ["Jobs", "default", null, null, null, 403],
        ["PutNamespace", null, "beta", "root", null, 200],
        ["RegisterJob", "beta", "web", "root", null, 200],
        ["DeleteJob", "beta", "web", "root", null, 200],
        ["DeleteJob", "default", "web", "anonymous", null, 403],
    ]);
    assert_eq!(text.lines().map(summary).collect::<Value>(), expected);
    assert!([token.as_str(), OPERATOR, "stolen", "team-a"].iter().all(|secret| !text.contains(secret)), "{text}");
    world.stop().await;
}
