//! Root keys over HTTP, on a server that has no key-encryption key.

use crate::world::World;
use floe_model::keyring::{KeyId, Wrapped};
use floe_state::{
    Command,
    keyring::{Activation, KeyringChange, NewKey},
};

/// Adds a root key as if another server had created it.
async fn add_root_key(world: &World, id: &str, after: Option<&str>) {
    let wraps = vec![Wrapped { kek: "age:far-away".to_owned(), bytes: vec![42; 60] }];
    let new = NewKey { id: KeyId::from(id), wraps, after: after.map(KeyId::from), activation: Activation::Now };
    world.server.propose(Command::Keyring(Box::new(KeyringChange::Put(new)))).await.unwrap();
}

/// Returns the key list once the server has tried to decrypt both keys.
async fn wait_for_keys(world: &World) -> serde_json::Value {
    for _ in 0..400 {
        let keys = world.get("/v1/operator/keyring/keys").await.ok();
        if (0..2).all(|n| keys[n]["Closed"] != "") {
            return keys;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("the server never tried to decrypt the keys");
}

#[tokio::test]
async fn missing_key_encryption_key_is_reported() {
    let world = World::new().await;
    for response in [world.get("/v1/operator/keyring/keys").await, world.put("/v1/operator/keyring/rotate", &().into()).await] {
        assert_eq!(response.status.as_u16(), 400);
        assert!(response.text().contains("no key-encryption key") && response.text().contains("keyring \"file\""), "{}", response.text());
    }
    assert_eq!(world.get("/v1/metrics?format=prometheus").await.text().lines().filter(|l| l.starts_with("floe_root_keys")).count(), 2);
    add_root_key(&world, "one", None).await;
    add_root_key(&world, "two", Some("one")).await;
    let keys = wait_for_keys(&world).await;
    assert_eq!((&keys[0]["KeyID"], &keys[0]["State"], &keys[1]["State"]), (&"one".into(), &"inactive".into(), &"active".into()));
    assert_eq!((&keys[1]["WrappedBy"][0], &keys[1]["PublishTime"]), (&"age:far-away".into(), &0.into()));
    assert!(keys[1]["Closed"].as_str().unwrap().contains("age:far-away"), "{keys}");
    assert!(!keys.to_string().contains("42,42"), "wrapped keys are not exposed: {keys}");
    let health = world.get("/v1/agent/health").await.ok();
    assert_eq!(health["server"]["ok"], true, "the server is otherwise healthy");
    assert!(health["server"]["message"].as_str().unwrap().contains("2 root keys cannot be decrypted on this server"), "{health}");
    assert!(world.get("/v1/metrics?format=prometheus").await.text().contains("floe_root_keys_closed 2"));
    world.stop().await;
}

#[tokio::test]
async fn keys_are_removed_and_invalid_requests_rejected() {
    let world = World::new().await;
    add_root_key(&world, "one", None).await;
    add_root_key(&world, "two", Some("one")).await;
    let active = world.delete("/v1/operator/keyring/key/two?force=true").await;
    assert_eq!(active.status.as_u16(), 400);
    assert!(active.text().contains("is active: rotate first"), "{}", active.text());
    let removed = world.delete("/v1/operator/keyring/key/one").await;
    assert_eq!((removed.status.as_u16(), removed.index() > 1), (200, true));
    assert_eq!(world.delete("/v1/operator/keyring/key/one").await.status.as_u16(), 404);
    for (query, expected) in [
        ("full=true&publish_time=99999999999999999", "choose one"),
        ("publish_time=5", "in the future"),
        ("publish_time=9223372036854775807", "at most"),
        ("publish_time=x", "not a number"),
        ("full=perhaps", "full"),
        ("algo=aes256-gcm", "not supported yet"),
    ] {
        let response = world.put(&format!("/v1/operator/keyring/rotate?{query}"), &().into()).await;
        assert!(response.status.as_u16() == 400 && response.text().contains(expected), "{query}: {}", response.text());
    }
    world.stop().await;
}
