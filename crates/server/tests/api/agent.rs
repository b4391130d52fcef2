//! Agent, membership and metrics routes, and the routes that the local node serves.

use crate::world::World;
use axum::{body::Body, http::Request};
use serde_json::json;

#[tokio::test]
async fn status_routes_describe_the_cluster() {
    let world = World::new().await;
    assert_eq!(world.get("/v1/status/leader").await.ok(), json!("127.0.0.1:4647"));
    assert_eq!(world.get("/v1/status/peers").await.ok(), json!(["127.0.0.1:4647"]));
    assert_eq!(world.get("/v1/regions").await.ok(), json!(["global"]));
    let members = world.get("/v1/agent/members").await.ok();
    let member = &members["Members"][0];
    assert_eq!((&members["ServerRegion"], &member["Status"], &member["Port"]), (&json!("global"), &json!("alive"), &json!(4647)));
    assert_eq!((&member["Addr"], &member["Tags"]["build"]), (&json!("127.0.0.1"), &json!("1.2.3")));
    world.stop().await;
}

#[tokio::test]
async fn agent_reports_its_identity_and_health() {
    let world = World::new().await;
    let info = world.get("/v1/agent/self").await.ok();
    assert_eq!((&info["config"]["Region"], &info["stats"]["client"]["node_id"]), (&json!("global"), &json!("n1")));
    assert_eq!((&info["stats"]["raft"]["leader"], &info["member"]["Name"]), (&json!("true"), &json!("one.global")));
    let health = world.get("/v1/agent/health").await.ok();
    assert_eq!(health, json!({"client": {"ok": true, "message": "ok"}, "server": {"ok": true, "message": "ok"}}));
    assert_eq!(world.get("/v1/agent/health?type=client").await.ok(), json!({"client": {"ok": true, "message": "ok"}}));
    assert_eq!(world.get("/v1/agent/health?type=server").await.ok(), json!({"server": {"ok": true, "message": "ok"}}));
    world.get("/v1/agent/health?type=both").await.fails(400, "type \"both\" is neither client nor server");
    for path in ["/livez", "/readyz", "/healthz"] {
        let response = world.get(path).await;
        assert_eq!((response.status.as_u16(), response.text().as_str()), (200, "ok\n"), "{path}");
    }
    world.stop().await;
}

#[tokio::test]
async fn metrics_are_served_for_prometheus_and_as_json() {
    let world = World::populated().await;
    let response = world.get("/v1/metrics?format=prometheus").await;
    assert_eq!(response.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let text = response.text();
    for line in
        ["nomad_nomad_job_status_running 3.0", "floe_nodes_ready 2.0", "nomad_client_uptime{node_id=\"n1\"} 7.0", "floe_raft_is_leader 1.0"]
    {
        assert!(text.lines().any(|l| l == line), "{line} in\n{text}");
    }
    let gauge = serde_json::json!({"Name": "nomad.client.uptime", "Value": 7.0, "Labels": {"node_id": "n1"}});
    assert!(world.get("/v1/metrics").await.ok()["Gauges"].as_array().unwrap().contains(&gauge));
    world.get("/v1/metrics?format=xml").await.fails_with(400, "must be json or prometheus");
    world.stop().await;
}

#[tokio::test]
async fn logs_are_plain_or_framed() {
    let world = World::populated().await;
    let alloc = world.get("/v1/job/web/allocations?filter=NodeID==n1").await.column("ID").remove(0);
    let logs = |query: &str| format!("/v1/client/fs/logs/{alloc}?{query}");
    let plain = world.get(&logs("task=task&plain=true&type=stderr&origin=end&offset=7")).await;
    assert_eq!((plain.status.as_u16(), plain.text().as_str()), (200, "stderr 7 true"));
    assert_eq!(plain.header("content-type"), Some("application/octet-stream"));
    let frame = world.get(&logs("task=task&follow=True")).await.json();
    assert_eq!(frame, json!({"File": "task.stdout.0", "Offset": 10, "Data": "c3Rkb3V0IDAgZmFsc2U="}));
    world.get(&logs("")).await.fails(400, "must provide task name");
    world.get(&logs("task=task&type=both")).await.fails(400, "log type \"both\" must be stdout or stderr");
    world.get(&logs("task=task&origin=middle")).await.fails(400, "origin \"middle\" must be start or end");
    world.get(&logs("task=task&offset=-1")).await.fails_with(400, "invalid query parameter offset");
    world.get(&logs("task=nope")).await.fails_with(404, "task \"nope\" not found in allocation");
    world.stop().await;
}

#[tokio::test]
async fn files_are_listed_read_and_streamed() {
    let world = World::populated().await;
    let alloc = world.get("/v1/job/web/allocations?filter=NodeID==n1").await.column("ID").remove(0);
    let fs = |action: &str, query: &str| format!("/v1/client/fs/{action}/{alloc}?{query}");
    let listed = world.get(&fs("ls", "path=/a")).await.json();
    assert_eq!((&listed[0]["Name"], &listed[0]["Size"], &listed[0]["IsDir"]), (&json!("in /a"), &json!(10), &json!(false)));
    assert_eq!(world.get(&fs("ls", "")).await.json()[0]["Name"], "in ");
    assert_eq!(world.get(&fs("stat", "path=f")).await.json()["Name"], "f");
    world.get(&fs("stat", "path=task/secrets")).await.fails_with(403, "prohibited");
    assert_eq!(world.get(&fs("cat", "path=f")).await.text(), "f 0 false None false");
    assert_eq!(world.get(&fs("readat", "path=f&offset=3&limit=4")).await.text(), "f 3 false Some(4) false");
    for query in ["path=f", "path=f&offset=0&limit=0", "path=f&offset=&limit="] {
        assert_eq!(world.get(&fs("readat", query)).await.text(), "f 0 false None false", "{query} reads the whole file");
    }
    assert_eq!(world.get(&fs("stream", "path=f&origin=end&offset=5&plain=true")).await.text(), "f 5 true None true");
    let frames = world.get(&fs("stream", "path=f&follow=false")).await.text();
    let frames: Vec<serde_json::Value> = serde_json::Deserializer::from_str(&frames).into_iter().map(Result::unwrap).collect();
    let data = json!({"File": "f", "Offset": 10, "Data": "ZiAwIGZhbHNlIE5vbmUgZmFsc2U="});
    assert_eq!(frames, [data, json!({"File": "f", "Offset": 10, "FileEvent": "file deleted"})]);
    for (action, query, message) in [
        ("cat", "", "must provide a file name"),
        ("stream", "path=f&origin=middle", "origin \"middle\" must be start or end"),
        ("stream", "path=f&follow=maybe", "is not a boolean"),
    ] {
        world.get(&fs(action, query)).await.fails_with(400, message);
    }
    world.get("/v1/client/fs/ls/nope").await.fails_with(404, "alloc not found");
    world.get(&fs("rm", "")).await.fails_with(501, "not supported yet");
    world.stop().await;
}

#[tokio::test]
async fn client_routes_reach_the_owning_node() {
    let world = World::populated().await;
    let alloc = world.get("/v1/job/web/allocations?filter=NodeID==n1").await.column("ID").remove(0);
    let usage = world.get(&format!("/v1/client/allocation/{alloc}/stats")).await.json();
    assert_eq!((&usage["Timestamp"], &usage["ResourceUsage"]["CpuStats"]["Percent"]), (&json!(7), &json!(0.0)));
    assert_eq!(world.get("/v1/client/stats").await.json()["Uptime"], 7);
    assert_eq!(world.get("/v1/client/stats?node_id=n1").await.json()["Uptime"], 7);
    world.get("/v1/client/stats?node_id=nope").await.fails_with(404, "node not found");
    let update = json!({ "NodeID": "n1", "Meta": { "a": "b", "gone": null } });
    assert_eq!(world.put("/v1/client/metadata", &update).await.json()["Dynamic"], update["Meta"]);
    world.put("/v1/client/metadata", &json!({ "NodeID": "nope", "Meta": {} })).await.fails_with(404, "node not found");
    // The nodes' Nix stores act as a binary cache.
    assert!(world.get("/v1/client/nix/nix-cache-info").await.text().contains("Priority: 100\n"));
    assert_eq!(world.get("/v1/client/nix/abc.narinfo").await.text(), "About(\"abc\")");
    assert_eq!(world.get("/v1/client/nix/nar/n1/abc.nar").await.text(), "Archive(\"abc\")");
    world.get("/v1/client/nix/none.narinfo").await.fails_with(404, "no such path");
    world.get("/v1/client/nix/nar/nope/abc.nar").await.fails_with(404, "node not found");
    for invalid in ["x", "nar/abc.nar", "nar/n1/abc", "a/b/c/d"] {
        world.get(&format!("/v1/client/nix/{invalid}")).await.fails_with(404, "binary cache file not found");
    }
    world.get("/v1/client/allocation/nope/stats").await.fails_with(404, "alloc not found");
    world.stop().await;
}

#[tokio::test]
async fn forwarded_exec_uses_json_lines() {
    let world = World::populated().await;
    let alloc = world.get("/v1/job/web/allocations?filter=NodeID==n1").await.column("ID").remove(0);
    let exec = |query: &str| format!("/v1/client/allocation/{alloc}/exec?command=%5B%22ls%22%2C%22-l%22%5D{query}");
    let frames = "{\"stdin\":{\"data\":\"aGk=\"}}\n{\"stdin\":{\"close\":true}}\n";
    let request = |query: &str| {
        let request = Request::post(exec(query)).header("x-floe-passed-on", "true").header("x-floe-asked-by", "me");
        request.body(Body::from(frames)).unwrap()
    };
    let response = world.send(request("&tty=true")).await;
    assert_eq!(response.header("content-type"), Some("application/octet-stream"));
    let lines: Vec<serde_json::Value> = response.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let stdout = json!({"stdout": {"data": "bHMgLWwgdHJ1ZSBtZQ=="}});
    assert_eq!(lines, [stdout, json!({"stderr": {"data": "aGk="}}), json!({"exited": true, "result": {"exit_code": 3}})]);
    world.send(request("&task=x")).await.fails_with(400, "is not running");
    // Callers other than servers must use a websocket.
    world.get(&exec("")).await.fails_with(400, "requires a websocket");
    world.stop().await;
}

#[tokio::test]
async fn client_gc_runs_on_the_owning_node() {
    let world = World::populated().await;
    let alloc = world.get("/v1/job/web/allocations?filter=NodeID==n1").await.column("ID").remove(0);
    assert_eq!(world.get("/v1/client/gc").await.json(), json!({}));
    assert_eq!(world.get("/v1/client/gc?node_id=n1").await.json(), json!({}));
    world.get("/v1/client/gc?node_id=nope").await.fails_with(404, "node not found");
    world.get(&format!("/v1/client/allocation/{alloc}/gc")).await.fails_with(400, "has not ended");
    world.stop().await;
}
