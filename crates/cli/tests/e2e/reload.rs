//! Configuration reload: settings that apply live, settings that need a restart, and invalid configurations.

use crate::{
    agent::Agent,
    command::Outcome,
    job::service,
    keyring::{kek, wait_keys_settled},
    world::{World, eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::fs;

fn reload(world: &World, agent: &Agent) -> Outcome {
    world.floe(&["config", "reload", "-json", "-address", &format!("http://{}", agent.http())])
}

fn own_node(agent: &Agent) -> Value {
    let id = agent.api().get("/v1/agent/self")["stats"]["client"]["node_id"].as_str().unwrap().to_owned();
    agent.api().get(&format!("/v1/node/{id}"))
}

#[test]
fn reload_applies_live_settings_and_lists_those_that_need_a_restart() {
    world(|world| {
        let (first, second) = (kek(world, "a.kek"), kek(world, "b.kek"));
        let agent = world.agent("s").set(|c| c["keyring"] = json!({ "file": { "path": first } })).start();
        wait_keys_settled(&agent);
        let (pid, backups, volume) = (agent.pid(), world.dir().join("backups"), world.dir().join("volume"));
        fs::create_dir(&volume).unwrap();
        agent.reconfigure(|c| {
            c["log_level"] = json!("debug");
            c["keyring"] = json!({ "file": [{ "path": second }, { "path": first, "active": false }] });
            c["snapshot"] = json!({ "interval": "1s", "local_storage": { "path": backups } });
            c["client"]["meta"] = json!({ "rack": "r7" });
            c["client"]["host_volume"] = json!({ "data": { "path": volume } });
            c["server"]["num_schedulers"] = json!(3);
            c["client"]["reserved"] = json!({ "memory": 10 });
        });
        let result = reload(world, &agent).json();
        assert_eq!(result["Changed"], json!(["client.host_volume", "client.meta", "keyring", "log_level", "snapshot"]));
        assert_eq!(result["NeedRestart"], json!(["client.reserved.memory", "server.num_schedulers"]));
        assert_eq!(agent.api().get("/v1/agent/self")["config"]["LogLevel"], "debug");
        eventually("the server has the updated node", || {
            let node = own_node(&agent);
            (node["Meta"]["rack"] == "r7" && node["HostVolumes"]["data"]["Path"] == json!(volume)).then_some(())
        });
        eventually("both keys wrap the root key", || (wait_keys_settled(&agent)["WrappedBy"].as_array()?.len() == 2).then_some(()));
        eventually("a backup is written", || fs::read_dir(&backups).ok()?.next().map(drop));
        let job = service("sees", "echo rack=$RACK; sleep 1000").task(|t| t["Env"] = json!({ "RACK": "${meta.rack}" }));
        let alloc = agent.api().run_one(&job);
        agent.api().wait_output(&alloc, "t", "rack=r7");
        // Settings that need a restart are reported on every reload.
        let again = reload(world, &agent).json();
        assert_eq!((&again["Changed"], &again["NeedRestart"]), (&json!([]), &result["NeedRestart"]));
        assert_eq!(agent.pid(), pid);
    });
}

#[test]
fn invalid_configuration_changes_nothing() {
    world(|world| {
        let agent = world.agent("s").server_only().start();
        let good = fs::read(agent.config()).unwrap();
        agent.reconfigure(|c| {
            c["log_level"] = json!("debug");
            c["keyring"] = json!({ "file": { "path": world.dir().join("nowhere") } });
        });
        reload(world, &agent).fails(1, &["keyring", "nowhere"]);
        agent.reconfigure(|c| {
            c["keyring"] = json!({});
            c["log_level"] = json!("loud");
        });
        reload(world, &agent).fails(1, &["log level \"loud\" is not one of"]);
        fs::write(agent.config(), "{").unwrap();
        agent.signal(Signal::SIGHUP);
        eventually("the agent logs the rejection", || agent.log().contains("the agent keeps its previous configuration").then_some(()));
        assert_eq!(agent.api().get("/v1/agent/self")["config"]["LogLevel"], "info");
        fs::write(agent.config(), good).unwrap();
        assert_eq!(reload(world, &agent).json(), json!({ "Changed": [], "NeedRestart": [] }));
        world.expect_errors(&["the configuration is rejected"]);
    });
}
