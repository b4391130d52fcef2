//! Multi-server bootstrap: any start order and any crash along the way must yield exactly one cluster.

use crate::{
    agent::Agent,
    api::text,
    command::run,
    histories::{env_number, mix},
    http::Request,
    world::{World, eventually, world},
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, SystemTime},
};

/// Generates a bootstrap secret with the CLI and writes it to a file with mode 0600.
fn secret(world: &World, name: &str) -> PathBuf {
    let path = world.file(name, world.floe(&["server", "bootstrap-secret"]).ok());
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

/// Configures `count` servers to bootstrap a cluster together, without starting them.
fn initial_servers(world: &World, count: usize) -> Vec<Arc<Agent>> {
    let secret = secret(world, "secret");
    let built: Vec<Arc<Agent>> = (1..=count).map(|n| world.agent(&format!("s{n}")).server_only().build()).collect();
    let all: Vec<String> = built.iter().map(|s| s.rpc()).collect();
    for server in &built {
        server.reconfigure(|c| {
            c["autopilot"] = json!({ "server_stabilization_time": "1s", "last_contact_threshold": "1s" });
            c["server"] = json!({
                "enabled": true,
                "bootstrap_expect": count,
                "bootstrap_secret_file": secret,
                "retry_join": all,
            });
        });
    }
    built
}

/// Waits until every server reports exactly `servers` as the cluster's voters.
fn wait_one_cluster(servers: &[Arc<Agent>]) {
    let names: BTreeSet<String> = servers.iter().map(|s| s.name().to_owned()).collect();
    for server in servers {
        server.wait_ready();
        eventually(&format!("{} knows {names:?} as voters", server.name()), || {
            let response = server.api().try_get("/v1/operator/raft/configuration")?;
            let members = response["Servers"].as_array()?;
            let voters: BTreeSet<String> = members.iter().filter(|m| m["Voter"] == true).map(|m| text(&m["Node"]).to_owned()).collect();
            (voters == names && members.len() == names.len()).then_some(())
        });
    }
    let bootstraps: usize = servers.iter().map(|s| s.log().matches("bootstrapping a new cluster").count()).sum();
    // The message is logged after the state is persisted, so a server killed in between never logs it.
    assert!(bootstraps <= 1, "two clusters were bootstrapped");
}

fn wait_log(server: &Agent, expected: &str) {
    eventually(&format!("{} logs {expected:?}", server.name()), || server.log().contains(expected).then_some(()));
}

fn restart_all(servers: &[Arc<Agent>]) {
    servers.iter().for_each(|s| assert!(s.terminate().success()));
    servers.iter().for_each(|s| s.launch());
    wait_one_cluster(servers);
}

#[test]
fn two_servers_bootstrap_with_a_warning() {
    world(|world| {
        let servers = initial_servers(world, 2);
        servers.iter().for_each(|s| s.launch());
        wait_one_cluster(&servers);
        assert!(servers[0].log().contains("2 voters: the cluster tolerates no failure"));
        restart_all(&servers);
    });
}

#[test]
fn five_servers_bootstrap() {
    world(|world| {
        let servers = initial_servers(world, 5);
        servers.iter().for_each(|s| s.launch());
        wait_one_cluster(&servers);
    });
}

#[test]
fn bootstrap_survives_repeated_kills() {
    world(|world| {
        let servers = initial_servers(world, 3);
        servers.iter().for_each(|s| s.launch());
        // The pauses spread the kills over all the phases of a server's first second.
        for round in 0..24 {
            thread::sleep(Duration::from_millis(13 * (round * 7 % 24)));
            let victim = &servers[usize::try_from(round % 3).unwrap()];
            victim.kill();
            victim.launch();
        }
        wait_one_cluster(&servers);
        restart_all(&servers);
    });
}

#[test]
fn reasons_for_a_stalled_bootstrap_are_reported() {
    world(|world| {
        let servers = initial_servers(world, 3);
        servers[0].launch();
        wait_log(&servers[0], "waiting for 2 more servers");
        let api = format!("http://{}", servers[0].http());
        let message = format!("{} does not respond: Connection refused", servers[1].rpc());
        wait_log(&servers[0], &message);
        world.floe(&["server", "members", "-address", &api]).fails(1, &["has not joined a cluster yet", &message]);
        assert_eq!(Request::get("/healthz").send(servers[0].http()).unwrap().status(), 503);
        let other = secret(world, "other");
        let good = world.dir().join("secret");
        let set_secret = |server: &Agent, path: &Path| server.reconfigure(|c| c["server"]["bootstrap_secret_file"] = json!(path));
        let set_expect = |server: &Agent, n: u16| server.reconfigure(|c| c["server"]["bootstrap_expect"] = json!(n));
        set_secret(&servers[1], &other);
        set_expect(&servers[2], 5);
        servers[1].launch();
        servers[2].launch();
        wait_log(&servers[0], "it was not authenticated with this server's bootstrap secret");
        wait_log(&servers[0], &format!("{} has bootstrap_expect = 5, but this server has 3", servers[2].rpc()));
        wait_log(&servers[2], &format!("{} has bootstrap_expect = 3, but this server has 5", servers[0].rpc()));
        for server in [&servers[1], &servers[2]] {
            assert!(server.terminate().success(), "a waiting server exits cleanly on SIGTERM");
        }
        set_secret(&servers[1], &good);
        set_expect(&servers[2], 3);
        servers[1].launch();
        servers[2].launch();
        wait_one_cluster(&servers);
    });
}

#[test]
fn members_ignore_bootstrap_settings() {
    world(|world| {
        let servers = initial_servers(world, 3);
        servers.iter().for_each(|s| s.launch());
        wait_one_cluster(&servers);
        restart_all(&servers);
        servers[0].reconfigure(|c| c["server"]["bootstrap_expect"] = json!(5));
        servers[1].reconfigure(|c| c["server"]["bootstrap_expect"] = json!(1));
        servers[1].reconfigure(|c| drop(c["server"].as_object_mut().unwrap().remove("bootstrap_secret_file")));
        servers[2].reconfigure(|c| c["server"]["bootstrap_secret_file"] = json!("/nowhere"));
        restart_all(&servers);
    });
}

#[test]
fn bootstrap_secret_admits_only_initial_servers() {
    world(|world| {
        let servers = initial_servers(world, 3);
        servers.iter().for_each(|s| s.launch());
        wait_one_cluster(&servers);
        let late = world.agent("late").server_only().set(|c| {
            c["server"] = json!({
                "enabled": true,
                "bootstrap_expect": 3,
                "bootstrap_secret_file": world.dir().join("secret"),
                "retry_join": [servers[0].rpc(), servers[1].rpc()],
            });
        });
        run(late.build().base_command()).fails(1, &["not one of this cluster's initial servers", "floe server token -server"]);
        // An initial server with a wiped disk counts as a different server. Without the secret, it cannot even try to join.
        servers[2].kill();
        fs::remove_dir_all(servers[2].data()).unwrap();
        run(servers[2].base_command()).fails(1, &["not one of this cluster's initial servers"]);
        fs::remove_file(world.dir().join("secret")).unwrap();
        run(servers[2].base_command()).fails(1, &["there is no bootstrap secret", "floe server bootstrap-secret"]);
    });
}

mod slow {
    use super::*;

    /// `FLOE_ORDERS=7` derives the start order from seed 7. Without it, each run uses a different seed.
    #[test]
    fn five_servers_bootstrap_in_any_start_order() {
        let now = || u64::from(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().subsec_micros());
        let seed = env_number("FLOE_ORDERS").unwrap_or_else(now);
        for round in 0..3 {
            let random = |index| mix(seed + round, index);
            let mut order: Vec<u64> = (0..5).collect();
            order.sort_by_key(|n| random(*n));
            // The sleeps are part of the test: some end before a server listens, others long after it has found no peers.
            let pauses: Vec<Duration> = (5..10).map(|index| Duration::from_millis(random(index) % 2_000)).collect();
            eprintln!("FLOE_ORDERS={seed}, round {round}: {order:?} with {pauses:?}");
            world(|world| {
                let servers = initial_servers(world, 5);
                for (n, pause) in order.iter().zip(&pauses) {
                    servers[usize::try_from(*n).unwrap()].launch();
                    thread::sleep(*pause);
                }
                wait_one_cluster(&servers);
            });
        }
    }

    #[test]
    fn three_servers_bootstrap_in_any_start_order() {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            world(|world| {
                let servers = initial_servers(world, 3);
                for n in order {
                    servers[n].launch();
                    wait_log(&servers[n], "waiting to bootstrap a cluster of 3 servers");
                    if n != order[2] {
                        // Make sure that this server is already probing its peers when the next one starts.
                        wait_log(&servers[n], "does not respond");
                    }
                }
                wait_one_cluster(&servers);
            });
        }
    }

    #[test]
    fn server_killed_during_bootstrap_still_joins() {
        for log_line in [
            "waiting to bootstrap",
            "will bootstrap the cluster",
            "bootstrapping a new cluster",
            "cluster leadership acquired",
            "joining the cluster",
        ] {
            world(|world| {
                let servers = initial_servers(world, 3);
                servers.iter().for_each(|s| s.launch());
                let victim = eventually(&format!("a server logs {log_line:?}"), || servers.iter().find(|s| s.log().contains(log_line)));
                victim.kill();
                victim.launch();
                wait_one_cluster(&servers);
            });
        }
    }
}
