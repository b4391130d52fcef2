//! Port map elements, one per published port.

use std::net::IpAddr;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use netlink_packet_netfilter::nftables::{
    DataAttribute, ListAttribute, NfTablesMessage, SetElementAttribute, SetElementList, SetElementMessage,
};

use super::request;
use super::ruleset::{MAP_ALL_ADDRESSES, MAP_ONE_ADDRESS};
use crate::attachment::{Port, Protocol};
use crate::attributes::{NETFILTER_HEADER, attributes, find};
use crate::netlink::Request;
use crate::subnet::{IpFamily, from_octets, octets};

/// Maximum elements per message, whose list attribute has a 16-bit length.
pub(super) const ELEMENTS_PER_MESSAGE: usize = 256;
/// The entry of an element's user data that `nft list` shows as its comment.
const USER_DATA_COMMENT: u8 = 0;
/// The attribute with the bytes of a key or a value.
const VALUE: u16 = 1;

/// One published port of one attachment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Element<'a> {
    /// The attachment's id, kept in the kernel as the element's comment.
    pub(crate) owner: &'a str,
    pub(crate) address: IpAddr,
    pub(crate) port: Port,
}

impl Element<'_> {
    /// The key: each field padded to four bytes.
    fn key(&self) -> Vec<u8> {
        let [high, low] = self.port.host_port.to_be_bytes();
        let mut key = self.port.host_ip.map(octets).unwrap_or_default();
        key.extend([self.port.protocol.number(), 0, 0, 0, high, low, 0, 0]);
        key
    }

    fn data(&self) -> Vec<u8> {
        let [high, low] = self.port.container_port.to_be_bytes();
        let mut data = octets(self.address);
        data.extend([high, low, 0, 0]);
        data
    }

    fn comment(&self) -> Vec<u8> {
        let length = u8::try_from(self.owner.len() + 1).unwrap_or(u8::MAX);
        let text = self.owner.bytes().take(usize::from(length) - 1);
        [USER_DATA_COMMENT, length].into_iter().chain(text).chain([0]).collect()
    }
}

/// Adds elements. The kernel rejects a key that already exists.
pub(crate) fn add_elements(table: &str, elements: &[Element<'_>]) -> Vec<Request> {
    messages(table, elements, |element| {
        vec![
            SetElementAttribute::Key(DataAttribute::Value(element.key())),
            SetElementAttribute::Data(DataAttribute::Value(element.data())),
            SetElementAttribute::UserData(element.comment()),
        ]
    })
    .map(|(family, operation, message)| {
        let message = NfTablesMessage::NewSetElement(message);
        request(family, format!("add {operation}"), message, NLM_F_CREATE | NLM_F_EXCL)
    })
    .collect()
}

/// Deletes elements. The kernel rejects a key that does not exist.
pub(crate) fn delete_elements(table: &str, elements: &[Element<'_>]) -> Vec<Request> {
    messages(table, elements, |element| vec![SetElementAttribute::Key(DataAttribute::Value(element.key()))])
        .map(|(family, operation, message)| request(family, format!("delete {operation}"), NfTablesMessage::DeleteSetElement(message), 0))
        .collect()
}

/// Groups the elements by map and splits each group into messages.
fn messages(
    table: &str,
    elements: &[Element<'_>],
    encode: impl Fn(&Element<'_>) -> Vec<SetElementAttribute>,
) -> impl Iterator<Item = (IpFamily, String, SetElementMessage)> {
    let maps = IpFamily::BOTH.into_iter().flat_map(|family| [(family, MAP_ONE_ADDRESS), (family, MAP_ALL_ADDRESSES)]);
    maps.flat_map(move |(family, map)| {
        let elements: Vec<_> =
            elements.iter().filter(|e| IpFamily::of(e.address) == family && e.port.host_ip.is_some() == (map == MAP_ONE_ADDRESS)).collect();
        let chunks: Vec<_> = elements
            .chunks(ELEMENTS_PER_MESSAGE)
            .map(|chunk| {
                let list = chunk.iter().map(|e| ListAttribute::Element(encode(e))).collect();
                let attributes = vec![SetElementList::Table(table.into()), SetElementList::Set(map.into()), SetElementList::Elements(list)];
                let first = chunk.first().map_or("", |e| e.owner);
                let operation = format!("{} port maps of {first} and others", chunk.len());
                (family, operation, SetElementMessage { attributes })
            })
            .collect();
        chunks
    })
}

/// Builds the requests that dump both maps.
pub(crate) fn dump_elements(family: IpFamily, table: &str) -> [Request; 2] {
    [MAP_ONE_ADDRESS, MAP_ALL_ADDRESSES].map(|map| {
        let attributes = vec![SetElementList::Table(table.into()), SetElementList::Set(map.into())];
        let message = NfTablesMessage::GetSetElement(SetElementMessage { attributes });
        request(family, format!("list the nftables map {map}"), message, NLM_F_DUMP)
    })
}

/// Parses one response message of [`dump_elements`] into owner, address and port.
pub(crate) fn parse_elements(payload: &[u8]) -> Vec<(String, IpAddr, Port)> {
    elements_in(payload.get(NETFILTER_HEADER..).unwrap_or_default()).filter_map(parse_element).collect()
}

/// The elements in the attributes of a listed set.
pub(super) fn elements_in(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    const ELEMENTS: u16 = 3;
    attributes(find(body, ELEMENTS).unwrap_or_default()).map(|(_, element)| element)
}

pub(super) fn key_of(element: &[u8]) -> Option<&[u8]> {
    const KEY: u16 = 1;
    find(find(element, KEY)?, VALUE)
}

fn parse_element(element: &[u8]) -> Option<(String, IpAddr, Port)> {
    const DATA: u16 = 2;
    const USER_DATA: u16 = 6;
    let key = key_of(element)?;
    let (address, &[to_high, to_low, _, _]) = find(find(element, DATA)?, VALUE)?.split_last_chunk::<4>()?;
    let (host_ip, &[protocol, _, _, _, high, low, _, _]) = key.split_last_chunk::<8>()?;
    let host_ip = from_octets(host_ip);
    let port = Port {
        protocol: Protocol::from_number(protocol)?,
        host_port: u16::from_be_bytes([high, low]),
        host_ip,
        container_port: u16::from_be_bytes([to_high, to_low]),
    };
    let owner = find(element, USER_DATA).map(comment).unwrap_or_default();
    Some((owner, from_octets(address)?, port))
}

fn comment(user_data: &[u8]) -> String {
    match user_data {
        [USER_DATA_COMMENT, _, text @ ..] => crate::attributes::text(text),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::cast_possible_truncation)]
    use super::*;
    use crate::attachment::MAX_ID;
    use crate::attributes::frames;

    fn port(host_ip: Option<[u8; 4]>, host_port: u16) -> Port {
        let host_ip = host_ip.map(IpAddr::from);
        Port { protocol: Protocol::Tcp, host_port, host_ip, container_port: 80 }
    }

    fn element(host_ip: Option<[u8; 4]>, host_port: u16) -> Element<'static> {
        Element { owner: "web", address: IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2)), port: port(host_ip, host_port) }
    }

    #[test]
    fn keys_and_data_are_padded_words() {
        let all = element(None, 8080);
        assert_eq!(all.key(), [6, 0, 0, 0, 0x1f, 0x90, 0, 0]);
        assert_eq!(all.data(), [10, 0, 0, 2, 0, 80, 0, 0]);
        assert_eq!(all.comment(), b"\x00\x04web\x00");
        let one = element(Some([127, 0, 0, 1]), 8080);
        assert_eq!(one.key(), [127, 0, 0, 1, 6, 0, 0, 0, 0x1f, 0x90, 0, 0]);
    }

    #[test]
    fn elements_round_trip() {
        let elements = [element(None, 8080), element(Some([127, 0, 0, 1]), 8081)];
        let read: Vec<_> =
            add_elements("floe", &elements).iter().flat_map(|r| parse_elements(frames(r.bytes()).next().unwrap().payload)).collect();
        let owner = || "web".to_owned();
        let address = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
        assert_eq!(read, [(owner(), address, port(Some([127, 0, 0, 1]), 8081)), (owner(), address, port(None, 8080)),]);
    }

    #[test]
    fn messages_hold_a_bounded_number_of_elements() {
        let owner = "x".repeat(MAX_ID);
        let elements: Vec<_> =
            (1..=ELEMENTS_PER_MESSAGE as u16 + 1).map(|p| Element { owner: &owner, ..element(Some([127, 0, 0, 1]), p) }).collect();
        assert_eq!(add_elements("floe", &elements[1..]).len(), 1);
        let two = add_elements("floe", &elements);
        assert_eq!(two.len(), 2);
        assert!(two[0].bytes().len() < usize::from(u16::MAX));
        let count: usize = two.iter().map(|r| parse_elements(frames(r.bytes()).next().unwrap().payload).len()).sum();
        assert_eq!(count, elements.len());
    }

    #[test]
    fn garbage_yields_no_elements() {
        assert!(parse_elements(&[]).is_empty());
        assert!(parse_elements(&[0xff; 64]).is_empty());
    }
}
