//! A TCP listener on all of the node's IPv4 addresses that only the node itself and its bridge can reach.
//!
//! A socket filter drops other packets before the handshake, so the port stays closed whatever the host's firewall does. Binding to `lo`
//! and the bridge would not do: the kernel attributes the host's connection to its own address to the interface that has that address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use tokio::net::{TcpListener, TcpSocket};

use crate::subnet::Subnet;

const BACKLOG: u32 = 1_024;
const LOAD_WORD: u16 = 0x20;
const JUMP_IF_EQUAL: u16 = 0x15;
const AND: u16 = 0x54;
const RETURN: u16 = 0x06;
const INTERFACE_TYPE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_HATYPE).cast_unsigned();
const SOURCE_ADDRESS: u32 = (libc::SKF_NET_OFF + 12).cast_unsigned();
const FILTER_LENGTH: u16 = 7;

/// Listens on `port` for the host and for the bridge's `subnet`. A forged source in the subnet gains nothing: replies go to the bridge.
///
/// # Errors
/// If the port is taken.
pub fn bind(port: u16, subnet: Subnet) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    attach(&socket, filter(subnet))?;
    socket.bind((Ipv4Addr::UNSPECIFIED, port).into())?;
    socket.listen(BACKLOG)
}

/// Whether the address belongs to this node, whose connections to the gateway are masqueraded to any of its addresses. The route to a local
/// address has that address as its source. Connecting a UDP socket only looks up the route.
#[must_use]
pub fn is_own_address(address: IpAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((address, crate::DNS_PORT))?;
        socket.local_addr()
    };
    address.is_loopback() || source().is_ok_and(|source| source.ip() == address)
}

/// A classic BPF program that keeps the packets that arrive on loopback or come from the subnet.
fn filter(subnet: Subnet) -> [libc::sock_filter; FILTER_LENGTH as usize] {
    [
        (LOAD_WORD, 0, 0, INTERFACE_TYPE),
        (JUMP_IF_EQUAL, 3, 0, u32::from(libc::ARPHRD_LOOPBACK)),
        (LOAD_WORD, 0, 0, SOURCE_ADDRESS),
        (AND, 0, 0, subnet.mask().to_bits()),
        (JUMP_IF_EQUAL, 0, 1, subnet.truncated().network().to_bits()),
        (RETURN, 0, 0, u32::MAX),
        (RETURN, 0, 0, 0),
    ]
    .map(|(code, jt, jf, k)| libc::sock_filter { code, jt, jf, k })
}

#[allow(unsafe_code, reason = "nix has no wrapper for SO_ATTACH_FILTER")]
fn attach(socket: &TcpSocket, mut filter: [libc::sock_filter; FILTER_LENGTH as usize]) -> io::Result<()> {
    let program = libc::sock_fprog { len: FILTER_LENGTH, filter: filter.as_mut_ptr() };
    let length = libc::socklen_t::try_from(size_of_val(&program)).map_err(io::Error::other)?;
    // SAFETY: `program` has `length` bytes and points to `len` instructions. Both outlive the call, in which the kernel copies them.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, (&raw const program).cast(), length) };
    Errno::result(result).map(drop).map_err(io::Error::from)
}
