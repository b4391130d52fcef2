//! The DNS server's listening sockets. Agents and standby processes pass them to each other without ever closing them, so queries wait
//! instead of being refused.

use floe_runtime::{receive_descriptor, send_descriptor};
use std::{
    io::{self, Write},
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    os::{fd::AsFd, unix::net::UnixStream},
};

/// The address to bind. Only IPv4 sockets can move off port 53, because the redirect rules are IPv4-only.
pub(super) fn address(ip: IpAddr, port: u16) -> SocketAddr {
    SocketAddr::new(ip, if ip.is_ipv4() { port } else { super::PORT })
}

/// A non-blocking UDP socket and TCP listener for each address.
#[derive(Default)]
pub(super) struct Sockets(pub(super) Vec<(UdpSocket, TcpListener)>);

impl Sockets {
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.0.iter().filter_map(|(udp, _)| udp.local_addr().ok()).map(|address| address.ip()).collect()
    }

    pub(super) fn retain(&mut self, wanted: &[SocketAddr]) {
        self.0.retain(|(udp, _)| udp.local_addr().is_ok_and(|address| wanted.contains(&address)));
    }

    /// Does nothing if the address is bound already.
    pub(super) fn bind(&mut self, address: SocketAddr) -> io::Result<()> {
        if !self.addresses().contains(&address.ip()) {
            let (udp, tcp) = (UdpSocket::bind(address)?, TcpListener::bind(address)?);
            udp.set_nonblocking(true)?;
            tcp.set_nonblocking(true)?;
            self.0.push((udp, tcp));
        }
        Ok(())
    }

    /// Sockets for the same addresses on another port.
    pub(super) fn on_port(&self, port: u16) -> io::Result<Self> {
        let mut moved = Self::default();
        for (udp, tcp) in &self.0 {
            match udp.local_addr()? {
                same if same == address(same.ip(), port) => moved.0.push((udp.try_clone()?, tcp.try_clone()?)),
                other => moved.bind(address(other.ip(), port))?,
            }
        }
        Ok(moved)
    }

    /// Passes the sockets to another process. Each descriptor is sent with one byte, and a final byte without a descriptor ends the list.
    pub(super) fn send(&self, mut to: &UnixStream) -> io::Result<()> {
        self.0.iter().flat_map(|(udp, tcp)| [udp.as_fd(), tcp.as_fd()]).try_for_each(|fd| send_descriptor(to, b"s", fd))?;
        to.write_all(b".")
    }

    pub(super) fn receive(from: &UnixStream) -> io::Result<Self> {
        let (next, mut sockets) = (|| receive_descriptor(from, &mut [0]).map(|(_, fd)| fd), Self::default());
        while let Some(udp) = next()? {
            sockets.0.push((udp.into(), next()?.ok_or(io::ErrorKind::UnexpectedEof)?.into()));
        }
        Ok(sockets)
    }
}
