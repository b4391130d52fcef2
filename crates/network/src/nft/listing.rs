//! Requests that read nftables objects of any table.

use netlink_packet_core::{DefaultNla, NLM_F_DUMP};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily, NetfilterSubsystem};

use crate::attributes::{find, u32_be};
use crate::netlink::Request;

/// The table families that see routed packets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TableFamily {
    Inet = 1,
    Ip = 2,
    Ip6 = 10,
}

/// The kind of object to list.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Listing<'a> {
    /// The counter that every transaction increments.
    Generation,
    Tables,
    Chains,
    Rules {
        table: &'a str,
        chain: Option<&'a str>,
    },
    Elements {
        table: &'a str,
        set: &'a str,
    },
}

impl Listing<'_> {
    pub(crate) fn request(self, family: TableFamily) -> Request {
        // The message types are the values of `NFT_MSG_GET*`. The table name is sent as attribute 1, and the chain or set name as attribute
        // 2.
        let (what, message_type, flags, names) = match self {
            Self::Generation => ("generation", 16, 0, [None, None]),
            Self::Tables => ("tables", 1, NLM_F_DUMP, [None, None]),
            Self::Chains => ("chains", 4, NLM_F_DUMP, [None, None]),
            Self::Rules { table, chain } => ("rules", 7, NLM_F_DUMP, [Some(table), chain]),
            Self::Elements { table, set } => ("set elements", 13, NLM_F_DUMP, [Some(table), Some(set)]),
        };
        let attributes = names.into_iter().flatten().zip(1..).map(|(name, kind)| DefaultNla::new(kind, name.bytes().chain([0]).collect()));
        let subsys = NetfilterSubsystem::NfTables;
        let inner = NetfilterMessageInner::Other { subsys, message_type, attributes: attributes.collect() };
        let header = NetfilterHeader::new(NetfilterProtoFamily::from(family as u8), 0, 0);
        Request::new(format!("read the nftables {what}"), NetfilterMessage::new(header, inner), flags)
            .needs("CONFIG_NF_TABLES (module nf_tables)")
    }
}

/// Whether a listed table is switched off.
pub(crate) fn is_dormant(table: &[u8]) -> bool {
    const FLAGS: u16 = 2;
    const DORMANT: u32 = 1;
    find(table, FLAGS).and_then(u32_be).is_some_and(|flags| flags & DORMANT != 0)
}
