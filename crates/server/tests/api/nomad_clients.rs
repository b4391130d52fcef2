//! Behaviour that Nomad's CLI and client libraries depend on.

use crate::{
    access::OPERATOR,
    world::{World, web},
};
use floe_server::http::AccessControl;
use serde_json::{Value, json};

#[tokio::test]
async fn allocations_have_legacy_resource_fields() {
    let world = World::populated().await;
    let alloc = world.server.view().allocs().next().unwrap().clone();
    let node_allocs = world.get(&format!("/v1/node/{}/allocations?filter=Resources.CPU==100", alloc.node_id)).await.ok();
    for returned in [&world.get(&format!("/v1/allocation/{}", alloc.id)).await.ok(), &node_allocs[0]] {
        assert_eq!(["CPU", "MemoryMB", "DiskMB"].map(|field| &returned["Resources"][field]), [100, 300, 300]);
        assert_eq!(["CPU", "DiskMB"].map(|field| &returned["TaskResources"]["task"][field]), [100, 0]);
        assert_eq!(returned["SharedResources"]["DiskMB"], 300);
    }
    world.stop().await;
}

#[tokio::test]
async fn a_node_is_drained_evaluated_and_purged() {
    let world = World::populated().await;
    let node = world.server.view().allocs().next().unwrap().node_id.clone();
    let path = |action: &str| format!("/v1/node/{node}/{action}");
    assert!(!world.put(&path("evaluate"), &Value::Null).await.ok()["EvalIDs"].as_array().unwrap().is_empty());
    world.put(&path("drain"), &json!({"DrainSpec": {"Deadline": "1h"}, "MarkEligible": true})).await.ok();
    assert_eq!(world.get(&path("")).await.ok()["SchedulingEligibility"], "ineligible");
    world.put(&path("purge"), &Value::Null).await.ok();
    world.get(&path("")).await.fails(404, "node not found");
    world.put(&path("purge"), &Value::Null).await.fails(404, "node not found");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_objects_can_be_deleted_and_referenced() {
    let world = World::with_acl(OPERATOR).await;
    let send = async |method, path, body: Value| world.send_as(method, path, OPERATOR, &body).await.ok();
    assert_eq!(send("DELETE", "/v1/job/none", Value::Null).await["EvalID"], "");
    send("DELETE", "/v1/acl/policy/none", Value::Null).await;
    let token = send("PUT", "/v1/acl/token", json!({"Type": "client", "Policies": ["later"]})).await;
    for (rules, status) in [("", 403), ("node { policy = \"read\" }", 200)] {
        send("PUT", "/v1/acl/policy/later", json!({"Rules": rules})).await;
        assert_eq!(world.send_as("GET", "/v1/nodes", token["SecretID"].as_str().unwrap(), &Value::Null).await.status, status);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_bootstrap_and_job_metrics_are_opt_in() {
    for is_open in [false, true] {
        let mut access = AccessControl::with_operator(OPERATOR);
        (access.open_bootstrap, access.public_workload_metrics) = (is_open, is_open);
        let world = World::start(None, access).await;
        world.send_as("PUT", "/v1/jobs", OPERATOR, &json!({"Job": web()})).await.ok();
        let reader = world.token_with("reader", "namespace \"default\" { policy = \"read\" }").await;
        for (token, is_shown) in [("", is_open), ("unknown", is_open), (&reader, true)] {
            let text = world.send_as("GET", "/v1/metrics?format=prometheus", token, &Value::Null).await.text();
            assert_eq!(text.contains("nomad_nomad_job_summary_running{job=\"web\""), is_shown, "{text}");
        }
        let first = world.put_bytes("/v1/acl/bootstrap", Vec::new()).await;
        if is_open {
            assert_eq!(first.ok()["Type"], "management");
            world.put_bytes("/v1/acl/bootstrap", Vec::new()).await.fails_with(400, "already done");
        } else {
            first.fails_with(403, "acl.open_bootstrap");
        }
        world.stop().await;
    }
}

#[tokio::test]
async fn a_followed_log_starts_with_existing_output() {
    let world = World::populated().await;
    let alloc = world.server.view().allocs().find(|alloc| alloc.node_id == "n1").unwrap().id.clone();
    let path = format!("/v1/client/fs/logs/{alloc}?task=task&origin=end&offset=0");
    // The fake node echoes the log type, the offset, and whether the offset is relative to the end.
    assert_eq!(world.get(&path).await.json()["Data"], "c3Rkb3V0IDAgZmFsc2U=", "stdout 0 false");
    assert_eq!(world.get(&format!("{path}&plain=true")).await.text(), "stdout 0 true");
    world.stop().await;
}

#[tokio::test]
async fn integers_in_a_config_may_be_written_as_floats() {
    let world = World::new().await;
    let config = json!({"image": "a", "pids_limit": 5.0, "port_map": [{"http": 80.0}]});
    let task =
        json!({"Name": "t", "Driver": "docker", "Config": config, "Resources": {"Networks": [{"DynamicPorts": [{"Label": "http"}]}]}});
    world.put("/v1/jobs", &json!({"Job": {"ID": "a", "TaskGroups": [{"Name": "g", "Tasks": [task]}]}})).await.ok();
    let group = &world.get("/v1/job/a").await.ok()["TaskGroups"][0];
    assert_eq!([&group["Networks"][0]["DynamicPorts"][0]["To"], &group["Tasks"][0]["Config"]["pids_limit"]], [80, 5]);
    world.stop().await;
}

#[tokio::test]
async fn a_port_label_may_be_a_number() {
    let (world, mut job) = (World::new().await, web());
    job["TaskGroups"][0]["Services"][0]["PortLabel"] = json!("0");
    world.put("/v1/jobs", &json!({"Job": job})).await.fails_with(400, "at least 1");
    job["TaskGroups"][0]["Networks"] = json!([{"DynamicPorts": [{"Label": "0"}]}]);
    world.put("/v1/jobs", &json!({"Job": job})).await.ok();
    world.stop().await;
}

#[test]
fn last_contact_is_written_as_text_and_read_in_both_forms() {
    for form in [json!(1_500_000), json!("1.5ms")] {
        let health: floe_api::types::ServerHealth = serde_json::from_value(json!({"LastContact": form})).unwrap();
        assert_eq!(serde_json::to_value(health).unwrap()["LastContact"], "1.5ms");
    }
}

#[tokio::test]
async fn an_inapplicable_route_gives_the_reason() {
    let world = World::new().await;
    world.get("/v1/agent/keyring/list").await.fails_with(501, "no gossip protocol");
    world.get("/v1/client/allocation/a/snapshot").await.fails_with(501, "floe alloc fs");
    world.stop().await;
}

#[tokio::test]
async fn an_empty_list_has_index_zero_only_for_callers_that_do_not_block() {
    let world = World::new().await;
    for (path, index) in
        [("evaluations", "0"), ("allocations", "0"), ("evaluations?index=0", "1"), ("allocations?wait=1s", "1"), ("nodes", "1")]
    {
        assert_eq!(world.get(&format!("/v1/{path}")).await.header("x-nomad-index"), Some(index), "{path}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_shows_its_submitter_and_the_ids_of_its_policies() {
    let (world, mut job) = (World::with_acl(OPERATOR).await, web());
    let token = world.as_operator("PUT", "/v1/acl/token", &json!({"Type": "management"})).await;
    job["TaskGroups"][0]["Scaling"] = json!({"Max": 3, "Policy": {"for": "another autoscaler"}});
    world.send_as("PUT", "/v1/jobs", token["SecretID"].as_str().unwrap(), &json!({"Job": job})).await.ok();
    let returned = world.as_operator("GET", "/v1/job/web", &Value::Null).await;
    let listed = world.as_operator("GET", "/v1/scaling/policies", &Value::Null).await;
    assert_eq!(returned["NomadTokenID"], token["AccessorID"]);
    assert_eq!(["ID", "Target"].map(|field| &returned["TaskGroups"][0]["Scaling"][field]), [&listed[0]["ID"], &listed[0]["Target"]]);
    world.as_operator("PUT", "/v1/jobs", &json!({"Job": returned})).await;
    assert_eq!(world.as_operator("GET", "/v1/job/web", &Value::Null).await["Version"], 0);
    world.stop().await;
}

#[tokio::test]
async fn preserve_resources_and_eval_priority_are_honored() {
    let (world, mut job) = (World::populated().await, web());
    job["TaskGroups"][0]["Tasks"][0]["Resources"] = json!({"CPU": 50});
    world.put("/v1/jobs", &json!({"Job": job, "PreserveResources": true})).await.ok();
    assert_eq!(world.get("/v1/job/web").await.ok()["TaskGroups"][0]["Tasks"][0]["Resources"]["CPU"], 100);
    world.delete("/v1/job/web?eval_priority=101").await.fails_with(400, "between 1 and 100");
    let eval = world.delete("/v1/job/web?eval_priority=100").await.ok()["EvalID"].clone();
    assert_eq!(world.get(&format!("/v1/evaluation/{}", eval.as_str().unwrap())).await.ok()["Priority"], 100);
    world.stop().await;
}

#[tokio::test]
async fn a_line_feed_in_a_job_id_stays_inside_its_metric_label() {
    let (world, mut job) = (World::new().await, web());
    job["ID"] = json!("a\u{1b}b");
    world.put("/v1/jobs", &json!({"Job": job})).await.fails_with(400, "control characters");
    job["ID"] = json!("a\nb");
    world.put("/v1/jobs", &json!({"Job": job})).await.ok();
    assert!(world.get("/v1/metrics?format=prometheus").await.text().contains(r#"{job="a\nb","#));
    world.stop().await;
}

#[tokio::test]
async fn workers_schedule_only_the_enabled_job_types() {
    let world = World::new().await;
    let configure = async |count: i64, types: Value| {
        world.put("/v1/agent/schedulers/config", &json!({"num_schedulers": count, "enabled_schedulers": types})).await
    };
    configure(1025, json!(["batch"])).await.fails_with(400, "at most 1024");
    assert_eq!(configure(2, json!(["batch"])).await.ok()["enabled_schedulers"], json!(["batch", "_core"]));
    assert_eq!(world.get("/v1/agent/schedulers").await.ok()["schedulers"].as_array().unwrap().len(), 2);
    let eval = world.put("/v1/jobs", &json!({"Job": web()})).await.ok()["EvalID"].clone();
    let path = format!("/v1/evaluation/{}", eval.as_str().unwrap());
    world.run_job(&crate::world::job("other", "batch", 1)).await;
    assert_eq!(world.get(&path).await.ok()["Status"], "pending");
    configure(1, json!(["service"])).await.ok();
    world.wait(&path, |eval| eval["Status"] == "complete").await;
    world.stop().await;
}

#[tokio::test]
async fn single_server_passes_nomad_check_and_cannot_transfer_leadership() {
    let world = World::new().await;
    let stats = &world.get("/v1/agent/self").await.ok()["stats"];
    assert_eq!((&stats["nomad"]["server"], &stats["raft"]["num_peers"]), (&json!("true"), &json!("0")));
    world.put("/v1/operator/raft/transfer-leadership", &json!(null)).await.fails_with(400, "it is the only voter");
    world.stop().await;
}
