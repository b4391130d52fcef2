//! A revoked node starts no task, and stops the allocations that must not run twice. The servers have replaced them, and cannot stop them.

use crate::writers::Writers;
use floe_model::{Allocation, disconnect::group_of};
use floe_node::{
    link::{Link, Membership},
    paths::NodePaths,
};
use std::{fs, io, time::Duration};

/// Why tasks stop, or do not start.
pub(crate) const REASON: &str = "the node was removed from the cluster";
/// How long a task waits for the first response of a server. Tasks must also start while all servers are down.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether it may do harm that the allocation runs beside its replacement.
pub(crate) fn must_stop(alloc: &Allocation) -> bool {
    group_of(alloc).is_some_and(|group| group.singleton_reason().is_some())
}

/// Applies a revocation that a previous agent saved.
pub(crate) fn restore(paths: &NodePaths, link: &Link) {
    if paths.revocation(link.node_id()).exists() {
        link.set_membership(Membership::Revoked);
    }
}

/// Saves the membership for the next agent, which may not reach a server.
pub(crate) async fn save(paths: &NodePaths, link: &Link, membership: Membership) {
    let path = paths.revocation(link.node_id());
    let write = move || {
        match (membership, path.try_exists()?) {
            (Membership::Revoked, false) => fs::File::create(&path)?.sync_all()?,
            (Membership::Presumed, true) => fs::remove_file(&path)?,
            _ => return Ok(()),
        }
        path.parent().map_or(Ok(()), floe_os::sync)
    };
    if let Err(error) = floe_node::spawn_blocking(write).await.map_err(io::Error::other).flatten() {
        tracing::error!(%error, "failed to save whether the node is revoked");
    }
}

/// Fails if the node is revoked. While the machine was off, that may have happened or the allocation may have been replaced, so a new
/// agent asks first. Cancel-safe.
pub(crate) async fn check(link: &Link, writers: &Writers, alloc: &Allocation) -> Result<(), String> {
    let mut membership = link.membership();
    if must_stop(alloc) {
        let was_stopping = writers.is_stopping(&alloc.id);
        let checked = membership.wait_for(|known| *known != Membership::Unchecked);
        if tokio::time::timeout(FIRST_CONTACT_TIMEOUT, checked).await.is_err() {
            tracing::warn!(alloc = %alloc.id, "starting a task although no server has responded yet");
        }
        if !was_stopping && writers.is_stopping(&alloc.id) {
            // The stop cancels this start as soon as it is saved.
            tokio::time::sleep(FIRST_CONTACT_TIMEOUT).await;
        }
    }
    if *membership.borrow() == Membership::Revoked { Err(REASON.to_owned()) } else { Ok(()) }
}
