//! Registers an allocation with the node's DNS server, which then resolves its queries in its namespace. It also moves the server off port
//! 53 if the allocation needs that port.

use super::step::{Cleanup, Hook, Preparation, Restoration, Step};
use floe_model::Allocation;
use floe_network::Attachment;
use floe_services::dns::{Dns, DnsClient};
use std::sync::Arc;
use tokio::sync::Mutex;

pub(super) struct DnsRegistration {
    dns: Arc<Dns>,
    client: Mutex<Option<DnsClient>>,
}

impl DnsRegistration {
    pub(super) fn new(dns: Arc<Dns>) -> Self {
        Self { dns, client: Mutex::default() }
    }

    async fn register(&self, alloc: &Allocation, attachment: Option<&Attachment>) {
        let address = attachment.and_then(|attachment| attachment.link.as_ref()).map(|link| link.address);
        let mut client = self.client.lock().await;
        // Dropping an earlier registration removes its address, which may be the same.
        *client = None;
        *client = Some(self.dns.add_client(address, alloc).await);
    }
}

impl Step for DnsRegistration {
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async move {
            self.dns.free_port_for(&preparation.alloc).await?;
            self.register(&preparation.alloc, preparation.attachment.as_ref()).await;
            Ok(())
        })
    }

    fn restore<'a>(&'a self, restoration: &'a mut Restoration) -> Hook<'a> {
        Box::pin(async move {
            self.register(&restoration.alloc, restoration.attachment.as_ref()).await;
        })
    }

    fn clean_up<'a>(&'a self, _: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            *self.client.lock().await = None;
        })
    }
}
