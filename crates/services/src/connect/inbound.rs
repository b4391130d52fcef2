//! Connections from other nodes to this node's `connect` services.

use super::{Connect, dial_in_netns, read_all, write_all};
use floe_api::{
    node::{ByteStream, NodeError},
    rpc::{MAY_CONNECT, MayConnect},
};
use floe_model::{AllocId, Allocation, Namespace, NodeId, service::connect::target_port};
use floe_node::link::Link;
use futures::StreamExt;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Maximum number of connections from other nodes. The rest of the RPC port's 4,096 connections stay free for Raft and heartbeats.
const MAX_CONNECTIONS: usize = 3_072;
/// Connections reserved for allocations with fewer than [`FEW_CONNECTIONS`], so that a hung service cannot starve the others.
const RESERVED_CONNECTIONS: usize = 512;
const FEW_CONNECTIONS: usize = 64;
/// How long a server's authorization is cached.
const PERMISSION_TTL: Duration = Duration::from_secs(30);
const AUTHORIZE_TIMEOUT: Duration = Duration::from_secs(2);

type Permissions = BTreeMap<(NodeId, Namespace, String), Instant>;

/// Admission control for inbound connections.
#[derive(Default)]
pub(super) struct AdmissionControl {
    permissions: Mutex<Permissions>,
    open: Arc<Mutex<BTreeMap<AllocId, usize>>>,
}

/// Counts one connection to an allocation until dropped.
pub(super) struct Slot {
    open: Arc<Mutex<BTreeMap<AllocId, usize>>>,
    alloc: AllocId,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        match open.get_mut(&self.alloc) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.alloc)),
        }
    }
}

impl AdmissionControl {
    pub(super) fn acquire_slot(&self, alloc: &AllocId) -> Result<Slot, NodeError> {
        let mut open = self.open.lock();
        let (total, alloc_count) = (open.values().sum::<usize>(), open.get(alloc).copied().unwrap_or(0));
        let limit = if alloc_count < FEW_CONNECTIONS { MAX_CONNECTIONS } else { MAX_CONNECTIONS - RESERVED_CONNECTIONS };
        if total >= limit {
            return Err(NodeError::Busy(format!(
                "this node has {total} connections from other nodes, {alloc_count} to this allocation; no more fit"
            )));
        }
        open.insert(alloc.clone(), alloc_count + 1);
        Ok(Slot { open: self.open.clone(), alloc: alloc.clone() })
    }

    /// Checks with a server that the calling node may connect. While no server responds, an earlier authorization stays valid.
    async fn authorize(&self, link: &Link, request: MayConnect) -> Result<(), NodeError> {
        let key = (request.caller.clone(), request.namespace.clone(), request.service.clone());
        let granted = self.permissions.lock().get(&key).copied();
        if granted.is_some_and(|at| at.elapsed() < PERMISSION_TTL) {
            return Ok(());
        }
        match link.call::<bool>("authorize a connection", MAY_CONNECT, &request, AUTHORIZE_TIMEOUT).await {
            Ok(false) => {
                self.permissions.lock().remove(&key);
                Err(NodeError::Forbidden(format!("node {} runs no allocation with the upstream {:?}", request.caller, request.service)))
            }
            Err(error) if granted.is_none() => Err(NodeError::Failed(error.to_string())),
            _ => {
                self.permissions.lock().insert(key, Instant::now());
                Ok(())
            }
        }
    }
}

impl Connect {
    /// Connects to the service, sends it `input`, and returns its output.
    pub async fn accept(
        &self,
        caller: Option<NodeId>,
        alloc: &Allocation,
        service: &str,
        input: ByteStream,
    ) -> Result<ByteStream, NodeError> {
        let unknown = || NodeError::NotFound(format!("allocation {} has no connect service {service:?} with a port", alloc.id));
        let port = target_port(alloc, service).ok_or_else(unknown)?;
        let slot = Arc::new(self.admission.acquire_slot(&alloc.id)?);
        if let Some(caller) = caller {
            let request = MayConnect { caller, namespace: alloc.namespace.clone(), service: service.to_owned() };
            self.admission.authorize(&self.link, request).await?;
        }
        let netns = self.netns_dir.join(alloc.id.as_str());
        let (from_service, to_service) = dial_in_netns(netns, port).await.map_err(NodeError::Failed)?.into_split();
        let held = slot.clone();
        floe_node::spawn(async move { drop((write_all(input, to_service).await, held)) });
        Ok(read_all(from_service).inspect(move |_| _ = &slot).boxed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_allocation_cannot_take_all_connections() {
        let admission = AdmissionControl::default();
        let fill = |alloc: String| std::iter::from_fn(|| admission.acquire_slot(&alloc.as_str().into()).ok()).collect::<Vec<_>>();
        let hung = fill("hung".to_owned());
        let others: Vec<_> = (0..9).map(|n| fill(n.to_string())).collect();
        assert_eq!(hung.len(), MAX_CONNECTIONS - RESERVED_CONNECTIONS);
        assert_eq!(others.iter().map(Vec::len).collect::<Vec<_>>(), [64, 64, 64, 64, 64, 64, 64, 64, 0]);
        drop((hung, others));
        assert_eq!(fill("next".to_owned()).len(), MAX_CONNECTIONS - RESERVED_CONNECTIONS);
    }
}
