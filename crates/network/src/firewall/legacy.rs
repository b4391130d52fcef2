//! Reads the filter table of iptables-legacy, which netlink does not show. Layouts are those of `ip_tables.h` and `x_tables.h`.

use std::collections::BTreeMap;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};

use super::filter::{Condition, Field, Filter, Rule, Verdict};
use super::{Firewall, Origin};
use crate::attributes::{text, u16_ne, u32_ne};
use crate::error::KernelError;
use crate::host;

const GET_INFO: i32 = 64;
const GET_ENTRIES: i32 = 65;
const NAME_BYTES: usize = 32;
// Size and field offsets of `ipt_getinfo`.
const INFO_BYTES: usize = 84;
const INFO_FORWARD_START: usize = 44;
const INFO_FORWARD_POLICY: usize = 64;
const INFO_SIZE: usize = 80;
// Offset of the entries in `ipt_get_entries`.
const ENTRIES_START: usize = 40;
// Field offsets and flags of `ipt_entry`.
const ENTRY_PROTOCOL: usize = 80;
const ENTRY_FLAGS: usize = 82;
const ENTRY_INVERTED: usize = 83;
const ENTRY_TARGET: usize = 88;
const ENTRY_LENGTH: usize = 90;
const ENTRY_MATCHES: usize = 112;
const FLAG_FRAGMENT: u8 = 1;
const FLAG_GOTO: u8 = 2;
const INVERTED_PROTOCOL: u8 = 0x40;
/// The fields of `ipt_ip`: offset, offset of the mask, length, inversion flag.
const MASKED_FIELDS: [(Field, usize, usize, usize, u8); 4] = [
    (Field::Source, 0, 8, 4, 0x08),
    (Field::Destination, 4, 12, 4, 0x10),
    (Field::InputInterface, 16, 48, 16, 0x01),
    (Field::OutputInterface, 32, 64, 16, 0x02),
];
const VERDICT_DROP: i32 = -1;
const VERDICT_RETURN: i32 = -5;

/// Reads the FORWARD chain, if the filter table is in use. Also returns the table's size in bytes.
pub(crate) fn read() -> Result<(Option<Firewall>, usize), KernelError> {
    // Check first that the table exists, because requesting it would create it.
    if !host::legacy_tables().lines().any(|table| table == "filter") {
        return Ok((None, 0));
    }
    let refused = |errno| KernelError::refused("read the iptables-legacy filter table", errno);
    let info = get_sockopt(GET_INFO, 0, INFO_BYTES).map_err(refused)?;
    let [start, policy, size] = [INFO_FORWARD_START, INFO_FORWARD_POLICY, INFO_SIZE].map(|at| u32_ne(&info, at).unwrap_or(0));
    let table = get_sockopt(GET_ENTRIES, size, ENTRIES_START + size as usize).map_err(refused)?;
    let filter = table.get(ENTRIES_START..).and_then(|entries| parse(entries, start as usize, policy as usize));
    Ok((filter.map(|filter| Firewall { origin: Origin::Legacy, filter }), table.len()))
}

#[allow(unsafe_code, reason = "these socket options take their request in the result buffer, which nix has no wrapper for")]
fn get_sockopt(option: i32, table_size: u32, buffer_bytes: usize) -> nix::Result<Vec<u8>> {
    let mut buffer = b"filter".to_vec();
    buffer.resize(NAME_BYTES, 0);
    buffer.extend(table_size.to_ne_bytes());
    buffer.resize(buffer_bytes, 0);
    let mut length = libc::socklen_t::try_from(buffer.len()).map_err(|_| Errno::E2BIG)?;
    let socket = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    // SAFETY: the kernel accesses at most `length` bytes of the buffer, and both outlive the call.
    Errno::result(unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, option, buffer.as_mut_ptr().cast(), &raw mut length) })?;
    Ok(buffer)
}

/// A match or a target.
struct Extension<'a> {
    name: String,
    revision: u8,
    data: &'a [u8],
}

/// Parses the extension at the start of `bytes`, and returns it with the remaining bytes.
fn extension(bytes: &[u8]) -> Option<(Extension<'_>, &[u8])> {
    let (record, rest) = bytes.split_at_checked(u16_ne(bytes, 0)?.into())?;
    let ([_, _, name @ .., revision], data) = record.split_first_chunk::<32>()?;
    Some((Extension { name: text(name), revision: *revision, data }, rest))
}

/// Parses the table's entries. Each chain is named after the offset of its first rule, because jumps refer to chains by offset.
fn parse(entries: &[u8], start: usize, policy: usize) -> Option<Filter> {
    let mut filter = Filter { base_chain: start.to_string(), policy_drops: false, chains: BTreeMap::new() };
    let (mut offset, mut chain) = (0, 0);
    while let Some(entry) = entries.get(offset..).filter(|rest| !rest.is_empty()) {
        let entry = entry.get(..usize::from(u16_ne(entry, ENTRY_LENGTH)?))?;
        let (head, target) = entry.split_at_checked(u16_ne(entry, ENTRY_TARGET)?.into())?;
        let ((target, _), next) = (extension(target)?, offset + entry.len());
        let verdict = match u32_ne(target.data, 0).filter(|_| target.name.is_empty()).map(u32::cast_signed) {
            None => Verdict::from_extension(&target.name),
            Some(VERDICT_DROP) => Some(Verdict::Drop),
            Some(VERDICT_RETURN) => Some(Verdict::Return),
            Some(..0) => Some(Verdict::Accept),
            // A rule without a target.
            Some(to) if usize::try_from(to) == Ok(next) => None,
            Some(to) if head.get(ENTRY_FLAGS)? & FLAG_GOTO != 0 => Some(Verdict::Goto(to.to_string())),
            Some(to) => Some(Verdict::Jump(to.to_string())),
        };
        filter.policy_drops |= offset == policy && matches!(verdict, Some(Verdict::Drop));
        if offset == start {
            chain = start;
        } else if target.name == "ERROR" {
            // The header of a user-defined chain.
            chain = next;
        }
        if let Some(verdict) = verdict {
            filter.chains.entry(chain.to_string()).or_default().push(Rule { conditions: conditions(head)?, verdict });
        }
        offset = next;
    }
    Some(filter)
}

fn conditions(head: &[u8]) -> Option<Vec<Condition>> {
    let inverted = *head.get(ENTRY_INVERTED)?;
    let mut conditions = Vec::new();
    for (field, at, mask_at, length, flag) in MASKED_FIELDS {
        let (value, mask) = (head.get(at..at + length)?.to_vec(), head.get(mask_at..mask_at + length)?.to_vec());
        conditions.push(Condition::OneOf { field, mask, values: vec![value], is_negated: inverted & flag != 0 });
    }
    if let Ok(protocol @ 1..) = u8::try_from(u16_ne(head, ENTRY_PROTOCOL)?) {
        let is_negated = inverted & INVERTED_PROTOCOL != 0;
        conditions.push(Condition::OneOf { field: Field::Protocol, mask: Vec::new(), values: vec![vec![protocol]], is_negated });
    }
    if head.get(ENTRY_FLAGS)? & FLAG_FRAGMENT != 0 {
        conditions.push(Condition::Unknown);
    }
    let mut matches = head.get(ENTRY_MATCHES..)?;
    while let Some((found, rest)) = extension(matches) {
        conditions.extend(Condition::from_extension(&found.name, found.revision.into(), found.data));
        matches = rest;
    }
    Some(conditions)
}
