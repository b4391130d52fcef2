//! Node drains and scheduling eligibility.

use crate::{
    api::text,
    command::Outcome,
    files::{cluster, floe, parties},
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
fn a_service_moves_and_the_node_is_used_again_later() {
    world(|world| {
        let (server, clients) = cluster(world);
        let api = server.api();
        let first = api.run(&web("web")).remove(0);
        let (owner, other) = parties(&clients, &first);
        let node = text(&first["NodeID"]).to_owned();
        let said = drain(world, &server, &["-enable", "-deadline", "1m", "-m", "a new kernel", &node]).ok();
        assert!(said.contains("web.g[0]") && said.ends_with("The drain is complete\n"), "{said}");
        let second = api.wait("it runs elsewhere", "/v1/job/web/allocations", |allocs| {
            allocs.as_array()?.iter().find(|a| a["ClientStatus"] == "running" && a["NodeID"] != *node).cloned()
        });
        assert_eq!(other.name(), text(&second["NodeName"]));
        let shown = floe(world, &server, &["node", "status", &node]).ok();
        assert!(shown.contains("ineligible") && shown.contains("complete") && shown.contains("message: a new kernel"), "{shown}");
        // The drain state survives an agent restart.
        assert!(owner.terminate().success());
        owner.start();
        let after = api.get(&format!("/v1/node/{node}"));
        assert_eq!((&after["SchedulingEligibility"], &after["LastDrain"]["Status"]), (&json!("ineligible"), &json!("complete")));
        floe(world, owner, &["node", "eligibility", "-enable", "-self"]).ok();
        // Drain the second node to move the service back.
        drain(world, &server, &["-enable", "-force", "-detach", text(&second["NodeID"])]).ok();
        api.wait("it came back", "/v1/job/web/allocations", |allocs| {
            allocs.as_array()?.iter().any(|a| a["ClientStatus"] == "running" && a["NodeID"] == *node).then_some(())
        });
    });
}

#[test]
fn a_machine_leaves_for_good_as_the_guide_says() {
    world(|world| {
        let (server, clients) = cluster(world);
        let first = server.api().run(&web("web")).remove(0);
        let (owner, _) = parties(&clients, &first);
        drain(world, &server, &["-enable", owner.name()]).ok();
        assert!(owner.terminate().success());
        floe(world, &server, &["node", "revoke", owner.name()]).ok();
        floe(world, &server, &["system", "gc"]).ok();
        server
            .api()
            .wait("it is forgotten", "/v1/nodes", |nodes| nodes.as_array()?.iter().all(|node| node["Name"] != owner.name()).then_some(()));
    });
}

#[test]
fn a_node_that_is_alone_keeps_its_work_until_the_time_is_up() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        let alloc = api.run_one(&service("s", "exec sleep 10000"));
        let pid = agent.task_pid(&alloc, "t");
        drain(world, &agent, &["-enable", "-no-deadline", "-detach", "n1"]).ok();
        eventually("it is to go elsewhere", || {
            (api.get(&format!("/v1/allocation/{alloc}"))["DesiredTransition"]["Migrate"] == true).then_some(())
        });
        api.wait_quiet("/v1/evaluations");
        floe(world, &agent, &["node", "eligibility", "-enable", "n1"]).fails(1, &["is draining", "floe node drain -disable"]);
        drain(world, &agent, &["-disable", "n1"]).ok();
        assert_eq!(agent.task_pid(&alloc, "t"), pid);
        let said = drain(world, &agent, &["-monitor", "n1"]).ok();
        assert!(said.contains("is not draining"), "{said}");
        let said = drain(world, &agent, &["-enable", "-deadline", "1s", "-self"]).ok();
        assert!(said.ends_with("The drain is complete\n"), "{said}");
        api.wait_status(&alloc, "complete");
        drain(world, &agent, &["-disable", "-self"]).ok();
        api.wait("it runs again", "/v1/job/s/allocations", |allocs| {
            allocs.as_array()?.iter().any(|a| a["ClientStatus"] == "running").then_some(())
        });
        for (path, body, words) in [
            ("drain", json!({ "NodeID": "another" }), "in the path does not match"),
            ("eligibility", json!({ "Eligibility": "maybe" }), "\"eligible\" or \"ineligible\""),
        ] {
            let node = text(&api.get("/v1/nodes")[0]["ID"]).to_owned();
            let refused = api.send(Request::new("POST", &format!("/v1/node/{node}/{path}")).body(body.to_string()));
            assert!(refused.status() == 400 && refused.text().contains(words), "{}", refused.text());
        }
    });
}
