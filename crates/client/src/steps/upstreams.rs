//! Listens on the local ports of an allocation's `connect` upstreams.

use super::step::{Cleanup, Hook, Preparation, Restoration, Step};
use floe_model::Allocation;
use floe_network::Attachment;
use floe_services::connect::Connect;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio_util::sync::DropGuard;

pub(super) struct Upstreams {
    connect: Arc<Connect>,
    /// Closes the ports when it is dropped.
    listeners: Mutex<Option<DropGuard>>,
}

impl Upstreams {
    pub(super) fn new(connect: Arc<Connect>) -> Self {
        Self { connect, listeners: Mutex::default() }
    }

    /// Opens the upstream ports. Returns an error message if a port could not be opened; the tasks start regardless.
    async fn listen(&self, alloc: &Allocation, attachment: Option<&Attachment>) -> Option<String> {
        let mut listeners = self.listeners.lock().await;
        *listeners = None;
        self.connect.listen(alloc, &attachment?.netns).map(|opened| *listeners = Some(opened)).err()
    }
}

impl Step for Upstreams {
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async move {
            preparation.messages.extend(self.listen(&preparation.alloc, preparation.attachment.as_ref()).await);
            Ok(())
        })
    }

    fn restore<'a>(&'a self, restoration: &'a mut Restoration) -> Hook<'a> {
        Box::pin(async move {
            restoration.messages.extend(self.listen(&restoration.alloc, restoration.attachment.as_ref()).await);
        })
    }

    fn clean_up<'a>(&'a self, _: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            *self.listeners.lock().await = None;
        })
    }
}
