//! Who may read problems and change silences, and the limits of silences.

use crate::{access::OPERATOR, world::World};
use floe_model::problem::Problem;
use floe_state::{
    Command, Table,
    problems::{ProblemChange, ProblemUpdate},
};
use serde_json::{Value, json};

const HOUR: u64 = 3_600_000_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_token_sees_and_silences_only_its_own_problems() {
    let world = World::with_acl(OPERATOR).await;
    world.add_node("n1").await;
    let stored = [("job/default/a", "default"), ("job/other/b", "other"), ("node/n1/status", ""), ("server/s/quorum", "")];
    let put = stored.map(|(id, namespace)| Problem { id: id.to_owned(), namespace: namespace.into(), ..Problem::default() }).to_vec();
    let update = ProblemUpdate { check_index: world.server.view().table_index(Table::Problems), put, ..ProblemUpdate::default() };
    world.server.propose(Command::Problems(Box::new(ProblemChange::Update(update)))).await.unwrap();
    let node_name = world.server.view().nodes().next().unwrap().name.clone();
    let scopes = [json!({"Namespace": "default"}), json!({"NodeName": node_name}), json!({})];
    for (name, rules, visible, allowed) in [
        ("team", "namespace \"default\" { policy = \"write\" }", "job/default/a", 0),
        ("nodes", "node { policy = \"write\" }", "node/n1/status", 1),
        ("servers", "operator { policy = \"write\" }", "server/s/quorum", 2),
    ] {
        let token = world.token_with(name, rules).await;
        let listed = world.send_as("GET", "/v1/problems?namespace=*", &token, &Value::Null).await.ok();
        assert_eq!(listed.as_array().unwrap().iter().map(|problem| &problem["ID"]).collect::<Vec<_>>(), [visible]);
        assert_eq!(world.send_as("GET", "/v1/problems/history?namespace=*&since=1h", &token, &Value::Null).await.ok(), listed);
        for (position, mut scope) in scopes.clone().into_iter().enumerate() {
            scope["Duration"] = json!(HOUR);
            let expected = if position == allowed { 200 } else { 403 };
            assert_eq!(world.send_as("PUT", "/v1/silences", &token, &scope).await.status, expected, "{name} adds {scope}");
            let path = format!("/v1/silence/{}", world.as_operator("PUT", "/v1/silences", &scope).await["ID"].as_str().unwrap());
            assert_eq!(world.send_as("DELETE", &path, &token, &Value::Null).await.status, expected, "{name} removes {scope}");
        }
    }
    assert_eq!(world.send_as("GET", "/v1/problems", "", &Value::Null).await.status, 403);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_or_excessive_silence_is_refused() {
    let world = World::new().await;
    for (request, expected) in [
        (json!({}), "duration"),
        (json!({"Duration": 720 * HOUR + 1}), "at most 720h"),
        (json!({"Duration": HOUR, "Comment": "x".repeat(501)}), "comment"),
        (json!({"Duration": HOUR, "Job": "web"}), "unknown field"),
        (json!({"Duration": HOUR, "JobID": "web"}), "does not exist"),
        (json!({"Duration": HOUR, "NodeName": "web"}), "no node or server"),
        (json!({"Duration": HOUR, "Kind": "disk"}), "disk-low"),
        (json!({"Duration": HOUR, "Namespace": "default", "Kind": "disk-low"}), "not a problem of a job"),
    ] {
        world.put("/v1/silences", &request).await.fails_with(400, expected);
    }
    let largest = json!({"Duration": 720 * HOUR, "Comment": "x".repeat(500)});
    for _ in 0..200 {
        world.put("/v1/silences", &largest).await.ok();
    }
    world.put("/v1/silences", &largest).await.fails_with(400, "already 200");
    world.stop().await;
}
