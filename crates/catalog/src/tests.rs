//! Queries against a small catalog.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use crate::{
    AddressRange, Catalog,
    dns::{Action, MAX_INSTANCES, MAX_QUERY_BYTES, Request, Responder, handle, is_failure, is_response_to, server_failure},
};
use floe_model::service::{
    CheckStatus::{self, Critical, Passing, Warning},
    Routing,
    feed::{CatalogFrame, Instance, InstanceKey},
};
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{
        Name,
        RecordType::{self, A, AAAA, SRV},
    },
};
use proptest::prelude::*;

fn instance(namespace: &str, name: &str, address: &str, status: CheckStatus) -> Instance {
    let key = InstanceKey { namespace: namespace.into(), name: name.to_owned(), id: address.to_owned() };
    let (datacenter, tags) = ("dc1".to_owned(), vec![format!("is.{status}")]);
    Instance { key, datacenter, tags, address: address.to_owned(), port: 80, status, weight: 3, ..Instance::default() }
}

fn catalog_of(put: Vec<Instance>) -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply([CatalogFrame { put, version: Some((1, 1)), ..CatalogFrame::default() }]);
    catalog
}

fn catalog() -> Catalog {
    catalog_of(vec![
        instance("default", "Web", "10.0.0.1", Passing),
        instance("default", "Web", "10.0.0.2", Warning),
        instance("default", "Web", "10.0.0.3", Critical),
        instance("default", "Web", "fd00::1", Passing),
        instance("default", "db", "10.0.1.1", Passing),
        instance("default", "down", "10.0.1.2", Critical),
        instance("default", "rds", "db.example.com", Passing),
        instance("team", "web", "10.0.2.1", Passing),
    ])
}

fn query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(format!("{name}.")).unwrap(), kind));
    message.to_vec().unwrap()
}

fn node() -> Responder {
    let subnets = [("172.26.64.0", "172.26.79.255"), ("fd00:26::", "fd00:26::ffff")].map(|(a, b)| a.parse().unwrap()..=b.parse().unwrap());
    Responder { address: "172.26.64.1".parse().ok(), datacenter: "fsn1".to_owned(), subnets: subnets.to_vec() }
}

fn dispatch(catalog: &Catalog, packet: &[u8], edit: impl FnOnce(&mut Request<'_>)) -> Action {
    let mut request =
        Request { packet, namespace: &"default".into(), is_tcp: false, is_bridged: false, has_consul: false, seed: 0, node: &node() };
    edit(&mut request);
    handle(catalog, request)
}

fn message(action: Action) -> Message {
    let Action::Respond(packet) = action else { panic!("{action:?}") };
    Message::from_vec(&packet).unwrap()
}

/// Resolves a name and formats the answers or the error code.
fn resolve(namespace: &str, name: &str, kind: RecordType) -> String {
    let request = Request {
        packet: &query(name, kind),
        namespace: &namespace.into(),
        is_tcp: false,
        is_bridged: false,
        has_consul: false,
        seed: 0,
        node: &node(),
    };
    format_response(&message(handle(&catalog(), request)))
}

fn resolve_in(catalog: &Catalog, name: &str, kind: RecordType) -> String {
    format_response(&message(dispatch(catalog, &query(name, kind), |_| {})))
}

fn format_response(response: &Message) -> String {
    match response.metadata.response_code {
        ResponseCode::NoError => response.answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>().join(", "),
        code => format!("{code:?}"),
    }
}

#[test]
fn names_select_usable_instances() {
    for (caller, name, kind, expected) in [
        ("default", "WEB.service.floe", A, "10.0.0.1"),
        ("default", "web.service.floe", AAAA, "fd00::1"),
        ("default", "db.service.floe", AAAA, ""),
        ("default", "web.team.service.floe", A, "10.0.2.1"),
        ("team", "web.service.floe", A, "10.0.2.1"),
        ("team", "db.service.floe", A, "NXDomain"),
        ("team", "db.default.service.floe", A, "10.0.1.1"),
        ("default", "down.service.floe", A, "NXDomain"),
        ("default", "a.b.c.service.floe", A, "NXDomain"),
        ("default", "service.floe", A, ""),
        ("default", "_db._tcp.service.floe", SRV, "1 3 80 0a000101.addr.floe."),
        ("default", "0a000101.addr.floe", A, "10.0.1.1"),
        ("default", "rds.service.floe", SRV, "1 3 80 db.example.com."),
        ("default", "web.service.consul", A, "10.0.0.1, 10.0.0.2"),
        ("default", "is.warning.web.service.consul", A, "10.0.0.2"),
        ("default", "team.web.service.consul", A, "NXDomain"),
        ("default", "db.service.dc1.consul", A, "10.0.1.1"),
        ("default", "db.service.dc2.consul", A, "NXDomain"),
        ("default", "web.service.team.ns.dc1.dc.consul", A, "10.0.2.1"),
        ("default", "_db._tcp.service.consul", SRV, "1 3 80 0a000101.addr.consul."),
        ("default", "_db._other.service.consul", SRV, "NXDomain"),
        ("team", "web.service.consul", A, "10.0.2.1"),
        ("team", "db.service.consul", A, "10.0.1.1"),
        ("default", "floe", RecordType::AXFR, "Refused"),
    ] {
        assert_eq!(resolve(caller, name, kind), expected, "{name} {kind} in {caller}");
    }
}

#[test]
fn empty_non_terminals_exist() {
    let floe = ["default.service", "_tcp.service", "_udp.team.service", "addr", "ingress"].map(|name| format!("{name}.floe"));
    let consul =
        ["dc1", "service.dc1", "_tcp.service.dc1", "_tag.service", "dc", "dc1.dc", "ns.dc1.dc", "team.ns", "service.team.ns.dc1.dc"];
    for name in floe.into_iter().chain(consul.into_iter().chain(["warning.web.service"]).map(|name| format!("{name}.consul"))) {
        assert_eq!(resolve("default", &name, A), "", "{name}");
    }
    for name in ["other.service.floe", "_tcp.other.service.floe", "other.floe", "redis.consul", "service.dc2.consul", "other.ns.consul"] {
        assert_eq!(resolve("default", name, A), "NXDomain", "{name}");
    }
    assert_eq!([resolve("default", "floe", RecordType::NS), resolve("default", "ns.floe", A)], ["ns.floe.", "172.26.64.1"]);
    assert!(resolve("default", "consul", RecordType::SOA).starts_with("ns.consul. hostmaster.consul. "));
    let named_service =
        catalog_of(vec![instance("default", "service", "10.0.0.1", Passing), instance("default", "ns", "10.0.0.2", Passing)]);
    for (name, expected) in
        [("service.service.floe", "10.0.0.1"), ("service.service.dc1.consul", "10.0.0.1"), ("ns.service.consul", "10.0.0.2")]
    {
        assert_eq!(resolve_in(&named_service, name, A), expected, "{name}");
    }
}

#[test]
fn an_unknown_edns_version_is_refused() {
    let (mut request, mut edns) = (Message::from_vec(&query("db.service.floe", A)).unwrap(), Edns::new());
    edns.set_version(1);
    request.set_edns(edns);
    let response = message(dispatch(&catalog(), &request.to_vec().unwrap(), |_| {}));
    assert_eq!((u16::from(response.metadata.response_code), response.answers.len(), response.edns.unwrap().version()), (16, 0, 0));
}

#[test]
fn dc1_matches_all_datacenters_unless_it_exists() {
    let at = |datacenter: &str, name| Instance { datacenter: datacenter.to_owned(), ..instance("default", name, "10.0.0.1", Passing) };
    let mut catalog = catalog_of(vec![at("fsn1", "web")]);
    let answers = |catalog: &Catalog| ["dc1", "fsn1", "hel1"].map(|dc| resolve_in(catalog, &format!("web.service.{dc}.consul"), A));
    assert_eq!(answers(&catalog), ["10.0.0.1", "10.0.0.1", "NXDomain"]);
    update(&mut catalog, vec![at("dc1", "db")], &[]);
    assert_eq!(answers(&catalog), ["NXDomain", "10.0.0.1", "NXDomain"]);
    update(&mut catalog, vec![], &[at("dc1", "db")]);
    assert_eq!(answers(&catalog)[0], "10.0.0.1");
}

#[test]
fn a_host_name_as_address_is_an_alias() {
    assert_eq!(resolve("default", "rds.service.floe", RecordType::CNAME), "db.example.com.");
    let Action::Follow(alias) = dispatch(&catalog(), &query("rds.service.consul", A), |_| {}) else { panic!("no alias") };
    assert_eq!(Message::from_vec(&alias.query).unwrap().queries[0].to_string(), "db.example.com. IN A");
    let completed = |name: Option<&str>| {
        let target_response = name.map(|name| message(dispatch(&catalog(), &query(name, A), |_| {})).to_vec().unwrap());
        format_response(&Message::from_vec(&alias.complete(target_response.as_deref()).unwrap()).unwrap())
    };
    assert_eq!([Some("db.service.floe"), Some("no.floe"), None].map(completed), ["db.example.com., 10.0.1.1", "NXDomain", "ServFail"]);
}

#[test]
fn other_names_are_forwarded() {
    let decide = |name, has_consul| dispatch(&catalog(), &query(name, A), |request| request.has_consul = has_consul);
    assert_eq!(decide("floe.example.com", false), Action::Forward);
    assert_eq!([decide("vm.service.consul", true), decide("a.node.consul", true)], [Action::ForwardToConsul, Action::ForwardToConsul]);
    assert_eq!(message(decide("db.service.consul", true)).answers.len(), 1);
    assert_eq!(message(decide("vm.service.floe", true)).metadata.response_code, ResponseCode::NXDomain);
    let (request_packet, failure) = (query("example.com", A), server_failure(&query("example.com", A)).unwrap());
    assert!(is_response_to(&request_packet, &failure) && is_failure(&failure) && !is_response_to(&request_packet, &request_packet));
}

#[test]
fn lookup_before_first_update_returns_servfail() {
    let response = message(dispatch(&Catalog::default(), &query("web.service.floe", A), |_| {}));
    assert_eq!(response.metadata.response_code, ResponseCode::ServFail);
}

#[test]
fn large_responses_are_truncated_and_rotate() {
    let catalog = catalog_of((0..=MAX_INSTANCES).map(|n| instance("default", "big", &format!("fd00::{n:x}"), Passing)).collect());
    let packet = query("big.service.floe", SRV);
    let [first, second] = [0, 1].map(|seed| message(dispatch(&catalog, &packet, |request| request.seed = seed)));
    assert!(first.metadata.truncation && first.to_vec().unwrap().len() <= 512);
    assert_eq!(first.answers[1], second.answers[0]);
    let whole = message(dispatch(&catalog, &packet, |request| request.is_tcp = true));
    assert_eq!((whole.metadata.truncation, whole.answers.len(), whole.additionals.len()), (false, MAX_INSTANCES, MAX_INSTANCES));
}

#[test]
fn responses_and_oversized_packets_are_dropped() {
    let mut packet = query("example.com", A);
    assert_eq!(dispatch(&catalog(), &server_failure(&packet).unwrap(), |_| {}), Action::Drop);
    packet.resize(MAX_QUERY_BYTES, 0);
    assert_eq!(dispatch(&catalog(), &packet, |_| {}), Action::Forward);
    packet.push(0);
    assert_eq!(dispatch(&catalog(), &packet, |_| {}), Action::Drop);
}

#[test]
fn updates_remove_instances_and_a_snapshot_reproduces_the_catalog() {
    let (mut catalog, mut copy) = (catalog(), catalog_of(vec![instance("default", "old", "10.9.9.9", Passing)]));
    let removed = vec![instance("team", "web", "10.0.2.1", Passing).key];
    catalog.apply([CatalogFrame { removed, version: Some((2, 2)), ..CatalogFrame::default() }]);
    assert_eq!(catalog.namespace_named("web", "team"), None);
    copy.apply(catalog.snapshot());
    assert_eq!(copy, catalog);
}

/// A passing instance that is a backend of its service address.
fn routed(name: &str, address: &str) -> Instance {
    let routing = Routing { service_port: 8080, address: address.to_owned(), port: 20_000, ..Routing::default() };
    Instance { routing: Some(Box::new(routing)), ..instance("default", name, address, Passing) }
}

fn update(catalog: &mut Catalog, put: Vec<Instance>, removed: &[Instance]) -> Vec<String> {
    let removed = removed.iter().map(|instance| instance.key.clone()).collect();
    catalog
        .apply([CatalogFrame { put, removed, version: Some((1, 1)), ..CatalogFrame::default() }])
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn floe_zone_returns_service_address_and_other_lookups_return_instances() {
    let mut catalog = Catalog::new(Some(AddressRange::new([240, 0, 0, 0].into(), 12)));
    let exposed = Instance { hostnames: vec!["shop.test".to_owned()], ..routed("shop", "10.0.0.1") };
    // Running tasks cache addresses across upgrades, so this one must never change.
    assert_eq!(update(&mut catalog, vec![exposed, routed("shop", "10.0.0.2")], &[]), ["240.5.118.116"]);
    update(&mut catalog, vec![routed("six", "fd00::1"), instance("default", "outside", "10.9.9.9", Passing)], &[]);
    for (name, kind, expected) in [
        ("shop.service.floe", A, "240.5.118.116"),
        ("shop.service.floe", AAAA, ""),
        ("shop.service.consul", A, "10.0.0.1, 10.0.0.2"),
        ("f0057674.ingress.floe", SRV, "1 3 20000 0a000001.addr.floe."),
        ("six.service.floe", AAAA, "fd00::1"),
        ("outside.service.floe", A, "10.9.9.9"),
    ] {
        let answers = message(dispatch(&catalog, &query(name, kind), |_| {})).answers;
        assert_eq!(answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>().join(", "), expected, "{name} {kind}");
    }
}

#[test]
fn service_address_resolves_both_ways_without_a_passing_instance() {
    let mut catalog = Catalog::new(Some(AddressRange::new([240, 0, 0, 0].into(), 12)));
    update(&mut catalog, vec![Instance { status: Critical, ..routed("shop", "10.0.0.1") }], &[]);
    let inside_v6 = format!("2.{}6.2.0.0.0.0.d.f.ip6.arpa", "0.".repeat(23));
    for (name, kind, expected) in [
        ("shop.service.floe", A, "240.5.118.116"),
        ("shop.service.floe", SRV, ""),
        ("shop.service.consul", A, "NXDomain"),
        ("116.118.5.240.in-addr.arpa", RecordType::PTR, "shop.default.service.floe."),
        ("117.118.5.240.in-addr.arpa", RecordType::PTR, "NXDomain"),
        ("2.64.26.172.in-addr.arpa", RecordType::PTR, "NXDomain"),
        (&inside_v6, RecordType::PTR, "NXDomain"),
    ] {
        assert_eq!(resolve_in(&catalog, name, kind), expected, "{name} {kind}");
    }
    assert_eq!(dispatch(&catalog, &query("2.80.26.172.in-addr.arpa", RecordType::PTR), |_| {}), Action::Forward);
}

#[test]
fn instances_on_unreachable_hosts_are_a_last_resort() {
    let mut catalog = Catalog::new(Some(AddressRange::new([240, 0, 0, 0].into(), 12)));
    let shop = ["10.0.0.1", "10.0.0.2"].map(|address| Instance { hostnames: vec!["shop.test".to_owned()], ..routed("shop", address) });
    update(&mut catalog, [shop.as_slice(), &[routed("alone", "10.0.0.3")]].concat(), &[]);
    let hosts: Vec<_> = catalog.peers().collect();
    assert_eq!(format!("{hosts:?} {:?}", catalog.probe_endpoint(hosts[1])), "[10.0.0.1, 10.0.0.2] Some(10.0.0.2:20000)");
    assert_eq!(format!("{:?}", catalog.set_unreachable([hosts[0]].into())), "{240.5.118.116}");
    assert_eq!(resolve_in(&catalog, "shop.service.consul", A), "10.0.0.2");
    assert_eq!(resolve_in(&catalog, "f0057674.ingress.floe", SRV), "1 3 20000 0a000002.addr.floe.");
    catalog.set_unreachable(hosts.into_iter().collect());
    assert_eq!(resolve_in(&catalog, "shop.service.consul", A), "10.0.0.1, 10.0.0.2");
    update(&mut catalog, vec![], &shop[..1]);
    assert_eq!(catalog.peers().count(), 0);
}

#[test]
fn colliding_services_keep_their_addresses_through_resets_and_restarts() {
    let range = Some(AddressRange::new([240, 0, 0, 0].into(), 29));
    let (mut catalog, all) = (Catalog::new(range), (0..7).rev().map(|n| routed(&format!("s{n}"), "10.0.0.1")).collect::<Vec<_>>());
    let addresses = |catalog: &Catalog| all.iter().map(|backend| catalog.address_of(backend)).collect::<Vec<_>>();
    all.iter().for_each(|backend| drop(update(&mut catalog, vec![backend.clone()], &[])));
    let before = addresses(&catalog);
    assert_eq!((catalog.addresses().count(), before[6]), (6, None), "the range is full");
    let mut restarted = Catalog::new(range);
    restarted.apply(catalog.snapshot());
    catalog.apply([CatalogFrame { reset: true, put: all.clone(), version: Some((2, 2)), ..CatalogFrame::default() }]);
    update(&mut catalog, vec![routed("s6", "10.0.0.2")], &all[..1]);
    assert_eq!([addresses(&catalog), addresses(&restarted)], [before.clone(), before.clone()]);
    assert_eq!(update(&mut catalog, vec![], &all[1..2]), [before[1].unwrap().to_string()]);
    assert_eq!(catalog.instances_at(before[1].unwrap()).count(), 0);
}

proptest! {
    #[test]
    fn a_damaged_query_gets_a_valid_response_or_none(edits in prop::collection::vec((0..34_usize, any::<u8>()), 0..6), length in 0..60_usize) {
        let mut packet = query("web.service.floe", SRV);
        edits.into_iter().for_each(|(at, byte)| packet[at] = byte);
        packet.truncate(length);
        if let Action::Respond(response) = dispatch(&catalog(), &packet, |_| {}) {
            prop_assert!(is_response_to(&packet, &response) && response.len() <= 512);
        }
    }
}

#[test]
fn agents_resolve_unless_a_job_or_consul_has_their_name() {
    let mut catalog = catalog_of(vec![instance("team", "nomad", "10.0.0.7", Passing)]);
    let agents = Some(vec![instance("default", "nomad", "10.9.0.1", Passing)]);
    catalog.apply([CatalogFrame { agents, version: Some((1, 1)), ..CatalogFrame::default() }]);
    let mut restored = Catalog::default();
    restored.apply(catalog.snapshot());
    let packet = query("nomad.service.consul", A);
    for (namespace, expected) in [("other", "10.9.0.1"), ("team", "10.0.0.7")] {
        let request = Request {
            packet: &packet,
            namespace: &namespace.into(),
            is_tcp: false,
            is_bridged: false,
            has_consul: false,
            seed: 0,
            node: &node(),
        };
        let answers = message(handle(&restored, request)).answers;
        assert_eq!(answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>(), [expected]);
    }
    assert_eq!(dispatch(&restored, &packet, |request| request.has_consul = true), Action::ForwardToConsul);
}

#[test]
fn bridged_tasks_get_the_nodes_address_for_a_server_on_loopback() {
    let mut catalog = Catalog::default();
    let agents = Some(vec![instance("default", "nomad", "127.0.0.1", Passing), instance("default", "nomad-client", "10.9.0.1", Passing)]);
    catalog.apply([CatalogFrame { agents, version: Some((1, 1)), ..CatalogFrame::default() }]);
    let packet = query("nomad.service.consul", A);
    let address = |is_bridged| format_response(&message(dispatch(&catalog, &packet, |request| request.is_bridged = is_bridged)));
    assert_eq!([false, true].map(address), ["127.0.0.1", "10.9.0.1"]);
}
