//! Task and node resource usage, queried through any server.

use crate::{
    api::id,
    files::{cluster, floe, parties},
    http::Request,
    job::service,
    world::{eventually, world},
};

#[test]
fn usage_is_measured_where_the_task_runs() {
    world(|world| {
        let (server, clients) = cluster(world);
        let busy = server.api().run(&service("busy", "echo on; while :; do :; done")).remove(0);
        let (alloc, owner) = (id(&busy), parties(&clients, &busy).0);
        let path = format!("/v1/client/allocation/{alloc}/stats");
        let used = eventually("the task is seen at work", || {
            let used = server.api().get(&path);
            (used["Tasks"]["t"]["ResourceUsage"]["CpuStats"]["Percent"].as_f64()? > 1.0).then_some(used)
        });
        let task = &used["Tasks"]["t"]["ResourceUsage"];
        assert!(task["MemoryStats"]["Usage"].as_u64().unwrap() > 0 && task["CpuStats"]["TotalTicks"].as_f64().unwrap() > 0.0, "{used:#}");
        assert!((1..10).contains(&task["PidCount"].as_u64().unwrap()), "{used:#}");
        assert_eq!(used["ResourceUsage"]["MemoryStats"]["Usage"], task["MemoryStats"]["Usage"]);
        assert!(owner.api().get(&path)["Timestamp"].as_i64() >= used["Timestamp"].as_i64());
        let told = floe(world, &server, &["alloc", "status", "-stats", "-short", &alloc]).ok();
        assert!(told.contains("Resource Usage") && told.contains("/20 MHz") && told.contains("/32 MiB"), "{told}");

        let node = id(&server.api().get("/v1/nodes").as_array().unwrap().iter().find(|n| n["Name"] == owner.name()).unwrap().clone());
        let host = server.api().get(&format!("/v1/client/stats?node_id={node}"));
        assert!(host["Memory"]["Total"].as_u64().unwrap() > 0 && host["Uptime"].as_u64().unwrap() > 0, "{host:#}");
        assert!(!host["CPU"].as_array().unwrap().is_empty() && host["AllocDirStats"]["Size"].as_u64().unwrap() > 0, "{host:#}");
        let told = floe(world, &server, &["node", "status", "-stats", "-short", &node]).ok();
        assert!(told.contains("Host Resource Usage") && told.contains("Uptime"), "{told}");
        floe(world, &server, &["node", "status", "-stats"]).fails(1, &["name a node"]);
        let none = server.api().send(Request::get("/v1/client/stats"));
        assert_eq!((none.status(), none.text().contains("name a node")), (404, true), "{}", none.text());
        // A stopped allocation reports no task usage.
        server.api().put(&format!("/v1/allocation/{alloc}/stop"), &serde_json::json!({}));
        eventually("nothing is used any more", || {
            let used = server.api().get(&path);
            used["Tasks"].as_object().is_some_and(|tasks| tasks.is_empty()).then_some(())
        });
    });
}
