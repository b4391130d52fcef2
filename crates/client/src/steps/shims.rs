//! Removes the on-disk records of an allocation's shims, the processes that supervise its tasks.

use super::step::{Cleanup, Hook, Step};
use crate::{db::Db, host::Host};
use floe_node::{crash, paths::fetcher_id};
use std::sync::Arc;

pub(super) struct Shims {
    pub(super) host: Arc<Host>,
    pub(super) db: Db,
}

impl Step for Shims {
    fn clean_up<'a>(&'a self, cleanup: &'a mut Cleanup) -> Hook<'a> {
        Box::pin(async move {
            let (Cleanup { alloc, tasks, .. }, paths) = (&*cleanup, &self.host.paths);
            let fetchers = tasks.iter().map(|task| paths.shims().join(fetcher_id(alloc, task)));
            // Keep the tasks' shim records if the flush fails: until the final status is durable, only they hold the exit statuses. The
            // next agent removes any that are kept.
            let is_written = self.db.flush().await.is_ok();
            let dirs: Vec<_> = tasks.iter().filter(|_| is_written).map(|task| paths.shim(alloc, task)).chain(fetchers).collect();
            if let Ok(Err(error)) = floe_node::spawn_blocking(move || dirs.iter().try_for_each(|dir| floe_runtime::destroy(dir))).await {
                tracing::warn!(%alloc, error = %floe_errors::chain(&error), "failed to remove a task's records");
            }
            crash::point("stop: the shims' records are gone");
        })
    }
}
