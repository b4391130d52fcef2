//! Repair after firewall reloads, and detection of firewalls that drop forwarded packets, compared with real traffic.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use crate::world::*;
use floe_network::{Attachment, Network, Protocol};

async fn start_servers(world: &World) -> (Network, Attachment) {
    let (network, _) = world.open(&[]).await;
    let a = network.attach(request("a", &[tcp(8080), udp(8080)])).await.unwrap();
    serve(&a.netns, "a", 80);
    serve(&world.outside(), "outside", 90);
    (network, a)
}

async fn problems(network: &Network) -> String {
    network.maintain(vec!["up0".to_owned()]).await.unwrap().join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_damage_is_repaired_and_an_intact_table_is_not_written() {
    let world = World::new();
    let (network, a) = start_servers(&world).await;
    let listed = || {
        let mut tokens: Vec<String> = world.nft("list table ip floe").split([' ', ',', '\n', '\t']).map(str::to_owned).collect();
        tokens.sort();
        tokens
    };
    let intact = listed();
    for damage in [
        "nft flush ruleset",
        "nft flush table ip floe",
        "nft flush map ip floe ports",
        "nft insert rule ip floe guard drop",
        "nft 'flush chain ip floe guard; add rule ip floe guard drop'",
        "nft 'add chain ip floe guard { policy drop; }'",
        "nft 'add chain ip floe extra { type filter hook forward priority 0; policy drop; }'",
        "nft 'add table ip floe { flags dormant; }'",
        "nft 'add element ip floe ports { tcp . 22 : 172.26.64.9 . 22 }'",
        "echo 0 > /proc/sys/net/ipv4/ip_forward",
        "ip link set floe down",
        "ip link delete floe",
    ] {
        run_in(&world.host(), damage);
        assert_eq!(problems(&network).await, "", "{damage}");
        assert_eq!(listed(), intact, "{damage}");
        tcp_from(&world.outside(), (HOST, 8080)).expect(damage);
        tcp_from(&a.netns, (OUTSIDE, 90)).expect(damage);
    }
    world.nft("flush ruleset");
    network.attach(request("b", &[tcp(8081)])).await.expect("an attachment does not wait for the next check");
    let handles = || run_in(&world.host(), "nft -a list chain ip floe guard");
    let before = handles();
    world.nft("add table ip other");
    problems(&network).await;
    assert_eq!(handles(), before);
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn udp_flows_that_began_without_the_table_recover() {
    let world = World::new();
    let (network, a) = start_servers(&world).await;
    world.nft("flush table ip floe");
    // Keeps connection tracking on, as a stateful firewall does.
    world.nft("add table ip fw { chain c { type filter hook input priority 0; ct state established accept; }; }");
    let flows = [(world.outside(), (HOST, 8080)), (a.netns.clone(), (OUTSIDE, 90))]
        .map(|(netns, to)| (in_netns(&netns, || UdpSocket::bind("0.0.0.0:0").unwrap()), to));
    for (socket, to) in &flows {
        assert!(udp_request(socket, *to, Duration::from_millis(100)).is_err());
    }
    problems(&network).await;
    network.wait_for_cleanup().await.unwrap();
    for (socket, to) in &flows {
        udp_request(socket, *to, Duration::from_secs(10)).unwrap();
    }
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn port_mappings_can_move_to_a_free_host_address() {
    let world = World::new();
    let (network, _) = start_servers(&world).await;
    let on = |ip| [port(Some(ip), 8080, 80, Protocol::Tcp)];
    network.update_port_mappings(request("a", &on(Ipv4Addr::LOCALHOST))).await.unwrap();
    assert_unreachable(&world.outside(), (HOST, 8080));
    network.attach(request("b", &on(HOST))).await.unwrap();
    network.update_port_mappings(request("a", &[tcp(8080)])).await.unwrap_err();
    tcp_from(&world.host(), (Ipv4Addr::LOCALHOST, 8080)).unwrap();
    close(&world, &network).await;
}

/// Runs each case's firewall commands, then checks that the reported problems and real connections both match the expected `[inbound,
/// outbound]` reachability, and that the suggested fix restores traffic.
async fn check_firewall_cases(cases: Vec<(String, [bool; 2])>) {
    let world = World::new();
    let (network, a) = start_servers(&world).await;
    let paths = [(world.outside(), (HOST, 8080)), (a.netns.clone(), (OUTSIDE, 90))];
    let check_traffic = |works: [bool; 2], rules: &str| {
        for ((from, to), works) in paths.iter().zip(works) {
            assert_eq!(connect(from, *to, Duration::from_millis(if works { 10_000 } else { 100 })).is_ok(), works, "{to:?}: {rules}");
        }
    };
    for (rules, works) in cases {
        run_in(&world.host(), &rules);
        let report = problems(&network).await;
        assert_eq!(["reach mapped ports", "tasks cannot reach"].map(|symptom| !report.contains(symptom)), works, "{rules}: {report}");
        check_traffic(works, &rules);
        report.split('`').skip(1).step_by(2).for_each(|command| drop(run_in(&world.host(), command)));
        assert_eq!(problems(&network).await, "", "{rules}");
        check_traffic([true, true], &rules);
    }
    close(&world, &network).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nftables_firewall_detection_matches_real_traffic() {
    let nixos = "policy drop; ct state vmap { invalid : drop, established : accept, related : accept, new : jump allow };";
    let cases = [
        ("", "policy drop;", [false, false]),
        ("icmpv6 type != { router-renumbering, 139 } accept; ct status dnat accept;", nixos, [true, false]),
        ("ct status dnat accept; iifname floe accept;", nixos, [true, true]),
        ("iifname { floe, wg0 } oifname up0 accept;", nixos, [false, true]),
        ("iifname { wg1, wg0 } accept;", nixos, [false, false]),
        ("iifname { \"flo*\", \"up*\" } accept;", nixos, [true, true]),
        ("iifname . oifname { floe . up0, up0 . floe } accept;", nixos, [true, true]),
        ("ip saddr 172.16.0.0/12 accept; tcp dport 80 accept;", nixos, [true, true]),
        ("", "policy drop; iifname floe accept;", [false, false]),
        ("", "ct state established,related accept; iifname != \"flo*\" counter reject;", [false, true]),
        ("", "ip saddr 198.51.100.0/24 drop; meta nfproto ipv6 drop; goto allow; drop;", [true, true]),
    ];
    let load = |allow: &str, forward: &str| {
        let chains = format!("chain allow {{ {allow} }}; chain forward {{ type filter hook forward priority 0; {forward} }};");
        format!("nft flush ruleset && nft 'table inet fw {{ {chains} }}'")
    };
    check_firewall_cases(cases.map(|(allow, forward, works)| (load(allow, forward), works)).to_vec()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_iptables_backends_give_verdicts_that_match_real_traffic() {
    let docker = "-N USER; -A USER -j RETURN; -A FORWARD -j USER; -A FORWARD -o docker0 -m conntrack --ctstate ESTABLISHED -j ACCEPT; \
                  -A FORWARD -i docker0 ! -o docker0 -j ACCEPT; -A FORWARD -p icmp -j ACCEPT; -A FORWARD -i floe";
    let cases = [
        ("-P FORWARD DROP".to_owned(), [false, false]),
        (docker.to_owned(), [false, false]),
        (format!("{docker}; -I USER -i flo+ -j ACCEPT; -I USER -d 172.26.64.0/20 -j ACCEPT"), [true, true]),
        ("-A FORWARD -m state --state ESTABLISHED -j ACCEPT; -A FORWARD -i floe -j ACCEPT".to_owned(), [false, true]),
        ("-A FORWARD -m conntrack --ctstate DNAT -j ACCEPT".to_owned(), [true, false]),
        ("-P FORWARD ACCEPT; -A FORWARD -m comment --comment all -j REJECT".to_owned(), [false, false]),
    ];
    for program in ["iptables-nft", "iptables-legacy"] {
        let load = |rules: &str| format!("{program} -F; -X; -P FORWARD DROP; {rules}").replace(';', &format!(" && {program}"));
        check_firewall_cases(cases.iter().map(|(rules, works)| (load(rules), *works)).collect()).await;
    }
}
