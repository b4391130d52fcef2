//! Blocking queries.

use crate::world::{World, job, web};
use floe_state::Command;
use serde_json::json;

#[tokio::test]
async fn blocks_until_the_index_advances() {
    let world = World::new().await;
    let index = world.get("/v1/jobs").await.index();
    let path = format!("/v1/jobs?index={index}&wait=20s");
    let job = json!({"Job": web()});
    let (response, _) = tokio::join!(world.get(&path), world.put("/v1/jobs", &job));
    assert_eq!(response.column("ID"), ["web"]);
    assert!(response.index() > index);
    world.stop().await;
}

#[tokio::test]
async fn timeout_returns_the_same_index() {
    let world = World::populated().await;
    for path in ["/v1/jobs", "/v1/job/web", "/v1/job/web/allocations", "/v1/job/web/summary", "/v1/service/www", "/v1/node/n1"] {
        let first = world.get(path).await;
        let again = world.get(&format!("{path}?index={}&wait=5ms", first.index())).await;
        assert_eq!((again.ok(), again.index()), (first.ok(), first.index()), "{path}");
    }
    // An index from another query may be ahead of the object's own; the returned index must not go backwards.
    let ahead = world.server.view().index();
    let node = world.get(&format!("/v1/node/n1?index={ahead}&wait=5ms")).await;
    assert_eq!(node.index(), ahead);
    assert_eq!(world.get("/v1/node/n1?index=1000000000&wait=5ms").await.index(), 1_000_000_000);
    world.stop().await;
}

#[tokio::test]
async fn deletion_wakes_a_blocking_query() {
    let world = World::new().await;
    let job = json!({"Job": job("gone", "batch", 1)});
    world.put("/v1/jobs", &job).await.ok();
    let index = world.get("/v1/job/gone").await.index();
    let path = format!("/v1/job/gone?index={index}&wait=20s");
    let (response, _) = tokio::join!(world.get(&path), world.delete("/v1/job/gone?purge=true"));
    response.fails(404, "job not found");
    assert!(response.index() > index, "the 404 carries a newer index");
    // A caller that waits for the object to reappear continues from that index.
    let path = format!("/v1/job/gone?index={}&wait=20s", response.index());
    let (response, _) = tokio::join!(world.get(&path), world.put("/v1/jobs", &job));
    assert_eq!(response.ok()["ID"], "gone");
    world.stop().await;
}

#[tokio::test]
async fn list_index_never_decreases_when_rows_are_deleted() {
    let world = World::populated().await;
    world.delete("/v1/job/web").await.ok();
    let paths = ["/v1/job/web/allocations", "/v1/job/web/evaluations", "/v1/job/web/deployments", "/v1/job/web/deployment"];
    let lists = ["/v1/allocations", "/v1/evaluations", "/v1/deployments", "/v1/node/n1/allocations", "/v1/job/web/summary"];
    let all = [&paths[..], &lists[..]].concat();
    let mut before = Vec::new();
    for path in &all {
        before.push(world.get(path).await.index());
    }
    let view = world.server.view();
    let collect = Command::Collect {
        evals: view.evals().map(|e| e.id.clone()).collect(),
        allocs: view.allocs().map(|a| a.id.clone()).collect(),
        jobs: Vec::new(),
        deployments: view.deployments().map(|d| d.id.clone()).collect(),
    };
    world.server.propose(collect).await.unwrap();
    for (path, index) in all.iter().zip(before) {
        assert!(world.get(path).await.index() >= index, "{path}");
    }
    world.stop().await;
}

/// Uses a long wait time, so a query that subscribed to the wrong topic makes the test time out.
#[tokio::test]
async fn reads_and_node_streams_wake_when_their_rows_change() {
    let world = World::populated().await;
    let view = world.server.view();
    let alloc = view.allocs().find(|alloc| alloc.job_id == "web").unwrap();
    let job_paths =
        ["", "/versions", "/actions", "/summary", "/scale", "/allocations", "/evaluations"].map(|part| format!("/v1/job/web{part}"));
    let paths = job_paths.into_iter().chain([format!("/v1/allocation/{}", alloc.id)]);
    let paths: Vec<String> = paths.map(|path| format!("{path}?index={}&wait=5m", view.index())).collect();
    let subscribe = |node| world.server.consensus().subscribe(vec![floe_state::Topic::AllocsOf(node)]);
    let (mut own, mut other) = (subscribe(alloc.node_id.clone()), subscribe("other".into()));
    let reads = futures::future::join_all(paths.iter().map(|path| world.get(path)));
    let all = async { tokio::join!(reads, own.changed(), world.delete("/v1/job/web")) };
    let (responses, woken, _) = tokio::time::timeout(std::time::Duration::from_secs(60), all).await.unwrap();
    assert!(woken.is_ok() && responses.iter().all(|response| response.index() > view.index()));
    assert!(futures::FutureExt::now_or_never(other.changed()).is_none());
    world.stop().await;
}
