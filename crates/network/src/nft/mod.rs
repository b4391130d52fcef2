//! nftables: one table per address family that holds the port maps and the address translation.
//!
//! Pure: builds and reads messages, sends none. The table has two maps, one for ports published on one
//! address of the host and one for ports on all of them; an allocation only adds and removes elements,
//! which costs the same however many there are.

pub(crate) mod dns;
mod element;
mod expression;
pub(crate) mod guard;
mod listing;
mod ruleset;
pub(crate) mod services;
pub(crate) mod zones;

pub(crate) use element::{Element, add_elements, delete_elements, dump_elements, parse_elements};
pub(crate) use listing::{Listing, TableFamily, is_dormant};
pub(crate) use ruleset::{CHAINS_AND_RULES, Ruleset, delete_table, dump_tables, parse_table};

use netlink_packet_netfilter::nftables::NfTablesMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};

use crate::netlink::Request;
use crate::subnet::IpFamily;

/// Wraps a message for our table's family.
fn request(family: IpFamily, operation: impl Into<String>, message: NfTablesMessage, flags: u16) -> Request {
    let header = NetfilterHeader::new(NetfilterProtoFamily::from(family as u8), 0, 0);
    Request::new(operation, NetfilterMessage::new(header, message), flags)
}
