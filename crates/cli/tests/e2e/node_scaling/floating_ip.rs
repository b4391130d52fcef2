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
        for (holder, message) in [(Some(9), "assigned to server 9, which is not in"), (None, "no node in floating_ip.servers is a ready")] {
            server.terminate();
            server.reconfigure(|c| c["floating_ip"]["address"] = json!(FLOATING_ADDRESS));
            cloud.project().floating_holder = holder;
            server.start();
            wait_reported(world, &server, message);
        }
        assert_eq!(cloud.project().assignments, [0_u64; 0]);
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
}
