//! Task and node resource usage, queried through any server.

use crate::{
    api::id,
    files::{cluster, floe, owner_and_other},
    http::Request,
    job::service,
    world::{eventually, world},
};

#[test]
fn usage_is_measured_where_the_task_runs() {
    world(|world| {
        let (server, clients) = cluster(world);
        let busy = server.api().run(&service("busy", "echo on; while :; do :; done")).remove(0);
        let (alloc, owner) = (id(&busy), owner_and_other(&clients, &busy).0);
        let path = format!("/v1/client/allocation/{alloc}/stats");
        let stats = eventually("the task's CPU usage is reported", || {
            let stats = server.api().get(&path);
            (stats["Tasks"]["t"]["ResourceUsage"]["CpuStats"]["Percent"].as_f64()? > 1.0).then_some(stats)
        });
        let task = &stats["Tasks"]["t"]["ResourceUsage"];
        assert!(task["MemoryStats"]["Usage"].as_u64().unwrap() > 0 && task["CpuStats"]["TotalTicks"].as_f64().unwrap() > 0.0, "{stats:#}");
        assert!((1..10).contains(&task["PidCount"].as_u64().unwrap()), "{stats:#}");
        assert_eq!(stats["ResourceUsage"]["MemoryStats"]["Usage"], task["MemoryStats"]["Usage"]);
        assert!(owner.api().get(&path)["Timestamp"].as_i64() >= stats["Timestamp"].as_i64());
        let output = floe(world, &server, &["alloc", "status", "-stats", "-short", &alloc]).ok();
        assert!(output.contains("Resource Usage") && output.contains("/20 MHz") && output.contains("/32 MiB"), "{output}");

        let node = id(&server.api().get("/v1/nodes").as_array().unwrap().iter().find(|n| n["Name"] == owner.name()).unwrap().clone());
        let host = server.api().get(&format!("/v1/client/stats?node_id={node}"));
        assert!(host["Memory"]["Total"].as_u64().unwrap() > 0 && host["Uptime"].as_u64().unwrap() > 0, "{host:#}");
        assert!(!host["CPU"].as_array().unwrap().is_empty() && host["AllocDirStats"]["Size"].as_u64().unwrap() > 0, "{host:#}");
        let output = floe(world, &server, &["node", "status", "-stats", "-short", &node]).ok();
        assert!(output.contains("Host Resource Usage") && output.contains("Uptime"), "{output}");
        floe(world, &server, &["node", "status", "-stats"]).fails(1, &["name a node"]);
        let without_node = server.api().send(Request::get("/v1/client/stats"));
        assert_eq!((without_node.status(), without_node.text().contains("name a node")), (404, true), "{}", without_node.text());
        // A stopped allocation reports no task usage.
        server.api().put(&format!("/v1/allocation/{alloc}/stop"), &serde_json::json!({}));
        eventually("no task usage is reported", || {
            let stats = server.api().get(&path);
            stats["Tasks"].as_object().is_some_and(|tasks| tasks.is_empty()).then_some(())
        });
    });
}
