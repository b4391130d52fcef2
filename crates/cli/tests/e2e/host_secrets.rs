//! Hosts listed in `server.hosts` join with their own host secrets, and revoked hosts cannot rejoin with a used secret.

use crate::{
    agent::Agent,
    api::text,
    cluster::{fast_autopilot, wait_voters},
    world::{World, eventually, world},
};
use floe_pki::{BootstrapSecret, HostSecret, Role};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, sync::Arc};

fn secret_file(world: &World, name: &str, text: &str) -> PathBuf {
    let path = world.file(name, text);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

fn issue_secret(world: &World, agent: &Agent, cluster: &BootstrapSecret, role: Role) {
    let path = secret_file(world, &format!("{}.secret", agent.name()), &HostSecret::issue(cluster, agent.name(), role).text());
    agent.reconfigure(|c| c["host_secret_file"] = json!(path));
}

fn server(world: &World, name: &str, cluster: &BootstrapSecret) -> Arc<Agent> {
    let path = secret_file(world, "bootstrap", &cluster.text());
    let server = fast_autopilot(world.agent(name)).server_only().build();
    server.reconfigure(|c| {
        c["server"]["bootstrap_secret_file"] = json!(path);
        c["server"]["hosts"] = json!({ "s1": "server", "s2": "server", "s3": "server" });
    });
    issue_secret(world, &server, cluster, Role::Server);
    server
}

fn wait_log(agent: &Agent, expected: &str) {
    eventually(&format!("{} logs {expected:?}", agent.name()), || agent.log().contains(expected).then_some(()));
}

#[test]
fn a_client_joins_once_it_is_declared_and_its_secret_works_for_one_machine() {
    world(|world| {
        let cluster = BootstrapSecret::generate();
        let s1 = server(world, "s1", &cluster);
        let c1 =
            world.agent("c1").set(|c| c["server"]["enabled"] = json!(false)).set(|c| c["client"]["servers"] = json!([s1.rpc()])).build();
        issue_secret(world, &c1, &BootstrapSecret::generate(), Role::Client);
        c1.launch();
        wait_log(&c1, "not joined yet");
        s1.start();
        wait_log(&c1, "issued for another cluster, host name or role");
        assert!(c1.terminate().success());

        issue_secret(world, &c1, &cluster, Role::Client);
        c1.launch();
        wait_log(&c1, "does not declare c1 as a client");
        s1.reconfigure(|c| c["server"]["hosts"]["c1"] = json!("client"));
        assert!(world.floe(&["config", "reload"]).ok().contains("server.hosts changed"));
        c1.wait_ready();

        let id = text(&s1.api().get("/v1/nodes")[0]["ID"]).to_owned();
        assert!(c1.terminate().success());
        world.floe(&["node", "revoke", &id]).ok();
        world.floe(&["operator", "reset", "-data-dir", c1.data().to_str().unwrap(), "-confirm"]).ok();
        c1.launch();
        assert!(!c1.wait().success());
        assert!(c1.log().contains(&format!("this host secret was already used by {id}")), "{}", c1.log());

        issue_secret(world, &c1, &cluster, Role::Client);
        c1.start();
        assert_eq!(s1.api().get("/v1/nodes").as_array().unwrap().len(), 2);
    });
}

#[test]
fn new_servers_join_the_existing_cluster_but_not_with_a_client_secret() {
    world(|world| {
        let cluster = BootstrapSecret::generate();
        let servers = ["s1", "s2", "s3"].map(|name| server(world, name, &cluster));
        let all: Vec<String> = servers.iter().map(|server| server.rpc()).collect();
        issue_secret(world, &servers[2], &cluster, Role::Client);
        for new in &servers[1..] {
            new.reconfigure(|c| (c["server"]["bootstrap_expect"], c["server"]["retry_join"]) = (json!(3), json!(all)));
            new.launch();
            wait_log(new, "waiting to bootstrap");
        }
        servers[0].start();
        wait_voters(&servers[0], &["s1", "s2"]);
        wait_log(&servers[2], "issued for another cluster, host name or role");
        assert!(servers[2].terminate().success());
        issue_secret(world, &servers[2], &cluster, Role::Server);
        servers[2].launch();
        wait_voters(&servers[0], &["s1", "s2", "s3"]);
    });
}
