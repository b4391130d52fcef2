//! The filter's sets and their elements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use floe_model::network_policy::{Caller, Filter, Party, Target};
use netlink_packet_core::NLM_F_CREATE;
use netlink_packet_netfilter::nftables::{
    DataAttribute, ListAttribute, NfTablesMessage, SetAttribute, SetDescription, SetElementAttribute, SetElementList, SetElementMessage,
    SetFlags, SetMessage,
};

use super::rules::zone_chain;
use crate::netlink::Request;
use crate::nft::element::{ELEMENTS_PER_MESSAGE, elements_in, key_of};
use crate::nft::ruleset::{TYPE_IPV4, TYPE_IPV6, TYPE_MARK, TYPE_SERVICE, concatenation};
use crate::nft::{expression::goto_verdict, request};
use crate::subnet::{IpFamily, from_octets, octets};

pub(super) const CALLERS: &str = "callers";
pub(super) const CGROUPS: &str = "cgroups";
pub(super) const ALLOWED: &str = "allowed";
pub(super) const NEIGHBOURS: &str = "neighbours";
pub(super) const CLOSED: &str = "closed";
pub(super) const MACHINES: &str = "machines";
pub(super) const INGRESS: &str = "ingress_ports";
pub(super) const PRIVATE: &str = "private_ports";
/// The refused connections, which the kernel adds.
pub(crate) const SEEN: &str = "seen";
/// The number in [`SEEN`] of the callers that are no tasks.
pub(crate) const OUTSIDE: u32 = 0;

/// Longer than the interval at which the agent reads the set.
const SEEN_TIMEOUT_MS: u64 = 6_000;
const MAX_SEEN: u32 = 4_096;
const TYPE_CGROUP: u32 = 46;
const DATA_VERDICT: u32 = 0xffff_ff00;

/// An element of one of the sets. The numbers are those of zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entry {
    Caller(Caller, u32),
    Allowed(Target, u32),
    Neighbour(IpAddr, u32),
    Closed(Target),
    Machine(IpAddr),
    Ingress(Target),
    Private(Target),
}

/// The elements of a filter whose zones have these numbers.
pub(crate) fn entries(filter: &Filter, numbers: &BTreeMap<Party, u32>) -> BTreeSet<Entry> {
    let zones = filter.zones.iter().flatten().filter_map(|(party, zone)| Some((zone, *numbers.get(party)?)));
    let of_zones = zones.flat_map(|(zone, number)| {
        let callers = zone.callers.iter().map(move |caller| Entry::Caller(*caller, number));
        let neighbours = zone.neighbours.iter().map(move |address| Entry::Neighbour(*address, number));
        callers.chain(neighbours).chain(zone.allowed.iter().map(move |target| Entry::Allowed(*target, number)))
    });
    of_zones
        .chain(filter.closed.iter().copied().map(Entry::Closed))
        .chain(filter.machines.iter().copied().map(Entry::Machine))
        .chain(filter.ingress.iter().copied().map(Entry::Ingress))
        .chain(filter.private.iter().copied().map(Entry::Private))
        .collect()
}

impl Entry {
    /// Its set and its key, if the table of this family has it.
    fn key(self, family: IpFamily) -> Option<(&'static str, Vec<u8>)> {
        let (set, address, port, zone) = match self {
            Self::Caller(Caller::Cgroup(id), _) => return Some((CGROUPS, id.to_ne_bytes().to_vec())),
            Self::Caller(Caller::Address(address), _) => (CALLERS, address, None, None),
            Self::Allowed(target, zone) => (ALLOWED, target.address, Some(target.port), Some(zone)),
            Self::Neighbour(address, zone) => (NEIGHBOURS, address, None, Some(zone)),
            Self::Closed(target) => (CLOSED, target.address, Some(target.port), None),
            Self::Machine(address) => (MACHINES, address, None, None),
            Self::Ingress(target) => (INGRESS, target.address, Some(target.port), None),
            Self::Private(target) => (PRIVATE, target.address, Some(target.port), None),
        };
        let port = port.map(|port| (u32::from(port) << 16).to_be_bytes());
        let key = octets(address).into_iter().chain(port.into_iter().chain(zone.map(u32::to_ne_bytes)).flatten());
        (IpFamily::of(address) == family).then(|| (set, key.collect()))
    }
}

/// The requests that create the empty sets.
pub(super) fn create(family: IpFamily, table: &str) -> Vec<Request> {
    let address = family.pick(TYPE_IPV4, TYPE_IPV6);
    let verdicts = || vec![SetAttribute::Flags(SetFlags::Map), SetAttribute::DataType(DATA_VERDICT)];
    let expiring = vec![
        SetAttribute::Flags(SetFlags::Eval | SetFlags::Timeout),
        SetAttribute::Timeout(SEEN_TIMEOUT_MS),
        SetAttribute::Description(vec![SetDescription::Size(MAX_SEEN)]),
    ];
    let all: [(&str, &[u32], Vec<SetAttribute>); 9] = [
        (CALLERS, &[address], verdicts()),
        (CGROUPS, &[TYPE_CGROUP], verdicts()),
        (ALLOWED, &[address, TYPE_SERVICE, TYPE_MARK], Vec::new()),
        (NEIGHBOURS, &[address, TYPE_MARK], Vec::new()),
        (CLOSED, &[address, TYPE_SERVICE], Vec::new()),
        (MACHINES, &[address], Vec::new()),
        (INGRESS, &[address, TYPE_SERVICE], Vec::new()),
        (PRIVATE, &[address, TYPE_SERVICE], Vec::new()),
        (SEEN, &[address, TYPE_SERVICE, TYPE_MARK], expiring),
    ];
    let length = |kind: &u32| match *kind {
        TYPE_IPV6 => 16_u32,
        TYPE_CGROUP => 8,
        _ => 4,
    };
    let create = |(id, (name, key, mut attributes)): (u32, (&str, &[u32], Vec<SetAttribute>))| {
        attributes.extend([SetAttribute::Table(table.into()), SetAttribute::Name(name.into()), SetAttribute::Id(id)]);
        attributes.extend([SetAttribute::KeyType(concatenation(key)), SetAttribute::KeyLen(key.iter().map(length).sum())]);
        request(family, format!("create the nftables set {name}"), NfTablesMessage::NewSet(SetMessage { attributes }), NLM_F_CREATE)
    };
    (family.pick(1, 101)..).zip(all).map(create).collect()
}

/// The requests that add the entries, or delete them.
pub(crate) fn change(family: IpFamily, table: &str, entries: &[Entry], adds: bool) -> Vec<Request> {
    let mut by_set = BTreeMap::<_, Vec<_>>::new();
    for (entry, (set, key)) in entries.iter().filter_map(|entry| Some((entry, entry.key(family)?))) {
        let mut attributes = vec![SetElementAttribute::Key(DataAttribute::Value(key))];
        if let (Entry::Caller(_, zone), true) = (entry, adds) {
            attributes.push(SetElementAttribute::Data(DataAttribute::Verdict(goto_verdict(&zone_chain(*zone)))));
        }
        by_set.entry(set).or_default().push(ListAttribute::Element(attributes));
    }
    let message = |(set, chunk): (&str, &[ListAttribute<SetElementAttribute>])| {
        let attributes =
            vec![SetElementList::Table(table.into()), SetElementList::Set(set.into()), SetElementList::Elements(chunk.to_vec())];
        let (message, operation) = (SetElementMessage { attributes }, format!("change the nftables set {set}"));
        match adds {
            true => request(family, operation, NfTablesMessage::NewSetElement(message), NLM_F_CREATE),
            false => request(family, operation, NfTablesMessage::DeleteSetElement(message), 0),
        }
    };
    by_set.iter().flat_map(|(set, elements)| elements.chunks(ELEMENTS_PER_MESSAGE).map(move |chunk| (*set, chunk))).map(message).collect()
}

/// The zones and destinations in a listing of [`SEEN`].
pub(crate) fn parse_seen(body: &[u8]) -> impl Iterator<Item = (u32, Target)> {
    elements_in(body).filter_map(|element| {
        let (rest, zone) = key_of(element)?.split_last_chunk::<4>()?;
        let (address, &[high, low, _, _]) = rest.split_last_chunk::<4>()?;
        Some((u32::from_ne_bytes(*zone), Target { address: from_octets(address)?, port: u16::from_be_bytes([high, low]) }))
    })
}
