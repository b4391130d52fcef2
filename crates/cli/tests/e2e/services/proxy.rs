//! `floe proxy`: local ports that lead to services.

use super::{check, on_node, wait_health};
use crate::{
    api::text,
    command::Running,
    job::{Job, service, web},
    sshd::Sshd,
    traffic::{page, wait_page},
    world::{World, eventually, world},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{
    fs,
    io::{self, ErrorKind, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    thread,
    time::Duration,
};

/// A service that echoes what it receives.
fn echo(name: &str, mode: &str) -> Job {
    let job = service(name, "exec busybox nc -ll -p $NOMAD_PORT_http -e busybox cat");
    job.network(mode).dynamic_port("http", 0).with_service(name, &[])
}

/// Starts `floe proxy`, and returns it with the address that it prints.
fn proxy(world: &World, arguments: &[&str]) -> (Running, SocketAddr) {
    let running = Running::start(world.command(&[&["proxy"], arguments].concat()));
    let address = running.wait_for("Ctrl-C").split(' ').nth(1).unwrap().parse().unwrap();
    (running, address)
}

fn dial(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream
}

/// Sends `bytes`, shuts down the write half, and returns the response.
fn exchange(address: SocketAddr, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let (stream, mut response) = (dial(address), Vec::new());
    thread::scope(|scope| {
        let sent = scope.spawn(|| (&stream).write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write)));
        (&stream).read_to_end(&mut response)?;
        sent.join().unwrap()
    })?;
    Ok(response)
}

fn wait_echo(address: SocketAddr) {
    eventually("the service echoes", || exchange(address, b"up").ok().filter(|response| response == b"up"));
}

fn assert_echoes(mut stream: &TcpStream) {
    let mut response = [0; 4];
    stream.write_all(b"ping").and_then(|()| stream.read_exact(&mut response)).unwrap();
    assert_eq!(&response, b"ping");
}

fn wait_registered(api: &crate::api::Api, name: &str, count: usize) {
    api.wait("the service is registered", &format!("/v1/service/{name}"), |all| (all.as_array()?.len() == count).then_some(()));
}

#[test]
fn forwards_to_every_network_mode_on_every_node() {
    world(|world| {
        let server = world.start_agent("n1");
        let (client, api) = (world.agent("n2").client_of(&server).start(), server.api());
        let private = service("private", "exec busybox nc -ll -p 9001 -e busybox cat").network("bridge");
        let private =
            private.group(|g| g["Services"] = json!([{ "Name": "private", "PortLabel": "9001", "Connect": { "SidecarService": {} } }]));
        // This service closes its sending direction at once, and goes on reading.
        let script = "exec perl -MIO::Socket::INET -e '$| = 1; $l = IO::Socket::INET->new(LocalPort => 9002, Listen => 5); print qq(ready\\n); \
                      while ($c = $l->accept) { $c->shutdown(1); print while <$c> }'";
        let sink = service("sink", script).network("bridge").dynamic_port("http", 9002).with_service("sink", &[]);
        let jobs = [("n1", echo("near", "bridge")), ("n2", echo("far", "bridge")), ("n2", echo("host", "host")), ("n2", private)];
        jobs.into_iter().for_each(|(node, job)| drop(api.submit(&on_node(node, job))));
        let sink = api.run_one(&on_node("n2", sink));

        let payload: Vec<u8> = (0..2_000_000_u32).map(|n| n.to_le_bytes()[n as usize % 3]).collect();
        for name in ["near", "far", "host", "private"] {
            wait_registered(&api, name, 1);
            let (running, address) = proxy(world, &[name]);
            assert!(address.ip().is_loopback());
            wait_echo(address);
            let idle = dial(address);
            assert_echoes(&idle);
            // A connection whose response is never read is held back, and does not hold up others.
            let mut stalled = dial(address);
            stalled.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
            assert!((0..200).any(|_| stalled.write_all(&payload).is_err()), "{name} buffered 400 MB");
            assert!(exchange(address, &payload).unwrap() == payload, "{name}");
            assert_echoes(&idle);
            running.signal(Signal::SIGINT);
            assert!(running.wait().success());
        }

        api.wait_output(&sink, "t", "ready");
        wait_registered(&api, "sink", 1);
        let (_running, address) = proxy(world, &["sink"]);
        let mut stream = dial(address);
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
        stream.write_all(b"after the half-close\n").unwrap();
        api.wait_output(&sink, "t", "after the half-close");

        world.floe(&["-address", &client.http().to_string(), "proxy", "near"]).fails(1, &["use a server agent"]);
        api.stop_all_jobs();
    });
}

#[test]
fn reaches_only_healthy_allocations_of_the_service() {
    world(|world| {
        let agent = world.start_agent("n1");
        let api = agent.api();
        // Both jobs advertise a listener of this test in place of their own address.
        let foreign = TcpListener::bind("127.0.0.1:0").unwrap();
        foreign.set_nonblocking(true).unwrap();
        let port = foreign.local_addr().unwrap().port().to_string();
        let advertised = json!([{ "Name": "foreign", "Provider": "nomad", "Address": "127.0.0.1", "PortLabel": port }]);
        let idle = |id: &str, mode: &str| service(id, "exec sleep 10000").network(mode).dynamic_port("http", 0);
        for mode in ["host", "bridge"] {
            api.submit(&idle(mode, mode).group(|g| {
                g["Services"] = advertised.clone();
                g["Services"][0]["Name"] = json!(mode);
            }));
        }
        let sick = idle("sick", "host").with_service("sick", &[]);
        api.submit(&sick.group(|g| g["Services"][0]["Checks"] = json!([check("up", json!({ "Type": "tcp" }))])));
        // One instance of "web" has no checks and never listens.
        api.submit(&idle("deaf", "bridge").with_service("web", &[]));
        let alloc = api.run_one(&web("web").with_service("web", &[]));
        [("host", 1), ("bridge", 1), ("web", 2)].into_iter().for_each(|(name, count)| wait_registered(&api, name, count));
        wait_health(&agent, "sick", "critical");

        for destination in ["web", "web:http", "web:8080"] {
            let (_running, address) = proxy(world, &[destination]);
            wait_page(address.ip(), address.port());
            (0..8).for_each(|_| assert_eq!(page(address.ip(), address.port()).unwrap().trim(), alloc, "{destination}"));
        }
        let (_running, address) = proxy(world, &["-listen", "15432", "bridge"]);
        assert_eq!(address.to_string(), "127.0.0.1:15432");
        assert_eq!(dial(address).read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        for (arguments, expected) in [
            (&["host"][..], format!("has not reserved port {port}").as_str()),
            (&["sick"], "has no healthy instance (1 registered)"),
            (&["nothing"], "no service \"nothing\" is registered in namespace \"default\""),
            (&["web:admin"], "it has no port \"admin\"; its ports are http ("),
            (&["-namespace", "*", "web"], "needs one namespace"),
            (&["-listen", "15432", "web"], "listen on 127.0.0.1:15432: Address already in use"),
        ] {
            world.floe(&[&["proxy"], arguments].concat()).fails(1, &[expected]);
        }
        assert_eq!(foreign.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        api.stop_all_jobs();
    });
}

#[test]
fn needs_its_capability_for_as_long_as_a_connection_lasts() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["audit"] = json!({ "enabled": true })).start();
        let api = agent.api();
        let alloc = api.run_one(&echo("db", "bridge"));
        wait_registered(&api, "db", 1);
        let token = |name: &str, rules: &str| {
            api.put(&format!("/v1/acl/policy/{name}"), &json!({ "Rules": rules }));
            api.put("/v1/acl/token", &json!({ "Name": name, "Type": "client", "Policies": [name] }))
        };
        let writer = token("writer", r#"namespace "default" { policy = "write" }"#);
        let outsider = token("outsider", r#"namespace "other" { capabilities = ["service-proxy"] }"#);
        for denied in [writer, outsider] {
            world.floe(&["-token", text(&denied["SecretID"]), "proxy", "db"]).fails(1, &["needs service-proxy in namespace \"default\""]);
        }

        let allowed = token("allowed", r#"namespace "default" { capabilities = ["service-proxy"] }"#);
        let (_running, address) = proxy(world, &["-token", text(&allowed["SecretID"]), "db"]);
        wait_echo(address);
        let mut open = dial(address);
        assert_echoes(&open);
        api.delete(&format!("/v1/acl/token/{}", text(&allowed["AccessorID"])));
        assert_eq!(open.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(dial(address).read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);

        let record = eventually("the connection is audited", || {
            let log = fs::read_to_string(agent.data().join("audit/audit.log")).ok()?;
            log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).find(|record| record["status"] == 101)
        });
        let fields = [&record["route"], &record["object"], &record["namespace"], &record["alloc"], &record["caller"]["name"]];
        assert_eq!(fields.map(text), ["ProxyService", "db", "default", &alloc, "allowed"]);
        api.stop_all_jobs();
    });
}

#[test]
fn works_over_ssh_and_outlasts_a_lost_connection() {
    world(|world| {
        let (agent, sshd) = (world.start_agent("n1"), Sshd::start(world, "n1"));
        let api = agent.api();
        api.run_one(&echo("db", "bridge"));
        wait_registered(&api, "db", 1);
        world.outside(|| {
            let running = Running::start(sshd.floe(&["-address", &sshd.address(), "proxy", "-listen", "15432", "db"]));
            running.wait_for("Forwarding");
            let (address, payload) = (SocketAddr::from(([127, 0, 0, 1], 15432)), b"0123456".repeat(300_000));
            wait_echo(address);
            assert!(exchange(address, &payload).unwrap() == payload);
            let mut open = dial(address);
            assert_echoes(&open);
            sshd.cut_connections();
            assert_eq!(open.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
            wait_echo(address);
            running.signal(Signal::SIGINT);
            assert!(running.wait().success());
        });

        // The first address leads through a relay, which ends like an agent whose sshd stays up.
        let relay = Running::start(world.program("busybox", &["nc", "-ll", "-p", "4700", "-e", "busybox", "nc", "127.0.0.1", "4646"]));
        std::fs::copy("/run/floe/tokens/4646", "/run/floe/tokens/4700").unwrap();
        eventually("the relay listens", || TcpStream::connect("127.0.0.1:4700").ok());
        world.outside(|| {
            let first = format!("{}?api-port=4700", sshd.address());
            crate::command::run(sshd.floe(&["context", "add", "two", &first, &sshd.address()])).ok();
            let running = Running::start(sshd.floe(&["proxy", "-listen", "15433", "db"]));
            running.wait_for("Forwarding");
            drop(relay);
            (0..3).for_each(|_| assert_echoes(&dial(SocketAddr::from(([127, 0, 0, 1], 15433)))));
        });
        std::fs::remove_file("/run/floe/tokens/4700").unwrap();
        api.stop_all_jobs();
    });
}
