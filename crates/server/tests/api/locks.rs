//! Locks on variables.

use crate::{access::OPERATOR, world::World};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_excludes_others_and_hides_its_id() {
    let world = World::with_acl(OPERATOR).await;
    let rules = "namespace \"default\" {\n variables {\n path \"*\" { capabilities = [\"read\", \"write\", \"list\", \"destroy\"] }\n }\n}";
    let token = world.token_with("writer", rules).await;
    let send = async |method, query: &str, body: Value| world.send_as(method, &format!("/v1/var/a?{query}"), &token, &body).await;
    send("PUT", "", json!({"Items": {"k": "old"}})).await.ok();
    for lock in [json!({"TTL": "9s"}), json!({"TTL": "25h"}), json!({"LockDelay": "-1s"}), json!({"ID": "x".repeat(129)})] {
        send("PUT", "lock-acquire", json!({"Lock": lock})).await.fails_with(400, "Lock: ");
    }
    let lock = send("PUT", "lock-acquire", json!({"Lock": {"TTL": "1h"}})).await.ok()["Lock"].clone();
    assert_eq!([&lock["TTL"], &lock["LockDelay"]], ["1h0m0s", "15s"]);
    assert_eq!(send("GET", "", Value::Null).await.ok()["Items"]["k"], "old");
    let other = json!({"Lock": {"ID": "other"}, "Items": {"k": "v"}});
    for (method, query, body, status) in [
        ("GET", "", Value::Null, 200),
        ("PUT", "lock-acquire", json!({}), 409),
        ("PUT", "lock-renew", other.clone(), 409),
        ("PUT", "lock-release", other.clone(), 409),
        ("PUT", "", other, 409),
        ("PUT", "", json!({"Items": {"k": "v"}}), 409),
        ("DELETE", "", Value::Null, 409),
    ] {
        let response = send(method, query, body).await;
        assert!(response.status == status && !response.text().contains(lock["ID"].as_str().unwrap()), "{response:?}");
    }
    assert_eq!(world.as_operator("GET", "/v1/vars", &Value::Null).await[0]["Lock"], lock);
    let written = send("PUT", "", json!({"Lock": lock, "Items": {"k": "new"}})).await.ok();
    assert_eq!(send("PUT", "lock-renew", json!({"Lock": lock})).await.ok()["ModifyIndex"], written["ModifyIndex"]);
    // Nomad's Go client sends the operation with an empty value.
    send("PUT", "lock-release=", json!({"Lock": lock})).await.ok();
    assert_eq!(send("GET", "", Value::Null).await.ok()["Items"]["k"], "new");
    assert_eq!(send("DELETE", "", Value::Null).await.status, 204);
    world.stop().await;
}
