//! Local listeners for an allocation's upstreams.

use super::{Connect, dial_in_netns, read_all, write_all};
use bytes::Bytes;
use floe_api::{node::ByteStream, rpc::CONNECT};
use floe_catalog::Catalog;
use floe_model::{
    Allocation, Namespace,
    service::{
        CheckStatus,
        connect::upstreams,
        feed::{ConnectNode, Instance},
    },
};
use floe_node::jitter;
use floe_rpc::{Channels, Security, read_body};
use futures::{SinkExt, StreamExt, TryStreamExt, channel::mpsc};
use http_body_util::{BodyExt, StreamBody};
use hyper::{Request, body::Frame};
use std::{io, path::Path, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Maximum number of connections through one upstream's port. Further connections wait in the listen backlog.
const MAX_CONNECTIONS: usize = 1_024;
/// How long a connection waits for an instance that accepts it.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// Timeout for one connection attempt to a remote node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const MAX_MESSAGE_BYTES: usize = 4 << 10;

impl Connect {
    /// Opens the upstream ports. The listeners and their connections close when the guard is dropped.
    pub fn listen(self: &Arc<Self>, alloc: &Allocation, netns: &Path) -> Result<DropGuard, String> {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        for declared in alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group)).into_iter().flat_map(upstreams) {
            let Some(address) = declared.local_address() else { continue };
            let failed = |reason: String| format!("Cannot open the port of upstream {:?}: {reason}", declared.destination_name);
            let listener = floe_network::alloc_netns::listen(netns, address).map_err(|e| failed(floe_errors::chain(&e)))?;
            let listener = TcpListener::from_std(listener).map_err(|e| failed(e.to_string()))?;
            let name = declared.destination_name.to_ascii_lowercase();
            let upstream = Arc::new(Upstream { connect: self.clone(), namespace: alloc.namespace.clone(), name });
            floe_node::spawn(stop.clone().run_until_cancelled_owned(upstream.serve(listener, stop.clone())));
        }
        Ok(guard)
    }
}

struct Upstream {
    connect: Arc<Connect>,
    namespace: Namespace,
    name: String,
}

/// A connection that an instance has accepted.
enum Peer {
    Local(TcpStream),
    Remote(mpsc::Sender<io::Result<Bytes>>, ByteStream),
}

impl Upstream {
    async fn serve(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Ok(slot) = slots.clone().acquire_owned().await {
            let Ok((caller, _)) = listener.accept().await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let upstream = self.clone();
            floe_node::spawn(stop.clone().run_until_cancelled_owned(async move {
                match upstream.open().await {
                    // Ignore relay errors: either end may break the connection.
                    Ok(peer) => drop((relay(caller, peer).await, slot)),
                    Err(why) => tracing::warn!(service = upstream.name, namespace = %upstream.namespace, why, "cannot reach an upstream"),
                }
            }));
        }
    }

    /// Tries each instance in turn. This is safe because no data is sent to an instance before it accepts.
    async fn open(&self) -> Result<Peer, String> {
        let (deadline, mut last_error) = (Instant::now() + CONNECT_DEADLINE, "no healthy instance with a connect block".to_owned());
        while Instant::now() < deadline {
            let instances = self.instances(&self.connect.catalog.borrow());
            for instance in instances.iter().take_while(|_| Instant::now() < deadline) {
                match self.attempt(instance).await {
                    Ok(peer) => return Ok(peer),
                    Err(error) => last_error = format!("allocation {}: {error}", instance.alloc),
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(last_error)
    }

    /// The usable instances, starting from a random one. As in Consul, a warning status does not exclude an instance.
    fn instances(&self, catalog: &Catalog) -> Vec<Instance> {
        let usable = catalog
            .instances(&self.name, &self.namespace)
            .filter(|instance| instance.connect.is_some() && instance.status >= CheckStatus::Warning);
        let mut all: Vec<_> = usable.collect();
        catalog.prefer_reachable(&mut all);
        let first = usize::from(jitter()).checked_rem(all.len()).unwrap_or(0);
        all.rotate_left(first);
        all.into_iter().cloned().collect()
    }

    async fn attempt(&self, instance: &Instance) -> Result<Peer, String> {
        match instance.connect.as_deref().ok_or("it has no connect block")? {
            node if node.port == 0 => Err("its service has no port".to_owned()),
            node if node.id == *self.connect.link.node_id() => {
                dial_in_netns(self.connect.netns_dir.join(instance.alloc.as_str()), node.port).await.map(Peer::Local)
            }
            node => {
                timeout(ATTEMPT_TIMEOUT, self.tunnel(node, instance)).await.map_err(|_| format!("no response from {}", node.address))?
            }
        }
    }

    async fn tunnel(&self, node: &ConnectNode, instance: &Instance) -> Result<Peer, String> {
        let channels = match &self.connect.security {
            // Connect in plaintext. Agents without TLS listen only on loopback.
            Security::Plain => Channels::new(Security::Plain),
            Security::Tls(credentials) => {
                let id = node.id.as_str().parse().map_err(|_| "its node has no certificate")?;
                Channels::with_config(credentials.agent_config(id))
            }
        };
        let (sender, chunks) = mpsc::channel(1);
        let uri = channels.uri(&node.address, &format!("{CONNECT}{}/{}", instance.alloc, instance.key.name));
        let request = Request::post(uri).body(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync()).map_err(|e| e.to_string())?;
        let response = channels.stream(&node.address, request, ATTEMPT_TIMEOUT).await.map_err(|e| floe_errors::chain(&e))?;
        if !response.status().is_success() {
            let message = read_body(response.into_body(), MAX_MESSAGE_BYTES, ATTEMPT_TIMEOUT).await.unwrap_or_default();
            return Err(String::from_utf8_lossy(&message).into_owned());
        }
        Ok(Peer::Remote(sender, response.into_body().into_data_stream().map_err(io::Error::other).boxed()))
    }
}

/// Copies data both ways. Each direction closes independently, so a half-closed connection keeps working.
async fn relay(mut caller: TcpStream, peer: Peer) -> io::Result<()> {
    caller.set_nodelay(true)?;
    match peer {
        Peer::Local(mut service) => tokio::io::copy_bidirectional(&mut caller, &mut service).await.map(drop),
        Peer::Remote(mut sender, received) => {
            let (from_caller, to_caller) = caller.into_split();
            // Ignore upload errors, so that the response is still delivered when the service has stopped reading.
            let upload = async move {
                drop(sender.send_all(&mut read_all(from_caller).map(Ok)).await);
                Ok(())
            };
            tokio::try_join!(upload, write_all(received, to_caller)).map(drop)
        }
    }
}
