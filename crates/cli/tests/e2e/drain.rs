//! Node drains and scheduling eligibility.

use crate::{
    api::text,
    command::{Outcome, Running},
    files::{cluster, floe, owner_and_other},
    http::Request,
    job::{service, web},
    world::{World, eventually, world},
};
use serde_json::json;

/// Runs `floe node drain` against `agent`.
fn drain(world: &World, agent: &crate::agent::Agent, arguments: &[&str]) -> Outcome {
    floe(world, agent, &[&["node", "drain"], arguments].concat())
}

#[test]
fn drain_migrates_a_service_and_the_node_can_be_reused() {
    world(|world| {
        let (server, clients) = cluster(world);
        let api = server.api();
        let first = api.run(&web("web")).remove(0);
        let (owner, other) = owner_and_other(&clients, &first);
        let node = text(&first["NodeID"]).to_owned();
        let output = drain(world, &server, &["-enable", "-deadline", "1m", "-m", "a new kernel", &node]).ok();
        assert!(output.contains("web.g[0]") && output.ends_with("The drain is complete\n"), "{output}");
        let second = api.wait("the service runs on the other node", "/v1/job/web/allocations", |allocs| {
            allocs.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["NodeID"] != *node).cloned()
        });
        assert_eq!(other.name(), text(&second["NodeName"]));
        let status = floe(world, &server, &["node", "status", &node]).ok();
        assert!(status.contains("ineligible") && status.contains("complete") && status.contains("message: a new kernel"), "{status}");
        // The drain state survives an agent restart.
        assert!(owner.terminate().success());
        owner.start();
        let after = api.get(&format!("/v1/node/{node}"));
        assert_eq!((&after["SchedulingEligibility"], &after["LastDrain"]["Status"]), (&json!("ineligible"), &json!("complete")));
        floe(world, owner, &["node", "eligibility", "-enable", "-self"]).ok();
        // Drain the second node to move the service back.
        drain(world, &server, &["-enable", "-force", "-detach", text(&second["NodeID"])]).ok();
        api.wait("the service is back on the first node", "/v1/job/web/allocations", |allocs| {
            allocs.as_array()?.iter().any(|a| a["ClientStatus"] == "running" && a["NodeID"] == *node).then_some(())
        });
    });
}

#[test]
fn node_is_decommissioned_as_in_the_guide() {
    world(|world| {
        let (server, clients) = cluster(world);
        let first = server.api().run(&web("web")).remove(0);
        let (owner, _) = owner_and_other(&clients, &first);
        drain(world, &server, &["-enable", owner.name()]).ok();
        assert!(owner.terminate().success());
        floe(world, &server, &["node", "revoke", owner.name()]).ok();
        floe(world, &server, &["system", "gc"]).ok();
        server.api().wait("the node is purged", "/v1/nodes", |nodes| {
            nodes.as_array()?.iter().all(|node| node["Name"] != owner.name()).then_some(())
        });
    });
}

#[test]
fn a_drain_is_watched_through_a_restart_of_the_server() {
    world(|world| {
        let agent = world.start_agent("n1");
        agent.api().run_one(&service("s", "exec sleep 10000"));
        let mut command = world.command(&["node", "drain", "-enable", "-no-deadline", "n1"]);
        command.env("FLOE_ADDR", format!("http://{}", agent.http()));
        let watcher = Running::start(command);
        watcher.wait_for("is marked for migration");
        assert!(agent.terminate().success());
        // Longer than the watcher's interval.
        std::thread::sleep(std::time::Duration::from_secs(1));
        agent.start();
        drain(world, &agent, &["-enable", "-force", "n1"]).ok();
        assert!(watcher.wait().success(), "{}", watcher.stderr());
    });
}

#[test]
fn single_node_keeps_its_tasks_until_the_drain_deadline() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let alloc = api.run_one(&service("s", "exec sleep 10000"));
        let pid = agent.task_pid(&alloc, "t");
        drain(world, &agent, &["-enable", "-no-deadline", "-detach", "n1"]).ok();
        eventually("the allocation is marked for migration", || {
            (api.get(&format!("/v1/allocation/{alloc}"))["DesiredTransition"]["Migrate"] == true).then_some(())
        });
        api.wait_quiet("/v1/evaluations");
        floe(world, &agent, &["node", "eligibility", "-enable", "n1"]).fails(1, &["is draining", "floe node drain -disable"]);
        drain(world, &agent, &["-disable", "n1"]).ok();
        assert_eq!(agent.task_pid(&alloc, "t"), pid);
        let output = drain(world, &agent, &["-monitor", "n1"]).ok();
        assert!(output.contains("is not draining"), "{output}");
        let output = drain(world, &agent, &["-enable", "-deadline", "1s", "-self"]).ok();
        assert!(output.ends_with("The drain is complete\n"), "{output}");
        api.wait_status(&alloc, "complete");
        drain(world, &agent, &["-disable", "-self"]).ok();
        api.wait("the service runs again", "/v1/job/s/allocations", |allocs| {
            allocs.as_array()?.iter().any(|a| a["ClientStatus"] == "running").then_some(())
        });
        for (path, body, expected) in [
            ("drain", json!({ "NodeID": "another" }), "in the path does not match"),
            ("eligibility", json!({ "Eligibility": "maybe" }), "\"eligible\" or \"ineligible\""),
        ] {
            let node = text(&api.get("/v1/nodes")[0]["ID"]).to_owned();
            let refused = api.send(Request::new("POST", &format!("/v1/node/{node}/{path}")).body(body.to_string()));
            assert!(refused.status() == 400 && refused.text().contains(expected), "{}", refused.text());
        }
    });
}
