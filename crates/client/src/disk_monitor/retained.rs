//! Bounds the disk space of the failed allocations that the servers retain: only their logs stay, up to a total per node.

use crate::gc::{Collector, trim};
use floe_model::AllocId;
use std::{cmp::Reverse, collections::BTreeMap};
use tokio_util::sync::CancellationToken;

/// The most that the logs of all retained allocations may use on one node.
const MAX_RETAINED_LOG_BYTES: u64 = 1 << 30;

/// The measured size of each retained allocation's logs, which no longer change.
#[derive(Debug, Default)]
pub(super) struct RetainedLogs {
    sizes: BTreeMap<AllocId, u64>,
}

impl RetainedLogs {
    /// Trims the directories of newly retained allocations, and removes those beyond [`MAX_RETAINED_LOG_BYTES`].
    pub(super) async fn enforce(&mut self, collector: &Collector, stop: &CancellationToken) {
        let is_retained = |entry: &&crate::registry::Entry| entry.alloc.is_retained() && entry.runner.is_finished();
        let mut allocs: Vec<_> = collector.registry.read().values().filter(is_retained).map(|entry| entry.alloc.clone()).collect();
        allocs.sort_by_key(|alloc| Reverse(alloc.modify_time));
        let mut newest_first = Vec::new();
        for alloc in allocs {
            if stop.is_cancelled() {
                return;
            }
            let bytes = match self.sizes.get(&alloc.id) {
                _ if !collector.host.paths.alloc(&alloc.id).root.exists() => continue,
                Some(bytes) => *bytes,
                None => trim_and_measure(collector, &alloc.id).await,
            };
            newest_first.push((alloc.id.clone(), bytes));
        }
        let reason = format!("the node keeps at most {} MiB of logs of failed allocations", MAX_RETAINED_LOG_BYTES >> 20);
        for id in beyond_limit(&newest_first, MAX_RETAINED_LOG_BYTES) {
            stop.run_until_cancelled(collector.flush_logs(Some(&id))).await;
            if let Err(error) = collector.collect(Some(id.clone()), &reason).await {
                tracing::warn!(alloc = %id, %error, "failed to remove the logs of a retained allocation");
            }
        }
        self.sizes = newest_first.into_iter().collect();
    }
}

/// Returns the size of the logs that remain. Logs that cannot be measured count as too large.
async fn trim_and_measure(collector: &Collector, id: &AllocId) -> u64 {
    let paths = collector.host.paths.alloc(id);
    if !trim::is_trimmed(&paths)
        && let Err(error) = collector.trim(id, "the allocation is kept only as a record of its failure").await
    {
        tracing::warn!(alloc = %id, %error, "failed to remove the files of a retained allocation");
    }
    floe_node::spawn_blocking(move || trim::log_bytes(&paths)).await.ok().and_then(Result::ok).unwrap_or(u64::MAX)
}

/// The oldest allocations that do not fit in `limit`. One that exceeds the limit by itself does not displace older ones.
fn beyond_limit(newest_first: &[(AllocId, u64)], limit: u64) -> Vec<AllocId> {
    let mut total = 0_u64;
    let mut is_beyond = |bytes: u64| {
        if bytes <= limit {
            total = total.saturating_add(bytes);
        }
        bytes.max(total) > limit
    };
    newest_first.iter().filter(|(_, bytes)| is_beyond(*bytes)).map(|(id, _)| id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_and_oversized_logs_are_removed() {
        const MAX: u64 = MAX_RETAINED_LOG_BYTES;
        let removed = |[new, mid, old]: [u64; 3]| {
            let ids = beyond_limit(&[("new".into(), new), ("mid".into(), mid), ("old".into(), old)], MAX);
            ids.iter().map(AllocId::as_str).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(removed([MAX - 2, 1, 1]), "");
        assert_eq!(removed([MAX - 2, 1, 2]), "old");
        assert_eq!(removed([MAX - 2, 3, 1]), "mid old");
        assert_eq!(removed([MAX + 1, 1, 1]), "new");
    }
}
