//! In-flight requests end when their token is deleted, expires or loses the required permission.

use crate::{
    access::OPERATOR,
    world::{TestResponse, World, job},
};
use floe_model::{Nanos, acl::Token};
use floe_state::{Command, acl::AclChange};
use futures::{StreamExt, poll};
use serde_json::{Value, json};
use std::{pin::pin, time::Duration};

const READ_VARIABLES_POLICY: &str = "namespace \"default\" {\n variables {\n path \"*\" { capabilities = [\"read\", \"list\"] }\n }\n}";

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("the request ends")
}

impl World {
    async fn put_secret(&self, path: &str, value: &str) -> u64 {
        self.send_as("PUT", &format!("/v1/var/{path}"), OPERATOR, &json!({"Items": {"a": value}})).await.index()
    }

    async fn blocking_read(&self, path: &str, index: u64, token: &str) -> TestResponse {
        self.send_as("GET", &format!("{path}?index={index}&wait=5m"), token, &Value::Null).await
    }

    fn token_named(&self, name: &str) -> Token {
        (**self.server.view().tokens().find(|token| token.name == name).unwrap()).clone()
    }

    async fn delete_token(&self, name: &str) {
        self.as_operator("DELETE", &format!("/v1/acl/token/{}", self.token_named(name).accessor), &Value::Null).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_read_does_not_leak_writes_after_token_deletion() {
    let world = World::with_acl(OPERATOR).await;
    let token = world.token_with("reader", READ_VARIABLES_POLICY).await;
    let (index, idle_index) = (world.put_secret("db", "old").await, world.put_secret("idle", "old").await);
    {
        let mut rotated = pin!(world.blocking_read("/v1/var/db", index, &token));
        let mut idle = pin!(world.blocking_read("/v1/var/idle", idle_index, &token));
        assert!(poll!(&mut rotated).is_pending() && poll!(&mut idle).is_pending());
        // Neither read is polled again until both changes are made.
        world.delete_token("reader").await;
        world.put_secret("db", "new").await;
        with_timeout(rotated).await.fails(403, "ACL token not found");
        with_timeout(idle).await.fails(403, "ACL token not found");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocking_read_continues_with_the_narrowed_policy() {
    let world = World::with_acl(OPERATOR).await;
    let token = world.token_with("reader", READ_VARIABLES_POLICY).await;
    world.put_secret("mine", "old").await;
    let index = world.put_secret("theirs", "old").await;
    {
        let mut list = pin!(world.blocking_read("/v1/vars", index, &token));
        let mut mine = pin!(world.blocking_read("/v1/var/mine", index, &token));
        let mut theirs = pin!(world.blocking_read("/v1/var/theirs", index, &token));
        assert!(poll!(&mut list).is_pending() && poll!(&mut mine).is_pending() && poll!(&mut theirs).is_pending());
        world.as_operator("PUT", "/v1/acl/policy/reader", &json!({"Rules": READ_VARIABLES_POLICY.replace('*', "mine")})).await;
        with_timeout(theirs).await.fails_with(403, "read on the variable \"theirs\"");
        assert!(poll!(&mut mine).is_pending());
        world.put_secret("mine", "new").await;
        assert_eq!(with_timeout(mine).await.ok()["Items"]["a"], "new");
        assert_eq!(with_timeout(list).await.column("Path"), ["mine"]);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_and_a_blocking_read_end_when_their_token_expires() {
    let world = World::with_acl(OPERATOR).await;
    let secret = world.token_with("brief", "agent { policy = \"read\" }\nnode { policy = \"read\" }").await;
    let token = world.token_named("brief");
    world.delete_token("brief").await;
    let expires = Some(world.server.consensus().now().plus(Nanos::from_secs(3)));
    let (index, _) = world.server.propose(Command::Acl(Box::new(AclChange::CreateToken(Token { expires, ..token })))).await.unwrap();
    let monitor = world.send_streaming("GET", "/v1/agent/monitor", &secret).await;
    assert_eq!(monitor.status(), 200);
    let (_, nodes) = with_timeout(async {
        tokio::join!(monitor.into_body().into_data_stream().count(), world.blocking_read("/v1/nodes", index, &secret))
    })
    .await;
    nodes.fails(403, "ACL token expired");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_body_arrives_after_the_deletion_is_refused() {
    let world = World::with_acl(OPERATOR).await;
    let token = world.token_with("writer", "namespace \"default\" { policy = \"write\" }").await;
    {
        let (sender, body) = futures::channel::oneshot::channel::<String>();
        let request = axum::http::Request::put("/v1/jobs").header("x-nomad-token", &token);
        let mut write = pin!(world.send(request.body(axum::body::Body::from_stream(futures::stream::once(body))).unwrap()));
        assert!(poll!(&mut write).is_pending());
        world.delete_token("writer").await;
        sender.send(json!({"Job": job("late", "batch", 1)}).to_string()).unwrap();
        with_timeout(write).await.fails(403, "ACL token not found");
    }
    world.stop().await;
}
