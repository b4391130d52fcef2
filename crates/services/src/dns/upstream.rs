//! Forwards queries to other resolvers, unchanged and without a cache.

use super::{DnsSettings, PORT};
use floe_catalog::dns::{is_failure, is_response_to};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    sync::Mutex,
    time::Instant,
};

/// How long one upstream may take before the next is tried.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the last upstream, which may use the rest of a typical client's timeout.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the node's `resolv.conf` is cached. It is read only when a query needs it.
const RESOLV_CONF_TTL: Duration = Duration::from_secs(5);

pub(super) struct Upstreams {
    settings: DnsSettings,
    /// The server's own addresses, which the host's `resolv.conf` may list.
    own_addresses: Vec<IpAddr>,
    node_servers: Mutex<Option<(Instant, Vec<SocketAddr>)>>,
    /// The position of the upstream that responded last.
    preferred: AtomicUsize,
}

impl Upstreams {
    pub(super) fn new(settings: DnsSettings, own_addresses: Vec<IpAddr>) -> Self {
        Self { settings, own_addresses, node_servers: Mutex::default(), preferred: AtomicUsize::new(0) }
    }

    /// Returns the first successful response, or else the last failure response. `None` if no upstream responds.
    pub(super) async fn forward(&self, query: &[u8], to_consul: bool, is_tcp: bool) -> Option<Vec<u8>> {
        if to_consul {
            return exchange(self.settings.consul?, query, is_tcp, LAST_TIMEOUT).await.ok();
        }
        let (servers, mut failure) = (self.servers().await, None);
        let order = servers.iter().enumerate().cycle().skip(self.preferred.load(Ordering::Relaxed));
        for (untried, (position, server)) in (0..servers.len()).rev().zip(order) {
            match exchange(*server, query, is_tcp, if untried == 0 { LAST_TIMEOUT } else { TIMEOUT }).await {
                Ok(response) if is_failure(&response) => failure = Some(response),
                Ok(response) => {
                    // Prefer this server only if the earlier ones were unreachable. An error response for one name says little about a
                    // server.
                    if failure.is_none() {
                        self.preferred.store(position, Ordering::Relaxed);
                    }
                    return Some(response);
                }
                Err(error) => tracing::debug!(%server, %error, "failed to forward a DNS query"),
            }
        }
        failure
    }

    async fn servers(&self) -> Vec<SocketAddr> {
        if !self.settings.upstreams.is_empty() {
            return self.settings.upstreams.clone();
        }
        let mut cached = self.node_servers.lock().await;
        if let Some((_, servers)) = cached.as_ref().filter(|(at, _)| at.elapsed() < RESOLV_CONF_TTL) {
            return servers.clone();
        }
        let own_addresses = self.own_addresses.clone();
        let found = floe_node::spawn_blocking(move || super::files::node_resolvers(&own_addresses)).await.unwrap_or_default();
        cached.insert((Instant::now(), found.into_iter().map(|ip| SocketAddr::new(ip, PORT)).collect())).1.clone()
    }
}

async fn exchange(server: SocketAddr, query: &[u8], is_tcp: bool, timeout: Duration) -> io::Result<Vec<u8>> {
    tokio::time::timeout(timeout, async { if is_tcp { over_tcp(server, query).await } else { over_udp(server, query).await } }).await?
}

/// Sends a query from a new socket, so that each query has a random source port.
async fn over_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(u16::MAX.into());
    while !is_response_to(query, &response) {
        response.clear();
        socket.recv_buf(&mut response).await?;
    }
    Ok(response)
}

async fn over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    write_message(&mut stream, query).await?;
    read_message(&mut stream, u16::MAX.into()).await
}

/// Reads a message with its length prefix.
pub(super) async fn read_message(stream: &mut TcpStream, max_bytes: usize) -> io::Result<Vec<u8>> {
    let length = Some(usize::from(stream.read_u16().await?)).filter(|length| *length <= max_bytes).ok_or(io::ErrorKind::InvalidData)?;
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
