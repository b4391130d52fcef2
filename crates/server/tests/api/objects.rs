//! Reads of single objects.

use crate::world::{World, escape, web};
use serde_json::json;

#[tokio::test]
async fn job_and_its_subresources_are_readable() {
    let world = World::populated().await;
    let job = world.get("/v1/job/web").await.ok();
    assert_eq!(
        (&job["ID"], &job["Namespace"], &job["Status"], &job["Version"]),
        (&json!("web"), &json!("default"), &json!("running"), &json!(0))
    );
    assert_eq!(world.get("/v1/job/web?namespace=other").await.ok()["Namespace"], "other");
    let summary = world.get("/v1/job/web/summary").await.ok();
    assert_eq!((&summary["JobID"], &summary["Summary"]["g"]["Running"]), (&json!("web"), &json!(2)));
    let versions = world.get("/v1/job/web/versions").await.ok();
    assert_eq!((versions["Versions"].as_array().unwrap().len(), &versions["Diffs"]), (1, &json!([])));
    let deployment = world.get("/v1/job/web/deployment").await.ok();
    assert_eq!((&deployment["JobID"], &deployment["TaskGroups"]["g"]["DesiredTotal"]), (&json!("web"), &json!(2)));
    assert_eq!(world.get("/v1/job/batch/one/deployment").await.ok(), json!(null));
    world.stop().await;
}

#[tokio::test]
async fn not_found_messages_match_what_clients_expect() {
    let world = World::new().await;
    for (path, message) in [
        ("/v1/job/nope", "job not found"),
        ("/v1/job/nope/summary", "job not found"),
        ("/v1/job/nope/versions", "job versions not found"),
        ("/v1/job/nope/submission", "job source not found"),
        ("/v1/job/nope/services", "job not found"),
        ("/v1/allocation/nope", "alloc not found"),
        ("/v1/allocation/nope/services", "alloc not found"),
        ("/v1/evaluation/nope", "eval not found"),
        ("/v1/deployment/nope", "deployment not found"),
        ("/v1/deployment/allocations/nope", "deployment not found"),
        ("/v1/node/nope", "node not found"),
        ("/v1/client/fs/logs/nope?task=t", "alloc not found"),
    ] {
        world.get(path).await.fails(404, message);
    }
    // As in Nomad, the lists of a missing job are empty.
    for list in ["allocations", "evaluations", "deployments"] {
        assert_eq!(world.get(&format!("/v1/job/nope/{list}")).await.ok(), json!([]), "{list}");
    }
    assert_eq!(world.get("/v1/job/nope/deployment").await.ok(), json!(null));
    assert_eq!(world.get("/v1/evaluation/nope/allocations").await.ok(), json!([]));
    assert_eq!(world.get("/v1/node/nope/allocations").await.ok(), json!([]));
    world.stop().await;
}

#[tokio::test]
async fn allocations_evaluations_and_deployments_are_linked() {
    let world = World::populated().await;
    let eval_id = world.get("/v1/job/web/evaluations").await.column("ID").pop().unwrap();
    let eval = world.get(&format!("/v1/evaluation/{eval_id}?related=true")).await.ok();
    assert_eq!((&eval["JobID"], &eval["Status"], &eval["RelatedEvals"]), (&json!("web"), &json!("complete"), &json!([])));
    let allocs = world.get(&format!("/v1/evaluation/{eval_id}/allocations")).await.column("ID");
    assert_eq!(allocs, world.get("/v1/job/web/allocations").await.column("ID"));
    let alloc = world.get(&format!("/v1/allocation/{}", allocs[0])).await.ok();
    assert_eq!((&alloc["EvalID"], &alloc["ClientStatus"], &alloc["Job"]["ID"]), (&json!(eval_id), &json!("running"), &json!("web")));
    let deployment = alloc["DeploymentID"].as_str().unwrap();
    assert_eq!(world.get(&format!("/v1/deployment/allocations/{deployment}")).await.column("ID"), allocs);
    assert_eq!(world.get(&format!("/v1/deployment/{deployment}")).await.ok()["ID"], deployment);
    let services = world.get(&format!("/v1/allocation/{}/services", allocs[0])).await;
    assert_eq!(services.column("ServiceName"), ["www"]);
    world.stop().await;
}

#[tokio::test]
async fn a_node_and_its_allocations_are_read() {
    let world = World::populated().await;
    let node = world.get("/v1/node/n1").await.ok();
    assert_eq!((&node["ID"], &node["Status"], &node["SchedulingEligibility"]), (&json!("n1"), &json!("ready"), &json!("eligible")));
    let allocs = world.get("/v1/node/n1/allocations").await.ok();
    assert!(allocs.as_array().unwrap().iter().all(|a| a["NodeID"] == "n1" && a["Job"].is_object()), "full allocations, not stubs");
    let stub = &world.get("/v1/nodes?resources=true&os=true").await.ok()[0];
    assert_eq!((&stub["Attributes"]["os.name"], &stub["Address"]), (&json!("nixos"), &json!("10.0.0.1")));
    assert!(stub["NodeResources"].is_object() && stub["ReservedResources"].is_object());
    let stub = &world.get("/v1/nodes").await.ok()[0];
    assert!(stub.get("Attributes").is_none() && stub.get("NodeResources").is_none());
    world.stop().await;
}

#[tokio::test]
async fn service_queries_used_by_proxies_work() {
    let world = World::populated().await;
    let list = world.get("/v1/services?namespace=default&stale").await.ok();
    assert_eq!(list, json!([{"Namespace": "default", "Services": [{"ServiceName": "www", "Tags": ["blue", "traefik.enable=true"]}]}]));
    let query = format!("/v1/service/www?filter={}&namespace=default&stale=", escape("Tags contains \"traefik.enable=true\""));
    let instances = world.get(&query).await.ok();
    assert_eq!(instances.as_array().unwrap().len(), 2);
    for instance in instances.as_array().unwrap() {
        let keys: Vec<&str> = instance.as_object().unwrap().keys().map(String::as_str).collect();
        for key in [
            "ID",
            "ServiceName",
            "Namespace",
            "NodeID",
            "Datacenter",
            "JobID",
            "AllocID",
            "Tags",
            "Address",
            "Port",
            "CreateIndex",
            "ModifyIndex",
        ] {
            assert!(keys.contains(&key), "{key} in {keys:?}");
        }
        assert_eq!((&instance["Port"], &instance["Datacenter"]), (&json!(8080), &json!("dc1")));
    }
    let chosen = world.get("/v1/service/www?choose=1%7Cx").await.column("ID");
    assert_eq!((chosen.len(), &chosen), (1, &world.get("/v1/service/www?choose=1%7Cx").await.column("ID")));
    world.get("/v1/service/www?choose=x").await.fails_with(400, "COUNT|KEY");
    // A service that loses its last instance is an empty list, with a newer index.
    let index = world.get("/v1/service/www").await.index();
    world.delete("/v1/job/web").await.ok();
    let path = "/v1/service/www";
    let mut response = world.get(&format!("{path}?index={index}&wait=20s")).await;
    while !response.ok().as_array().unwrap().is_empty() {
        let seen = response.index();
        response = world.get(&format!("{path}?index={seen}&wait=20s")).await;
        assert!(response.index() > seen, "the instances were deregistered in time");
    }
    assert!(response.index() > index);
    world.stop().await;
}

#[tokio::test]
async fn job_source_is_stored_per_version() {
    let world = World::new().await;
    let body = json!({"Job": web(), "Submission": {"Source": "job \"web\" {}", "Format": "hcl2"}});
    world.put("/v1/jobs", &body).await.ok();
    for path in ["/v1/job/web/submission", "/v1/job/web/submission?version=0"] {
        assert_eq!(world.get(path).await.ok()["Source"], "job \"web\" {}", "{path}");
    }
    world.get("/v1/job/web/submission?version=1").await.fails(404, "job source not found");
    world.stop().await;
}

#[tokio::test]
async fn versions_are_diffed_against_their_predecessors() {
    let world = World::new().await;
    for priority in [50, 60, 70] {
        let mut job = web();
        job["Priority"] = json!(priority);
        world.put("/v1/jobs", &json!({ "Job": job })).await.ok();
    }
    let found = world.get("/v1/job/web/versions?diffs=true").await.ok();
    let changes: Vec<_> =
        found["Diffs"].as_array().unwrap().iter().map(|d| (&d["Type"], &d["Fields"][0]["Old"], &d["Fields"][0]["New"])).collect();
    assert_eq!(found["Versions"].as_array().unwrap().len(), 3);
    let edited = json!("Edited");
    assert_eq!(changes, [(&edited, &json!("60"), &json!("70")), (&edited, &json!("50"), &json!("60"))]);
    assert_eq!(world.get("/v1/job/web/versions").await.ok()["Diffs"], json!([]));
    world.get("/v1/job/web/versions?diff_version=9").await.fails_with(400, "version 9 not found");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_list_has_the_nixos_attributes_on_request() {
    let world = World::new().await;
    let attributes = [("os.name", "nixos"), ("os.nixos.generation", "42"), ("kernel.name", "linux")];
    let attributes = attributes.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let node = floe_model::Node { id: "n1".into(), attributes, ..Default::default() };
    world.server.propose(floe_state::Command::RegisterNode { node: Box::new(node) }).await.unwrap();
    let listed = world.get("/v1/nodes?os=true").await.ok();
    assert_eq!(listed[0]["Attributes"], json!({"os.name": "nixos", "os.nixos.generation": "42"}));
    world.stop().await;
}
