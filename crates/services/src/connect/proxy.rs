//! Connections that a server opens to this node's allocations for `floe proxy`.

use super::{CONNECT_TIMEOUT, Connect, dial_address_in_netns};
use floe_api::node::{ByteStream, NodeError, PROXY_CHUNK_BYTES};
use floe_model::{
    AllocId,
    service::proxy::{ProxyNetwork, ProxyTarget},
};
use futures::{StreamExt, stream};
use std::{io, net::SocketAddr, sync::Arc};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpStream, tcp::OwnedWriteHalf},
};
use tokio_util::{io::ReaderStream, sync::CancellationToken};

impl Connect {
    /// Connects to `target`, sends it `input`, and returns its output. The connection is reset if `input` fails, or if the output is dropped
    /// early while `input` is open.
    pub async fn proxy(&self, alloc: &AllocId, target: ProxyTarget, input: ByteStream) -> Result<ByteStream, NodeError> {
        let slot = Arc::new(self.admission.acquire_slot(alloc)?);
        let socket = match target.network {
            ProxyNetwork::Alloc => dial_address_in_netns(self.netns_dir.join(alloc.as_str()), target.address).await,
            ProxyNetwork::Host => dial_on_host(target.address).await.map_err(|e| format!("connect to {}: {e}", target.address)),
        };
        let (from_service, to_service) = socket.map_err(NodeError::Failed)?.into_split();
        let aborted = CancellationToken::new();
        let (held, guard) = (slot.clone(), aborted.clone().drop_guard());
        floe_node::spawn(async move { drop((upload(input, to_service, aborted).await, held)) });
        let start = (ReaderStream::with_capacity(from_service, PROXY_CHUNK_BYTES), guard, slot);
        let output = stream::unfold(start, |(mut chunks, guard, slot)| async move {
            let Some(chunk) = chunks.next().await else {
                // The service has only closed its sending direction, and may still be reading.
                guard.disarm();
                return None;
            };
            Some((chunk, (chunks, guard, slot)))
        });
        Ok(output.fuse().boxed())
    }
}

async fn dial_on_host(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Writes `input` to the service. An incomplete upload ends with a reset, so that the service cannot mistake it for a complete one.
async fn upload(mut input: ByteStream, mut to_service: OwnedWriteHalf, aborted: CancellationToken) -> io::Result<()> {
    let write = async {
        while let Some(chunk) = input.next().await {
            to_service.write_all(&chunk?).await?;
        }
        io::Result::Ok(())
    };
    if matches!(aborted.run_until_cancelled(write).await, Some(Ok(()))) {
        return to_service.shutdown().await;
    }
    let reset = to_service.as_ref().set_zero_linger();
    to_service.forget();
    reset
}
