//! Gives an allocation its network namespace, with the bridge and CNI interfaces, the port maps and the packet filter.

use super::step::{Cleanup, Hook, Preparation, Restoration, Step};
use crate::{
    db::{Change, Db},
    host::Host,
    networking,
};
use floe_model::Allocation;
use floe_network::Attachment;
use floe_node::crash;
use std::sync::Arc;

pub(super) struct Network {
    pub(super) host: Arc<Host>,
    pub(super) db: Db,
    pub(super) filter: Arc<networking::PacketFilter>,
    pub(super) dns: Arc<floe_services::dns::Dns>,
}

impl Step for Network {
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async move {
            // A stopped allocation starts no task, and its namespace may be gone.
            preparation.stopped.run_until_cancelled(self.filter.wait_for_policy(&preparation.alloc)).await.transpose()?;
            preparation.attachment = self.attach(&preparation.alloc).await?;
            crash::point("start: the network is made");
            preparation
                .changes
                .extend(preparation.attachment.clone().map(|attachment| Change::Network(preparation.alloc.id.clone(), attachment)));
            Ok(())
        })
    }

    /// Recreates a lost network for the tasks' next start, unless the servers have stopped the allocation.
    fn restore<'a>(&'a self, restoration: &'a mut Restoration) -> Hook<'a> {
        Box::pin(async move {
            let alloc = &restoration.alloc;
            if restoration.lost_network && !alloc.is_server_terminal() {
                tracing::warn!(alloc = %alloc.id, "the allocation's network was lost; restarting its tasks");
                restoration.attachment = self.reconnect(alloc).await.unwrap_or_else(|error| {
                    tracing::error!(alloc = %alloc.id, %error, "failed to recreate the allocation's network");
                    restoration.messages.push(format!("Failed to recreate the allocation's network: {error}"));
                    None
                });
            }
        })
    }

    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            self.filter.remove(&cleanup.alloc);
            if let Err(error) = networking::detach(&self.host, &cleanup.alloc).await {
                tracing::warn!(alloc = %cleanup.alloc, %error, "failed to release the network; it will be removed when the agent restarts");
            }
            crash::point("stop: the network is given back");
            cleanup.changes.push(Change::RemoveNetwork(cleanup.alloc.clone()));
        })
    }
}

impl Network {
    async fn attach(&self, alloc: &Allocation) -> Result<Option<Attachment>, String> {
        let attachment = networking::attach(&self.host, alloc, self.dns.former_address(alloc)).await?;
        self.filter.add(alloc, attachment.as_ref()).await.map(|()| attachment)
    }

    async fn reconnect(&self, alloc: &Allocation) -> Result<Option<Attachment>, String> {
        let attachment = self.attach(alloc).await?;
        if let Some(attachment) = &attachment {
            self.db.write(vec![Change::Network(alloc.id.clone(), attachment.clone())]).await.map_err(|e| e.to_string())?;
        }
        Ok(attachment)
    }
}
