//! Forwards the connections of `connect` services.
//!
//! | end | does |
//! |---|---|
//! | [`listen`] | Listens on each upstream's port in the caller's network, and picks an instance for each connection. |
//! | [`accept`] | Checks that the calling node runs such a caller, and connects to the service on its loopback. |
//!
//! Between nodes each connection has its own mutual TLS session on the RPC port, so that a slow reader holds up no other.

mod inbound;
mod outbound;

pub(crate) use inbound::{Gate, accept};
pub(crate) use outbound::listen;

use floe_api::node::ByteStream;
use futures::StreamExt;
use std::{io, path::PathBuf};
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};
use tokio_util::io::ReaderStream;

/// The most bytes that are read at once.
const CHUNK_BYTES: usize = 16 << 10;

/// Connects to a port on the loopback of an allocation's network.
pub(crate) async fn dial_inside(netns: PathBuf, port: u16) -> Result<TcpStream, String> {
    let dialed = tokio::task::spawn_blocking(move || floe_network::inside::connect(&netns, port)).await.map_err(|e| e.to_string())?;
    let stream = TcpStream::from_std(dialed.map_err(|e| floe_errors::chain(&e))?).map_err(|e| e.to_string())?;
    stream.set_nodelay(true).map_err(|e| e.to_string())?;
    Ok(stream)
}

fn read_all(socket: OwnedReadHalf) -> ByteStream {
    ReaderStream::with_capacity(socket, CHUNK_BYTES).boxed()
}

/// Dropping the half at the end passes on the end of the stream.
async fn write_all(mut chunks: ByteStream, mut socket: OwnedWriteHalf) -> io::Result<()> {
    while let Some(chunk) = chunks.next().await {
        socket.write_all(&chunk?).await?;
    }
    Ok(())
}
