//! The table that load-balances virtual service addresses: a fixed set of rules, and one map from buckets to backends. Each new connection
//! picks a random bucket.

use std::net::{Ipv4Addr, SocketAddrV4};

use netlink_packet_core::NLM_F_CREATE;
use netlink_packet_netfilter::nftables::{
    DataAttribute, InetHookNumber, ListAttribute, MetaKey, NfTablesMessage, Operator, Register, SetElementAttribute, SetElementList,
    SetElementMessage,
};

use super::element::ELEMENTS_PER_MESSAGE;
use super::ruleset::{PRIORITY_DESTINATION_NAT, TYPE_IPV4, TYPE_MARK, TYPE_SERVICE};
use super::{Ruleset, expression as expr, request};
use crate::balance::{BUCKET_COUNTS, first_bucket};
use crate::netlink::Request;
use crate::subnet::IpFamily::V4;

const MAP: &str = "backends";
/// How many times the lookup rules are repeated. A packet in flight during a commit can miss both the old and the new buckets; the second
/// pass finds the new ones.
const PASSES: usize = 2;
const FEATURE_BALANCE: &str = "CONFIG_NFT_NUMGEN (module nft_numgen)";
const FEATURE_REJECT: &str = "CONFIG_NFT_REJECT_IPV4 (module nft_reject_ipv4)";

/// One element of the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bucket {
    pub(crate) address: Ipv4Addr,
    pub(crate) port: u16,
    pub(crate) number: u32,
    pub(crate) backend: SocketAddrV4,
}

/// The requests that set the rules and empty the map. `table.subnet` is the service address range.
pub(crate) fn reset(table: Ruleset<'_>) -> Vec<Request> {
    let mut requests = vec![table.create_table(), table.map(1, MAP, &[TYPE_IPV4, TYPE_SERVICE, TYPE_MARK])];
    requests.push(request(V4, "empty the map of service addresses", NfTablesMessage::DeleteSetElement(message(table.table, None)), 0));
    let skip = |chain, condition| table.rule(chain, vec![condition, vec![expr::accept()]]);
    for (chain, hook) in [("arriving", InetHookNumber::PreRouting), ("local", InetHookNumber::LocalOut)] {
        requests.extend([table.chain(chain, "nat", hook, PRIORITY_DESTINATION_NAT), table.flush(chain)]);
        requests.push(skip(chain, expr::destination_is_not_in(table.subnet)));
        if chain == "arriving" {
            // Skip packets that do not come from the bridge: other machines must not reach private ports through this node.
            requests.push(skip(chain, expr::interface_is(MetaKey::Iifname, Operator::NotEqual, table.bridge)));
        }
        let pick = |size: u32| {
            let key = vec![
                expr::load_destination_address(V4),
                expr::load_destination_port(Register::Reg32_01),
                expr::load_random(Register::Reg32_02, first_bucket(size), size),
            ];
            table.rule(chain, vec![key, vec![expr::look_up(MAP), expr::translate_destination(V4)]]).needs(FEATURE_BALANCE)
        };
        requests.extend(BUCKET_COUNTS.repeat(PASSES).into_iter().map(pick));
    }
    for (chain, hook) in [("unrouted", InetHookNumber::Forward), ("unrouted_local", InetHookNumber::LocalOut)] {
        requests.extend([
            table.chain(chain, "filter", hook, 0),
            table.flush(chain),
            skip(chain, expr::destination_is_not_in(table.subnet)),
        ]);
        requests.push(table.rule(chain, vec![expr::is_tcp(), vec![expr::reject(V4, true)]]).needs(FEATURE_REJECT));
        requests.push(table.rule(chain, vec![vec![expr::reject(V4, false)]]).needs(FEATURE_REJECT));
    }
    requests
}

/// The requests that delete some buckets and add others.
pub(crate) fn change(table: &str, deleted: &[Bucket], added: &[Bucket]) -> Vec<Request> {
    let padded = |address: Ipv4Addr, port: u16| [address.octets().as_slice(), &port.to_be_bytes(), &[0, 0]].concat();
    let key = |b: &Bucket| {
        SetElementAttribute::Key(DataAttribute::Value([padded(b.address, b.port).as_slice(), &b.number.to_ne_bytes()].concat()))
    };
    let data = |b: &Bucket| SetElementAttribute::Data(DataAttribute::Value(padded(*b.backend.ip(), b.backend.port())));
    let deletions = deleted.chunks(ELEMENTS_PER_MESSAGE).map(|chunk| {
        let elements = chunk.iter().map(|bucket| ListAttribute::Element(vec![key(bucket)])).collect();
        request(V4, "remove backends of service addresses", NfTablesMessage::DeleteSetElement(message(table, Some(elements))), 0)
    });
    let additions = added.chunks(ELEMENTS_PER_MESSAGE).map(|chunk| {
        let elements = chunk.iter().map(|bucket| ListAttribute::Element(vec![key(bucket), data(bucket)])).collect();
        request(V4, "add backends of service addresses", NfTablesMessage::NewSetElement(message(table, Some(elements))), NLM_F_CREATE)
    });
    deletions.chain(additions).collect()
}

fn message(table: &str, elements: Option<Vec<ListAttribute<SetElementAttribute>>>) -> SetElementMessage {
    let names = [SetElementList::Table(table.into()), SetElementList::Set(MAP.into())];
    SetElementMessage { attributes: names.into_iter().chain(elements.map(SetElementList::Elements)).collect() }
}
