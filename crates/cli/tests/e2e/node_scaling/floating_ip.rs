//! Floating IP assignment and failover, against the Hetzner Cloud mock.

use super::{
    cloud::{self, Cloud, FLOATING_ADDRESS, FLOATING_ID},
    private_file,
};
use crate::{
    agent::Agent,
    world::{World, eventually, world},
};
use serde_json::{Value, json};

/// Adds nodes n1 and n2 to the mock as servers 1 and 2, and returns the `floating_ip` block for them.
fn floating_ip_config(world: &World, cloud: &Cloud) -> Value {
    let servers = json!({ "n1": cloud.project().add("n1", json!({})), "n2": 2 });
    cloud.project().add("n2", json!({}));
    let hcloud = json!({ "address": cloud.url, "token_file": private_file(world, "hcloud.token", cloud::TOKEN) });
    json!({ "id": FLOATING_ID, "address": FLOATING_ADDRESS, "servers": servers, "hcloud": hcloud })
}

fn wait_reported(world: &World, server: &Agent, message: &str) {
    eventually(&format!("a log line with {message:?}"), || server.log().contains(message).then_some(()));
    eventually("floe doctor reports the problem", || crate::files::floe(world, server, &["doctor"]).stdout.contains(message).then_some(()));
}

#[test]
fn unassignable_floating_ip_is_reported_and_not_moved() {
    world(|world| {
        let cloud = Cloud::start();
        let mut config = floating_ip_config(world, &cloud);
        config["address"] = json!("203.0.113.81");
        private_file(world, "hcloud.token", "a-wrong-token");
        let server = world.agent("s").server_only().set(|c| c["floating_ip"] = config).start();
        wait_reported(world, &server, "check floating_ip.hcloud.token_file");
        private_file(world, "hcloud.token", cloud::TOKEN);
        wait_reported(world, &server, "correct floating_ip.id or floating_ip.address");
        let no_node = "no node in floating_ip.servers is a ready";
        for (holder, message, severity) in
            [(None, no_node, "critical"), (Some(9), "assigned to server 9, which is not in", "warning"), (Some(1), no_node, "critical")]
        {
            server.terminate();
            server.reconfigure(|c| c["floating_ip"]["address"] = json!(FLOATING_ADDRESS));
            cloud.project().floating_holder = holder;
            server.start();
            wait_reported(world, &server, message);
            server.api().wait(severity, "/v1/problems", |open| {
                open.as_array()?.iter().any(|problem| problem["Kind"] == "floating-ip" && problem["Severity"] == severity).then_some(())
            });
        }
        assert_eq!(cloud.project().assignments, [0_u64; 0]);
    });
}

#[test]
fn a_read_only_token_and_wrong_server_ids_are_reported_before_any_move() {
    world(|world| {
        let cloud = Cloud::start();
        let mut config = floating_ip_config(world, &cloud);
        config["servers"]["n3"] = json!(3);
        let set_address = |id: u64, ip: &str| cloud.project().servers.get_mut(&id).unwrap()["private_net"] = json!([{ "ip": ip }]);
        set_address(2, "192.0.2.1");
        cloud.project().is_read_only = true;
        cloud.project().floating_holder = Some(1);
        let agent = world.agent("n1").set(|c| c["floating_ip"] = config).start();
        let faults =
            ["the API token may not write", "server 2 (n2) has the address of node n1", "server 3 (n3) is not in the token's project"];
        faults.iter().for_each(|fault| wait_reported(world, &agent, fault));
        let wait_listed = |is_listed: bool| {
            let matches = |open: &Value| faults.iter().all(|fault| open.to_string().contains(fault) == is_listed).then_some(());
            agent.api().wait("the problem follows the faults", "/v1/problems", matches);
        };
        wait_listed(true);
        set_address(1, "192.0.2.1");
        set_address(2, "192.0.2.2");
        cloud.project().add("another-name", json!({}));
        cloud.project().is_read_only = false;
        wait_listed(false);
        assert!(!agent.log().contains("server 1 (n1)") && cloud.project().assignments.is_empty());
    });
}

mod slow {
    use super::*;
    use crate::{command::Running, world::hosts::Host};
    use nix::sys::signal::Signal;
    use std::{fs, path::Path, time::Instant};

    fn caddy(world: &World, host: Host, dir: &Path) -> Running {
        let config = world.file("caddy.json", json!({ "admin": { "listen": "unix/admin.sock", "origins": ["floe"] } }).to_string());
        let mut command = world.program("caddy", &["run", "--resume", "--config", config.to_str().unwrap()]);
        fs::create_dir_all(dir).unwrap();
        command.current_dir(dir).envs([("XDG_CONFIG_HOME", dir), ("XDG_DATA_HOME", dir)]);
        host.run(|| Running::start(command))
    }

    /// Prints the failover times with `--nocapture`.
    #[test]
    fn floating_ip_fails_over_and_does_not_fail_back() {
        world(|world| {
            let host = world.host();
            let (cloud, key) = (host.run(Cloud::start), crate::keyring::kek(world, "a.kek"));
            let server = world.agent("s").server_only().on(host).set(|c| c["server"]["ingress_nodes"] = json!(["n1", "n2"]));
            let server = server
                .set(|c| (c["floating_ip"], c["keyring"]) = (floating_ip_config(world, &cloud), json!({ "file": { "path": key } })))
                .start();
            let node = |name: &str| {
                let (host, dir) = (world.host(), world.dir().join(format!("caddy-{name}")));
                let ingress = json!({ "directory": dir, "acme_directory": "https://127.0.0.1:1/dir" });
                let proxy = caddy(world, host, &dir);
                (world.agent(name).on(host).client_of(&server).set(|c| c["client"]["ingress"] = ingress).start(), proxy)
            };
            let wait_assigned = |servers: &[u64]| {
                eventually(&format!("the assignments {servers:?}"), || (cloud.project().assignments == servers).then_some(()));
            };
            let (n1, proxy1) = node("n1");
            wait_assigned(&[1]);
            let (n2, _proxy2) = node("n2");

            n1.kill();
            let killed = Instant::now();
            wait_assigned(&[1, 2]);
            eprintln!("from the agent's death to the request: {:?}", killed.elapsed());

            // A new leader has no hold time (minimum delay between moves), but must leave the address on its healthy node.
            n1.start();
            server.terminate();
            server.start();
            n2.terminate();
            n2.start();
            eventually("both ingress nodes are healthy", || {
                let nodes = server.api().try_get("/v1/nodes")?;
                let mut nodes = nodes.as_array()?.iter().map(|node| server.api().get(&format!("/v1/node/{}", crate::api::id(node))));
                nodes.all(|node| node["Status"] == "ready" && node["Attributes"]["unique.ingress.problem"].is_null()).then_some(())
            });
            assert_eq!(cloud.project().assignments, [1, 2]);

            host.run(|| crate::files::floe(world, &server, &["node", "drain", "-enable", "-yes", "n2"]).ok());
            let drained = Instant::now();
            wait_assigned(&[1, 2, 1]);
            eprintln!("from the drain to the request: {:?}", drained.elapsed());

            // A frozen machine loses the address before its heartbeat expires. Restart the server first to clear the hold time.
            host.run(|| crate::files::floe(world, &server, &["node", "eligibility", "-enable", "n2"]).ok());
            server.terminate();
            server.start();
            eventually("the server is leader again", || server.api().try_get("/v1/nodes"));
            proxy1.signal(Signal::SIGSTOP);
            n1.kill();
            let frozen = Instant::now();
            wait_assigned(&[1, 2, 1, 2]);
            eprintln!("from the freeze to the request: {:?}", frozen.elapsed());
            let nodes = server.api().get("/v1/nodes");
            assert!(nodes.as_array().unwrap().iter().all(|node| node["Status"] == "ready"), "{nodes}");
            proxy1.signal(Signal::SIGCONT);
            n1.start();
        });
    }

    #[test]
    fn floating_ip_leaves_a_proxy_whose_log_hangs() {
        world(|world| {
            let host = world.host();
            let (cloud, key) = (host.run(Cloud::start), crate::keyring::kek(world, "a.kek"));
            let server = world.agent("s").server_only().on(host).set(|c| c["server"]["ingress_nodes"] = json!(["n1", "n2"]));
            let server = server
                .set(|c| (c["floating_ip"], c["keyring"]) = (floating_ip_config(world, &cloud), json!({ "file": { "path": key } })))
                .start();
            let mut proxies = Vec::new();
            let disk = crate::survival::Disk::mount(world, "caddy-n1");
            cloud.project().floating_holder = Some(1);
            for name in ["n1", "n2"] {
                let (host, dir) = (world.host(), world.dir().join(format!("caddy-{name}")));
                proxies.push(caddy(world, host, &dir));
                let ingress = json!({ "directory": dir, "acme_directory": "https://127.0.0.1:1/dir" });
                world.agent(name).on(host).client_of(&server).set(|c| c["client"]["ingress"] = ingress).start();
                eventually("the probes are logged", || fs::metadata(dir.join("probes.log")).ok().filter(|log| log.len() > 0));
                assert_eq!(fs::read(dir.join("requests.log")).unwrap_or_default(), b"");
            }
            assert_eq!(cloud.project().assignments, [0_u64; 0]);
            disk.hang();
            let hung = Instant::now();
            eventually("the address moves", || (cloud.project().assignments == [2]).then_some(()));
            eprintln!("from the hang to the request: {:?}", hung.elapsed());
            disk.recover();
        });
    }
}
