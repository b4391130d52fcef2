//! CIDR functions.

use core::net::IpAddr;

use super::{Call, FnResult, Function, ValueError, function};
use crate::limits::MAX_ELEMENTS;

pub(super) const FUNCTIONS: &[Function] = &[
    function("cidrhost", 2, 2, host),
    function("cidrnetmask", 1, 1, netmask),
    function("cidrsubnet", 3, 3, subnet),
    function("cidrsubnets", 1, super::VARIADIC, subnets),
];

/// A CIDR block: network address, prefix length and address width in bits.
#[derive(Clone, Copy)]
struct Cidr {
    bits: u128,
    prefix: u32,
    width: u32,
}

impl Cidr {
    fn parse(text: &str) -> Result<Self, ValueError> {
        let invalid =
            || ValueError::Message(format!("{} is not a CIDR range: write for example \"10.0.0.0/16\"", crate::diagnostic::quoted(text)));
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        let prefix: u32 = prefix.parse().map_err(|_| invalid())?;
        let (bits, width) = match address.parse::<IpAddr>().map_err(|_| invalid())? {
            IpAddr::V4(v4) => (u128::from(v4.to_bits()), 32),
            IpAddr::V6(v6) => (v6.to_bits(), 128),
        };
        if prefix > width {
            return Err(invalid());
        }
        Ok(Self { bits: bits & !low_bits_mask(width - prefix), prefix, width })
    }

    fn address(self, bits: u128) -> String {
        match u32::try_from(bits) {
            Ok(v4) if self.width == 32 => core::net::Ipv4Addr::from_bits(v4).to_string(),
            _ => core::net::Ipv6Addr::from_bits(bits).to_string(),
        }
    }

    fn text(self) -> String {
        format!("{}/{}", self.address(self.bits), self.prefix)
    }

    /// The subnet with index `number` after extending the prefix by `new_bits`.
    fn subnet(self, new_bits: u32, number: u128) -> Result<Self, ValueError> {
        let prefix = self.prefix.checked_add(new_bits).filter(|p| *p <= self.width);
        let prefix = prefix.ok_or_else(|| format!("{} more bits do not fit into /{}", new_bits, self.prefix))?;
        if number > low_bits_mask(new_bits) {
            return Err(format!("there is no subnet {number} with {new_bits} more bits").into());
        }
        let shifted = number.checked_shl(self.width - prefix).unwrap_or(0);
        Ok(Self { bits: self.bits | shifted, prefix, width: self.width })
    }
}

fn low_bits_mask(count: u32) -> u128 {
    1_u128.checked_shl(count).map_or(u128::MAX, |bit| bit - 1)
}

fn bit_count_arg(c: &Call<'_>, i: usize) -> Result<u32, ValueError> {
    u32::try_from(c.count(i)?).map_err(|_| c.type_error(i, "a number of bits"))
}

fn host(c: &Call<'_>) -> FnResult {
    let cidr = Cidr::parse(&c.text(0)?)?;
    let (number, host_mask) = (c.int(1)?, low_bits_mask(cidr.width - cidr.prefix));
    let magnitude = u128::from(number.unsigned_abs());
    let offset = if number < 0 { host_mask.checked_sub(magnitude - 1) } else { Some(magnitude).filter(|n| *n <= host_mask) };
    match offset {
        Some(offset) => c.make_text(cidr.address(cidr.bits | offset)),
        None => Err(format!("{} has no host {number}", cidr.text()).into()),
    }
}

fn netmask(c: &Call<'_>) -> FnResult {
    let cidr = Cidr::parse(&c.text(0)?)?;
    if cidr.width != 32 {
        return Err("only IPv4 has masks; write the prefix length for IPv6".into());
    }
    c.make_text(cidr.address(low_bits_mask(32) & !low_bits_mask(32 - cidr.prefix)))
}

fn subnet(c: &Call<'_>) -> FnResult {
    let cidr = Cidr::parse(&c.text(0)?)?;
    let number = c.count(2)? as u128;
    c.make_text(cidr.subnet(bit_count_arg(c, 1)?, number)?.text())
}

fn subnets(c: &Call<'_>) -> FnResult {
    let cidr = Cidr::parse(&c.text(0)?)?;
    if c.len() > MAX_ELEMENTS {
        return Err(ValueError::Limit(format!("cidrsubnets makes more than {MAX_ELEMENTS} elements, the limit")));
    }
    let mut next = cidr.bits;
    let last = cidr.bits | low_bits_mask(cidr.width - cidr.prefix);
    let mut out = Vec::new();
    let mut exhausted = false;
    for i in 1..c.len() {
        let subnet = cidr.subnet(bit_count_arg(c, i)?, 0)?;
        let size = low_bits_mask(subnet.width - subnet.prefix);
        // Each subnet is aligned to its size.
        let start = next.checked_add(size).map_or(u128::MAX, |n| n & !size);
        let end = start.checked_add(size).filter(|end| *end <= last && !exhausted);
        let Some(end) = end else { return Err(format!("{} has no address space left for subnet {i}", cidr.text()).into()) };
        out.push(Cidr { bits: start, ..subnet }.text());
        exhausted = end == u128::MAX;
        next = end.saturating_add(1);
    }
    c.make_text_list(out.into_iter())
}
