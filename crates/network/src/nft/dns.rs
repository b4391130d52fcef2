//! The nftables table that directs queries to the node's DNS server.

use std::net::Ipv4Addr;

use netlink_packet_netfilter::nftables::{InetHookNumber, MetaKey, Operator, Register};

use super::expression::{self as expr, End, Expression};
use super::ruleset::{PRIORITY_DESTINATION_NAT, PRIORITY_RAW, PRIORITY_SOURCE_NAT};
use super::{Ruleset, delete_table};
use crate::dns::{DNS_PORT, DnsRules};
use crate::netlink::Request;
use crate::subnet::{IpFamily::V4, Subnet};

/// Runs after the host's firewall, so that the firewall sees only port 53.
const PRIORITY_AFTER_FILTERS: i32 = 10_000;

/// Builds the transaction that replaces the table. `table.subnet` holds the resolver addresses, one per job namespace, which are forwarded
/// to `gateway`.
pub(crate) fn write(table: Ruleset<'_>, gateway: Ipv4Addr, rules: &DnsRules) -> Vec<Request> {
    let mut requests = vec![table.create_table(), delete_table(V4, table.table), table.create_table()];
    let is_query = || expr::port_is(End::Destination, DNS_PORT);
    let to = |address: Ipv4Addr| expr::destination_is_in(Subnet::new(address, 32).to_any_family());
    // NAT the destination to itself. Only a connection's first translation applies, so this shields queries from a port map for port 53 on
    // all addresses.
    let identity_nat = || vec![expr::load_destination_address(V4), expr::translate_address(End::Destination)];
    for (chain, hook) in [("arriving", InetHookNumber::PreRouting), ("local", InetHookNumber::LocalOut)] {
        requests.push(table.chain(chain, "nat", hook, PRIORITY_DESTINATION_NAT - 1));
        requests.extend(rules.addresses.iter().map(|address| table.rule(chain, vec![to(*address), is_query(), identity_nat()])));
    }
    let to_gateway = vec![expr::load_value(&gateway.octets()), expr::translate_address(End::Destination)];
    requests.push(table.rule("local", vec![expr::destination_is_in(table.subnet), is_query(), to_gateway]));
    requests.push(table.rule("local", vec![is_loopback_alias(), is_query(), identity_nat()]));
    // Set the source to the address that the task queried, because the server identifies the job namespace by the source address.
    requests.push(table.chain("leaving", "nat", InetHookNumber::PostRouting, PRIORITY_SOURCE_NAT - 1));
    let from_resolver = vec![expr::load_original_destination(V4), expr::translate_address(End::Source)];
    let queried_resolver = expr::address_is_in(expr::load_original_destination(V4), table.subnet);
    requests.push(table.rule("leaving", vec![to(gateway), is_query(), queried_resolver, from_resolver]));
    if rules.port != DNS_PORT {
        requests.extend(rewrite_port(table, rules));
    }
    requests
}

/// Builds the table, inside an allocation's namespace, that forwards the queries for `alias` to `gateway`. `table.subnet` is the loopback range.
pub(crate) fn forward_alias(table: Ruleset<'_>, alias: Ipv4Addr, gateway: Ipv4Addr) -> Vec<Request> {
    let to = |address: Ipv4Addr| expr::destination_is_in(Subnet::new(address, 32).to_any_family());
    let to_gateway = vec![expr::load_value(&gateway.octets()), expr::translate_address(End::Destination)];
    let drop_from_outside = |matches| {
        table.rule("guard", vec![expr::interface_is(MetaKey::Iifname, Operator::NotEqual, "lo"), matches, vec![expr::drop_packet()]])
    };
    vec![
        table.create_table(),
        // The translation needs `route_localnet`, which would let neighbours reach and forge loopback addresses.
        table.chain("guard", "filter", InetHookNumber::PreRouting, PRIORITY_RAW),
        drop_from_outside(expr::destination_is_in(table.subnet)),
        drop_from_outside(expr::source_is_in(table.subnet)),
        table.chain("local", "nat", InetHookNumber::LocalOut, PRIORITY_DESTINATION_NAT),
        table.rule("local", vec![to(alias), expr::port_is(End::Destination, DNS_PORT), to_gateway]),
        table.chain("leaving", "nat", InetHookNumber::PostRouting, PRIORITY_SOURCE_NAT),
        table.rule("leaving", vec![expr::source_is_in(table.subnet), to(gateway), vec![expr::masquerade()]]),
    ]
}

/// Matches loopback destinations other than 127.0.0.1, where local resolvers such as systemd-resolved listen.
fn is_loopback_alias() -> Vec<Expression> {
    let mut exprs = expr::destination_is_in(Subnet::new(Ipv4Addr::new(127, 0, 0, 0), 8).to_any_family());
    exprs.extend([expr::load_destination_address(V4), expr::compare(Operator::NotEqual, &Ipv4Addr::LOCALHOST.octets())]);
    exprs
}

/// Builds rules that rewrite port 53 to the server's port just before delivery, and back in responses. They use no NAT, so neither
/// connection tracking nor a firewall sees the server's port.
fn rewrite_port(table: Ruleset<'_>, rules: &DnsRules) -> Vec<Request> {
    let mut requests = vec![
        table.chain("queries", "filter", InetHookNumber::LocalIn, PRIORITY_AFTER_FILTERS),
        table.chain("responses", "filter", InetHookNumber::LocalOut, PRIORITY_RAW - 1),
    ];
    for address in rules.addresses.iter().map(|address| Subnet::new(*address, 32).to_any_family()) {
        for protocol in [crate::Protocol::Tcp, crate::Protocol::Udp] {
            let rewrite = |chain, is_server, field, from, to| {
                let is_protocol = vec![expr::load_protocol(Register::Reg1), expr::compare(Operator::Equal, &[protocol.number()])];
                table.rule(chain, vec![is_server, is_protocol, expr::port_is(field, from), expr::set_port(field, to)])
            };
            requests.push(rewrite("queries", expr::destination_is_in(address), End::Destination, DNS_PORT, rules.port));
            requests.push(rewrite("responses", expr::source_is_in(address), End::Source, rules.port, DNS_PORT));
        }
    }
    requests
}
