//! Records why an allocation directory was garbage-collected, for users who request its logs or files.

use crate::{
    alloc_table::{Entry, Registry},
    paths::NodePaths,
};
use floe_model::AllocId;
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// The reason for each garbage collection since the agent started. It is kept in memory, because the disk is usually full.
#[derive(Debug, Default)]
pub(crate) struct GcReasons(Mutex<BTreeMap<AllocId, String>>);

impl GcReasons {
    /// Records why the directory of `only`, or of all terminal allocations, is about to be removed.
    pub(crate) fn record(&self, registry: &Registry, paths: &NodePaths, only: Option<&AllocId>, reason: &str) {
        let entries = registry.read();
        let mut reasons = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reasons.retain(|id, _| entries.contains_key(id));
        let selected = entries.iter().filter(|(id, entry)| only.is_none_or(|only| only == *id) && entry.runner.is_finished());
        reasons.extend(selected.filter(|(id, _)| paths.alloc(id).root.exists()).map(|(id, _)| (id.clone(), reason.to_owned())));
    }

    /// Explains why a terminal allocation has no directory; `None` if it has one or is live.
    pub(crate) fn explain(&self, entry: &Entry, paths: &NodePaths) -> Option<String> {
        let id = &entry.alloc.id;
        if !entry.runner.is_finished() || paths.alloc(id).root.exists() {
            return None;
        }
        Some(match self.0.lock().unwrap_or_else(PoisonError::into_inner).get(id) {
            Some(reason) => format!("the directory of allocation {id} was garbage-collected because {reason}"),
            None => format!(
                "allocation {id} never started, or its directory was garbage-collected before the agent restarted, on request or because of \
                 client.gc_disk_usage_threshold"
            ),
        })
    }
}
