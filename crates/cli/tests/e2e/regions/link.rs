//! Joining and leaving regions, and links that outlast failures, address changes and CA rotations.

use super::{Region, agent_in, cut, federation_port};
use crate::{
    agent::Agent,
    api::text,
    cluster::{fast_autopilot, leader, wait_voters},
    command::{Running, run},
    http::Request,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    sync::Arc,
};

fn start<'w>(world: &'w World, name: &str) -> Region<'w> {
    Region::start_with(world, name, |builder| fast_autopilot(builder.server_only()))
}

/// Starts a second cluster that calls itself `region`.
fn start_twin<'w>(world: &'w World, region: &str) -> Region<'w> {
    Region::start_with(world, &format!("{region}-twin"), |builder| builder.server_only().set(|c| c["region"] = json!(region)))
}

fn add_server(region: &Region<'_>, name: &str) -> Arc<Agent> {
    fast_autopilot(agent_in(region.world, region.name(), name)).joins(&region.server).start()
}

fn is_listening(agent: &Agent) -> bool {
    TcpStream::connect(("127.0.0.1", federation_port(agent))).is_ok()
}

/// Waits until `region` reports an error for `other` that contains `expected`.
fn wait_error(region: &Region<'_>, other: &str, expected: &str) {
    let what = format!("{} reports {expected:?} for {other}", region.name());
    eventually(&what, || region.status_of(other).filter(|status| text(&status["Error"]).contains(expected)));
}

fn forwards(from: &Region<'_>, to: &str) -> bool {
    from.api().try_get(&format!("/v1/status/leader?region={to}")).is_some()
}

/// Sets the declared peers of a running server.
fn declare(world: &World, server: &Agent, peers: Value) {
    server.reconfigure(|c| c["server"]["federation"] = json!({ "peer": peers }));
    let reloaded = world.floe(&["config", "reload", "-json", "-address", &format!("http://{}", server.http())]).ok();
    assert!(reloaded.contains("server.federation"), "{reloaded}");
}

fn peer(world: &World, servers: &[&Agent], secret_file: &str) -> Value {
    let addresses: Vec<String> = servers.iter().map(|server| format!("127.0.0.1:{}", federation_port(server))).collect();
    json!({ "addresses": addresses, "secret_file": world.dir().join(secret_file) })
}

fn write_secret(world: &World, name: &str, letter: &str) {
    let file = world.file("secret.new", letter.repeat(32));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    fs::rename(file, world.dir().join(name)).unwrap();
}

#[test]
fn token_links_one_region_and_bad_joins_are_refused_by_name() {
    world(|world| {
        let (fsn, hel, twin) = (start(world, "fsn"), start(world, "hel"), start_twin(world, "hel"));
        assert!(fsn.floe(&["region", "list"]).ok().contains("No linked regions"));
        assert!(!is_listening(&fsn.server), "a cluster without links opens no port");
        let token = fsn.floe(&["region", "token"]).ok();
        let join = |region: &Region<'_>, token: &str| region.floe(&["region", "join", token]);
        join(&hel, "floe-join-1-x").fails(1, &["not a federation token"]);
        join(&hel, &token[..token.len() - 5]).fails(1, &["copied incorrectly"]);
        join(&fsn, &token).fails(1, &["\"fsn\"", "from this cluster"]);
        join(&twin, &hel.token()).fails(1, &["both clusters are named \"hel\""]);
        join(&hel, &fsn.floe(&["region", "token", "-ttl", "1ns"]).ok()).fails(1, &["\"fsn\"", "expired"]);
        fsn.floe(&["region", "token", "-ttl", "721h"]).fails(1, &["at most"]);
        let plain = Region::start_with(world, "dev", |builder| builder.server_only().set(|c| c["tls"] = json!({ "rpc": false })));
        plain.floe(&["region", "token"]).fails(1, &["region \"dev\" runs without TLS"]);
        join(&plain, &token).fails(1, &["\"fsn\"", "without TLS"]);

        let mut from_stdin = world.command(&["region", "join", "-address", &hel.address(), "-"]);
        from_stdin.stdin(fs::File::open(world.file("token", &token)).unwrap());
        let joined = run(from_stdin);
        assert_eq!((joined.stderr.clone(), joined.ok()), (String::new(), "Joined region fsn\n".to_owned()));
        fsn.wait_reachable(&hel);
        hel.wait_reachable(&fsn);
        assert!(
            fsn.floe(&["region", "list"])
                .ok()
                .lines()
                .any(|line| line.starts_with("hel") && line.contains(" reachable") && line.contains("1/1"))
        );
        join(&hel, &token).ok();
        join(&twin, &token).fails(1, &["\"fsn\"", "already used by region \"hel\""]);
        join(&twin, &fsn.token()).fails(1, &["\"hel\" is already linked"]);
        assert!(forwards(&fsn, "hel") && forwards(&hel, "fsn"));

        // A region that is down cannot be told. When it returns, the other one no longer trusts it.
        hel.server.terminate();
        let left = fsn.floe(&["region", "leave", "hel"]);
        assert!(left.stderr.contains("\"hel\" was not told") && left.stderr.contains("floe region leave fsn"), "{left:#?}");
        left.ok();
        hel.server.start();
        wait_error(&hel, "fsn", "has no link with the caller");
        assert!(!forwards(&hel, "fsn"));
        join(&hel, &token).fails(1, &["already used"]);
        assert_eq!(hel.floe(&["region", "leave", "fsn"]).stderr, "");
        hel.floe(&["region", "leave", "fsn"]).fails(1, &["\"fsn\" is not linked"]);
    });
}

#[test]
fn declared_peers_join_by_themselves_and_leave_when_no_server_declares_them() {
    world(|world| {
        let (fsn, hel, twin) = (start(world, "fsn"), start(world, "hel"), start_twin(world, "hel"));
        let second = add_server(&fsn, "fsn2");
        for server in [&fsn.server, &second] {
            declare(world, server, json!({ "hel": peer(world, &[&hel.server], "fsn.secret") }));
        }
        wait_error(&fsn, "hel", "missing or empty");
        write_secret(world, "fsn.secret", "a");
        write_secret(world, "hel.secret", "b");
        let fsn_peer = json!({ "fsn": peer(world, &[&fsn.server, &second], "hel.secret") });
        declare(world, &hel.server, fsn_peer.clone());
        wait_error(&hel, "fsn", "same secret");
        assert!(hel.floe(&["region", "list"]).ok().contains("not joined"));
        write_secret(world, "hel.secret", "a");
        fsn.wait_reachable(&hel);
        hel.wait_reachable(&fsn);

        declare(world, &twin.server, fsn_peer);
        wait_error(&twin, "fsn", "\"hel\" is already linked");
        twin.server.terminate();
        let renewed = hel.floe(&["region", "leave", "-force", "fsn"]);
        assert!(renewed.stderr.contains("joins again"), "{renewed:#?}");
        renewed.ok();
        eventually("the regions join again", || (forwards(&fsn, "hel") && forwards(&hel, "fsn")).then_some(()));

        declare(world, &fsn.server, json!({}));
        eventually("only one server declares the link", || fsn.status_of("hel").filter(|status| status["DeclaredBy"] == json!(["fsn2"])));
        fsn.floe(&["region", "leave", "hel"]).fails(1, &["declared in the configuration of fsn2"]);
        eventually("the link still works", || forwards(&fsn, "hel").then_some(()));
        declare(world, &second, json!({}));
        eventually("hel is told", || hel.status_of("fsn").filter(|status| status["Linked"] == false));
        eventually("fsn closes its ports", || (!is_listening(&fsn.server) && !is_listening(&second)).then_some(()));
        assert_eq!(fsn.status_of("hel"), None);
    });
}

#[test]
fn link_follows_an_address_change_and_a_ca_rotation_and_leaving_cuts_streams() {
    world(|world| {
        let authoritative =
            |name| Region::start_with(world, name, |b| b.server_only().set(|c| c["server"]["authoritative_region"] = json!("fsn")));
        let (fsn, hel) = (authoritative("fsn"), authoritative("hel"));
        hel.join(&fsn);
        hel.server.terminate();
        fsn.floe(&["operator", "ca", "rotate"]).ok();
        let ca = || fsn.api().get("/v1/operator/ca");
        eventually("the rotation waits only for the region", || {
            let status = ca();
            (status["Pending"].as_array()?.len() == 1 && status["Pending"][0]["Name"] == "hel").then_some(())
        });
        hel.server.reconfigure(|c| c["ports"]["federation"] = json!(7001));
        hel.server.start();
        eventually("the rotation ends", || (ca()["Step"] == "").then_some(()));
        assert_eq!(fsn.status_of("hel").unwrap()["Servers"][0]["Address"], "127.0.0.1:7001");
        // A restart ends the connections from before the rotation.
        hel.server.terminate();
        hel.server.start();
        eventually("requests pass in both directions", || (forwards(&fsn, "hel") && forwards(&hel, "fsn")).then_some(()));

        let events = Running::start(world.command(&["operator", "api", "-address", &fsn.address(), "/v1/event/stream?region=hel&index=1"]));
        crate::cluster::write_retrying(&hel.server, "marker");
        events.wait_for("marker");
        // An unused token keeps the port open, so only the revocation can end the stream.
        hel.token();
        assert_eq!(hel.floe(&["region", "leave", "fsn"]).stderr, "");
        events.wait();
        assert_eq!((fsn.status_of("hel"), hel.status_of("fsn")), (None, None));
    });
}

mod slow {
    use super::*;

    #[test]
    fn requests_fail_over_between_servers_and_fail_at_once_in_a_partition() {
        world(|world| {
            let (fsn, hel) = (start(world, "fsn"), start(world, "hel"));
            fsn.join(&hel);
            let partition = cut(&[&fsn, &hel]);
            let reason = fsn.wait_unreachable(&hel);
            let response = fsn.api().send(Request::get("/v1/status/leader?region=hel"));
            assert!(response.status() == 502 && response.text().contains("\"hel\" is unreachable"), "{reason}: {}", response.text());
            partition.heal();
            fsn.wait_reachable(&hel);

            let servers = [hel.server.clone(), add_server(&hel, "hel2"), add_server(&hel, "hel3")];
            wait_voters(&hel.server, &["hel", "hel2", "hel3"]);
            let healthy = || Some(fsn.status_of("hel")?["Servers"].as_array()?.iter().filter(|server| server["Healthy"] == true).count());
            eventually("fsn reaches the new servers", || healthy().filter(|count| *count == 3));

            hel.api()
                .put("/v1/acl/policy/anonymous", &json!({ "Name": "anonymous", "Rules": r#"namespace "default" { policy = "read" }"# }));
            let (mut query, mut status) = (TcpStream::connect(fsn.server.http()).unwrap(), [0; 12]);
            query.write_all(b"GET /v1/jobs?region=hel&stale&index=99999&wait=5s HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
            assert!(forwards(&fsn, "hel"));
            let stopped = leader(&servers, &hel.server);
            assert!(stopped.terminate().success());
            query.read_exact(&mut status).unwrap();
            assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200", "a blocking query continues on another server");
            stopped.start();
            eventually("fsn reaches the restarted server", || healthy().filter(|count| *count == 3));

            leader(&servers, &hel.server).kill();
            eventually("another server responds", || forwards(&fsn, "hel").then_some(()));
            eventually("fsn reports the dead server", || healthy().filter(|count| *count == 2));
            assert_eq!(fsn.status_of("hel").unwrap()["Reachable"], true);
        });
    }
}
