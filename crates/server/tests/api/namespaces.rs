//! Isolation between namespaces.

use crate::world::{World, job, web};
use floe_model::AllocClientStatus;
use floe_state::{Command, command::AllocUpdate};
use serde_json::json;

#[tokio::test]
async fn each_namespace_has_its_own_idempotency_tokens() {
    let world = World::new().await;
    let submit = async |namespace: &str, id: &str| {
        let mut job = job(id, "batch", 0);
        job["Namespace"] = json!(namespace);
        world.put("/v1/jobs?idempotency_token=deploy-42", &json!({"Job": job})).await
    };
    for name in ["alpha", "beta"] {
        world.put("/v1/namespace", &json!({"Name": name})).await.ok();
        let first = submit(name, name).await.ok();
        assert_eq!(submit(name, name).await.ok(), first);
        submit(name, "other").await.fails_with(422, "the idempotency token \"deploy-42\" was used");
    }
    world.stop().await;
}

#[tokio::test]
async fn an_invalid_interpolated_service_name_is_not_registered() {
    let world = World::new().await;
    world.add_node("n1").await;
    let mut job = web();
    job["TaskGroups"][0]["Count"] = json!(1);
    job["TaskGroups"][0]["Services"][0]["Name"] = json!("${NOMAD_META_n}");
    world.run_job(&job).await;
    let alloc = world.server.view().allocs().next().unwrap().clone();
    for (name, expected) in [("my_app", &["my_app"][..]), ("db.alpha\nforged", &[])] {
        let update = AllocUpdate {
            id: alloc.id.clone(),
            node_id: alloc.node_id.clone(),
            client_status: AllocClientStatus::Running,
            task_states: alloc.task_states.clone(),
            service_values: [(String::new(), [("${NOMAD_META_n}".to_owned(), name.to_owned())].into())].into(),
            ..AllocUpdate::default()
        };
        world.server.propose(Command::UpdateAllocs { updates: vec![update] }).await.unwrap();
        assert_eq!(world.get("/v1/job/web/services").await.column("ServiceName"), expected);
    }
    world.stop().await;
}
