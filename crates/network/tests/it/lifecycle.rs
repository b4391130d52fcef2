//! Attaching, detaching, restarting and repairing, including their failure modes.

use std::time::Duration;

use crate::world::*;
use floe_network::error::MAX_BRIDGE_PORTS;
use floe_network::{
    AttachError, BrokenReason, Inventory, Network, NetworkConfig, NetworkError, OpenError, PortHolder, Protocol, Unavailable,
};

#[tokio::test(flavor = "multi_thread")]
async fn attach_and_detach_leak_nothing() {
    let world = World::new();
    let (network, report) = world.open(&[]).await;
    assert_eq!(report, floe_network::OpenReport::default());
    for round in 0..3 {
        for n in 0..5 {
            let ports = [tcp(8000 + n), udp(8000 + n)];
            network.attach(request(&format!("a{n}"), &ports)).await.unwrap();
        }
        let audit = network.audit().await.unwrap();
        assert!(audit.is_clean(), "round {round}: {audit:?}");
        assert_eq!(audit.inventory.links.len() - audit.deleting_links.len(), 5);
        assert_eq!(audit.inventory.port_maps.len(), 10);
        for n in 0..5 {
            network.detach(&format!("a{n}")).await.unwrap();
        }
    }
    network.wait_for_cleanup().await.unwrap();
    let audit = network.audit().await.unwrap();
    let bare = Inventory { bridge: true, table: true, ..Inventory::default() };
    assert_eq!(audit.inventory, bare);
    assert!(audit.is_clean() && audit.deleting_links.is_empty());
    assert!(world.mounts().is_empty());
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn detach_is_idempotent_and_tolerates_partial_state() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    network.detach("never-attached").await.unwrap();
    let a = network.attach(request("a", &[tcp(8080), tcp(8081)])).await.unwrap();
    // Another program removes a port map, the link and the namespace.
    world.nft("delete element ip floe ports { tcp . 8080 }");
    world.ip(&format!("link del {}", a.link.as_ref().unwrap().host_interface));
    nix::mount::umount2(&a.netns, nix::mount::MntFlags::MNT_DETACH).unwrap();
    std::fs::remove_file(&a.netns).unwrap();
    assert_eq!(network.audit().await.unwrap().missing.len(), 3);
    network.detach("a").await.unwrap();
    network.detach("a").await.unwrap();
    assert_clean(&network).await;
    assert!(matches!(network.detach("../etc").await, Err(NetworkError::Request(_))));
    network.attach(request("a", &[tcp(8080), tcp(8081)])).await.unwrap();
    assert_clean(&network).await;
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_can_be_attached_again_at_once() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let first = network.attach(request("a", &[tcp(8080)])).await.unwrap();
    assert!(matches!(network.attach(request("a", &[])).await, Err(AttachError::AlreadyAttached(_))));
    assert!(matches!(network.attach_none("a").await, Err(AttachError::AlreadyAttached(_))));
    network.detach("a").await.unwrap();
    let second = network.attach(request("a", &[tcp(8080)])).await.unwrap();
    assert_ne!(address(&first), address(&second), "a just-freed address is not used again at once");
    serve(&second.netns, "a", 80);
    assert!(tcp_from(&world.outside(), (HOST, 8080)).is_ok());
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn detach_deletes_the_link_of_a_namespace_that_is_still_open() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[])).await.unwrap();
    let held = std::fs::File::open(&a.netns).unwrap();
    network.detach("a").await.unwrap();
    let audit = network.audit().await.unwrap();
    assert!(audit.is_clean(), "{audit:?}");
    assert_eq!(audit.deleting_links, [a.link.as_ref().unwrap().host_interface.as_str()]);
    network.wait_for_cleanup().await.unwrap();
    assert!(network.audit().await.unwrap().inventory.links.is_empty());
    drop(held);
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn port_conflict_error_names_the_holder() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    network.attach(request("a", &[tcp(8080)])).await.unwrap();
    let error = network.attach(request("b", &[udp(8080), tcp(8080)])).await.unwrap_err();
    assert_eq!(error.to_string(), "port 8080/tcp is already in use by allocation a");
    let listener = in_netns(&world.host(), || std::net::TcpListener::bind("127.0.0.1:9000").unwrap());
    let error = network.attach(request("b", &[tcp(9000)])).await.unwrap_err();
    let AttachError::PortInUse { holder: PortHolder::Process { pid, .. }, .. } = &error else { panic!("{error:?}") };
    assert_eq!(*pid, std::process::id());
    assert!(error.to_string().starts_with("port 9000/tcp is already in use by the process "));
    drop(listener);
    // A listener on all addresses also holds the port on an address that the host does not have yet.
    let _wildcard = in_netns(&world.host(), || std::net::TcpListener::bind("0.0.0.0:9001").unwrap());
    let late = port(Some("203.0.113.1".parse().unwrap()), 9001, 80, Protocol::Tcp);
    let error = network.attach(request("b", &[late])).await.unwrap_err();
    assert!(matches!(error, AttachError::PortInUse { .. }), "{error:?}");
    // The refused requests left nothing behind, so their ports are free. Retry, because a process that another test has just forked holds
    // the listener until it calls exec.
    let mut retried = network.attach(request("b", &[tcp(9000), udp(8080)])).await;
    for _ in 0..200 {
        let Err(AttachError::PortInUse { holder: PortHolder::Process { .. } | PortHolder::UnknownProcess, .. }) = &retried else { break };
        tokio::time::sleep(Duration::from_millis(50)).await;
        retried = network.attach(request("b", &[tcp(9000), udp(8080)])).await;
    }
    retried.unwrap();
    assert_clean(&network).await;
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_subnet_is_a_clear_error() {
    let mut world = World::new();
    world.config.subnet = "172.26.64.0/29".parse().unwrap();
    let (network, _) = world.open(&[]).await;
    for n in 0..5 {
        network.attach(request(&format!("a{n}"), &[])).await.unwrap();
    }
    let error = network.attach(request("one-more", &[tcp(8080)])).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "no address is left in subnet 172.26.64.0/29: all 5 are taken; stop allocations or configure a larger subnet"
    );
    network.detach("a3").await.unwrap();
    network.wait_for_cleanup().await.unwrap();
    let retried = network.attach(request("one-more", &[tcp(8080)])).await.unwrap();
    assert_eq!(address(&retried).octets(), [172, 26, 64, 5]);
    assert_clean(&network).await;
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_bridge_is_a_clear_error() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let foreign: String = (0..MAX_BRIDGE_PORTS / 2)
        .map(|n| format!("link add x{n} master floe type veth peer name y{n}\nlink set y{n} master floe\n"))
        .collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), foreign).unwrap();
    world.ip(&format!("-batch {}", file.path().display()));
    network.attach(request("last", &[tcp(8080)])).await.unwrap();
    let error = network.attach(request("one-more", &[tcp(8081)])).await.unwrap_err();
    assert_eq!(error.to_string(), "bridge floe is full: the kernel allows 1023 ports; place the allocation on another node");
    network.detach("last").await.unwrap();
    network.wait_for_cleanup().await.unwrap();
    network.attach(request("one-more", &[tcp(8080), tcp(8081)])).await.unwrap();
    assert_clean(&network).await;
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_attach_is_rolled_back() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let before = world.inventory().await;
    // The last step fails: the port map key already exists.
    world.nft("add element ip floe ports { tcp . 8080 : 10.0.0.1 . 80 }");
    let error = network.attach(request("a", &[tcp(8081), tcp(8080)])).await.unwrap_err();
    assert!(matches!(error, AttachError::Kernel(_)), "{error:?}");
    world.nft("delete element ip floe ports { tcp . 8080 }");
    network.wait_for_cleanup().await.unwrap();
    assert_eq!(world.inventory().await, before);
    // The first step fails: the namespace file already exists.
    let path = world.config.netns_dir.join("b");
    std::fs::write(&path, "").unwrap();
    assert!(network.attach(request("b", &[tcp(8080)])).await.is_err());
    drop(std::fs::remove_file(&path));
    // A step in the middle fails: there is no bridge.
    world.ip("link del floe");
    assert!(network.attach(request("c", &[tcp(8080)])).await.is_err());
    network.wait_for_cleanup().await.unwrap();
    let after = world.inventory().await;
    assert_eq!(after, Inventory { bridge: false, ..before });
    let (network, _) = world.open(&[]).await;
    network.attach(request("c", &[tcp(8080), tcp(8081)])).await.unwrap();
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_attachment_is_rolled_back() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    for is_delivered in [false, true] {
        loop {
            let mut attaching = Box::pin(network.attach(request("a", &[tcp(8080)])));
            // One poll sends the request; then the caller drops the future.
            let polled = std::future::poll_fn(|context| std::task::Poll::Ready(attaching.as_mut().poll(context).is_pending()));
            if polled.await {
                if is_delivered {
                    assert_eq!(network.attachments().await.unwrap().len(), 1);
                }
                break;
            }
            // On a single CPU, the network thread may finish before that poll returns.
            network.detach("a").await.unwrap();
        }
        // Commands are handled in order, so this one runs after the attach.
        assert!(network.attachments().await.unwrap().is_empty());
    }
    network.wait_for_cleanup().await.unwrap();
    let inventory = network.audit().await.unwrap().inventory;
    assert!(inventory.links.is_empty() && inventory.namespaces.is_empty(), "{inventory:?}");
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_survive_reopening() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[tcp(8080)])).await.unwrap();
    serve(&a.netns, "a", 80);
    let mut connection = connect(&world.outside(), (HOST, 8080), Duration::from_secs(5)).unwrap();
    assert_eq!(tcp_request(&mut connection).unwrap(), format!("a sees {OUTSIDE}"));
    drop(network);
    for _ in 0..3 {
        let (network, report) = world.open(std::slice::from_ref(&a)).await;
        assert_eq!(report, floe_network::OpenReport::default());
        assert_eq!(network.attachments().await.unwrap(), std::slice::from_ref(&a));
        assert_clean(&network).await;
        assert_eq!(tcp_request(&mut connection).unwrap(), format!("a sees {OUTSIDE}"));
    }
    assert!(tcp_from(&world.outside(), (HOST, 8080)).is_ok());
    let (network, _) = world.open(&[a]).await;
    let taken = network.attach(request("b", &[tcp(8080)])).await.unwrap_err();
    assert!(taken.to_string().ends_with("allocation a"));
    close(&world, &network).await;
}

/// Chains and maps must be updated in place, because a packet in flight during a replacement misses both the old and the new one. In one
/// measurement, 1,958 replacements caused 38 of 607,000 connections to be refused.
#[tokio::test(flavor = "multi_thread")]
async fn reopening_does_not_replace_chains_or_maps() {
    let world = World::new();
    let handles = || {
        let listing = run_in(&world.host(), "nft --handle list table ip floe");
        let objects = listing.lines().filter(|l| ["table", "map", "chain"].iter().any(|kind| l.trim_start().starts_with(kind)));
        objects.map(|l| l.trim().to_owned()).collect::<Vec<_>>()
    };
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[tcp(8080)])).await.unwrap();
    drop(network);
    let before = handles();
    assert_eq!(before.len(), 7, "{before:?}");
    world.nft("add rule ip floe guard drop");
    world.nft("delete element ip floe ports { tcp . 8080 }");
    world.nft("add element ip floe ports { tcp . 8080 : 172.26.64.9 . 80 }");
    let (network, _) = world.open(std::slice::from_ref(&a)).await;
    assert_eq!(handles(), before);
    assert_clean(&network).await;
    serve(&a.netns, "a", 80);
    assert_eq!(tcp_from(&world.outside(), (HOST, 8080)), Ok(format!("a sees {OUTSIDE}")));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incompatible_table_is_replaced() {
    let world = World::new();
    let others = [
        "add chain ip floe arriving { type filter hook prerouting priority 0; }",
        "add chain ip floe arriving { type nat hook prerouting priority -90; }",
        "add map ip floe ports { type inet_service : ipv4_addr; }",
        "add set ip floe ports_on_address { type inet_service; }",
    ];
    for other in others {
        world.nft("add table ip floe");
        world.nft(other);
        let (network, _) = world.open(&[]).await;
        let a = network.attach(request("a", &[tcp(8080)])).await.unwrap();
        serve(&a.netns, "a", 80);
        assert_eq!(tcp_from(&world.outside(), (HOST, 8080)), Ok(format!("a sees {OUTSIDE}")), "{other}");
        assert_clean(&network).await;
        network.detach("a").await.unwrap();
        close(&world, &network).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leftovers_of_a_killed_agent_are_removed() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    network.attach(request("forgotten", &[tcp(8080), udp(8080)])).await.unwrap();
    let kept = network.attach(request("kept", &[tcp(8081)])).await.unwrap();
    drop(network);
    // Simulates a kill between any two steps: a file without a namespace, a namespace without a link, a link without a namespace, and a
    // port map without either.
    std::fs::write(world.config.netns_dir.join("file"), "").unwrap();
    world.create_leftover_netns("namespace");
    world.ip("link add fl0123456789ab master floe type veth peer name planted");
    world.nft("add element ip floe ports { tcp . 9000 : 172.26.64.9 . 80 }");
    // Other programs' objects, on floe's bridge and elsewhere.
    world.ip("link add veth77 master floe type veth peer name veth78");
    world.nft("add table ip theirs");
    let (network, report) = world.open(std::slice::from_ref(&kept)).await;
    assert_eq!(report.removed.len(), 5, "{report:?}");
    assert!(report.broken.is_empty() && report.repaired.is_empty());
    network.wait_for_cleanup().await.unwrap();
    let audit = network.audit().await.unwrap();
    assert!(audit.is_clean(), "{audit:?}");
    assert_eq!(audit.inventory.namespaces, ["kept"]);
    assert_eq!(audit.inventory.links, [kept.link.as_ref().unwrap().host_interface.as_str()]);
    assert_eq!(audit.inventory.port_maps.len(), 1);
    assert!(world.ip("link show veth77").contains("master floe"));
    assert!(world.nft("list tables").contains("theirs"));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_reboot_every_attachment_is_reported_and_everything_is_rebuilt() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let known = [network.attach(request("a", &[tcp(8080)])).await.unwrap(), network.attach_none("n").await.unwrap()];
    close(&world, &network).await;
    let (network, report) = world.open(&known).await;
    let broken: Vec<_> = report.broken.iter().map(|b| (b.id.as_str(), b.reason.clone())).collect();
    assert_eq!(broken, [("a", BrokenReason::NamespaceGone), ("n", BrokenReason::NamespaceGone)]);
    assert!(network.attachments().await.unwrap().is_empty());
    network.detach("a").await.unwrap();
    network.attach(request("a", &[tcp(8080)])).await.unwrap();
    assert_clean(&network).await;
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_repaired_without_restarting_the_allocation() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[tcp(8080), udp(8080)])).await.unwrap();
    drop(network);
    serve(&a.netns, "a", 80);
    let host_end = a.link.as_ref().unwrap().host_interface.clone();
    type Damage<'a> = (&'a str, Box<dyn Fn() + 'a>);
    let damages: [Damage; 8] = [
        ("its link was not in the bridge", Box::new(|| drop(world.ip("link del floe")))),
        ("its link was not in the bridge", Box::new(|| drop(world.ip(&format!("link set {host_end} nomaster"))))),
        ("an interface was down", Box::new(|| drop(world.ip(&format!("link set {host_end} down"))))),
        ("its bridge port was not configured", Box::new(|| drop(world.ip(&format!("link set {host_end} type bridge_slave hairpin off"))))),
        ("its address was missing", Box::new(|| drop(run_in(&a.netns, "ip addr flush dev eth0")))),
        ("its default route was missing", Box::new(|| drop(run_in(&a.netns, "ip route del default")))),
        ("its link to the bridge was missing", Box::new(|| drop(world.ip(&format!("link del {host_end}"))))),
        ("", Box::new(|| drop(world.nft("delete table ip floe")))),
    ];
    for (problem, damage) in &damages {
        damage();
        let (network, report) = world.open(std::slice::from_ref(&a)).await;
        let repaired: Vec<_> = report.repaired.iter().map(|r| r.problem).collect();
        let expected: Vec<_> = [*problem].into_iter().filter(|w| !w.is_empty()).collect();
        assert_eq!(repaired, expected);
        assert_clean(&network).await;
        assert_eq!(tcp_from(&world.outside(), (HOST, 8080)), Ok(format!("a sees {OUTSIDE}")), "{problem}");
        assert_eq!(udp_from(&a.netns, (HOST, 8080)), Ok("a sees 172.26.64.1".into()), "{problem}");
    }
    let (network, report) = world.open(std::slice::from_ref(&a)).await;
    assert!(report.repaired.is_empty(), "{report:?}");
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_subnet_error_names_the_conflict() {
    let mut world = World::new();
    world.ip("route add 172.16.0.0/12 via 192.0.2.9");
    let error = Network::open(world.config.clone(), &[]).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "subnet 172.26.64.0/20 overlaps with the route to 172.16.0.0/12 by interface up0: choose \
         another subnet for the allocations"
    );
    world.config.subnet = "192.0.0.0/16".parse().unwrap();
    let error = Network::open(world.config.clone(), &[]).await.unwrap_err();
    assert!(error.to_string().contains("the address 192.0.2.1/24 of interface up0"), "{error}");
    assert!(world.inventory().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn subnet_change_breaks_old_attachments_but_allows_new_ones() {
    let mut world = World::new();
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[tcp(8080)])).await.unwrap();
    drop(network);
    world.config.subnet = "10.44.0.0/24".parse().unwrap();
    let (network, report) = world.open(&[a]).await;
    assert!(matches!(report.broken[0].reason, BrokenReason::OutsideSubnet { .. }));
    network.wait_for_cleanup().await.unwrap();
    let retried = network.attach(request("a", &[tcp(8080)])).await.unwrap();
    serve(&retried.netns, "a", 80);
    assert!(tcp_from(&world.outside(), (HOST, 8080)).is_ok());
    assert!(!world.ip("addr show floe").contains("172.26.64.1"));
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bridge_name_that_is_taken_is_refused() {
    let world = World::new();
    world.ip("link add floe type veth peer name other");
    let error = Network::open(world.config.clone(), &[]).await.unwrap_err();
    assert!(matches!(&error, OpenError::NotABridge { kind, .. } if kind == "veth"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_firewalls_are_reported_and_left_alone() {
    let world = World::new();
    world.nft("add table ip filter");
    world.nft("add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }");
    let before = world.nft("list table ip filter");
    let (network, _) = world.open(&[]).await;
    let problems = network.maintain(Vec::new()).await.unwrap();
    assert!(matches!(&problems[..], [one] if one.contains("chain FORWARD of nftables table ip filter drops")), "{problems:?}");
    close(&world, &network).await;
    assert_eq!(world.nft("list table ip filter"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn close_restores_ip_forward_and_rejects_later_requests() {
    let world = World::new();
    let forwarding = || run_in(&world.host(), "cat /proc/sys/net/ipv4/ip_forward").trim().to_owned();
    run_in(&world.host(), "echo 0 > /proc/sys/net/ipv4/ip_forward");
    let (network, _) = world.open(&[]).await;
    assert_eq!(forwarding(), "1");
    network.attach(request("a", &[tcp(8080)])).await.unwrap();
    network.attach_none("n").await.unwrap();
    close(&world, &network).await;
    assert_eq!(forwarding(), "0");
    let error = network.attach(request("b", &[])).await.unwrap_err();
    assert!(matches!(error, AttachError::Unavailable(Unavailable::Closed)));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_attaches_get_distinct_addresses() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let tasks: Vec<_> = (0..100u16)
        .map(|n| {
            let network = network.clone();
            tokio::spawn(async move { network.attach(request(&format!("a{n}"), &[tcp(10_000 + n)])).await.unwrap() })
        })
        .collect();
    let mut addresses = std::collections::BTreeSet::new();
    for task in tasks {
        addresses.insert(address(&task.await.unwrap()));
    }
    assert_eq!(addresses.len(), 100);
    assert_clean(&network).await;
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_port_maps_are_rebuilt_in_one_transaction() {
    let world = World::new();
    let (network, _) = world.open(&[]).await;
    let ports: Vec<_> = (0..1_024u16).map(|n| tcp(10_000 + n)).collect();
    let known = [network.attach(request("a", &ports)).await.unwrap(), network.attach(request("b", &[tcp(9_000)])).await.unwrap()];
    drop(network);
    let (network, report) = world.open(&known).await;
    assert!(report.broken.is_empty());
    let audit = network.audit().await.unwrap();
    assert!(audit.is_clean(), "{audit:?}");
    assert_eq!(audit.inventory.port_maps.len(), 1_025);
    close(&world, &network).await;
}

/// An agent that runs in its own network namespace needs no extra configuration.
#[test]
fn the_host_is_the_namespace_in_which_the_network_was_opened() {
    let world = World::new();
    let config = NetworkConfig { host_netns: None, ..world.config.clone() };
    let opened = in_netns(&world.host(), move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let (network, _) = Network::open(config.clone(), &[]).await.unwrap();
            let a = network.attach(request("a", &[tcp(8080)])).await.unwrap();
            serve(&a.netns, "a", 80);
            (network, Inventory::observe(&config).await.unwrap())
        })
    });
    let (network, inventory) = opened;
    assert!(inventory.bridge && inventory.links.len() == 1);
    // Continue from a thread in the machine's own namespace, which has no bridge.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert!(tcp_from(&world.outside(), (HOST, 8080)).is_ok());
    runtime.block_on(async {
        network.attach(request("b", &[tcp(8081)])).await.unwrap();
        assert_clean(&network).await;
        close(&world, &network).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_host_namespace_error_names_the_path() {
    let config = NetworkConfig { host_netns: Some("/nowhere/netns".into()), ..NetworkConfig::default() };
    let error = Network::open(config, &[]).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot enter the network namespace /nowhere/netns");
}
