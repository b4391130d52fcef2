//! Takes over the ephemeral disk of the previous allocation, from this node or from another.

use super::step::{Hook, Preparation, Step};
use crate::host::Host;
use floe_model::{AllocId, Allocation};
use floe_node::{crash, link::Link};
use floe_storage::disk;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

pub(super) struct StickyDisk {
    pub(super) host: Arc<Host>,
    pub(super) link: Link,
    pub(super) dirs_lock: Arc<Mutex<()>>,
}

impl Step for StickyDisk {
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async move {
            let Preparation { alloc, stopped, data_source, messages, .. } = preparation;
            if let Some(previous) = data_source.clone() {
                messages.extend(self.inherit(alloc, previous, stopped).await?);
                disk::clear_data_pending(&self.host.paths.alloc(&alloc.id));
            }
            crash::point("start: data is taken over");
            Ok(())
        })
    }
}

impl StickyDisk {
    /// Takes over the finished previous allocation's data, and returns a message about the outcome. If the data is unavailable, the allocation
    /// starts with an empty disk.
    ///
    /// # Errors
    /// If the allocation is stopped in the meantime.
    async fn inherit(&self, alloc: &Arc<Allocation>, previous: AllocId, stopped: &CancellationToken) -> Result<Option<String>, String> {
        let (from, to, owner) = (self.host.paths.alloc(&previous), self.host.paths.alloc(&alloc.id), alloc.clone());
        let dirs_guard = self.dirs_lock.lock().await;
        if disk::has_data(&from) {
            let moved = floe_node::spawn_blocking(move || {
                let inherited = disk::inherit_data(&from, &to, &owner);
                disk::quota::release_project(&from.root);
                inherited.message(previous.as_str())
            });
            return Ok(moved.await.unwrap_or_else(|error| Some(format!("Failed to inherit the previous allocation's data: {error}"))));
        }
        drop(dirs_guard);
        if !disk::should_migrate(alloc) {
            return Ok(Some(format!("Starting with an empty disk: the data of allocation {previous} is not on this node")));
        }
        match stopped.run_until_cancelled(disk::fetch(&self.link, &to, alloc)).await {
            Some(Ok(inherited)) => Ok(inherited.message(&format!("{previous} from another node"))),
            Some(Err(reason)) => {
                Ok(Some(format!("Starting with an empty disk: failed to migrate the data of allocation {previous}: {reason}")))
            }
            None => Err("it was stopped before the previous allocation's data arrived".to_owned()),
        }
    }
}
