//! The filter's chains and rules.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use floe_model::network_policy::Reach;
use netlink_packet_core::NLM_F_CREATE;
use netlink_packet_netfilter::nftables::{ChainAttribute, ChainMessage, InetHookNumber, MetaKey, NfTablesMessage, Operator, Register};

use super::sets::{self, ALLOWED, CALLERS, CGROUPS, CLOSED, INGRESS, MACHINES, NEIGHBOURS, OUTSIDE, PRIVATE, SEEN};
use crate::attachment::Protocol;
use crate::dns::DNS_PORT;
use crate::netlink::Request;
use crate::nft::expression::{self as expr, End, Expression, STATE_ESTABLISHED, STATE_NEW, STATE_RELATED, accept, goto, jump};
use crate::nft::{Ruleset, delete_table, request};
use crate::subnet::{IpFamily, Subnet};

const FEATURE_CGROUPS: &str = "CONFIG_NFT_SOCKET (module nft_socket)";
const FEATURE_REJECT: &str = "CONFIG_NFT_REJECT (modules nft_reject_ipv4 and nft_reject_ipv6)";
/// A task's cgroup is directly below `client.cgroup_parent`.
const TASK_CGROUP_LEVEL: u32 = 2;

/// What the fixed chains depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) is_enforced: bool,
    pub(crate) has_zones: bool,
    /// Whether the kernel can tell a socket's cgroup.
    pub(crate) has_cgroups: bool,
    /// Whether a zone may call only the bridge addresses of its neighbours, also while nothing else is enforced.
    pub(crate) isolates: bool,
}

type Rule = Vec<Vec<Expression>>;

/// The transaction that replaces the table with one that has no zones and empty sets.
pub(crate) fn create(table: Ruleset<'_>, shape: Shape) -> Vec<Request> {
    let (family, chains) = (table.family(), fixed_chains(table, shape));
    let mut requests = vec![table.create_table(), delete_table(family, table.table), table.create_table()];
    requests.extend(sets::create(family, table.table));
    requests.extend(
        chains.iter().map(|(name, hook, _)| hook.map_or_else(|| plain_chain(table, name), |hook| table.chain(name, "filter", hook, 0))),
    );
    for (name, _, rules) in chains {
        let rules = rules.into_iter().map(|rule| table.rule(name, rule));
        requests.extend(rules.map(|rule| if name == "refuse" { rule.needs(FEATURE_REJECT) } else { rule }));
    }
    if shape.has_zones && shape.has_cgroups {
        requests.push(
            table.rule("output", vec![vec![expr::load_cgroup(TASK_CGROUP_LEVEL), expr::look_up_verdict(CGROUPS)]]).needs(FEATURE_CGROUPS),
        );
    }
    requests
}

fn fixed_chains(table: Ruleset<'_>, shape: Shape) -> Vec<(&'static str, Option<InetHookNumber>, Vec<Rule>)> {
    let family = table.family();
    let from = |name| expr::interface_is(MetaKey::Iifname, Operator::Equal, name);
    let to_bridge = || expr::interface_is(MetaKey::Oifname, Operator::Equal, table.bridge);
    let (always, from_task) = (|verdict| vec![vec![verdict]], || then(vec![from(table.bridge)], goto("from_task")));
    let (pass, stop) = (|rule| then(rule, accept()), |rule| then(rule, expr::return_to_caller()));

    let to_dns = vec![expr::port_is(End::Destination, DNS_PORT), expr::destination_is_local()];
    let common = [vec![expr::is_reply()], vec![expr::connection_state_is(STATE_RELATED)], to_dns].into_iter();
    let common = common.chain(family.pick(None, Some(vec![expr::is_neighbour_discovery()]))).map(pass).collect();

    let forward = vec![
        always(jump("common")),
        from_task(),
        then(vec![to_bridge(), expr::connection_is_direct()], goto("refuse_outside")),
        then(vec![to_bridge()], goto("from_outside")),
    ];
    let input = vec![always(jump("common")), from_task(), pass(vec![from("lo")]), always(goto("from_outside"))];

    // A source that no zone has is forged, or link-local.
    let known = vec![vec![expr::load_source_address(family), expr::look_up_verdict(CALLERS)]];
    let isolated = shape.isolates.then(|| then(vec![to_bridge(), expr::connection_is_direct()], expr::drop_packet()));
    let tasks = [known].into_iter().chain(isolated).chain([always(jump("reach_outside")), always(goto("refuse"))]);

    let from_machine = vec![vec![expr::load_source_address(family), expr::is_member(MACHINES)]];
    let trusted = private_ranges(family).into_iter().map(|range| vec![expr::source_is_in(range)]).chain([from_machine]);
    let outside = trusted.map(pass).chain([false, true].map(|any| then(vec![was_sent_to(family, PRIVATE, any)], goto("refuse_outside"))));

    let link_local = family.pick(None, Some(vec![to_bridge(), expr::destination_is_in(link_local_range().to_any_family())]));
    let open = lookups(family, CLOSED, None).into_iter().chain(link_local).map(stop).chain([always(accept())]);

    // Port 80 of a service address is local too, once it is translated to a task in the node's network.
    let on_any_address = vec![expr::destination_is_local(), expr::connection_is_direct(), was_sent_to(family, INGRESS, true)];
    let ingress = [vec![was_sent_to(family, INGRESS, false)], on_any_address];
    let to_machine = vec![expr::load_destination_address(family), expr::is_member(MACHINES)];
    // The output hook names the interface of the destination before its translation. Docker's ports are translated too.
    let inside = [to_machine, expr::destination_is_local(), to_bridge(), expr::connection_was_translated()];
    let away = ingress.into_iter().map(pass).chain(inside.map(|condition| stop(vec![condition]))).chain([always(accept())]);

    let (refuse, refuse_outside) = match shape.is_enforced {
        true => (refusal(family), vec![always(expr::drop_packet())]),
        false => (Vec::new(), record(family, OUTSIDE)),
    };
    vec![
        ("common", None, common),
        ("refuse", None, refuse),
        ("refuse_outside", None, refuse_outside),
        ("reach_open", None, open.collect()),
        ("reach_outside", None, away.collect()),
        ("from_task", None, tasks.filter(|_| shape.has_zones).collect()),
        ("from_outside", None, outside.collect()),
        ("forward", Some(InetHookNumber::Forward), forward),
        ("input", Some(InetHookNumber::LocalIn), input),
        ("output", Some(InetHookNumber::LocalOut), Vec::from_iter(shape.has_zones.then(|| always(jump("common"))))),
    ]
}

/// A reset that leaves by the bridge is not translated back, so the caller of a service address would ignore it. Later packets are only
/// dropped, because one can miss the sets while the table is replaced, and that must not end its connection.
fn refusal(family: IpFamily) -> Vec<Rule> {
    let is_new = || expr::connection_state_is(STATE_NEW);
    vec![
        then(vec![is_new(), expr::is_tcp(), expr::connection_is_direct()], expr::reject(family, true)),
        then(vec![is_new()], expr::reject(family, false)),
        vec![vec![expr::drop_packet()]],
    ]
}

pub(super) fn zone_chain(number: u32) -> String {
    format!("zone{number}")
}

/// The requests that create a zone's chain.
pub(crate) fn add_zone(table: Ruleset<'_>, shape: Shape, number: u32, reach: Reach) -> Vec<Request> {
    let (family, chain) = (table.family(), zone_chain(number));
    let on_bridge = [MetaKey::Iifname, MetaKey::Oifname].map(|key| expr::interface_is(key, Operator::Equal, table.bridge)).concat();
    let stranger = vec![expr::load_destination_address(family), load_zone(second_register(family), number), expr::is_no_member(NEIGHBOURS)];
    let isolated = shape.isolates.then(|| then(vec![on_bridge, expr::connection_is_direct(), stranger], expr::drop_packet()));
    let rest = match reach {
        Reach::Nothing => None,
        Reach::Outside => Some(jump("reach_outside")),
        Reach::Open => Some(jump("reach_open")),
        Reach::Everything => Some(accept()),
    };
    let allowed = lookups(family, ALLOWED, Some(number)).map(|rule| then(rule, accept()));
    let rules = isolated.into_iter().chain(allowed).chain(rest.map(|verdict| vec![vec![verdict]]));
    let rules = rules.chain(record(family, number)).chain([vec![vec![goto("refuse")]]]);
    [plain_chain(table, &chain)].into_iter().chain(rules.map(|rule| table.rule(&chain, rule))).collect()
}

/// The request that deletes it with its rules. No caller may lead to it any more.
pub(crate) fn delete_zone(table: Ruleset<'_>, number: u32) -> Request {
    let name = zone_chain(number);
    request(table.family(), format!("delete the nftables chain {name}"), NfTablesMessage::DeleteChain(chain_message(table, &name)), 0)
}

fn plain_chain(table: Ruleset<'_>, name: &str) -> Request {
    request(
        table.family(),
        format!("create the nftables chain {name}"),
        NfTablesMessage::NewChain(chain_message(table, name)),
        NLM_F_CREATE,
    )
}

fn chain_message(table: Ruleset<'_>, name: &str) -> ChainMessage {
    ChainMessage { attributes: vec![ChainAttribute::Table(table.table.into()), ChainAttribute::Name(name.into())] }
}

fn then(mut conditions: Rule, verdict: Expression) -> Rule {
    conditions.push(vec![verdict]);
    conditions
}

/// The three ways in which a set can have the destination: as it is, with any port, and as any address of the node.
fn lookups(family: IpFamily, set: &str, zone: Option<u32>) -> [Rule; 3] {
    let key = |any_address: bool, any_port: bool| {
        let mut key = load_target(family, any_address, any_port);
        key.extend(zone.map(|number| load_zone(third_register(family), number)));
        key.push(expr::is_member(set));
        key
    };
    [vec![key(false, true)], vec![key(false, false)], vec![key(true, false), expr::destination_is_local()]]
}

fn load_target(family: IpFamily, any_address: bool, any_port: bool) -> Vec<Expression> {
    let mut key = vec![expr::load_destination_address(family)];
    key.extend(any_address.then(|| forget_address(family)));
    key.push(expr::load_destination_port(second_register(family)));
    key.extend(any_port.then(|| expr::mask_in(second_register(family), &[0; 2])));
    key
}

/// Continues only if the set has the destination that the caller chose.
fn was_sent_to(family: IpFamily, set: &str, any_address: bool) -> Vec<Expression> {
    let address = [expr::load_original_destination(family)].into_iter().chain(any_address.then(|| forget_address(family)));
    address.chain([expr::load_original_port(second_register(family)), expr::is_member(set)]).collect()
}

fn forget_address(family: IpFamily) -> Expression {
    expr::mask_in(Register::Reg1, &vec![0; family.pick(4, 16)])
}

/// The rules that note a TCP or UDP packet's destination for the zone.
fn record(family: IpFamily, zone: u32) -> Vec<Rule> {
    let rule = |protocol: Protocol| {
        let is_protocol = vec![expr::load_protocol(Register::Reg1), expr::compare(Operator::Equal, &[protocol.number()])];
        let rest = vec![load_zone(third_register(family), zone), expr::record_in(SEEN)];
        vec![expr::connection_state_is(STATE_NEW | STATE_ESTABLISHED), is_protocol, load_target(family, false, false), rest]
    };
    vec![rule(Protocol::Tcp), rule(Protocol::Udp)]
}

/// `nft` cannot list a constant inside a key, so this draws from a range of one number.
fn load_zone(register: Register, number: u32) -> Expression {
    expr::load_random(register, number, 1)
}

/// The register after an address.
fn second_register(family: IpFamily) -> Register {
    family.pick(Register::Reg32_01, Register::Reg32_04)
}

fn third_register(family: IpFamily) -> Register {
    family.pick(Register::Reg32_02, Register::Reg32_05)
}

/// The private, shared and link-local ranges.
fn private_ranges(family: IpFamily) -> Vec<Subnet<IpAddr>> {
    let v4 = [([10, 0], 8), ([172, 16], 12), ([192, 168], 16), ([100, 64], 10), ([169, 254], 16)];
    let v6 = [Subnet::new(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7), link_local_range()];
    family.pick(
        v4.map(|([a, b], bits)| Subnet::new(Ipv4Addr::new(a, b, 0, 0), bits).to_any_family()).into(),
        v6.map(Subnet::to_any_family).into(),
    )
}

fn link_local_range() -> Subnet<Ipv6Addr> {
    Subnet::new(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10)
}
