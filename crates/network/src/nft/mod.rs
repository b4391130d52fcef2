//! nftables: one table per address family that holds the port maps and the NAT rules.
//!
//! No I/O: builds and parses messages. The table has two maps, one for ports published on a single host address and one for ports published
//! on all of them. An allocation only adds and removes elements, at a cost independent of their number.

pub(crate) mod dns;
mod element;
mod expression;
pub(crate) mod filter;
pub(crate) mod guard;
mod listing;
mod ruleset;
pub(crate) mod services;

pub(crate) use element::{Element, add_elements, delete_elements, dump_elements, parse_elements};
pub(crate) use listing::{Listing, TableFamily, is_dormant};
pub(crate) use ruleset::{CHAINS_AND_RULES, Ruleset, delete_table, dump_tables, parse_table};

use netlink_packet_netfilter::nftables::NfTablesMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};

use crate::netlink::Request;
use crate::subnet::IpFamily;

/// Wraps an nftables message in a request for `family`.
fn request(family: IpFamily, operation: impl Into<String>, message: NfTablesMessage, flags: u16) -> Request {
    let header = NetfilterHeader::new(NetfilterProtoFamily::from(family as u8), 0, 0);
    Request::new(operation, NetfilterMessage::new(header, message), flags)
}
