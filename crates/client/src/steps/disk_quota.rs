//! Enforces an allocation's disk limit with a file system quota, where quotas are supported.

use super::step::{Hook, Preparation, Step};
use crate::host::Host;
use floe_model::Allocation;
use floe_storage::disk::{has_limit, quota};
use std::sync::Arc;

pub(super) struct DiskQuota {
    pub(super) host: Arc<Host>,
}

impl Step for DiskQuota {
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async move {
            drop(self.set_limit(&preparation.alloc).await);
            Ok(())
        })
    }

    fn update(&self, old: &Allocation, new: &Arc<Allocation>) {
        if has_limit(old) != has_limit(new) {
            self.set_limit(new);
        }
    }
}

impl DiskQuota {
    fn set_limit(&self, alloc: &Arc<Allocation>) -> floe_node::Blocking<()> {
        let (root, alloc) = (self.host.paths.alloc(&alloc.id).root, alloc.clone());
        floe_node::spawn_blocking(move || quota::set_limit(&root, &alloc))
    }
}
