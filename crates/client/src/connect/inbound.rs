//! Connections from other nodes to this node's `connect` services.

use super::{dial_inside, read_all, write_all};
use crate::{link::Link, runner::Shared};
use floe_api::{
    node::{ByteStream, NodeError},
    rpc::{MAY_CONNECT, MayConnect},
};
use floe_model::{Allocation, Namespace, NodeId, service::connect::target_port};
use futures::StreamExt;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::Semaphore, time::Instant};

/// The most connections from other nodes. The rest of the RPC port's 4,096 stay free for Raft and heartbeats.
const MAX_CONNECTIONS: usize = 3_072;
/// How long a server's permission counts before it is asked again.
const PERMISSION_TTL: Duration = Duration::from_secs(30);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

type Permissions = BTreeMap<(NodeId, Namespace, String), Instant>;

/// Decides which connections are admitted.
pub(crate) struct Gate {
    permissions: Mutex<Permissions>,
    slots: Arc<Semaphore>,
}

impl Default for Gate {
    fn default() -> Self {
        Self { permissions: Mutex::default(), slots: Arc::new(Semaphore::new(MAX_CONNECTIONS)) }
    }
}

impl Gate {
    fn permissions(&self) -> MutexGuard<'_, Permissions> {
        self.permissions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// While no server responds, a node keeps the permission that it had.
    async fn authorize(&self, link: &Link, asked: MayConnect) -> Result<(), NodeError> {
        let key = (asked.caller.clone(), asked.namespace.clone(), asked.service.clone());
        let granted = self.permissions().get(&key).copied();
        if granted.is_some_and(|at| at.elapsed() < PERMISSION_TTL) {
            return Ok(());
        }
        match link.call::<bool>("authorize a connection", MAY_CONNECT, &asked, ASK_TIMEOUT).await {
            Ok(false) => {
                self.permissions().remove(&key);
                Err(NodeError::Forbidden(format!("node {} runs no allocation with the upstream {:?}", asked.caller, asked.service)))
            }
            Err(error) if granted.is_none() => Err(NodeError::Failed(error.to_string())),
            _ => {
                self.permissions().insert(key, Instant::now());
                Ok(())
            }
        }
    }
}

/// Sends `input` to the service, and returns what it sends back.
pub(crate) async fn accept(
    shared: &Shared,
    caller: Option<NodeId>,
    alloc: &Allocation,
    service: &str,
    input: ByteStream,
) -> Result<ByteStream, NodeError> {
    let unknown = || NodeError::NotFound(format!("allocation {} has no connect service {service:?} with a port", alloc.id));
    let port = target_port(alloc, service).ok_or_else(unknown)?;
    let full = |_| NodeError::Busy(format!("this node has {MAX_CONNECTIONS} connections from other nodes, which is the limit"));
    let slot = Arc::new(shared.connect.slots.clone().try_acquire_owned().map_err(full)?);
    if let Some(caller) = caller {
        let asked = MayConnect { caller, namespace: alloc.namespace.clone(), service: service.to_owned() };
        shared.connect.authorize(&shared.link, asked).await?;
    }
    let netns = shared.config.network.netns_dir.join(alloc.id.as_str());
    let (from_service, to_service) = dial_inside(netns, port).await.map_err(NodeError::Failed)?.into_split();
    let held = slot.clone();
    tokio::spawn(async move { drop((write_all(input, to_service).await, held)) });
    Ok(read_all(from_service).inspect(move |_| _ = &slot).boxed())
}
