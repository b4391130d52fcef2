//! Variables over HTTP.

use crate::world::World;
use floe_model::{Sealed, VariableKey};
use floe_state::{Command, variables::VariableChange};
use serde_json::{Value, json};

fn items(pairs: &[(&str, &str)]) -> Value {
    json!({"Items": pairs.iter().copied().collect::<std::collections::BTreeMap<_, _>>()})
}

#[tokio::test]
async fn a_variable_is_written_read_listed_and_removed() {
    let world = World::with_keyring().await;
    world.get("/v1/var/app/db").await.fails(404, "variable not found");
    let written = world.put("/v1/var/app/db", &items(&[("user", "u"), ("password", "hunter2")])).await;
    let index = written.index();
    let variable = written.ok();
    assert_eq!((&variable["Namespace"], &variable["Path"]), (&"default".into(), &"app/db".into()));
    assert_eq!((&variable["CreateIndex"], &variable["ModifyIndex"]), (&index.into(), &index.into()));
    assert!(variable["CreateTime"].as_i64().unwrap() > 0 && variable["CreateTime"] == variable["ModifyTime"]);
    let read = world.get("/v1/var/app/db").await;
    assert_eq!((read.index(), read.ok()), (index, variable.clone()));
    assert_eq!(variable["Items"], json!({"user": "u", "password": "hunter2"}));
    assert!(variable.get("Lock").is_none());
    // The state contains no plaintext.
    let state = world.server.view().encode();
    assert!(!state.windows(7).any(|w| w == b"hunter2") && !state.windows(8).any(|w| w == b"password"));

    world.put("/v1/var/app/cache", &items(&[("k", "v")])).await.ok();
    world.put("/v1/var/other", &items(&[("k", "v")])).await.ok();
    world.put("/v1/namespace", &json!({"Name": "far"})).await.ok();
    world.put("/v1/var/app/far?namespace=far", &items(&[("k", "v")])).await.ok();
    assert_eq!(world.get("/v1/vars").await.column("Path"), ["app/cache", "app/db", "other"]);
    assert_eq!(world.get("/v1/vars?prefix=app%2F").await.column("Path"), ["app/cache", "app/db"]);
    assert_eq!(world.get("/v1/vars?namespace=*&per_page=2&reverse=true").await.column("Path"), ["app/far", "other"]);
    assert_eq!(world.get("/v1/vars?filter=Path%20contains%20%22cache%22").await.column("Path"), ["app/cache"]);
    assert!(world.get("/v1/vars").await.ok()[0].get("Items").is_none(), "a list shows no secret");

    let before = world.get("/v1/vars").await.index();
    let deleted = world.delete("/v1/var/app/db").await;
    assert_eq!((deleted.status.as_u16(), deleted.body.len()), (204, 0));
    assert!(deleted.index() > before);
    assert_eq!(world.delete("/v1/var/app/db").await.status.as_u16(), 204, "deletion is idempotent");
    let missing = world.get("/v1/var/app/db").await;
    assert_eq!((missing.status.as_u16(), missing.index()), (404, deleted.index()), "the 404 carries the index of the deletion");
    world.stop().await;
}

#[tokio::test]
async fn cas_conflict_returns_the_current_variable() {
    let world = World::with_keyring().await;
    let first = world.put("/v1/var/a?cas=0", &items(&[("k", "1")])).await.ok();
    for response in [world.put("/v1/var/a?cas=0", &items(&[("k", "2")])).await, world.delete("/v1/var/a?cas=1").await] {
        assert_eq!((response.status.as_u16(), response.json()), (409, first.clone()));
    }
    let missing = world.put("/v1/var/b?cas=7", &items(&[("k", "2")])).await;
    assert_eq!((missing.status.as_u16(), &missing.json()["ModifyIndex"], &missing.json()["Path"]), (409, &0.into(), &"b".into()));
    let second = world.put(&format!("/v1/var/a?cas={}", first["ModifyIndex"]), &items(&[("k", "2")])).await.ok();
    assert_eq!((&second["CreateIndex"], &second["CreateTime"]), (&first["CreateIndex"], &first["CreateTime"]));
    assert!(second["ModifyIndex"].as_u64() > first["ModifyIndex"].as_u64());
    assert_eq!(world.delete(&format!("/v1/var/a?cas={}", second["ModifyIndex"])).await.status.as_u16(), 204);
    world.stop().await;
}

#[tokio::test]
async fn idempotent_write_is_applied_once() {
    let world = World::with_keyring().await;
    let one = world.put("/v1/var/a?idempotency_token=one", &items(&[("k", "1")])).await.ok();
    world.put("/v1/var/a", &items(&[("k", "2")])).await.ok();
    assert_eq!(world.put("/v1/var/a?idempotency_token=one", &items(&[("k", "1")])).await.ok(), one);
    assert_eq!(world.get("/v1/var/a").await.ok()["Items"]["k"], "2", "the retry is not applied");
    world.stop().await;
}

#[tokio::test]
async fn invalid_variables_are_rejected_with_a_reason() {
    let world = World::with_keyring().await;
    let good = items(&[("k", "v")]);
    for (path, expected) in [
        ("nomad/x", "is reserved"),
        ("a//b", "empty segment"),
        ("a.b", "characters that are not allowed"),
        ("a?lock-acquire&cas=1", "use only one of"),
        ("a?cas=x", "cas"),
        ("a?namespace=*", "one namespace"),
    ] {
        world.put(&format!("/v1/var/{path}"), &good).await.fails_with(400, expected);
    }
    world.put(&format!("/v1/var/{}", "x".repeat(129)), &good).await.fails_with(400, "at most 128");
    for (body, expected) in [
        (json!({}), "missing required Items"),
        (items(&[("", "v")]), "empty key"),
        (json!({"Items": {"k": 1}}), "Items"),
        (json!({"Items": {"k": "v"}, "Path": "b"}), "does not match the request"),
        (json!({"Items": {"k": "v"}, "Lock": {"TTL": "15s"}}), "Lock has no ID"),
        (json!({"Items": {"k": "v"}, "Owner": "x"}), "Owner"),
        (items(&[("k", &"v".repeat(64 << 10))]), "at most 65536"),
    ] {
        world.put("/v1/var/a", &body).await.fails_with(400, expected);
    }
    let other = json!({"Items": {"k": "v"}, "Namespace": "b"});
    world.put("/v1/var/a?namespace=c", &other).await.fails_with(400, "does not match the request");
    world.put("/v1/var/a", &other).await.fails_with(400, "namespace \"b\" does not exist");
    world.put("/v1/namespace", &json!({"Name": "b"})).await.ok();
    assert_eq!(world.put("/v1/var/a", &other).await.ok()["Namespace"], "b");
    world.stop().await;
}

#[tokio::test]
async fn full_rotation_reencrypts_without_visible_changes() {
    let world = World::with_keyring().await;
    for n in 0..30 {
        world.put(&format!("/v1/var/v{n}"), &items(&[("k", &"x".repeat(20_000))])).await.ok();
    }
    let before = world.get("/v1/var/v7").await;
    let first = world.server.view().active_root_key().unwrap().id.clone();
    world.put("/v1/operator/keyring/rotate?full=true", &Value::Null).await.ok();
    for _ in 0..400 {
        if world.server.view().count_encrypted_with(&first) == 0 {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let keys = world.get("/v1/operator/keyring/keys").await.ok();
    assert_eq!((&keys[0]["State"], &keys[0]["Sealed"], &keys[1]["Sealed"]), (&"inactive".into(), &0.into(), &30.into()));
    let after = world.get("/v1/var/v7").await;
    assert_eq!((after.index(), after.ok()), (before.index(), before.ok()));
    world.stop().await;
}

#[tokio::test]
async fn write_fails_without_a_key_encryption_key() {
    let world = World::new().await;
    world.put("/v1/var/a", &items(&[("k", "v")])).await.fails_with(400, "no key-encryption key");
    assert!(world.get("/v1/vars").await.ok().as_array().unwrap().is_empty());
    world.stop().await;
}

#[tokio::test]
async fn ciphertext_is_bound_to_its_path() {
    let world = World::with_keyring().await;
    world.put("/v1/var/a", &items(&[("k", "v")])).await.ok();
    let key = |path: &str| VariableKey { namespace: "default".into(), path: path.to_owned() };
    let stolen: Sealed = world.server.view().variable(&key("a")).unwrap().items.clone();
    let put = VariableChange::Put { key: key("b"), items: stolen, check_index: None };
    world.server.propose(Command::Variable(Box::new(put))).await.unwrap();
    world.get("/v1/var/b").await.fails_with(500, "not encrypted with root key");
    world.stop().await;
}
