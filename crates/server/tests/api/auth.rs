//! Roles, one-time tokens and uploaded tokens.

use crate::{access::OPERATOR, world::World};
use serde_json::{Value, json};

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn token_permissions_track_role_changes() {
    let world = World::with_acl(OPERATOR).await;
    world.token_with("nodes", "node { policy = \"read\" }").await;
    world.token_with("agents", "agent { policy = \"read\" }").await;
    let role = |policy: &str| json!({"Name": "ops", "Policies": [{"Name": policy}]});
    world.send_as("PUT", "/v1/acl/role", OPERATOR, &role("none")).await.fails_with(400, "cannot find policy none");
    let id = world.as_operator("PUT", "/v1/acl/role", &role("nodes")).await["ID"].clone();
    world.send_as("PUT", "/v1/acl/role", OPERATOR, &role("nodes")).await.fails_with(400, "already exists");
    let token = world.as_operator("PUT", "/v1/acl/token", &json!({"Type": "client", "Roles": [{"name": "ops"}]})).await;
    assert_eq!(token["Roles"], json!([{"ID": id, "Name": "ops"}]));
    let get = async |path| world.send_as("GET", path, text(&token["SecretID"]), &Value::Null).await;
    let allowed = async || [get("/v1/nodes").await.status == 200, get("/v1/agent/self").await.status == 200];
    let path = format!("/v1/acl/role/{}", text(&id));
    assert_eq!(allowed().await, [true, false]);
    world.as_operator("PUT", &path, &role("agents")).await;
    assert_eq!((allowed().await, get("/v1/acl/policy/self").await.column("Name")), ([false, true], vec!["agents".to_owned()]));
    world.as_operator("DELETE", &path, &Value::Null).await;
    assert_eq!((allowed().await, &get("/v1/acl/token/self").await.ok()["Roles"]), ([false, false], &json!([])));
    world.send_as("PUT", &path, OPERATOR, &role("nodes")).await.fails(404, "ACL role not found");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_one_time_token_is_exchanged_once_and_stores_no_secret() {
    let world = World::with_acl(OPERATOR).await;
    let secret = world.token_with("nodes", "node { policy = \"read\" }").await;
    let create = async |token: &str| world.send_as("POST", "/v1/acl/token/onetime", token, &Value::Null).await;
    let exchange = async |created: &Value| world.put("/v1/acl/token/onetime/exchange", &created["OneTimeToken"]).await;
    create("").await.fails_with(403, "an ACL token");
    let (replaced, created) = (create(&secret).await.ok(), create(&secret).await.ok());
    let stored = format!("{:?}", world.server.view());
    assert!(!stored.contains(&secret) && !stored.contains(text(&created["OneTimeToken"]["OneTimeSecretID"])));
    exchange(&replaced).await.fails_with(403, "one-time token");
    assert_eq!(exchange(&created).await.ok()["Token"]["SecretID"], secret);
    exchange(&created).await.fails_with(403, "one-time token");

    let revoked = create(&secret).await.ok();
    world.as_operator("DELETE", &format!("/v1/acl/token/{}", text(&revoked["OneTimeToken"]["AccessorID"])), &Value::Null).await;
    exchange(&revoked).await.fails_with(403, "one-time token");

    let session = exchange(&create(OPERATOR).await.ok()).await.ok()["Token"].clone();
    assert_eq!((&session["Type"], &session["ExpirationTTL"]), (&json!("management"), &json!(12 * 3_600_000_000_000_u64)));
    world.send_as("GET", "/v1/acl/tokens", text(&session["SecretID"]), &Value::Null).await.ok();
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploaded_client_token_cannot_replace_another() {
    let world = World::with_acl(OPERATOR).await;
    let (taken, fresh) = (world.token_with("nodes", "node { policy = \"read\" }").await, "22222222-2222-4222-8222-222222222222");
    let upload = async |secret: &str, kind: &str| {
        let token = json!({"SecretID": secret, "Type": kind, "Policies": ["nodes"]});
        world.send_as("PUT", "/v1/acl/token/11111111-1111-4111-8111-111111111111", OPERATOR, &token).await
    };
    upload(&taken, "client").await.fails_with(400, "already exists");
    upload("short", "client").await.fails_with(400, "UUIDs");
    upload(fresh, "management").await.fails_with(400, "cannot upload management tokens");
    upload(fresh, "client").await.ok();
    world.send_as("GET", "/v1/nodes", fresh, &Value::Null).await.ok();
    upload(&taken, "client").await.fails_with(400, "cannot be changed");
    world.stop().await;
}
