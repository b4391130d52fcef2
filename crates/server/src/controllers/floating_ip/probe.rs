//! Probes the proxies of the nodes that may hold the floating IP.

use super::{Shared, ingress_node};
use crate::{
    controllers::{Controller, Next, Pass, Term},
    core::node_trust::proxy_address,
};
use floe_model::service::ingress::PROBE_HOST;
use futures::future::join_all;
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// The interval between probes of each proxy. A proxy must respond within `PROBE_TIMEOUT`.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Probe(pub(crate) Arc<Shared>);

impl Drop for Probe {
    fn drop(&mut self) {
        self.0.unresponsive.send_replace(BTreeSet::new());
    }
}

impl Controller for Probe {
    type Context = Term;
    const NAME: &str = "floating-ip-probe";
    const PERIOD: Duration = PROBE_INTERVAL;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let Shared { config, unresponsive } = &*self.0;
        let proxies: Vec<_> = {
            let state = server.view();
            config.servers.iter().filter_map(|(name, id)| Some((*id, proxy_address(ingress_node(server, &state, name)?)?))).collect()
        };
        let results = join_all(proxies.into_iter().map(|(id, address)| async move { (!responds(address).await).then_some(id) })).await;
        unresponsive.send_replace(results.into_iter().flatten().collect());
        Ok(Next::Idle)
    }
}

/// Whether the proxy responds to an HTTP request. Connecting is not enough, because the kernel still accepts connections for a hung proxy.
async fn responds(address: SocketAddr) -> bool {
    let request = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(format!("GET / HTTP/1.0\r\nHost: {PROBE_HOST}\r\n\r\n").as_bytes()).await?;
        stream.read_u8().await
    };
    matches!(timeout(PROBE_TIMEOUT, request).await, Ok(Ok(_)))
}
