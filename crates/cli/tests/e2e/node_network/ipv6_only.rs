//! A host whose uplink has no IPv4.

use super::{late_address::site, shell};
use crate::{
    job::service,
    traffic::wait_page,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};

pub(super) const DEFAULT_ROUTE: &str = r#"{{ GetDefaultInterfaces | attr "name" }}"#;
const HOST: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

/// Asserts that a port of `network` is reachable from outside and by its service name, and that tasks can connect to other machines.
fn assert_works(world: &World, client: Value, network: &str) {
    shell(world, "ip -4 address flush dev up0; ip address add 2001:db8::1/64 dev up0 nodad; ip -6 route add default via 2001:db8::9");
    shell(world, "ip -n outside address add 2001:db8::9/64 dev ext0 nodad");
    let agent = world.agent("n1").set(|c| c["client"].as_object_mut().unwrap().extend(client.as_object().unwrap().clone())).start();
    let web = agent.api().run_one(&site("bridge", network, 8400).with_service("web", &[]));
    assert_eq!(world.outside(|| wait_page(HOST, 8400)).trim(), web);

    let remote = world.outside(|| TcpListener::bind("[2001:db8::9]:8500").unwrap());
    remote.set_nonblocking(true).unwrap();
    let script =
        "until curl -sS -m 5 http://web.service.floe:8400/; do sleep 1; done; curl -m 30 'http://[2001:db8::9]:8500/'; exec sleep 1000";
    let caller = agent.api().run_one(&service("caller", script).network("bridge"));
    agent.api().wait_output(&caller, "t", &web);
    assert_eq!(eventually("the task connects", || remote.accept().ok()).1.ip(), HOST);
}

#[test]
fn works_without_configuration() {
    world(|world| assert_works(world, json!({}), ""));
}

#[test]
fn works_with_the_settings_of_an_inventory() {
    let client = json!({ "advertise_ip": HOST, "host_network": { "public": { "interface": DEFAULT_ROUTE } } });
    world(|world| assert_works(world, client, "public"));
}

#[test]
fn a_node_with_a_private_ipv4_address_can_select_the_ipv6_default_route() {
    world(|world| {
        shell(world, "ip address add 10.0.0.2/32 dev lo");
        let networks = json!({ "public": { "interface": DEFAULT_ROUTE, "cidr": "2000::/3" } });
        let client = json!({ "advertise_ip": "10.0.0.2", "bridge_network_subnet_ipv6": "fd00:f10e::/64", "host_network": networks });
        assert_works(world, client, "public");
    });
}

#[test]
fn settings_keep_what_a_node_had_before_0_4_0() {
    world(|world| {
        shell(world, "ip -4 address flush dev up0; ip address add 2001:db8::1/64 dev up0 nodad; ip -6 route add default via 2001:db8::9");
        shell(world, "ip -n outside address add 2001:db8::9/64 dev ext0 nodad");
        let agent = world.agent("n1").set(|c| {
            c["client"]["ipv6_defaults"] = json!(false);
            c["client"]["reported_version"] = json!("0.1.0");
        });
        let agent = agent.start();
        let pin = json!([{ "LTarget": "${attr.nomad.version}", "Operand": "=", "RTarget": "0.1.0" }]);
        agent.api().run_one(&site("bridge", "", 8400).group(|g| g["Constraints"] = pin));
        wait_page(Ipv4Addr::LOCALHOST, 8400);
        assert_eq!(world.outside(|| TcpStream::connect((HOST, 8400))).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    });
}
