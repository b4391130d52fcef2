//! The isolation table: one set of addresses per zone (a group of allocations that may reach each other), and a forward chain that drops
//! traffic between zones.

use std::collections::BTreeMap;
use std::net::IpAddr;

use netlink_packet_core::NLM_F_CREATE;
use netlink_packet_netfilter::nftables::{
    DataAttribute, InetHookNumber, ListAttribute, MetaKey, NfTablesMessage, Operator, SetAttribute, SetElementAttribute, SetElementList,
    SetElementMessage, SetMessage,
};

use super::ruleset::{TYPE_IPV4, TYPE_IPV6};
use super::{Ruleset, expression as expr, request};
use crate::netlink::Request;
use crate::subnet::octets;

const CHAIN: &str = "forward";

/// Builds the transaction that writes the rules and the members of each zone. Sets are named by number, not by zone, so they are reused and
/// their count stays bounded.
pub(crate) fn write(table: Ruleset<'_>, zones: &BTreeMap<&str, Vec<IpAddr>>, previous_zones: usize) -> Vec<Request> {
    let family = table.family();
    let accept = |condition| table.rule(CHAIN, vec![condition, vec![expr::accept()]]);
    let mut requests = vec![table.create_table(), table.chain(CHAIN, "filter", InetHookNumber::Forward, 0), table.flush(CHAIN)];
    requests.extend([MetaKey::Iifname, MetaKey::Oifname].map(|key| accept(expr::interface_is(key, Operator::NotEqual, table.bridge))));
    // Published ports are open to every zone, as they are to other machines.
    requests.push(accept(expr::connection_was_translated()));
    for (id, members) in (1..).zip(zones.values()) {
        let name = format!("zone{id}");
        requests.extend(set(table, id, &name, members.iter().copied().filter(|address| table.subnet.contains(*address))));
        requests.push(accept(vec![
            expr::load_source_address(family),
            expr::is_member(&name),
            expr::load_destination_address(family),
            expr::is_member(&name),
        ]));
    }
    for id in (1..).take(previous_zones).skip(zones.len()) {
        let [create, flush, _] = set(table, id, &format!("zone{id}"), std::iter::empty());
        requests.extend([create, flush]);
    }
    requests.extend(family.pick(None, Some(expr::is_neighbour_discovery())).map(accept));
    requests.push(table.rule(CHAIN, vec![vec![expr::drop_packet()]]));
    requests
}

/// Builds the requests that create, flush and fill a set. A bridge has at most 1,023 ports, so the members fit into one message.
fn set(table: Ruleset<'_>, id: u32, name: &str, members: impl Iterator<Item = IpAddr>) -> [Request; 3] {
    let family = table.family();
    let attributes = vec![
        SetAttribute::Table(table.table.into()),
        SetAttribute::Name(name.into()),
        SetAttribute::KeyType(family.pick(TYPE_IPV4, TYPE_IPV6)),
        SetAttribute::KeyLen(family.pick(4, 16)),
        SetAttribute::Id(id),
    ];
    let all = || SetElementMessage { attributes: vec![SetElementList::Table(table.table.into()), SetElementList::Set(name.into())] };
    let element = |address| ListAttribute::Element(vec![SetElementAttribute::Key(DataAttribute::Value(octets(address)))]);
    let mut added = all();
    added.attributes.push(SetElementList::Elements(members.map(element).collect()));
    [
        request(family, format!("create the nftables set {name}"), NfTablesMessage::NewSet(SetMessage { attributes }), NLM_F_CREATE),
        request(family, format!("flush the nftables set {name}"), NfTablesMessage::DeleteSetElement(all()), 0),
        request(family, format!("fill the nftables set {name}"), NfTablesMessage::NewSetElement(added), NLM_F_CREATE),
    ]
}
