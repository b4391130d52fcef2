//! `floe var lock`, and the commands that inspect an agent.

use crate::{command::Running, keyring::kek, world::world};
use nix::sys::signal::Signal;
use serde_json::json;

#[test]
fn a_lock_runs_one_command_at_a_time_and_stops_it_when_lost() {
    world(|world| {
        let keyring = json!({"file": {"path": kek(world, "a.kek")}});
        let agent = world.agent("a").set(|c| c["keyring"] = keyring).start();
        let lock = |script: &str| Running::start(world.command(&["var", "lock", "-ttl", "10s", "a", script]));
        let first = lock("trap 'exit 7' TERM; echo first; sleep 1000 & wait");
        first.wait_for("first");
        assert_eq!(world.floe(&["var", "lock", "-early-return", "a", "echo", "-n", "ran"]).ok(), "");
        world.floe(&["var", "put", "a", "k=v"]).fails(1, &["is locked"]);
        let second = lock("echo second; sleep 1000");
        first.signal(Signal::SIGTERM);
        assert_eq!(first.wait().code(), Some(7));
        second.wait_for("second");
        agent.api().put("/v1/var/a?lock-release", &json!({"Lock": agent.api().get("/v1/var/a")["Lock"]}));
        assert_eq!(second.wait().code(), Some(1));
    });
}

#[test]
fn an_agent_is_inspected_and_its_log_followed() {
    world(|world| {
        let agent = world.agent("a").set(|c| c["log_level"] = json!("info")).start();
        let monitor = Running::start(world.command(&["monitor", "-log-level", "debug"]));
        monitor.wait_for("/v1/agent/monitor");
        assert_eq!(world.floe(&["operator", "api", "/v1/regions"]).json(), json!(["global"]));
        assert!(monitor.wait_for("/v1/regions").contains("[DEBUG]") && !agent.log().contains("/v1/regions"));
        world.floe(&["operator", "api", "-X", "DELETE", "/v1/acl/role/none"]).fails(1, &["ACL role not found"]);
        assert!(world.floe(&["agent-info"]).ok().contains("leader = true"));
        assert!(world.floe(&["operator", "metrics", "-format", "prometheus"]).ok().contains("floe_raft_is_leader 1"));
        assert_eq!(world.floe(&["operator", "autopilot", "get-config", "-json"]).json()["ServerStabilizationTime"], "10s");
        world.floe(&["check"]).ok();
        world.floe(&["check", "-min-peers", "1"]).fails(2, &["0 peers"]);
        world.floe(&["operator", "gossip", "keyring", "list"]).fails(1, &["no gossip protocol"]);
        let node = agent.api().get(&format!("/v1/node/{}", agent.api().get("/v1/nodes")[0]["ID"].as_str().unwrap()));
        assert_eq!(
            node["Attributes"]["unique.hostname"],
            world.program("uname", &["-n"]).output().map(|out| String::from_utf8(out.stdout).unwrap()).unwrap().trim()
        );
        assert!(node["Attributes"]["os.signals"].as_str().unwrap().contains("SIGUSR1"));
        assert!(node["NodeResources"]["Processors"]["Topology"]["Cores"][0]["BaseSpeed"].as_u64() > Some(0));
    });
}
