//! Proxies the connections of `connect` services.
//!
//! | side | role |
//! |---|---|
//! | [`Connect::listen`] | Listens on each upstream's port in the caller's network namespace, and picks an instance for each connection. |
//! | [`Connect::accept`] | Checks that the calling node runs an allocation with this upstream, and connects to the service on its loopback. |
//! | [`Connect::proxy`] | Connects to the port of an allocation that a server has chosen for `floe proxy`. |
//!
//! Between nodes each connection has its own mutual TLS session on the RPC port, so that a slow reader does not block others.

mod inbound;
mod outbound;
mod proxy;

use crate::settings::Settings;
use floe_api::node::ByteStream;
use floe_catalog::Catalog;
use floe_node::link::Link;
use floe_rpc::Security;
use futures::StreamExt;
use inbound::AdmissionControl;
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpSocket, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{Semaphore, watch},
};
use tokio_util::io::ReaderStream;

/// Read buffer size.
const CHUNK_BYTES: usize = 16 << 10;
/// Timeout for a loopback connection, which waits only while the listener's backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits concurrent socket creation, so that a burst of connections cannot exhaust the blocking pool. Creating a socket in a namespace
/// briefly occupies two threads.
static SOCKET_PERMITS: Semaphore = Semaphore::const_new(8);

/// The node's proxy for `connect` services.
pub struct Connect {
    link: Link,
    catalog: watch::Receiver<Catalog>,
    security: Security,
    netns_dir: PathBuf,
    admission: AdmissionControl,
}

impl Connect {
    pub(crate) fn new(settings: &Settings, link: Link, catalog: watch::Receiver<Catalog>) -> Self {
        Self {
            link,
            catalog,
            security: settings.security.clone(),
            netns_dir: settings.network.netns_dir.clone(),
            admission: AdmissionControl::default(),
        }
    }
}

/// Connects to a loopback port in an allocation's network namespace, without blocking a thread on the service.
pub async fn dial_in_netns(netns: PathBuf, port: u16) -> Result<TcpStream, String> {
    dial_address_in_netns(netns, (Ipv4Addr::LOCALHOST, port).into()).await
}

async fn dial_address_in_netns(netns: PathBuf, address: SocketAddr) -> Result<TcpStream, String> {
    let port = address.port();
    let permit = SOCKET_PERMITS.acquire().await.map_err(|e| e.to_string())?;
    let created = floe_node::spawn_blocking(move || floe_network::alloc_netns::tcp_socket(&netns)).await.map_err(|e| e.to_string())?;
    drop(permit);
    let socket = TcpSocket::from_std_stream(created.map_err(|e| floe_errors::chain(&e))?);
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(address)).await;
    let stream = connected.map_err(io::Error::from).flatten().map_err(|e| format!("connect to port {port} in the allocation: {e}"))?;
    stream.set_nodelay(true).map_err(|e| e.to_string())?;
    Ok(stream)
}

fn read_all(socket: OwnedReadHalf) -> ByteStream {
    ReaderStream::with_capacity(socket, CHUNK_BYTES).boxed()
}

/// Writes all chunks. Dropping the write half afterwards propagates the EOF.
async fn write_all(mut chunks: ByteStream, mut socket: OwnedWriteHalf) -> io::Result<()> {
    while let Some(chunk) = chunks.next().await {
        socket.write_all(&chunk?).await?;
    }
    Ok(())
}
