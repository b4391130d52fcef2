//! Evaluates firewall rules against a packet of which only some fields are known. No I/O.
//!
//! An unsupported condition may or may not match, so both paths are followed. A packet counts as dropped only if no path accepts it, so an
//! unusual ruleset can hide a problem but does not raise a false alarm.

use std::collections::BTreeMap;

use crate::config::{MAX_INTERFACE_NAME, NetworkConfig};

/// Maximum depth of jumps to follow; deeper ones are assumed to accept. nftables allows 16 levels.
const MAX_DEPTH: usize = 64;

// Connection states and status bits, as nftables numbers them.
const STATE_ESTABLISHED: u32 = 1 << 1;
const STATE_NEW: u32 = 1 << 3;
const STATUS_SNAT: u32 = 1 << 4;
const STATUS_DNAT: u32 = 1 << 5;
const PROTOCOL_TCP: u8 = 6;
const FAMILY_IPV4: u8 = 2;

/// A property of a packet, in the byte layout of an nftables register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    InputInterface,
    OutputInterface,
    Family,
    Protocol,
    Source,
    Destination,
    State,
    Status,
    /// The state and NAT bits as the iptables conntrack match combines them.
    IptablesState,
}

#[derive(Debug, Clone)]
pub(super) enum Condition {
    /// The masked field starts with one of the values. Bytes beyond the mask are compared in full.
    OneOf {
        field: Field,
        mask: Vec<u8>,
        values: Vec<Vec<u8>>,
        is_negated: bool,
    },
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) enum Verdict {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

#[derive(Debug)]
pub(super) struct Rule {
    pub(super) conditions: Vec<Condition>,
    pub(super) verdict: Verdict,
}

/// A base chain and the chains that it can reach.
#[derive(Debug)]
pub(super) struct Filter {
    pub(super) base_chain: String,
    pub(super) policy_drops: bool,
    pub(super) chains: BTreeMap<String, Vec<Rule>>,
}

/// A packet's direction relative to the bridge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Inbound,
    Outbound,
}

/// A hypothetical TCP packet between an arbitrary allocation and another machine.
pub(super) struct Packet<'a> {
    config: &'a NetworkConfig,
    uplink: Option<&'a str>,
    direction: Direction,
    state: u32,
    status: u32,
}

impl<'a> Packet<'a> {
    /// The first packet of a connection that is opened in `direction`, and its reply.
    pub(super) fn handshake(config: &'a NetworkConfig, uplink: Option<&'a str>, direction: Direction) -> [Self; 2] {
        let packet = |direction, state, status| Self { config, uplink, direction, state, status };
        match direction {
            Direction::Inbound => [packet(direction, STATE_NEW, STATUS_DNAT), packet(Direction::Outbound, STATE_ESTABLISHED, STATUS_DNAT)],
            Direction::Outbound => [packet(direction, STATE_NEW, 0), packet(Direction::Inbound, STATE_ESTABLISHED, STATUS_SNAT)],
        }
    }

    /// Each byte of the field with the mask of its known bits; empty if nothing is known.
    fn read(&self, field: Field) -> Vec<(u8, u8)> {
        let exact = |bytes: &[u8]| -> Vec<(u8, u8)> { bytes.iter().map(|byte| (*byte, u8::MAX)).collect() };
        let name = |name: &str| exact(&name.bytes().chain(std::iter::repeat(0)).take(MAX_INTERFACE_NAME + 1).collect::<Vec<_>>());
        let subnet = self.config.subnet;
        match (field, self.direction) {
            (Field::InputInterface, Direction::Outbound) | (Field::OutputInterface, Direction::Inbound) => name(&self.config.bridge),
            (Field::InputInterface | Field::OutputInterface, _) => self.uplink.map(name).unwrap_or_default(),
            (Field::Source, Direction::Outbound) | (Field::Destination, Direction::Inbound) => {
                subnet.network().octets().into_iter().zip(subnet.mask().octets()).collect()
            }
            (Field::Source | Field::Destination, _) => Vec::new(),
            (Field::Family, _) => exact(&[FAMILY_IPV4]),
            (Field::Protocol, _) => exact(&[PROTOCOL_TCP]),
            (Field::State, _) => exact(&self.state.to_ne_bytes()),
            (Field::Status, _) => self.status.to_ne_bytes().into_iter().zip((STATUS_SNAT | STATUS_DNAT).to_ne_bytes()).collect(),
            (Field::IptablesState, _) => exact(&(self.state | (self.status << 2)).to_ne_bytes()),
        }
    }
}

/// A three-valued match result, ordered so that `min` is "and" and `max` is "or".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    No,
    Maybe,
    Yes,
}

impl Condition {
    /// Converts an iptables match extension, which both iptables backends store in the same layout. Returns `None` if it always matches.
    pub(super) fn from_extension(name: &str, revision: u32, data: &[u8]) -> Option<Self> {
        // Offsets and flags of `xt_conntrack_mtinfo2` and `xt_conntrack_mtinfo3`.
        const MATCH_FLAGS: usize = 146;
        const INVERT_FLAGS: usize = 148;
        const STATE_MASK: usize = 150;
        const BY_STATE: u16 = 1;
        const STATE_ALIAS: u16 = 1 << 13;
        let word = |at: usize| data.get(at..)?.first_chunk().map(|bytes| u16::from_ne_bytes(*bytes));
        match (name, revision, [MATCH_FLAGS, INVERT_FLAGS, STATE_MASK].map(word)) {
            ("comment", ..) => None,
            ("conntrack", 2 | 3, [Some(flags), Some(inverted), Some(states)]) if flags & !STATE_ALIAS == BY_STATE => Some(Self::OneOf {
                field: Field::IptablesState,
                mask: u32::from(states).to_ne_bytes().to_vec(),
                values: vec![vec![0; 4]],
                is_negated: inverted & BY_STATE == 0,
            }),
            _ => Some(Self::Unknown),
        }
    }

    fn test(&self, packet: &Packet<'_>) -> Match {
        let Self::OneOf { field, mask, values, is_negated } = self else { return Match::Maybe };
        let actual = packet.read(*field);
        let byte = |(i, expected): (usize, &u8)| {
            let ((value, known), mask) = (actual.get(i).copied().unwrap_or_default(), mask.get(i).copied().unwrap_or(u8::MAX));
            match ((value ^ expected) & mask & known, mask & !known) {
                (0, 0) => Match::Yes,
                (0, _) => Match::Maybe,
                _ => Match::No,
            }
        };
        match values.iter().filter_map(|value| value.iter().enumerate().map(byte).min()).max().unwrap_or(Match::No) {
            Match::Yes if *is_negated => Match::No,
            Match::No if *is_negated => Match::Yes,
            other => other,
        }
    }
}

impl Verdict {
    /// Converts an iptables target extension. Returns `None` if evaluation continues after it, as after `LOG` or `MARK`.
    pub(super) fn from_extension(name: &str) -> Option<Self> {
        match name {
            "REJECT" => Some(Self::Drop),
            "NFQUEUE" | "SYNPROXY" => Some(Self::Accept),
            _ => None,
        }
    }
}

/// The most permissive possible result for a packet in a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Dropped,
    Returned,
    Accepted,
}

impl Filter {
    /// Whether the packet is dropped regardless of its unknown fields.
    pub(super) fn drops(&self, packet: &Packet<'_>) -> bool {
        match self.walk(&self.base_chain, packet, &mut BTreeMap::new(), 0) {
            Outcome::Dropped => true,
            Outcome::Returned => self.policy_drops,
            Outcome::Accepted => false,
        }
    }

    fn walk<'a>(&'a self, chain: &'a str, packet: &Packet<'_>, seen: &mut BTreeMap<&'a str, Outcome>, depth: usize) -> Outcome {
        if let Some(outcome) = seen.get(chain).copied().or((depth > MAX_DEPTH).then_some(Outcome::Accepted)) {
            return outcome;
        }
        let (mut most_permissive, mut fallthrough) = (Outcome::Dropped, Outcome::Returned);
        for rule in self.chains.get(chain).into_iter().flatten() {
            let matches = rule.conditions.iter().map(|condition| condition.test(packet)).min().unwrap_or(Match::Yes);
            let outcome = match &rule.verdict {
                _ if matches == Match::No => continue,
                Verdict::Accept => Outcome::Accepted,
                Verdict::Drop => Outcome::Dropped,
                Verdict::Return => Outcome::Returned,
                Verdict::Goto(target) => self.walk(target, packet, seen, depth + 1),
                Verdict::Jump(target) => match self.walk(target, packet, seen, depth + 1) {
                    Outcome::Returned => continue,
                    other => other,
                },
            };
            most_permissive = most_permissive.max(outcome);
            if matches == Match::Yes {
                fallthrough = Outcome::Dropped;
                break;
            }
        }
        *seen.entry(chain).or_insert(most_permissive.max(fallthrough))
    }
}
