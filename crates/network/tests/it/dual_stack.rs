//! IPv6 on the bridge, and isolation between zones in both families.

use floe_model::network_policy::{Caller, Filter, Party, Reach, Zone};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use crate::world::*;
use floe_network::{Network, PortMap};

fn dual_stack() -> World {
    let mut world = World::new();
    world.config.subnet_ipv6 = Some("fd00:f10e::/64".parse().unwrap());
    world.ip("addr add 2001:db8::1/64 dev up0 nodad");
    run_in(&world.outside(), "ip addr add 2001:db8::9/64 dev ext0 nodad");
    world
}

fn listen(netns: &Path) -> TcpListener {
    in_netns(netns, || TcpListener::bind("[::]:80").unwrap())
}

fn dial(from: &Path, to: &str, millis: u64) -> std::io::Result<TcpStream> {
    let to = to.parse().unwrap();
    in_netns(from, move || TcpStream::connect_timeout(&to, Duration::from_millis(millis)))
}

#[tokio::test(flavor = "multi_thread")]
async fn ports_are_mapped_in_both_families() {
    let mut world = dual_stack();
    let (network, _) = world.open(&[]).await;
    let ipv6_only = PortMap { host_ip: "2001:db8::1".parse().ok(), ..tcp(8081) };
    let a = network.attach(request("a", &[tcp(8080), ipv6_only])).await.unwrap();
    let (host, outside) = (world.host(), world.outside());
    let (server, remote) = (listen(&a.netns), listen(&outside));
    for _ in 0..2 {
        for (from, to, listener, expected_source) in [
            (&outside, "[2001:db8::1]:8080", &server, "2001:db8::9"),
            (&outside, "[2001:db8::1]:8081", &server, "2001:db8::9"),
            (&outside, "192.0.2.1:8080", &server, "::ffff:192.0.2.9"),
            (&host, "[2001:db8::1]:8080", &server, "2001:db8::1"),
            (&a.netns, "[2001:db8::1]:8080", &server, "fd00:f10e::1"),
            (&a.netns, "[2001:db8::9]:80", &remote, "2001:db8::1"),
        ] {
            dial(from, to, 5000).unwrap_or_else(|e| panic!("{from:?} to {to}: {e}"));
            assert_eq!(listener.accept().unwrap().1.ip(), expected_source.parse::<IpAddr>().unwrap(), "{to}");
        }
        world.nft("delete table ip6 floe");
        network.maintain(Vec::new()).await.unwrap();
    }
    for (from, to) in [(&host, "[::1]:8080"), (&outside, "192.0.2.1:8081")] {
        assert_eq!(dial(from, to, 5000).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused, "{to}");
    }
    assert_clean(&network).await;
    drop((network, server));

    world.config.subnet_ipv6 = Some("2001:db8::/80".parse().unwrap());
    assert!(Network::open(world.config.clone(), &[]).await.unwrap_err().to_string().contains("overlaps with the route to 2001:db8::"));
    world.config.subnet_ipv6 = None;
    let (network, report) = world.open(&[a]).await;
    assert!(report.broken.is_empty() && !world.nft("list tables").contains("ip6"));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolation_zones_reach_each_other_only_through_published_ports() {
    let mut world = dual_stack();
    world.config.isolate = true;
    run_in(&world.host(), "echo 0 | tee /proc/sys/net/bridge/bridge-nf-call-ip*tables");
    let (network, _) = world.open(&[]).await;
    let (mut all, mut zones) = (Vec::new(), std::collections::BTreeMap::<Party, Zone>::new());
    for (id, zone, port) in [("a", "shop", 8080), ("b", "shop", 8081), ("c", "blog", 8082)] {
        let attachment = network.attach(request(id, &[tcp(port)])).await.unwrap();
        let addresses = world.config.addresses_of(attachment.link.unwrap().address);
        let zone = zones.entry(Party { namespace: zone.into(), ..Party::default() }).or_default();
        zone.reach = Reach::Open;
        zone.callers.extend(addresses.iter().copied().map(Caller::Address));
        zone.neighbours.extend(addresses);
        network.set_filter(Filter { zones: Some(zones.clone()), ..Filter::default() }).await.unwrap();
        all.push(attachment.netns);
    }
    let server = listen(&all[0]);
    for _ in 0..2 {
        for (direct, published) in [("172.26.64.2:80", "192.0.2.1:8080"), ("[fd00:f10e::2]:80", "[2001:db8::1]:8080")] {
            assert!(dial(&all[1], direct, 5000).is_ok(), "{direct}");
            assert!(dial(&all[2], published, 5000).is_ok(), "{published}");
            assert!(dial(&all[2], direct, 200).is_err(), "{direct}");
        }
        world.nft("flush ruleset");
        network.maintain(Vec::new()).await.unwrap();
    }
    drop(server);
    close(&world, &network).await;
    assert_eq!(world.nft("list tables"), "");
}
