//! The expressions that floe's rules are built from, each an instruction of the nftables register machine.
//!
//! Expressions that the packet crate has no type for are encoded attribute by attribute, with the numbers from the kernel's `nf_tables.h`.

use std::net::IpAddr;

use netlink_packet_core::DefaultNla;
use netlink_packet_netfilter::nftables::{
    Bitwise, Cmp, DataAttribute, ExpressionAttribute, Expressions, Immediate, ListAttribute, Lookup, Meta, MetaKey, Operator, Payload,
    Register, Verdict, VerdictAttribute,
};

use crate::config::MAX_INTERFACE_NAME;
use crate::subnet::{IpFamily, Subnet, octets};

/// One step of a rule.
pub(super) type Expression = ListAttribute<ExpressionAttribute>;

const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;

const DESTINATION_PORT: u32 = 2;
const RTN_LOCAL: u32 = 2;
const CT_DREG: u16 = 1;
const CT_KEY: u16 = 2;
const CT_KEY_STATE: u32 = 0;
const CT_KEY_DIRECTION: u32 = 1;
const CT_KEY_STATUS: u32 = 2;
pub(super) const STATE_ESTABLISHED: u32 = 1 << 1;
pub(super) const STATE_RELATED: u32 = 1 << 2;
pub(super) const STATE_NEW: u32 = 1 << 3;
const CT_STATUS_DNAT: u32 = 1 << 5;
const NF_ACCEPT: u32 = 1;
const NF_DROP: u32 = 0;

/// Continues only if the destination is an address of this host.
pub(super) fn destination_is_local() -> Vec<Expression> {
    const DREG: u16 = 1;
    const RESULT: u16 = 2;
    const FLAGS: u16 = 3;
    const RESULT_ADDRTYPE: u32 = 3;
    const FLAG_DADDR: u32 = 2;
    let attributes = vec![(DREG, Register::Reg1.into()), (RESULT, RESULT_ADDRTYPE), (FLAGS, FLAG_DADDR)];
    vec![untyped("fib", attributes), compare(Operator::Equal, &RTN_LOCAL.to_ne_bytes())]
}

/// Loads the destination address into the first register.
pub(super) fn load_destination_address(family: IpFamily) -> Expression {
    payload(NETWORK_HEADER, family.pick(16, 24), family.pick(4, 16), Register::Reg1)
}

/// Loads the source address into the first register.
pub(super) fn load_source_address(family: IpFamily) -> Expression {
    payload(NETWORK_HEADER, family.pick(12, 8), family.pick(4, 16), Register::Reg1)
}

/// Continues only if the set contains the key that starts in the first register.
pub(super) fn is_member(set: &str) -> Expression {
    Expressions::Lookup(vec![Lookup::Set(set.into()), Lookup::SourceRegister(Register::Reg1)]).into()
}

/// Continues only if it does not.
pub(super) fn is_no_member(set: &str) -> Expression {
    const INVERTED: u32 = 1;
    Expressions::Lookup(vec![Lookup::Set(set.into()), Lookup::SourceRegister(Register::Reg1), Lookup::Flags(INVERTED)]).into()
}

/// Takes the verdict that the map has for the first register, if it has one.
pub(super) fn look_up_verdict(map: &str) -> Expression {
    let registers = [Lookup::SourceRegister(Register::Reg1), Lookup::DestinationRegister(Register::Verdict)];
    Expressions::Lookup([Lookup::Set(map.into())].into_iter().chain(registers).collect()).into()
}

/// Adds the key that starts in the first register to the set, or renews its timeout.
pub(super) fn record_in(set: &str) -> Expression {
    const SET_NAME: u16 = 1;
    const OPERATION: u16 = 3;
    const KEY_REGISTER: u16 = 4;
    const UPDATE: u32 = 1;
    let name = DefaultNla::new(SET_NAME, set.bytes().chain([0]).collect());
    let attributes = vec![name, word(OPERATION, UPDATE), word(KEY_REGISTER, Register::Reg1.into())];
    Expressions::Other { expression_type: "dynset".into(), attributes }.into()
}

/// Loads the ID of the sending socket's cgroup, or of its ancestor that is `level` below the root.
pub(super) fn load_cgroup(level: u32) -> Expression {
    const KEY: u16 = 1;
    const DREG: u16 = 2;
    const LEVEL: u16 = 3;
    const KEY_CGROUP_V2: u32 = 3;
    untyped("socket", vec![(KEY, KEY_CGROUP_V2), (DREG, Register::Reg1.into()), (LEVEL, level)])
}

/// Loads the number of the transport protocol into a register.
pub(super) fn load_protocol(register: Register) -> Expression {
    Expressions::Meta(vec![Meta::Key(MetaKey::L4Proto), Meta::DestinationRegister(register)]).into()
}

/// Loads the destination port into a register.
pub(super) fn load_destination_port(register: Register) -> Expression {
    payload(TRANSPORT_HEADER, DESTINATION_PORT, 2, register)
}

/// Replaces the key in the first register with its value in the map. Ends the rule if there is none.
pub(super) fn look_up(map: &str) -> Expression {
    Expressions::Lookup(vec![Lookup::Set(map.into()), Lookup::SourceRegister(Register::Reg1), Lookup::DestinationRegister(Register::Reg1)])
        .into()
}

/// DNATs the packet to the address in the first register and the port in the next word.
pub(super) fn translate_destination(family: IpFamily) -> Expression {
    const TYPE: u16 = 1;
    const FAMILY: u16 = 2;
    const ADDRESS_REGISTER: u16 = 3;
    const PORT_REGISTER: u16 = 5;
    const TYPE_DNAT: u32 = 1;
    untyped(
        "nat",
        vec![
            (TYPE, TYPE_DNAT),
            (FAMILY, family as u32),
            (ADDRESS_REGISTER, Register::Reg1.into()),
            (PORT_REGISTER, family.pick(Register::Reg32_01, Register::Reg32_04).into()),
        ],
    )
}

/// Rewrites the source to the address of the outgoing interface.
pub(super) fn masquerade() -> Expression {
    untyped("masq", vec![])
}

/// Drops the packet.
pub(super) fn drop_packet() -> Expression {
    verdict(NF_DROP)
}

/// Accepts the packet, which ends the chain.
pub(super) fn accept() -> Expression {
    verdict(NF_ACCEPT)
}

fn verdict(code: u32) -> Expression {
    decide(vec![VerdictAttribute::Code(Verdict::Other(code))])
}

/// Goes on in the calling chain.
pub(super) fn return_to_caller() -> Expression {
    decide(vec![VerdictAttribute::Code(Verdict::Return)])
}

/// Calls a chain.
pub(super) fn jump(chain: &str) -> Expression {
    decide(vec![VerdictAttribute::Code(Verdict::Jump), VerdictAttribute::Chain(chain.into())])
}

/// Goes on in another chain, without coming back.
pub(super) fn goto(chain: &str) -> Expression {
    decide(goto_verdict(chain))
}

/// The same, as the value of a map.
pub(super) fn goto_verdict(chain: &str) -> Vec<VerdictAttribute> {
    vec![VerdictAttribute::Code(Verdict::Goto), VerdictAttribute::Chain(chain.into())]
}

fn decide(verdict: Vec<VerdictAttribute>) -> Expression {
    Expressions::Immediate(vec![Immediate::DestinationRegister(Register::Verdict), Immediate::Data(DataAttribute::Verdict(verdict))]).into()
}

/// Continues only if the source is in the network.
pub(super) fn source_is_in(subnet: Subnet<IpAddr>) -> Vec<Expression> {
    address_is_in(load_source_address(subnet.family()), subnet)
}

/// Continues only if the destination is in the network.
pub(super) fn destination_is_in(subnet: Subnet<IpAddr>) -> Vec<Expression> {
    address_is_in(load_destination_address(subnet.family()), subnet)
}

/// Continues only if the destination is outside the network.
pub(super) fn destination_is_not_in(subnet: Subnet<IpAddr>) -> Vec<Expression> {
    vec![load_destination_address(subnet.family()), mask(&octets(subnet.mask())), compare(Operator::NotEqual, &octets(subnet.network()))]
}

/// Continues only for TCP.
pub(super) fn is_tcp() -> Vec<Expression> {
    vec![load_protocol(Register::Reg1), compare(Operator::Equal, &[crate::Protocol::Tcp.number()])]
}

/// Loads a random number in `first..first + count`.
pub(super) fn load_random(register: Register, first: u32, count: u32) -> Expression {
    const DREG: u16 = 1;
    const MODULUS: u16 = 2;
    const TYPE: u16 = 3;
    const OFFSET: u16 = 4;
    const TYPE_RANDOM: u32 = 1;
    untyped("numgen", vec![(DREG, register.into()), (MODULUS, count), (TYPE, TYPE_RANDOM), (OFFSET, first)])
}

/// Refuses a packet with a TCP reset, or else with "port unreachable".
pub(super) fn reject(family: IpFamily, is_tcp: bool) -> Expression {
    const TYPE: u16 = 1;
    const ICMP_CODE: u16 = 2;
    let port_unreachable = DefaultNla::new(ICMP_CODE, vec![family.pick(3, 4)]);
    let attributes = [word(TYPE, is_tcp.into())].into_iter().chain((!is_tcp).then_some(port_unreachable)).collect();
    Expressions::Other { expression_type: "reject".into(), attributes }.into()
}

/// Continues only if the connection's destination was translated.
pub(super) fn connection_was_translated() -> Vec<Expression> {
    connection_has(CT_KEY_STATUS, CT_STATUS_DNAT, Operator::NotEqual)
}

/// Continues only if it was not.
pub(super) fn connection_is_direct() -> Vec<Expression> {
    connection_has(CT_KEY_STATUS, CT_STATUS_DNAT, Operator::Equal)
}

/// Continues only in one of these states, of which each is a bit.
pub(super) fn connection_state_is(states: u32) -> Vec<Expression> {
    connection_has(CT_KEY_STATE, states, Operator::NotEqual)
}

/// Continues only for a packet from the end that was called.
pub(super) fn is_reply() -> Vec<Expression> {
    const REPLY: u8 = 1;
    vec![load_connection(CT_KEY_DIRECTION), compare(Operator::Equal, &[REPLY])]
}

fn connection_has(key: u32, bits: u32, to_zero: Operator) -> Vec<Expression> {
    vec![load_connection(key), mask(&bits.to_ne_bytes()), compare(to_zero, &[0; 4])]
}

fn load_connection(key: u32) -> Expression {
    untyped("ct", vec![(CT_DREG, Register::Reg1.into()), (CT_KEY, key)])
}

/// Continues only if the output (`Oifname`) or input (`Iifname`) interface compares to `name` as `operator` requires.
pub(super) fn interface_is(key: MetaKey, operator: Operator, name: &str) -> Vec<Expression> {
    let mut padded = [0; MAX_INTERFACE_NAME + 1];
    padded.iter_mut().zip(name.bytes().take(MAX_INTERFACE_NAME)).for_each(|(to, from)| *to = from);
    vec![Expressions::Meta(vec![Meta::Key(key), Meta::DestinationRegister(Register::Reg1)]).into(), compare(operator, &padded)]
}

/// Continues only if the loaded address is in the network.
pub(super) fn address_is_in(load: Expression, subnet: Subnet<IpAddr>) -> Vec<Expression> {
    vec![load, mask(&octets(subnet.mask())), compare(Operator::Equal, &octets(subnet.network()))]
}

fn payload(base: u32, offset: u32, length: u32, register: Register) -> Expression {
    Expressions::Payload(vec![Payload::DestinationRegister(register), Payload::Base(base), Payload::Offset(offset), Payload::Len(length)])
        .into()
}

fn mask(bits: &[u8]) -> Expression {
    mask_in(Register::Reg1, bits)
}

/// Keeps only these bits of a register.
pub(super) fn mask_in(register: Register, bits: &[u8]) -> Expression {
    Expressions::Bitwise(vec![
        Bitwise::SourceRegister(register),
        Bitwise::DestinationRegister(register),
        Bitwise::Length(u32::try_from(bits.len()).unwrap_or(u32::MAX)),
        Bitwise::Mask(DataAttribute::Value(bits.to_vec())),
        Bitwise::Xor(DataAttribute::Value(vec![0; bits.len()])),
    ])
    .into()
}

pub(super) fn compare(operator: Operator, data: &[u8]) -> Expression {
    Expressions::Cmp(vec![Cmp::SourceRegister(Register::Reg1), Cmp::Op(operator), Cmp::Data(DataAttribute::Value(data.to_vec()))]).into()
}

fn untyped(name: &str, attributes: Vec<(u16, u32)>) -> Expression {
    let attributes = attributes.into_iter().map(|(kind, value)| word(kind, value)).collect();
    Expressions::Other { expression_type: name.into(), attributes }.into()
}

fn word(kind: u16, value: u32) -> DefaultNla {
    DefaultNla::new(kind, value.to_be_bytes().to_vec())
}

/// Continues only for ICMPv6 neighbour solicitations and advertisements.
pub(super) fn is_neighbour_discovery() -> Vec<Expression> {
    const ICMPV6: u8 = 58;
    const SOLICITATION: u8 = 135;
    const ADVERTISEMENT: u8 = 136;
    const CMP_LTE: u32 = 3;
    const CMP_GTE: u32 = 5;
    vec![
        load_protocol(Register::Reg1),
        compare(Operator::Equal, &[ICMPV6]),
        payload(TRANSPORT_HEADER, 0, 1, Register::Reg1),
        compare(CMP_GTE.into(), &[SOLICITATION]),
        compare(CMP_LTE.into(), &[ADVERTISEMENT]),
    ]
}

/// One end of a connection, as seen by a packet.
#[derive(Clone, Copy)]
pub(super) enum End {
    Source,
    Destination,
}

impl End {
    fn port_offset(self) -> u32 {
        match self {
            Self::Source => 0,
            Self::Destination => DESTINATION_PORT,
        }
    }
}

/// Continues only for this port.
pub(super) fn port_is(end: End, port: u16) -> Vec<Expression> {
    vec![payload(TRANSPORT_HEADER, end.port_offset(), 2, Register::Reg1), compare(Operator::Equal, &port.to_be_bytes())]
}

/// Overwrites a port of a TCP or UDP packet, and corrects its checksum.
pub(super) fn set_port(end: End, port: u16) -> Vec<Expression> {
    const BASE: u16 = 2;
    const OFFSET: u16 = 3;
    const LENGTH: u16 = 4;
    const SREG: u16 = 5;
    const CHECKSUM_FLAGS: u16 = 8;
    const TRANSPORT_CHECKSUM: u32 = 1;
    let location = [(BASE, TRANSPORT_HEADER), (OFFSET, end.port_offset()), (LENGTH, 2)];
    let attributes = location.into_iter().chain([(SREG, Register::Reg1.into()), (CHECKSUM_FLAGS, TRANSPORT_CHECKSUM)]).collect();
    vec![load_value(&port.to_be_bytes()), untyped("payload", attributes)]
}

/// Loads these bytes into the first register.
pub(super) fn load_value(bytes: &[u8]) -> Expression {
    Expressions::Immediate(vec![Immediate::DestinationRegister(Register::Reg1), Immediate::Data(DataAttribute::Value(bytes.to_vec()))])
        .into()
}

/// Loads the connection's original destination, before any NAT.
pub(super) fn load_original_destination(family: IpFamily) -> Expression {
    const KEY_DESTINATION_IPV4: u32 = 20;
    const KEY_DESTINATION_IPV6: u32 = 22;
    load_original(family.pick(KEY_DESTINATION_IPV4, KEY_DESTINATION_IPV6), Register::Reg1)
}

/// Loads the port of that destination.
pub(super) fn load_original_port(register: Register) -> Expression {
    const KEY_DESTINATION_PORT: u32 = 12;
    load_original(KEY_DESTINATION_PORT, register)
}

fn load_original(key: u32, register: Register) -> Expression {
    const DIRECTION: u16 = 3;
    const ORIGINAL: u8 = 0;
    let attributes = vec![word(CT_DREG, register.into()), word(CT_KEY, key), DefaultNla::new(DIRECTION, vec![ORIGINAL])];
    Expressions::Other { expression_type: "ct".into(), attributes }.into()
}

/// Translates one end of the connection to the IPv4 address in the first register.
pub(super) fn translate_address(end: End) -> Expression {
    const TYPE: u16 = 1;
    const FAMILY: u16 = 2;
    const ADDRESS_REGISTER: u16 = 3;
    let kind = u32::from(matches!(end, End::Destination));
    untyped("nat", vec![(TYPE, kind), (FAMILY, IpFamily::V4 as u32), (ADDRESS_REGISTER, Register::Reg1.into())])
}
