//! Reports a full or failing disk in a node attribute, which stops placements, and reopens the client state once there is space.

use super::POLL_INTERVAL;
use crate::{db::Db, host::Host};
use floe_model::node::{STORAGE_FAULT, STORAGE_PROBLEM};
use floe_storage::disk::Space;
use std::sync::Arc;

/// How many consecutive checks must pass before the node is healthy again, so that it does not flap.
const HEALTHY_THRESHOLD: u32 = 3;

/// Runs until it is cancelled.
pub(crate) async fn report_health(host: Arc<Host>, db: Db) {
    let mut passed_checks = HEALTHY_THRESHOLD;
    loop {
        raise_capacity(&host);
        let fault = host.node().attributes.get(STORAGE_FAULT).cloned();
        let problem = if fault.is_some() { fault.as_deref() } else { check(&host, &db).await };
        passed_checks = if problem.is_some() { 0 } else { passed_checks.saturating_add(1) };
        let has_changed = host.node().attributes.get(STORAGE_PROBLEM).map(String::as_str) != problem;
        match problem {
            Some(problem) if has_changed => {
                tracing::warn!("this node is unhealthy and takes no new allocations: {problem}");
                host.node.send_modify(|node| _ = Arc::make_mut(node).attributes.insert(STORAGE_PROBLEM.to_owned(), problem.to_owned()));
            }
            None if has_changed && passed_checks >= HEALTHY_THRESHOLD => {
                tracing::info!("the disk has recovered; this node takes new allocations again");
                host.node.send_modify(|node| _ = Arc::make_mut(node).attributes.remove(STORAGE_PROBLEM));
            }
            _ => {}
        }
        tokio::time::sleep(floe_os::until_tick(POLL_INTERVAL)).await;
    }
}

/// Raises the advertised disk capacity, which starts as the free space at agent startup and may be tiny. Each change re-registers the node,
/// so gains of up to 10% are ignored.
fn raise_capacity(host: &Host) {
    let (offered_mb, free_mb) = (host.node().node_resources.disk.disk_mb, Space::of(host.paths.shims()).available_mb());
    if host.config.total.disk_mb.is_none() && free_mb > offered_mb.saturating_add(offered_mb / 10) {
        host.node.send_modify(|node| Arc::make_mut(node).node_resources.disk.disk_mb = free_mb);
    }
}

async fn check(host: &Host, db: &Db) -> Option<&'static str> {
    // Check both directories, because they may be on separate mounts.
    let full = [host.paths.allocs(), host.paths.shims()].into_iter().find_map(|path| Space::of(path).problem());
    if full.is_none() && db.is_failing() && db.flush().await.is_err() {
        return Some("the client state in data_dir cannot be written; see the agent's log");
    }
    full
}
