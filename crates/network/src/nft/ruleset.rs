//! The whole port map table: its maps, chains and rules, written in one transaction.

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP};
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, Hook, HookNumber, InetHookNumber, MetaKey, NfTablesMessage, Operator, Register, RuleAttribute,
    RuleMessage, SetAttribute, SetFlags, SetMessage, TableAttribute, TableMessage,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::element::{Element, add_elements, delete_elements};
use super::expression::{self as expr, Expression};
use super::request;
use crate::attributes::{netfilter_attributes, text};
use crate::config::Subnet;
use crate::netlink::Request;
use crate::subnet::IpFamily;

/// Map of ports published on one address: address, protocol and port to address and port.
pub(super) const MAP_ONE_ADDRESS: &str = "ports_on_address";
/// Map of ports published on every address: protocol and port to address and port.
pub(super) const MAP_ALL_ADDRESSES: &str = "ports";

const GUARD_CHAIN: &str = "guard";
const PREROUTING_CHAIN: &str = "arriving";
const OUTPUT_CHAIN: &str = "local";
const POSTROUTING_CHAIN: &str = "leaving";
const CHAINS: [&str; 4] = [GUARD_CHAIN, PREROUTING_CHAIN, OUTPUT_CHAIN, POSTROUTING_CHAIN];
/// How many chains and rules an intact table has.
pub(crate) const CHAINS_AND_RULES: usize = CHAINS.len() + 8;

/// nft data type numbers, six bits each in a concatenation. Only `nft list` reads them.
pub(super) const TYPE_IPV4: u32 = 7;
pub(super) const TYPE_IPV6: u32 = 8;
const TYPE_PROTOCOL: u32 = 12;
pub(super) const TYPE_SERVICE: u32 = 13;
/// A number in host byte order.
pub(super) const TYPE_MARK: u32 = 19;
const TYPE_BITS: u32 = 6;

/// The type of a concatenation of these types.
pub(super) fn concatenation(types: &[u32]) -> u32 {
    types.iter().fold(0, |all, kind| (all << TYPE_BITS) | kind)
}

const POLICY_ACCEPT: u32 = 1;
pub(super) const PRIORITY_RAW: i32 = -300;
pub(super) const PRIORITY_DESTINATION_NAT: i32 = -100;
pub(super) const PRIORITY_SOURCE_NAT: i32 = 100;

const FEATURE_TABLES: &str = "CONFIG_NF_TABLES and CONFIG_NF_TABLES_IPV4 (module nf_tables)";
const FEATURE_NAT_CHAIN: &str = "CONFIG_NFT_NAT (modules nft_chain_nat and nft_nat)";
const FEATURE_DNAT: &str = "CONFIG_NFT_FIB_IPV4 (module nft_fib_ipv4), for IPv6 nft_fib_ipv6, or CONFIG_NFT_NAT (module nft_nat)";
const FEATURE_MASQUERADE: &str = "CONFIG_NFT_MASQ (module nft_masq)";
const FEATURE_CONNTRACK: &str = "CONFIG_NFT_CT (module nft_ct) or CONFIG_NFT_MASQ (module nft_masq)";

/// The parameters of a table's rules.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ruleset<'a> {
    pub(crate) table: &'a str,
    pub(crate) bridge: &'a str,
    pub(crate) subnet: Subnet<IpAddr>,
}

impl Ruleset<'_> {
    pub(super) fn family(&self) -> IpFamily {
        self.subnet.family()
    }

    fn loopback(&self) -> Subnet<IpAddr> {
        self.family()
            .pick(Subnet::new(Ipv4Addr::new(127, 0, 0, 0), 8).to_any_family(), Subnet::new(Ipv6Addr::LOCALHOST, 128).to_any_family())
    }

    /// The transaction that creates the table or rewrites its rules in place, deletes the `stale` elements and adds the `missing` ones. The
    /// kernel rejects it if a chain or map of the same name has a different definition.
    ///
    /// Existing chains and maps are kept, not replaced. A packet sees each chain and map as of the time it reaches it, so a packet in
    /// flight while they are replaced, even in one transaction, can miss both the old and the new ones.
    pub(crate) fn sync(&self, stale: &[Element<'_>], missing: &[Element<'_>]) -> Vec<Request> {
        let mut requests = vec![
            self.create_table(),
            self.map(1, MAP_ONE_ADDRESS, &[self.family().pick(TYPE_IPV4, TYPE_IPV6), TYPE_PROTOCOL, TYPE_SERVICE]),
            self.map(2, MAP_ALL_ADDRESSES, &[TYPE_PROTOCOL, TYPE_SERVICE]),
        ];
        requests.extend(self.chains());
        requests.extend(CHAINS.map(|chain| self.flush(chain)));
        requests.extend(self.rules());
        requests.extend(delete_elements(self.table, stale));
        requests.extend(add_elements(self.table, missing));
        requests
    }

    /// The transaction that replaces the table and all its contents, with these elements. Established connections continue, because their
    /// translation is stored in conntrack, not in the rules.
    pub(crate) fn rebuild(&self, elements: &[Element<'_>]) -> Vec<Request> {
        // Deleting a missing table fails, so create it first.
        let mut requests = vec![self.create_table(), delete_table(self.family(), self.table)];
        requests.extend(self.sync(&[], elements));
        requests
    }

    pub(super) fn create_table(&self) -> Request {
        let attributes = vec![TableAttribute::Name(self.table.into())];
        let message = NfTablesMessage::NewTable(TableMessage { attributes });
        request(self.family(), format!("create the nftables table {}", self.table), message, NLM_F_CREATE).needs(FEATURE_TABLES)
    }

    pub(super) fn map(&self, id: u32, name: &str, key: &[u32]) -> Request {
        let message = NfTablesMessage::NewSet(SetMessage {
            attributes: vec![
                SetAttribute::Table(self.table.into()),
                SetAttribute::Name(name.into()),
                SetAttribute::Flags(SetFlags::Map),
                SetAttribute::KeyType(concatenation(key)),
                SetAttribute::KeyLen(key.iter().map(|kind| if *kind == TYPE_IPV6 { 16_u32 } else { 4 }).sum()),
                SetAttribute::DataType(concatenation(&[self.family().pick(TYPE_IPV4, TYPE_IPV6), TYPE_SERVICE])),
                SetAttribute::DataLen(self.family().pick(8, 20)),
                SetAttribute::Id(id),
            ],
        });
        request(self.family(), format!("create the nftables map {name}"), message, NLM_F_CREATE).needs(FEATURE_TABLES)
    }

    fn chains(&self) -> [Request; 4] {
        [
            self.chain(GUARD_CHAIN, "filter", InetHookNumber::PreRouting, PRIORITY_RAW),
            self.chain(PREROUTING_CHAIN, "nat", InetHookNumber::PreRouting, PRIORITY_DESTINATION_NAT),
            self.chain(OUTPUT_CHAIN, "nat", InetHookNumber::LocalOut, PRIORITY_DESTINATION_NAT),
            self.chain(POSTROUTING_CHAIN, "nat", InetHookNumber::PostRouting, PRIORITY_SOURCE_NAT),
        ]
    }

    pub(super) fn chain(&self, name: &str, kind: &str, hook: InetHookNumber, priority: i32) -> Request {
        let message = NfTablesMessage::NewChain(ChainMessage {
            attributes: vec![
                ChainAttribute::Table(self.table.into()),
                ChainAttribute::Name(name.into()),
                ChainAttribute::Hook(vec![Hook::Number(HookNumber::Inet(hook)), Hook::Priority(priority.cast_unsigned())]),
                ChainAttribute::Policy(POLICY_ACCEPT),
                ChainAttribute::Type(kind.into()),
            ],
        });
        let feature = if kind == "nat" { FEATURE_NAT_CHAIN } else { FEATURE_TABLES };
        request(self.family(), format!("create the nftables chain {name}"), message, NLM_F_CREATE).needs(feature)
    }

    /// Deletes the rules of a chain.
    pub(super) fn flush(&self, chain: &str) -> Request {
        let message = NfTablesMessage::DeleteRule(RuleMessage {
            attributes: vec![RuleAttribute::Table(self.table.into()), RuleAttribute::Chain(chain.into())],
        });
        request(self.family(), format!("delete the rules of the nftables chain {chain}"), message, 0)
    }

    fn rules(&self) -> Vec<Request> {
        let subnet = || expr::source_is_in(self.subnet);
        let output_is_bridge = |operator| expr::interface_is(MetaKey::Oifname, operator, self.bridge);
        let masquerade = || vec![expr::masquerade()];
        let mut rules = vec![self.loopback_guard()];
        for chain in [PREROUTING_CHAIN, OUTPUT_CHAIN] {
            rules.push(self.rule(chain, vec![published_on_one_address(self.family())]).needs(FEATURE_DNAT));
            rules.push(self.rule(chain, vec![published_on_all_addresses(self.family())]).needs(FEATURE_DNAT));
        }
        // Masquerade traffic from the host's loopback, because another namespace cannot reply to 127.0.0.1.
        let from_loopback = expr::source_is_in(self.loopback());
        let parts = vec![from_loopback, output_is_bridge(Operator::Equal), masquerade()];
        rules.push(self.rule(POSTROUTING_CHAIN, parts).needs(FEATURE_MASQUERADE));
        // Masquerade hairpin traffic, from an allocation to its own or another's published port. The reply must return through the host, or
        // it would have the wrong source.
        let parts = vec![expr::connection_was_translated(), output_is_bridge(Operator::Equal), subnet(), masquerade()];
        rules.push(self.rule(POSTROUTING_CHAIN, parts).needs(FEATURE_CONNTRACK));
        let parts = vec![subnet(), output_is_bridge(Operator::NotEqual), masquerade()];
        rules.push(self.rule(POSTROUTING_CHAIN, parts).needs(FEATURE_MASQUERADE));
        rules
    }

    /// Drops packets from allocations to the host's loopback addresses. `route_localnet`, which lets the host reach published ports through
    /// 127.0.0.1, would otherwise allow them.
    fn loopback_guard(&self) -> Request {
        let from_bridge = expr::interface_is(MetaKey::Iifname, Operator::Equal, self.bridge);
        let to_loopback = expr::destination_is_in(self.loopback());
        self.rule(GUARD_CHAIN, vec![from_bridge, to_loopback, vec![expr::drop_packet()]]).needs(FEATURE_TABLES)
    }

    pub(super) fn rule(&self, chain: &str, parts: Vec<Vec<Expression>>) -> Request {
        let message = NfTablesMessage::NewRule(RuleMessage {
            attributes: vec![
                RuleAttribute::Table(self.table.into()),
                RuleAttribute::Chain(chain.into()),
                RuleAttribute::Expressions(parts.into_iter().flatten().collect()),
            ],
        });
        request(self.family(), format!("add a rule to the nftables chain {chain}"), message, NLM_F_CREATE | NLM_F_APPEND)
    }
}

fn published_on_one_address(family: IpFamily) -> Vec<Expression> {
    let mut exprs = expr::destination_is_local();
    exprs.extend([
        expr::load_destination_address(family),
        expr::load_protocol(family.pick(Register::Reg32_01, Register::Reg32_04)),
        expr::load_destination_port(family.pick(Register::Reg32_02, Register::Reg32_05)),
        expr::look_up(MAP_ONE_ADDRESS),
        expr::translate_destination(family),
    ]);
    exprs
}

fn published_on_all_addresses(family: IpFamily) -> Vec<Expression> {
    let mut exprs = expr::destination_is_local();
    if family == IpFamily::V6 {
        // Skip ::1, because a translated connection from it would hang. It is refused instead, so clients of `localhost` fall back to
        // 127.0.0.1.
        exprs.extend([expr::load_destination_address(family), expr::compare(Operator::NotEqual, &Ipv6Addr::LOCALHOST.octets())]);
    }
    exprs.extend([
        expr::load_protocol(Register::Reg1),
        expr::load_destination_port(Register::Reg32_01),
        expr::look_up(MAP_ALL_ADDRESSES),
        expr::translate_destination(family),
    ]);
    exprs
}

/// Deletes the table and its contents.
pub(crate) fn delete_table(family: IpFamily, table: &str) -> Request {
    let attributes = vec![TableAttribute::Name(table.into())];
    let message = NfTablesMessage::DeleteTable(TableMessage { attributes });
    request(family, format!("delete the nftables table {table}"), message, 0)
}

/// Builds a request that dumps the tables of `family`.
pub(crate) fn dump_tables(family: IpFamily) -> Request {
    let message = NfTablesMessage::GetTable(TableMessage { attributes: vec![] });
    request(family, "list the nftables tables", message, NLM_F_DUMP)
}

/// Parses a table's name from the response to [`dump_tables`].
pub(crate) fn parse_table(payload: &[u8]) -> Option<String> {
    const NAME: u16 = 1;
    netfilter_attributes(payload).find(|(kind, _)| *kind == NAME).map(|(_, value)| text(value))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;
    use crate::attachment::{Port, Protocol};
    use crate::attributes::{attributes, find, frames};

    const NEW_RULE: u16 = 0xa06;

    fn requests() -> Vec<Request> {
        let subnet = "172.26.64.0/20".parse().unwrap();
        Ruleset { table: "floe", bridge: "floe", subnet }.rebuild(&[])
    }

    /// The names of a rule's expressions, in order, and its chain.
    fn outline(request: &Request) -> Option<(String, Vec<String>)> {
        let frame = frames(request.bytes()).next()?;
        if frame.kind != NEW_RULE {
            return None;
        }
        let body = &frame.payload[4..];
        let names = attributes(find(body, 4)?).map(|(_, e)| text(find(e, 1).unwrap())).collect();
        Some((text(find(body, 2)?), names))
    }

    #[test]
    fn rebuild_recreates_the_table_first() {
        let kinds: Vec<u16> = requests().iter().map(|r| frames(r.bytes()).next().unwrap().kind & 0xff).collect();
        // Create, delete and create the table, 2 maps, 4 chains, 4 chain flushes, 8 rules.
        assert_eq!(kinds, [0, 2, 0, 9, 9, 3, 3, 3, 3, 8, 8, 8, 8, 6, 6, 6, 6, 6, 6, 6, 6]);
    }

    #[test]
    fn rules_have_the_expected_expressions() {
        let outline: Vec<String> =
            requests().iter().filter_map(outline).map(|(chain, exprs)| format!("{chain}: {}", exprs.join(" "))).collect();
        assert_eq!(CHAINS.len() + outline.len(), CHAINS_AND_RULES);
        assert_eq!(
            outline,
            [
                "guard: meta cmp payload bitwise cmp immediate",
                "arriving: fib cmp payload meta payload lookup nat",
                "arriving: fib cmp meta payload lookup nat",
                "local: fib cmp payload meta payload lookup nat",
                "local: fib cmp meta payload lookup nat",
                "leaving: payload bitwise cmp meta cmp masq",
                "leaving: ct bitwise cmp meta cmp payload bitwise cmp masq",
                "leaving: payload bitwise cmp meta cmp masq",
            ]
        );
    }

    #[test]
    fn every_creation_names_the_feature_it_needs() {
        let creations = requests().into_iter().filter(|r| !r.operation.starts_with("delete"));
        for request in creations {
            assert!(request.feature.is_some_and(|f| f.contains("CONFIG_")), "{}", request.operation);
        }
    }

    #[test]
    fn elements_come_in_the_same_transaction() {
        let port = Port { protocol: Protocol::Tcp, host_port: 80, host_ip: None, container_port: 80 };
        let element = Element { owner: "a", address: Ipv4Addr::new(172, 26, 64, 2).into(), port };
        let subnet = "172.26.64.0/20".parse().unwrap();
        let with = Ruleset { table: "floe", bridge: "floe", subnet }.rebuild(&[element]);
        assert_eq!(with.len(), requests().len() + 1);
    }
}
