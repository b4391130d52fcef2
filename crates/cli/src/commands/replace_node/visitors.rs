//! Finds out whether a node that the servers have lost still serves visitors, as when only its private network has failed.

use floe_api::ApiClient;
use floe_model::{
    NodeId, host_network,
    service::ingress::{INGRESS_PORT, PROBE_HOST},
};
use std::{collections::BTreeSet, io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: u64 = 4096;

/// An address of the node at which its ingress responds to this machine.
pub(super) async fn served_at(client: &ApiClient, id: &NodeId) -> anyhow::Result<Option<SocketAddr>> {
    let node = match client.node(id.as_str()).await {
        Err(error) if error.is_not_found() => return Ok(None),
        node => node?,
    };
    let Some(port) = node.attributes.get(INGRESS_PORT).and_then(|port| port.parse().ok()) else { return Ok(None) };
    let networks = node.host_networks.keys().map(String::as_str).chain([""]);
    let addresses: BTreeSet<_> =
        networks.filter_map(|name| Some(SocketAddr::new(host_network::address(&node, name)?.parse().ok()?, port))).collect();
    let probes = addresses.into_iter().map(|address| async move {
        matches!(tokio::time::timeout(PROBE_TIMEOUT, is_caddy(address)).await, Ok(Ok(true))).then_some(address)
    });
    Ok(futures::future::join_all(probes).await.into_iter().flatten().next())
}

/// A private address of the node may be another machine's in the caller's own network, so not every response counts.
async fn is_caddy(address: SocketAddr) -> io::Result<bool> {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, Vec::new());
    stream.write_all(format!("GET / HTTP/1.0\r\nHost: {PROBE_HOST}\r\n\r\n").as_bytes()).await?;
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).lines().any(|line| line.eq_ignore_ascii_case("server: caddy")))
}
