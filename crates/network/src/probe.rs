//! Non-blocking liveness probes that the remote kernel answers, however busy its processes are.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, connect, setsockopt, socket, sockopt};

/// Send buffer size. Requests to a dead neighbour occupy the buffer until address resolution fails, and must leave space for requests to
/// other hosts.
const BUFFER_BYTES: usize = 2 << 20;
/// Maximum packets read from a socket per call. A raw socket receives all of the node's ICMP traffic.
const MAX_PACKETS: usize = 4_096;
/// Echo requests without data. The kernel fills in the checksum for IPv6.
const REQUEST_V4: [u8; 8] = [8, 0, 0x06, 0xf1, 0xf1, 0x0e, 0, 0];
const REQUEST_V6: [u8; 8] = [128, 0, 0, 0, 0xf1, 0x0e, 0, 0];
const REPLY_V4: u8 = 0;
const REPLY_V6: u8 = 129;
const FLAGS: SockFlag = SockFlag::SOCK_CLOEXEC.union(SockFlag::SOCK_NONBLOCK);

/// Sends ICMP echo requests. The standard library has no raw socket type, but `UdpSocket` makes the same system calls.
#[derive(Debug)]
pub struct Pinger {
    v4: UdpSocket,
    /// `None` on a kernel without IPv6.
    v6: Option<UdpSocket>,
}

impl Pinger {
    /// Opens the sockets.
    ///
    /// # Errors
    /// Without `CAP_NET_RAW`.
    pub fn open() -> io::Result<Self> {
        let open = |family, protocol| {
            let socket = socket(family, SockType::Raw, FLAGS, protocol)?;
            setsockopt(&socket, sockopt::SndBufForce, &BUFFER_BYTES).or_else(|_| setsockopt(&socket, sockopt::SndBuf, &BUFFER_BYTES))?;
            io::Result::Ok(UdpSocket::from(socket))
        };
        Ok(Self { v4: open(AddressFamily::Inet, SockProtocol::Icmp)?, v6: open(AddressFamily::Inet6, SockProtocol::IcmpV6).ok() })
    }

    /// Sends one echo request. A send failure is treated as packet loss.
    pub fn ping(&self, to: IpAddr) {
        let (socket, request) = if to.is_ipv4() { (Some(&self.v4), REQUEST_V4) } else { (self.v6.as_ref(), REQUEST_V6) };
        drop(socket.map(|socket| socket.send_to(&request, (to, 0))));
    }

    /// The senders of the echo replies that arrived since the last call.
    #[must_use]
    pub fn replies(&self) -> BTreeSet<IpAddr> {
        let (mut senders, mut packet) = (BTreeSet::new(), [0; 64]);
        for socket in [&self.v4].into_iter().chain(&self.v6) {
            for _ in 0..MAX_PACKETS {
                let Ok((length, from)) = socket.recv_from(&mut packet) else { break };
                // Only IPv4 packets come with their IP header.
                let [first, ..] = packet;
                let (offset, reply) = if from.is_ipv4() { (usize::from(first & 0x0f) * 4, REPLY_V4) } else { (0, REPLY_V6) };
                senders.extend((offset < length && packet.get(offset) == Some(&reply)).then_some(from.ip()));
            }
        }
        senders
    }
}

/// An attempt to open a TCP connection.
#[derive(Debug)]
pub struct TcpProbe(Result<TcpStream, io::ErrorKind>);

impl TcpProbe {
    /// Starts a non-blocking connect.
    ///
    /// # Errors
    /// If this node cannot create a socket, which says nothing about the remote host.
    pub fn start(to: SocketAddr) -> io::Result<Self> {
        let socket = socket(if to.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }, SockType::Stream, FLAGS, None)?;
        match connect(socket.as_raw_fd(), &SockaddrStorage::from(to)) {
            Ok(()) | Err(Errno::EINPROGRESS) => Ok(Self(Ok(socket.into()))),
            Err(errno) => Ok(Self(Err(io::Error::from(errno).kind()))),
        }
    }

    /// Ends the attempt and returns its result.
    ///
    /// # Errors
    /// If the connection is not established. `TimedOut` means that there was no response yet.
    pub fn finish(self) -> Result<(), io::ErrorKind> {
        let stream = self.0?;
        match stream.take_error() {
            Ok(Some(error)) | Err(error) => Err(error.kind()),
            Ok(None) => stream.peer_addr().map(drop).map_err(|_| io::ErrorKind::TimedOut),
        }
    }
}
