//! Reachability: every path that must work, over TCP and UDP, and the paths that must not.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use crate::world::*;
use floe_network::Protocol;

const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;

#[tokio::test(flavor = "multi_thread")]
async fn every_path_works_over_tcp_and_udp() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[tcp(8080), udp(8080)])).await.unwrap();
    let b = network.attach(request("b", &[tcp(8081), udp(8081)])).await.unwrap();
    serve(&a.netns, "a", 80);
    serve(&b.netns, "b", 80);
    serve(&world.outside(), "outside", 9999);
    let (host, outside) = (world.host(), world.outside());
    let gateway = a.link.as_ref().unwrap().gateway;
    for (path, from, to, expected) in [
        ("outside to a published port", &outside, (HOST, 8080), format!("a sees {OUTSIDE}")),
        ("host to its loopback", &host, (LOOPBACK, 8080), format!("a sees {gateway}")),
        ("host to its own address", &host, (HOST, 8080), format!("a sees {HOST}")),
        ("host to the bridge's address", &host, (gateway, 8081), format!("b sees {gateway}")),
        ("allocation to another's published port", &b.netns, (HOST, 8080), format!("a sees {gateway}")),
        ("allocation to its own published port", &a.netns, (HOST, 8080), format!("a sees {gateway}")),
        ("allocation to the outside", &a.netns, (OUTSIDE, 9999), format!("outside sees {HOST}")),
        ("allocation to another", &b.netns, (address(&a), 80), format!("a sees {}", address(&b))),
        ("allocation to its own loopback", &a.netns, (LOOPBACK, 80), format!("a sees {LOOPBACK}")),
    ] {
        assert_eq!(tcp_from(from, to), Ok(expected.clone()), "{path}, tcp");
        assert_eq!(udp_from(from, to), Ok(expected), "{path}, udp");
    }
    assert_clean(&network).await;
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn port_on_one_address_is_unreachable_on_others() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let on = |ip, number, protocol| port(Some(ip), number, 80, protocol);
    let ports = [
        on(LOOPBACK, 8080, Protocol::Tcp),
        on(LOOPBACK, 8080, Protocol::Udp),
        on(HOST, 8081, Protocol::Tcp),
        on(HOST, 8081, Protocol::Udp),
    ];
    let a = network.attach(request("a", &ports)).await.unwrap();
    // The same port on another address belongs to another allocation.
    let b = network.attach(request("b", &[on(LOOPBACK, 8081, Protocol::Tcp)])).await.unwrap();
    serve(&a.netns, "a", 80);
    serve(&b.netns, "b", 80);
    let (host, outside) = (world.host(), world.outside());
    let gateway = a.link.as_ref().unwrap().gateway;
    assert_eq!(tcp_from(&host, (LOOPBACK, 8080)).unwrap(), format!("a sees {gateway}"));
    assert_eq!(udp_from(&host, (LOOPBACK, 8080)).unwrap(), format!("a sees {gateway}"));
    assert_eq!(tcp_from(&host, (LOOPBACK, 8081)).unwrap(), format!("b sees {gateway}"));
    assert_eq!(tcp_from(&outside, (HOST, 8081)).unwrap(), format!("a sees {OUTSIDE}"));
    assert_unreachable(&outside, (HOST, 8080));
    assert_unreachable(&host, (HOST, 8080));
    assert_unreachable(&host, (gateway, 8080));
    assert_unreachable(&b.netns, (gateway, 8080));
    assert_unreachable(&b.netns, (gateway, 8081));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_allocation_does_not_reach_the_loopback_of_the_host() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[])).await.unwrap();
    let listener = in_netns(&world.host(), || UdpSocket::bind("127.0.0.1:7000").unwrap());
    listener.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    // A malicious allocation routes 127.0.0.1 through the bridge.
    run_in(&a.netns, "ip route del local 127.0.0.0/8 dev lo table local");
    run_in(&a.netns, "ip route del local 127.0.0.1 dev lo table local");
    run_in(&a.netns, "ip route add 127.0.0.1 via 172.26.64.1 dev eth0 src 172.26.64.2");
    run_in(&a.netns, "echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet");
    let send = || {
        in_netns(&a.netns, || {
            let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
            socket.send_to(b"?", (LOOPBACK, 7000)).unwrap();
        });
        listener.recv_from(&mut [0; 8])
    };
    assert!(send().is_err(), "the packet arrived");
    // Control: without the guard chain, the packet arrives.
    world.nft("flush chain ip floe guard");
    assert_eq!(send().unwrap().1.ip(), address(&a));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_hairpin_an_allocation_does_not_reach_itself() {
    let mut world = World::new();
    world.config.hairpin = false;
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[tcp(8080), udp(8080)])).await.unwrap();
    serve(&a.netns, "a", 80);
    assert_unreachable(&a.netns, (HOST, 8080));
    assert!(tcp_from(&world.outside(), (HOST, 8080)).is_ok());
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_without_network_has_only_its_loopback() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let none = network.attach_none("n").await.unwrap();
    assert!(none.link.is_none());
    serve(&none.netns, "n", 80);
    assert_eq!(tcp_from(&none.netns, (LOOPBACK, 80)).unwrap(), format!("n sees {LOOPBACK}"));
    assert!(connect(&none.netns, (HOST, 80), Duration::from_millis(300)).is_err());
    assert_eq!(run_in(&none.netns, "ip -o link show up | wc -l").trim(), "1");
    network.detach("n").await.unwrap();
    close(&world, &network).await;
}

/// A client that keeps sending follows the port from one allocation to the next, even if it hits the closed port in between.
#[tokio::test(flavor = "multi_thread")]
async fn a_udp_client_follows_the_port_to_another_allocation() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[udp(5300)])).await.unwrap();
    serve(&a.netns, "a", 80);
    let client = in_netns(&world.outside(), || UdpSocket::bind("0.0.0.0:0").unwrap());
    let timeout = Duration::from_secs(5);
    assert_eq!(udp_request(&client, (HOST, 5300), timeout), Ok(format!("a sees {OUTSIDE}")));
    network.detach("a").await.unwrap();
    network.wait_for_cleanup().await.unwrap();
    assert!(udp_request(&client, (HOST, 5300), Duration::from_millis(300)).is_err());
    let b = network.attach(request("b", &[udp(5300)])).await.unwrap();
    serve(&b.netns, "b", 80);
    network.wait_for_cleanup().await.unwrap();
    assert_eq!(udp_request(&client, (HOST, 5300), timeout), Ok(format!("b sees {OUTSIDE}")));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mtu_is_set_on_both_ends_and_the_bridge() {
    let mut world = World::new();
    world.config.mtu = Some(1400);
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[])).await.unwrap();
    let host_end = &a.link.as_ref().unwrap().host_interface;
    for output in [world.ip("link show floe"), world.ip(&format!("link show {host_end}")), run_in(&a.netns, "ip link show eth0")] {
        assert!(output.contains(" mtu 1400 "), "{output}");
    }
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mtu_follows_the_smallest_uplink_also_for_running_allocations() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let mut attached = vec![network.attach(request("first", &[])).await.unwrap()];
    for (uplink_mtu, expected) in [(1450, 1450), (1400, 1400), (9000, 1500)] {
        world.ip(&format!("link set up0 mtu {uplink_mtu}"));
        network.maintain(["lo", "up0", "gone"].map(str::to_owned).to_vec()).await.unwrap();
        attached.push(network.attach(request(&format!("at{uplink_mtu}"), &[])).await.unwrap());
        for attachment in &attached {
            let host_end = &attachment.link.as_ref().unwrap().host_interface;
            for output in
                [world.ip("link show floe"), world.ip(&format!("link show {host_end}")), run_in(&attachment.netns, "ip link show eth0")]
            {
                assert!(output.contains(&format!(" mtu {expected} ")), "{output}");
            }
        }
    }
    close(&world, &network).await;
}
