//! Service addresses across nodes.

use super::{checked_web, dns::lookup, on_node, two_nodes};
use crate::{
    api::id,
    command::run,
    http::Request,
    world::{eventually, world},
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

#[test]
fn no_request_from_another_node_fails_during_an_update_and_a_restart() {
    world(|world| {
        let [(_, server), (host, _)] = two_nodes(world, |_, _| {});
        let api = server.api();
        let shop =
            |count, version: &str| on_node("n1", checked_web("shop").copies(count)).task(|t| t["Env"] = json!({ "VERSION": version }));
        let wait_healthy = |count: usize, version: u64| {
            api.wait("the update is complete", "/v1/job/shop/allocations", |all| {
                let live: Vec<_> = all.as_array()?.iter().filter(|a| a["ClientStatus"] != "complete").collect();
                let is_done = live.iter().all(|a| a["JobVersion"] == version && a["DeploymentStatus"]["Healthy"] == true);
                (is_done && live.len() == count).then(|| id(live[0]))
            })
        };
        api.submit(&shop(1, "a"));
        eventually("the instance is passing", || host.run(|| lookup("172.26.64.1:53", "shop.service.consul").ok()));
        let address = host.run(|| lookup("172.26.64.1:53", "shop.service.floe")).unwrap();
        let is_done = AtomicBool::new(false);
        let requests = || {
            let mut instances = BTreeSet::new();
            for _ in (0..30_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                instances.insert(Request::get("/").send((address, 8080).into()).expect("a request failed").text());
                thread::sleep(Duration::from_millis(3));
            }
            instances
        };
        thread::scope(|scope| {
            let requests = scope.spawn(|| host.run(requests));
            api.submit(&shop(1, "b"));
            wait_healthy(1, 1);
            api.submit(&shop(2, "b"));
            let alloc = wait_healthy(2, 2);
            api.put(&format!("/v1/client/allocation/{alloc}/restart"), &json!({}));
            is_done.store(true, Ordering::Relaxed);
            assert_eq!(requests.join().unwrap().len(), 3);
        });
        assert!(!server.log().contains("stopping a task"), "a node did not acknowledge the removal of an instance");
    });
}

#[test]
fn a_node_that_does_not_acknowledge_delays_the_signal_but_not_the_kill_timeout() {
    world(|world| {
        let [(_, server), (host, other)] = two_nodes(world, |_, _| {});
        let api = server.api();
        let script = "trap 'sleep 1; echo graceful; exit' INT TERM; echo ready; while :; do sleep 0.1; done";
        let job = on_node("n1", crate::job::web("shop").script(script).with_service("shop", &[])).task(|t| t["KillTimeout"] = json!("4s"));
        let alloc = api.run_one(&job);
        api.wait_output(&alloc, "t", "ready");
        // Change the catalog first. Otherwise the stop would restore a catalog that the other node has already acknowledged.
        api.run_one(&on_node("n1", checked_web("later")));
        eventually("the name resolves", || host.run(|| lookup("172.26.64.1:53", "later.service.consul").ok()));
        other.signal(nix::sys::signal::Signal::SIGSTOP);
        api.stop(&job);
        other.signal(nix::sys::signal::Signal::SIGCONT);
        assert!(server.log().contains("not every node has withdrawn"));
        assert_eq!(api.logs(&alloc, "t", "stdout"), "ready\ngraceful\n");
    });
}

#[test]
fn node_avoids_a_dead_peer_but_not_a_frozen_agent_during_a_server_outage() {
    world(|world| {
        let hosts = [world.host(), world.host(), world.host()];
        let server = world.agent("s1").on(hosts[0]).server_only().start();
        let [near, far] = [("near", hosts[1]), ("far", hosts[2])].map(|(name, host)| {
            let settings = |c: &mut serde_json::Value| {
                c["client"]["advertise_ip"] = json!(host.ip());
                c["client"]["bridge_network_subnet"] = json!("172.26.64.0/20");
            };
            world.agent(name).on(host).set(settings).client_of(&server).start()
        });
        for node in ["near", "far"] {
            server.api().run_one(&on_node(node, crate::job::web(node).with_service("shop", &[])));
        }
        let address = eventually("the name resolves", || hosts[1].run(|| lookup("172.26.64.1:53", "shop.service.floe").ok()));
        // Returns the number of distinct instances that 30 requests reach, or `None` if a request fails.
        let reached = || {
            let to = (address, 8080).into();
            let page = |_| TcpStream::connect_timeout(&to, Duration::from_millis(300)).and_then(|_| Request::get("/").send(to)).ok();
            hosts[1].run(|| (0..30).map(|n| page(n).map(|response| response.text())).collect::<Option<BTreeSet<_>>>()).map(|all| all.len())
        };
        let pings = || {
            let counters = hosts[2].run(|| std::fs::read_to_string("/proc/thread-self/net/snmp").unwrap());
            counters.lines().filter(|line| line.starts_with("Icmp:")).nth(1).unwrap().split(' ').nth(1).unwrap().parse::<u64>().unwrap()
        };
        eventually("both instances respond", || (reached() == Some(2)).then_some(()));
        assert!(server.terminate().success());

        far.signal(nix::sys::signal::Signal::SIGSTOP);
        let before = pings();
        eventually("the far node receives several pings", || (pings() > before + 5).then_some(()));
        far.signal(nix::sys::signal::Signal::SIGCONT);
        assert!(!near.log().contains("does not respond; avoiding"));

        run(world.program("ip", &["link", "set", "w3", "nomaster"])).ok();
        eventually("the peer is avoided", || near.log().contains("does not respond; avoiding").then_some(()));
        eventually("only the near instance responds", || (reached() == Some(1)).then_some(()));
        assert_eq!(hosts[1].run(|| lookup("172.26.64.1:53", "shop.service.consul")).map(Into::into), Ok(hosts[1].ip()));
        run(world.program("ip", &["link", "set", "w3", "master", "wire"])).ok();
        eventually("both instances respond again", || (reached() == Some(2)).then_some(()));
        server.start();
        near.wait_ready();
        far.wait_ready();
    });
}

#[test]
fn dynamic_port_answers_on_port_80_and_on_its_own_number() {
    world(|world| {
        let [(_, server), (host, _)] = two_nodes(world, |_, _| {});
        for node in ["n1", "n2"] {
            let name = format!("on-{node}");
            let job = on_node(node, checked_web(&name)).group(|g| g["Networks"][0]["DynamicPorts"][0]["To"] = json!(0));
            let alloc = server.api().run_one(&job);
            let own = server.api().wait("it is registered", &format!("/v1/service/{name}"), |all| all[0]["Port"].as_u64());
            let address = eventually("it resolves", || host.run(|| lookup("172.26.64.1:53", &format!("{name}.service.floe")).ok()));
            for port in [80, u16::try_from(own).unwrap()] {
                let page =
                    eventually("it responds", || host.run(|| Request::get("/").send((address, port).into()).ok().map(|page| page.text())));
                assert_eq!(page.trim(), alloc);
            }
        }
    });
}
