//! The table inside an allocation's namespace that blocks access to given ports from all interfaces except loopback.

use netlink_packet_netfilter::nftables::{InetHookNumber, MetaKey, Operator, Register};

use super::{Ruleset, expression as expr};
use crate::netlink::Request;

const CHAIN: &str = "input";

/// Builds the requests that create the table for one address family.
pub(crate) fn write(table: Ruleset<'_>, ports: &[u16]) -> Vec<Request> {
    let close = |port: &u16| {
        let is_port = vec![expr::load_destination_port(Register::Reg1), expr::compare(Operator::Equal, &port.to_be_bytes())];
        let from_outside = expr::interface_is(MetaKey::Iifname, Operator::NotEqual, "lo");
        table.rule(CHAIN, vec![from_outside, expr::is_tcp(), is_port, vec![expr::drop_packet()]])
    };
    [table.create_table(), table.chain(CHAIN, "filter", InetHookNumber::LocalIn, 0)].into_iter().chain(ports.iter().map(close)).collect()
}
