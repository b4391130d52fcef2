//! Resets other programs' TCP connections, through the kernel's `sock_diag` interface.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use netlink_packet_core::{NLM_F_DUMP, NetlinkPayload, NetlinkSerializable};

use crate::error::KernelError;
use crate::netlink::{Channel, Family, Request};
use crate::subnet::{IpFamily, from_octets};

const LIST: u16 = 20;
const DESTROY: u16 = 21;
const TCP: u8 = 6;
const ESTABLISHED: u32 = 1 << 1;
const SYN_SENT: u32 = 1 << 2;
/// The size of `inet_diag_sockid`, which identifies a socket.
const ID_BYTES: usize = 48;

/// Which connections to reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// Connections with unacknowledged data.
    Stalled,
    /// All connections, including idle ones.
    All,
    /// Those, and the attempts to connect, whose retries would come at ever longer intervals.
    WithAttempts,
}

/// Resets the connections from this network namespace to `destinations`, and returns their number. Blocks the calling thread.
///
/// # Errors
/// Without `CAP_NET_ADMIN`, or if the kernel lacks `CONFIG_INET_DIAG_DESTROY`.
pub fn reset(destinations: &BTreeSet<SocketAddr>, which: Reset) -> Result<usize, KernelError> {
    let (mut channel, mut count) = (Channel::open(Family::Sockets)?, 0);
    let states = if which == Reset::WithAttempts { ESTABLISHED | SYN_SENT } else { ESTABLISHED };
    // Java connects to an IPv4 address with an IPv6 socket.
    let mapped = (which == Reset::WithAttempts && std::path::Path::new("/proc/sys/net/ipv6").exists()).then_some(IpFamily::V6 as u8);
    for family in destinations.iter().map(|to| IpFamily::of(to.ip()) as u8).chain(mapped).collect::<BTreeSet<_>>() {
        let list = Request::new("list the TCP connections", Message { kind: LIST, family, states, id: [0; ID_BYTES] }, NLM_F_DUMP);
        let is_wanted = |socket: &Socket| destinations.contains(&socket.to) && (which != Reset::Stalled || socket.is_stalled);
        for Socket { id, to, .. } in channel.query(&list, |_, payload| Socket::parse(payload).filter(is_wanted))? {
            match channel.call(&[Request::new(format!("reset a connection to {to}"), Message { kind: DESTROY, family, states, id }, 0)]) {
                // The socket was closed since it was listed.
                Err(KernelError::Refused { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                result => count += result.map(|()| 1)?,
            }
        }
    }
    Ok(count)
}

struct Socket {
    id: [u8; ID_BYTES],
    to: SocketAddr,
    is_stalled: bool,
}

impl Socket {
    /// Reads an `inet_diag_msg`.
    fn parse(payload: &[u8]) -> Option<Self> {
        let id: [u8; ID_BYTES] = *payload.get(4..)?.first_chunk()?;
        let address_bytes = if i32::from(*payload.first()?) == libc::AF_INET { 4 } else { 16 };
        let ip: IpAddr = from_octets(id.get(20..20 + address_bytes)?)?;
        let port = u16::from_be_bytes(*id.get(2..)?.first_chunk()?);
        let send_queue = u32::from_ne_bytes(*payload.get(4 + ID_BYTES + 8..)?.first_chunk()?);
        Some(Self { id, to: SocketAddr::new(ip.to_canonical(), port), is_stalled: send_queue > 0 })
    }
}

/// An `inet_diag_req_v2`.
struct Message {
    kind: u16,
    family: u8,
    states: u32,
    id: [u8; ID_BYTES],
}

impl NetlinkSerializable for Message {
    fn message_type(&self) -> u16 {
        self.kind
    }

    fn buffer_len(&self) -> usize {
        8 + ID_BYTES
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let bytes = [self.family, TCP, 0, 0].into_iter().chain(self.states.to_ne_bytes()).chain(self.id);
        buffer.iter_mut().zip(bytes).for_each(|(to, byte)| *to = byte);
    }
}

impl From<Message> for NetlinkPayload<Message> {
    fn from(message: Message) -> Self {
        Self::InnerMessage(message)
    }
}
