//! The event stream.

use crate::{
    access::OPERATOR,
    world::{World, job},
};
use axum::{
    body::{Body, BodyDataStream},
    http::Request,
    response::Response,
};
use floe_api::events::{Event, EventFrame};
use futures::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;
use tower::ServiceExt;

struct EventStream(BodyDataStream, Vec<u8>);

impl World {
    pub async fn send_streaming(&self, method: &str, path: &str, token: &str) -> Response {
        let request = Request::builder().method(method).uri(path).header("x-nomad-token", token).header("accept-encoding", "gzip");
        self.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
    }

    async fn events(&self, query: &str, token: &str) -> EventStream {
        let response = self.send_streaming("GET", &format!("/v1/event/stream?{query}"), token).await;
        assert_eq!(response.status(), 200, "{query}");
        EventStream(response.into_body().into_data_stream(), Vec::new())
    }
}

impl EventStream {
    /// The next frame that is not a heartbeat.
    async fn next_frame(&mut self) -> Option<EventFrame> {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
        loop {
            while let Some(end) = self.1.iter().position(|byte| *byte == b'\n') {
                let line: Vec<_> = self.1.drain(..=end).collect();
                if line != b"{}\n" {
                    return Some(serde_json::from_slice(&line).unwrap());
                }
            }
            self.1.extend(tokio::time::timeout_at(deadline, self.0.next()).await.unwrap()?.unwrap());
        }
    }

    async fn read_until(&mut self, is_last: impl Fn(&Event) -> bool) -> Vec<Event> {
        let mut events = Vec::new();
        while !events.iter().any(&is_last) {
            events.extend(self.next_frame().await.unwrap().events);
        }
        events
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_filter_replay_and_resume() {
    let world = World::populated().await;
    let mut live = world.events("live&topic=Job", "").await;
    let purged = world.delete("/v1/job/web?purge=true").await.index();
    let last = live.read_until(|event| event.payload["Deleted"] == true).await;
    assert!(last.iter().all(|event| event.kind != "JobRegistered") && last.last().unwrap().index == purged);

    let is_last = |event: &Event| event.kind == "ServiceDeregistration";
    let all = world.events("topic=*:web&topic=Node:n2", "").await.read_until(is_last).await;
    let count = |topic: &str, kind: &str| all.iter().filter(|event| event.topic == topic && event.kind == kind).count();
    assert_eq!([count("Node", "NodeRegistration"), count("Job", "JobRegistered"), count("Service", "ServiceRegistration")], [1, 1, 2]);
    assert!(count("Allocation", "PlanResult") >= 2 && count("Deployment", "PlanResult") == 1);
    assert!(all.iter().all(|event| event.namespace != "other" && event.payload["Allocation"]["Job"].is_null()));

    let middle = all[all.len() / 2].index;
    let resumed = world.events(&format!("topic=*:web&index={middle}"), "").await.read_until(is_last).await;
    assert_eq!(resumed, all.into_iter().filter(|event| event.index >= middle).collect::<Vec<_>>());
    world.events("namespace=*", "").await.read_until(|event| event.namespace == "other").await;
    world.get("/v1/event/stream?topic=Jobs").await.fails_with(400, "one of Job, ");
    world.stop().await;
    assert_eq!(live.next_frame().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_events_arrive_intact_and_a_restore_reports_missed_events() {
    let world = World::new().await;
    let (mut stream, mut large) = (world.events("topic=Job", "").await, job("large", "batch", 0));
    large["TaskGroups"][0]["Tasks"][0]["Templates"] = json!([{"DestPath": "local/a", "EmbeddedTmpl": "x".repeat(100_000)}]);
    world.put("/v1/jobs", &json!({"Job": large})).await.ok();
    assert!(stream.next_frame().await.unwrap().events[0].payload.to_string().contains(&"x".repeat(100_000)));
    let snapshot = world.get("/v1/operator/snapshot").await.body.to_vec();
    let restored = world.put_bytes("/v1/operator/snapshot", snapshot).await.index();
    while stream.next_frame().await.unwrap().missed.is_none_or(|missed| missed.to != restored) {}
    let purged = world.delete("/v1/job/large?purge=true").await.index();
    stream.read_until(|event| event.index == purged).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_enforces_current_token_permissions() {
    let world = World::with_acl(OPERATOR).await;
    let rules = "namespace \"default\" {\n policy = \"read\"\n variables {\n path \"mine\" { capabilities = [\"list\"] }\n }\n}";
    let token = world.token_with("reader", rules).await;
    for (query, token) in [("", ""), ("topic=Job&topic=Node", &token), ("topic=ACLToken", &token), ("topic=Job&namespace=other", &token)] {
        assert_eq!(world.send_streaming("GET", &format!("/v1/event/stream?{query}"), token).await.status(), 403, "{query}");
    }
    let mut stream = world.events("namespace=*", &token).await;
    world.add_node("n1").await;
    for path in ["theirs", "mine"] {
        world.send_as("PUT", &format!("/v1/var/{path}"), OPERATOR, &json!({"Items": {"a": "hidden"}})).await.ok();
    }
    assert_eq!(stream.read_until(|event| event.key == "mine").await.len(), 1);
    let everything = json!(world.events("", OPERATOR).await.read_until(|event| event.key == "mine").await).to_string();
    assert!(everything.contains("ACLTokenUpserted") && !everything.contains(&token) && !everything.contains("hidden"));

    let found = world.send_as("PUT", "/v1/search", &token, &json!({"Context": "all"})).await.ok();
    assert_eq!((&found["Matches"]["vars"], &found["Matches"]["nodes"]), (&json!(["mine"]), &Value::Null));
    world.send_as("PUT", "/v1/search/fuzzy", &token, &json!({"Context": "nodes", "Text": "n1"})).await.fails_with(403, "node:read");
    world.send_as("PUT", "/v1/jobs/statuses", "", &json!({"Jobs": [{"ID": "a"}]})).await.fails_with(403, "read-job");

    world.send_as("DELETE", "/v1/acl/policy/reader", OPERATOR, &Value::Null).await.ok();
    world.send_as("DELETE", "/v1/var/mine", OPERATOR, &Value::Null).await;
    assert_eq!(stream.next_frame().await, None);
    world.stop().await;
}
