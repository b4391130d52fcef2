//! Host volumes over HTTP, created and removed by the local node.

use crate::world::{Answer, World, job};
use floe_model::{Node, host_volume::HostVolumeState, node::HostVolumeInfo};
use floe_state::Command;
use serde_json::{Value, json};
use std::time::Duration;

/// Registers node n1 again after applying `edit`.
async fn register(world: &World, edit: impl FnOnce(&mut Node)) {
    let mut node = (**world.server.view().node(&"n1".into()).unwrap()).clone();
    edit(&mut node);
    world.server.propose(Command::RegisterNode { node: Box::new(node) }).await.unwrap();
}

async fn world() -> World {
    let world = World::new().await;
    world.add_node("n1").await;
    register(&world, |node| _ = node.attributes.insert("plugins.host_volume.mkdir.version".to_owned(), "1".to_owned())).await;
    world
}

/// Creates or registers a volume. The node advertises it as soon as it is ready.
async fn put(world: &World, verb: &str, volume: Value) -> Answer {
    let offer = async {
        let mut changes = world.server.consensus().watch();
        let made = loop {
            let view = changes.borrow_and_update().clone();
            if let Some(made) = view.host_volumes().find(|v| v.name == volume["Name"] && v.state == HostVolumeState::Ready) {
                break made.clone();
            }
            changes.changed().await.unwrap();
        };
        let info = HostVolumeInfo { path: made.host_path.clone(), id: made.id.to_string(), read_only: false };
        register(world, |node| _ = node.host_volumes.insert(made.name.clone(), info)).await;
    };
    let path = format!("/v1/volume/host/{verb}");
    let request = json!({ "Volume": volume });
    let request = world.put(&path, &request);
    // A rejected volume is never advertised.
    tokio::pin!(request);
    tokio::select! {
        answer = &mut request => answer,
        () = offer => request.await,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_is_made_shown_used_and_removed() {
    let world = world().await;
    assert_eq!(world.get("/v1/volumes").await.ok(), json!([]));
    let answer = put(&world, "create", json!({ "Name": "data", "RequestedCapacityMinBytes": 5 })).await.ok();
    assert!(answer["Warnings"].as_str().unwrap().contains("plugin does not enforce capacity"), "{answer}");
    let made = &answer["Volume"];
    let id = made["ID"].as_str().unwrap();
    let expected = json!(["default", "mkdir", "n1", "default", 7, format!("/volumes/{id}"), "ready"]);
    let fields = ["Namespace", "PluginID", "NodeID", "NodePool", "CapacityBytes", "HostPath", "State"];
    assert_eq!(fields.iter().map(|f| made[f].clone()).collect::<Value>(), expected);
    assert_eq!(made["RequestedCapabilities"], json!([{ "AttachmentMode": "file-system", "AccessMode": "single-node-writer" }]));

    let short = world.get("/v1/volumes?type=host&node_id=n1&plugin_id=mkdir").await.ok();
    assert_eq!((&short[0]["ID"], &short[0]["State"], short[0].get("HostPath")), (&json!(id), &json!("ready"), None));
    for nothing in ["type=csi", "node_id=n2", "plugin_id=zfs", "node_pool=gpu", "prefix=x", "namespace=other"] {
        assert_eq!(world.get(&format!("/v1/volumes?{nothing}")).await.ok(), json!([]), "{nothing}");
    }

    let mut web = job("web", "service", 1);
    web["TaskGroups"][0]["Volumes"] = json!({ "v": { "Type": "host", "Source": "data", "Sticky": true } });
    world.run(&web).await;
    let path = format!("/v1/volume/host/{id}");
    let details = world.get(&path).await.ok();
    assert_eq!((&details["ID"], &details["Allocations"][0]["JobID"]), (&json!(id), &json!("web")));
    let claims = world.get("/v1/volumes/claims?job_id=web").await.ok();
    assert_eq!((&claims[0]["VolumeID"], &claims[0]["AllocName"]), (&json!(id), &json!("web.g[0]")));
    assert_eq!(world.get("/v1/volumes/claims?volume_name=x").await.ok(), json!([]));
    world.delete(&path).await.fails_with(400, "is used by allocation ");

    world.delete("/v1/job/web?purge=true").await.ok();
    let alloc = details["Allocations"][0]["ID"].as_str().unwrap();
    let over = floe_state::command::AllocUpdate {
        id: alloc.into(),
        node_id: "n1".into(),
        client_status: floe_model::AllocClientStatus::Complete,
        ..floe_state::command::AllocUpdate::default()
    };
    world.server.propose(Command::UpdateAllocs { updates: vec![over] }).await.unwrap();
    assert_eq!(world.delete(&path).await.ok(), json!({}));
    world.get(&path).await.fails(404, "volume not found");
    world.delete(&path).await.fails(404, "volume not found");
    world.delete("/v1/volumes/claim/x").await.fails(404, "volume claim not found");
    world.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_made_leaves_nothing_and_what_is_not_removed_is_given_to_nobody() {
    let world = world().await;
    let refused = put(&world, "create", json!({ "Name": "a", "Parameters": { "refuse": "no room" } })).await;
    refused.fails(500, "node node-n1 failed to create the volume: no room");
    assert_eq!(world.get("/v1/volumes").await.ok(), json!([]));
    put(&world, "create", json!({ "Name": "a", "PluginID": "zfs" }))
        .await
        .fails_with(400, "no node is feasible for the volume: has no plugin \"zfs\" (1)");
    put(&world, "create", json!({ "Name": "" })).await.fails_with(400, "1 to 128 bytes");
    put(&world, "create", json!({ "Name": "a", "ID": "unknown" })).await.fails(404, "volume not found");
    put(&world, "register", json!({ "Name": "a", "HostPath": "/srv/a" })).await.fails_with(400, "node_id is missing");
    world.put("/v1/volume/host/create", &json!({})).await.fails_with(400, "Volume is missing");

    let kept = put(&world, "create", json!({ "Name": "kept", "Parameters": { "keep": "busy" } })).await.ok();
    let id = kept["Volume"]["ID"].as_str().unwrap();
    let path = format!("/v1/volume/host/{id}");
    world
        .delete(&path)
        .await
        .fails_with(500, "failed to remove the volume: busy; it is unavailable for scheduling: delete it again, or create it again");
    assert_eq!(world.get(&path).await.ok()["State"], "pending");
    let again =
        put(&world, "create", json!({ "Name": "kept", "ID": id, "HostPath": "/as/read", "Parameters": { "keep": "busy" } })).await.ok();
    assert_eq!((&again["Volume"]["ID"], &again["Volume"]["State"]), (&json!(id), &json!("ready")));
    world.delete(&format!("{path}?force=true")).await.ok();
    assert_eq!(world.get("/v1/volumes").await.ok(), json!([]));
    world.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_until_something_became_of_a_volume() {
    let world = world().await;
    let index = world.get("/v1/volumes").await.index();
    let path = format!("/v1/volumes?index={index}&wait=20s");
    let waiting = world.get(&path);
    let made = async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        put(&world, "create", json!({ "Name": "data" })).await.ok();
    };
    let (seen, ()) = tokio::join!(waiting, made);
    assert!(seen.index() > index && seen.ok()[0]["Name"] == "data");
    world.end().await;
}
