//! Host volumes over HTTP, created and removed by the local node.

use crate::world::{TestResponse, World, job};
use floe_model::{Node, host_volume::HostVolumeState, node::HostVolumeInfo};
use floe_state::Command;
use serde_json::{Value, json};
use std::time::Duration;

/// Registers node n1 again after applying `edit`.
async fn update_node(world: &World, edit: impl FnOnce(&mut Node)) {
    let mut node = (**world.server.view().node(&"n1".into()).unwrap()).clone();
    edit(&mut node);
    world.server.propose(Command::RegisterNode { node: Box::new(node) }).await.unwrap();
}

async fn world() -> World {
    let world = World::new().await;
    world.add_node("n1").await;
    update_node(&world, |node| _ = node.attributes.insert("plugins.host_volume.mkdir.version".to_owned(), "1".to_owned())).await;
    world
}

/// Creates or registers a volume. The node advertises it as soon as it is ready.
async fn put_volume(world: &World, verb: &str, volume: Value) -> TestResponse {
    let advertise = async {
        let mut changes = world.server.consensus().watch();
        let created = loop {
            let view = changes.borrow_and_update().clone();
            if let Some(created) = view.host_volumes().find(|v| v.name == volume["Name"] && v.state == HostVolumeState::Ready) {
                break created.clone();
            }
            changes.changed().await.unwrap();
        };
        let info = HostVolumeInfo { path: created.host_path.clone(), id: created.id.to_string(), read_only: false };
        update_node(world, |node| _ = node.host_volumes.insert(created.name.clone(), info)).await;
    };
    let path = format!("/v1/volume/host/{verb}");
    let request = json!({ "Volume": volume });
    let request = world.put(&path, &request);
    // Do not wait for `advertise` to finish, because a rejected volume is never advertised.
    tokio::pin!(request);
    tokio::select! {
        response = &mut request => response,
        () = advertise => request.await,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_is_created_listed_used_and_removed() {
    let world = world().await;
    assert_eq!(world.get("/v1/volumes").await.ok(), json!([]));
    let response = put_volume(&world, "create", json!({ "Name": "data", "RequestedCapacityMinBytes": 5 })).await.ok();
    assert!(response["Warnings"].as_str().unwrap().contains("plugin does not enforce capacity"), "{response}");
    let created = &response["Volume"];
    let id = created["ID"].as_str().unwrap();
    let expected = json!(["default", "mkdir", "n1", "default", 7, format!("/volumes/{id}"), "ready"]);
    let fields = ["Namespace", "PluginID", "NodeID", "NodePool", "CapacityBytes", "HostPath", "State"];
    assert_eq!(fields.iter().map(|f| created[f].clone()).collect::<Value>(), expected);
    assert_eq!(created["RequestedCapabilities"], json!([{ "AttachmentMode": "file-system", "AccessMode": "single-node-writer" }]));

    let stubs = world.get("/v1/volumes?type=host&node_id=n1&plugin_id=mkdir").await.ok();
    assert_eq!((&stubs[0]["ID"], &stubs[0]["State"], stubs[0].get("HostPath")), (&json!(id), &json!("ready"), None));
    for query in ["type=csi", "node_id=n2", "plugin_id=zfs", "node_pool=gpu", "prefix=x", "namespace=other"] {
        assert_eq!(world.get(&format!("/v1/volumes?{query}")).await.ok(), json!([]), "{query}");
    }

    let mut web = job("web", "service", 1);
    web["TaskGroups"][0]["Volumes"] = json!({ "v": { "Type": "host", "Source": "data", "Sticky": true } });
    world.run_job(&web).await;
    let path = format!("/v1/volume/host/{id}");
    let details = world.get(&path).await.ok();
    assert_eq!((&details["ID"], &details["Allocations"][0]["JobID"]), (&json!(id), &json!("web")));
    let claims = world.get("/v1/volumes/claims?job_id=web").await.ok();
    assert_eq!((&claims[0]["VolumeID"], &claims[0]["AllocName"]), (&json!(id), &json!("web.g[0]")));
    assert_eq!(world.get("/v1/volumes/claims?volume_name=x").await.ok(), json!([]));
    world.delete(&path).await.fails_with(400, "is used by allocation ");

    world.delete("/v1/job/web?purge=true").await.ok();
    let alloc = details["Allocations"][0]["ID"].as_str().unwrap();
    let update = floe_state::command::AllocUpdate {
        id: alloc.into(),
        node_id: "n1".into(),
        client_status: floe_model::AllocClientStatus::Complete,
        ..floe_state::command::AllocUpdate::default()
    };
    world.server.propose(Command::UpdateAllocs { updates: vec![update] }).await.unwrap();
    assert_eq!(world.delete(&path).await.ok(), json!({}));
    world.get(&path).await.fails(404, "volume not found");
    world.delete(&path).await.fails(404, "volume not found");
    world.delete("/v1/volumes/claim/x").await.fails(404, "volume claim not found");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_create_leaves_nothing_and_failed_delete_blocks_scheduling() {
    let world = world().await;
    let rejected = put_volume(&world, "create", json!({ "Name": "a", "Parameters": { "refuse": "no room" } })).await;
    rejected.fails(500, "node node-n1 failed to create the volume: no room");
    assert_eq!(world.get("/v1/volumes").await.ok(), json!([]));
    put_volume(&world, "create", json!({ "Name": "a", "PluginID": "zfs" }))
        .await
        .fails_with(400, "no node is feasible for the volume: has no plugin \"zfs\" (1)");
    put_volume(&world, "create", json!({ "Name": "" })).await.fails_with(400, "1 to 128 bytes");
    put_volume(&world, "create", json!({ "Name": "a", "ID": "unknown" })).await.fails(404, "volume not found");
    put_volume(&world, "register", json!({ "Name": "a", "HostPath": "/srv/a" })).await.fails_with(400, "node_id is missing");
    world.put("/v1/volume/host/create", &json!({})).await.fails_with(400, "Volume is missing");

    let kept = put_volume(&world, "create", json!({ "Name": "kept", "Parameters": { "keep": "busy" } })).await.ok();
    let id = kept["Volume"]["ID"].as_str().unwrap();
    let path = format!("/v1/volume/host/{id}");
    world
        .delete(&path)
        .await
        .fails_with(500, "failed to remove the volume: busy; it is unavailable for scheduling: delete it again, or create it again");
    assert_eq!(world.get(&path).await.ok()["State"], "pending");
    let again = put_volume(&world, "create", json!({ "Name": "kept", "ID": id, "HostPath": "/as/read", "Parameters": { "keep": "busy" } }))
        .await
        .ok();
    assert_eq!((&again["Volume"]["ID"], &again["Volume"]["State"]), (&json!(id), &json!("ready")));
    world.delete(&format!("{path}?force=true")).await.ok();
    assert_eq!(world.get("/v1/volumes").await.ok(), json!([]));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_list_blocks_until_a_volume_changes() {
    let world = world().await;
    let index = world.get("/v1/volumes").await.index();
    let path = format!("/v1/volumes?index={index}&wait=20s");
    let waiting = world.get(&path);
    let created = async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        put_volume(&world, "create", json!({ "Name": "data" })).await.ok();
    };
    let (seen, ()) = tokio::join!(waiting, created);
    assert!(seen.index() > index && seen.ok()[0]["Name"] == "data");
    world.stop().await;
}
