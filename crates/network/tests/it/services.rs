//! Service addresses, and closed ports inside a namespace.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream, UdpSocket};
use std::path::Path;
use std::time::Duration;

use crate::world::*;
use floe_network::{Backend, ServiceError, alloc_netns as in_namespace};

const SERVICE: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 7);
const REMOTE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);

fn backend(attachment: Option<&str>) -> Backend {
    Backend { service_port: 8080, to: SocketAddrV4::new(REMOTE, 80), weight: 1, attachment: attachment.map(str::to_owned) }
}

fn server_name(response: String) -> String {
    response.split_whitespace().next().unwrap().to_owned()
}

/// The backends that 60 connections reach.
fn reached_backends(from: &Path) -> Vec<String> {
    (0..60).map(|_| server_name(tcp_from(from, (SERVICE, 8080)).unwrap())).collect::<BTreeSet<_>>().into_iter().collect()
}

fn dial(from: &Path, ip: Ipv4Addr, port: u16) -> Result<(), ErrorKind> {
    in_netns(from, move || TcpStream::connect_timeout(&(ip, port).into(), Duration::from_millis(500)).map(drop).map_err(|e| e.kind()))
}

fn world_with_service_subnet() -> World {
    let mut world = World::new();
    world.config.service_subnet = Some("240.0.0.0/12".parse().unwrap());
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn service_address_is_load_balanced_for_local_clients_only() {
    let world = world_with_service_subnet();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[])).await.unwrap();
    serve(&a.netns, "a", 80);
    serve(&world.outside(), "remote", 80);
    network.reset_services(Some(vec![(SERVICE, vec![backend(Some("a")), backend(Some("b")), backend(None)])])).await.unwrap();
    assert_eq!(reached_backends(&a.netns), ["a", "remote"], "b is not attached yet");
    let b = network.attach(request("b", &[])).await.unwrap();
    serve(&b.netns, "b", 80);
    for from in [&a.netns, &world.host()] {
        assert_eq!(reached_backends(from), ["a", "b", "remote"]);
        assert_eq!(dial(from, SERVICE, 8081), Err(ErrorKind::ConnectionRefused));
    }
    run_in(&world.outside(), "ip route add 240.0.0.0/12 via 192.0.2.1");
    assert_eq!(dial(&world.outside(), SERVICE, 8080), Err(ErrorKind::ConnectionRefused));
    assert!(world.nft("list table ip floe-services").contains("192.0.2.9 . 80"));

    network.detach("b").await.unwrap();
    world.nft("flush ruleset");
    world.ip("route del 240.0.0.0/12");
    network.maintain(Vec::new()).await.unwrap();
    assert_eq!(reached_backends(&world.host()), ["a", "remote"]);
    network.update_services(vec![(SERVICE, Vec::new())]).await.unwrap();
    assert_eq!(dial(&a.netns, SERVICE, 8080), Err(ErrorKind::ConnectionRefused));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_backend_keeps_tcp_connections_but_loses_udp_flows() {
    let world = world_with_service_subnet();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[])).await.unwrap();
    serve(&a.netns, "a", 80);
    serve(&world.outside(), "remote", 80);
    network.reset_services(Some(vec![(SERVICE, vec![backend(None)])])).await.unwrap();
    let (to, timeout) = ((SERVICE, 8080), Duration::from_secs(5));
    let (mut stream, socket) = (connect(&a.netns, to, timeout).unwrap(), in_netns(&world.host(), || UdpSocket::bind("0.0.0.0:0").unwrap()));
    assert_eq!(server_name(udp_request(&socket, to, timeout).unwrap()), "remote");
    network.update_services(vec![(SERVICE, vec![backend(Some("a"))])]).await.unwrap();
    network.wait_for_cleanup().await.unwrap();
    assert_eq!([server_name(tcp_request(&mut stream).unwrap()), server_name(udp_request(&socket, to, timeout).unwrap())], ["remote", "a"]);
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conntrack_flush_moves_pending_connections_and_keeps_established_ones() {
    let world = world_with_service_subnet();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[])).await.unwrap();
    serve(&a.netns, "a", 80);
    serve(&world.outside(), "remote", 80);
    network.reset_services(Some(vec![(SERVICE, vec![backend(None)])])).await.unwrap();
    let mut open = connect(&a.netns, (SERVICE, 8080), Duration::from_secs(5)).unwrap();
    run_in(&world.outside(), "nft 'table ip dead { chain input { type filter hook input priority 0; tcp flags == syn drop; }; }'");
    let waiting = in_netns(&a.netns, || floe_network::probe::TcpProbe::start((SERVICE, 8080).into()).unwrap());
    // The caller's sockets to the service address, where state 02 is SYN_SENT and 01 is ESTABLISHED.
    let tcp_table = || run_in(&a.netns, "cat /proc/net/tcp");
    assert!(tcp_table().contains("070000F0:1F90 02"), "{}", tcp_table());
    network.update_services(vec![(SERVICE, vec![backend(Some("a"))])]).await.unwrap();
    network.flush_unreplied_conntrack(vec![REMOTE.into()]).await.unwrap();
    let has_moved = || {
        std::thread::sleep(Duration::from_millis(100));
        tcp_table().matches("070000F0:1F90 01").count() == 2
    };
    assert!((0..200).any(|_| has_moved()), "{}", tcp_table());
    assert_eq!((waiting.finish(), server_name(tcp_request(&mut open).unwrap())), (Ok(()), "remote".to_owned()));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overlapping_service_subnet_leaves_the_bridge_working() {
    let world = world_with_service_subnet();
    world.ip("route add 240.1.0.0/16 via 192.0.2.9");
    let (network, _) = world.open(&[]).await;
    let error = network.reset_services(Some(Vec::new())).await.unwrap_err();
    assert!(matches!(error, ServiceError::Overlap(..)) && error.to_string().contains("240.1.0.0/16"), "{error}");
    network.attach(request("a", &[])).await.unwrap();
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_port_is_reachable_only_inside_its_namespace() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[])).await.unwrap();
    let _listeners = [80, 81].map(|port| in_namespace::listen(&a.netns, ([0, 0, 0, 0], port).into()).unwrap());
    in_namespace::close_ports(&a.netns, &[80]).unwrap();
    assert_eq!([80, 81].map(|port| dial(&world.host(), address(&a), port)), [Err(ErrorKind::TimedOut), Ok(())]);
    let socket = tokio::net::TcpSocket::from_std_stream(in_namespace::tcp_socket(&a.netns).unwrap());
    socket.connect(([127, 0, 0, 1], 80).into()).await.unwrap();
    close(&world, &network).await;
}
