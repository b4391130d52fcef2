//! The node's volume claim records, and claim release.
//!
//! A claim is released once its allocation has terminated on this node, or its operation has ended. The records cover mounts that the servers have revoked; the
//! servers' list covers claims without a record, as after a reboot.

use super::{
    Csi,
    grpc::{CALL_TIMEOUT, call, ignore_not_found},
    proto, staging_name, target_name,
};
use floe_api::rpc::{ClaimRequest, CsiAnswer, CsiClaim, CsiError};
use floe_model::{
    AllocId,
    volume_operation::{claimant, claiming_operation},
};
use floe_os::Durability;
use futures::{StreamExt, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::Duration,
};

/// How often a node with plugins reconciles its claims with the servers', which also retries failed releases.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);

/// A claim for which the plugin may have mounted something.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClaimRecord {
    pub(super) claim: CsiClaim,
    pub(super) is_mounted: bool,
}

fn io_error(operation: &str, path: &Path, error: &io::Error) -> CsiError {
    CsiError::refused(format!("{operation} {}: {error}", path.display()))
}

impl Csi {
    fn record_path(&self, claim: &CsiClaim) -> PathBuf {
        self.root.join("claims").join(target_name(&claim.key, &claim.alloc))
    }

    pub(super) fn records(&self) -> Vec<ClaimRecord> {
        let files = fs::read_dir(self.root.join("claims")).into_iter().flatten().flatten();
        files.filter_map(|file| serde_json::from_slice(&fs::read(file.path()).ok()?).ok()).collect()
    }

    /// Writes a claim record atomically. The caller must hold the volume's lock.
    pub(super) fn save(&self, record: &ClaimRecord) -> Result<(), CsiError> {
        let (path, temp_path) = (self.record_path(&record.claim), self.root.join(staging_name(&record.claim.key)));
        let write = || {
            floe_os::create_private_dir(self.root.join("claims"))?;
            // A power loss also ends the mounts, and the servers' list covers a claim whose record is lost.
            floe_os::write_atomic_via(&temp_path, &path, &serde_json::to_vec(record)?, 0o666, Durability::Unsynced)
        };
        write().map_err(|error| io_error("write", &path, &error))
    }

    /// Unpublishes the volume, and unstages it if no other allocation uses it.
    async fn unmount(&self, claim: &CsiClaim) -> Result<(), CsiError> {
        let _guard = self.lock("node", &claim.key).await;
        if claim.attachment.is_none() && !self.record_path(claim).exists() {
            return Ok(());
        }
        let plugin = self.healthy_plugin(&claim.plugin_id, |info| info.node.is_some())?;
        let mut steps = vec![("Node/NodeUnpublishVolume", target_name(&claim.key, &claim.alloc))];
        let is_shared = self.records().iter().any(|other| other.claim.key == claim.key && other.claim.alloc != claim.alloc);
        if !is_shared && !plugin.staging_path(&claim.key).is_empty() {
            steps.push(("Node/NodeUnstageVolume", staging_name(&claim.key)));
        }
        for (method, name) in steps {
            let request = proto::NodeUnmount { volume_id: claim.external_id.clone(), path: plugin.path(&name) };
            ignore_not_found(call(&plugin.socket, method, &request, CALL_TIMEOUT).await)?;
            // Remove the path, never recursively. This fails on a mount point, so the volume is not released if the plugin wrongly reported
            // success.
            let path = self.mounts_dir(&claim.plugin_id).join(name);
            let removed = fs::remove_dir(&path)
                .or_else(|error| if error.kind() == ErrorKind::NotADirectory { fs::remove_file(&path) } else { Err(error) });
            if let Some(error) = removed.err().filter(|error| error.kind() == ErrorKind::ResourceBusy) {
                return Err(io_error("the plugin left a mount at", &path, &error));
            }
        }
        floe_os::remove_file(self.record_path(claim)).map_err(|error| io_error("remove", &self.record_path(claim), &error))
    }
}

impl Csi {
    async fn release(&self, claim: CsiClaim) -> (String, Result<(), CsiError>) {
        let name = target_name(&claim.key, &claim.alloc);
        let released = async {
            self.unmount(&claim).await?;
            self.link.csi(ClaimRequest::Release(claim.alloc.clone(), claim.key.clone())).await.map(drop)
        };
        let context = |error: CsiError| CsiError::refused(format!("volume {:?} of allocation {}: {error}", claim.key.1, claim.alloc));
        (name, released.await.map_err(context))
    }

    /// Releases what a backup or restore has mounted.
    pub(crate) async fn release_for(&self, operation: &str) -> Result<(), String> {
        let Some(record) = self.records().into_iter().find(|record| record.claim.alloc == claimant(operation)) else { return Ok(()) };
        self.release(record.claim).await.1.map_err(|error| error.message)
    }

    /// Releases the claims of allocations that no longer run here. Releases are concurrent, so a hung call does not delay other volumes.
    pub async fn release_terminated(&self, is_live: impl Fn(&AllocId) -> bool) {
        let (mut running, mut in_flight, mut errors) = (FuturesUnordered::new(), BTreeSet::new(), BTreeMap::new());
        loop {
            let mut claims: Vec<CsiClaim> = self.records().into_iter().map(|record| record.claim).collect();
            let is_idle = claims.is_empty() && !self.has_plugins();
            // Only the servers know which operations have ended.
            let mut operations = None;
            if !is_idle && let Ok(CsiAnswer::Claims(listed)) = self.link.csi(ClaimRequest::List).await {
                let running = listed.iter().filter(|claim| claim.is_of_running_operation);
                operations = Some(running.map(|claim| claim.alloc.clone()).collect::<BTreeSet<_>>());
                claims.extend(listed);
            }
            claims.retain(|claim| match claiming_operation(&claim.alloc) {
                Some(_) => operations.as_ref().is_some_and(|running| !running.contains(&claim.alloc)),
                None => !is_live(&claim.alloc),
            });
            for claim in claims.into_iter().filter(|claim| in_flight.insert(target_name(&claim.key, &claim.alloc))) {
                running.push(self.release(claim));
            }
            let mut pause = std::pin::pin!(tokio::time::sleep(floe_os::until_tick(RECONCILE_INTERVAL)));
            loop {
                tokio::select! {
                    Some((name, result)) = running.next() => {
                        in_flight.remove(&name);
                        let Err(error) = result else {
                            errors.remove(&name);
                            continue;
                        };
                        if errors.insert(name, error.clone()).as_ref() != Some(&error) {
                            tracing::warn!(%error, "failed to release a CSI volume; retrying");
                        }
                    }
                    () = self.changed.notified() => break,
                    () = &mut pause, if !is_idle => break,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_claim_record_keeps_its_form() {
        let text = r#"{"claim":{"alloc":"a","key":["default","data"],"plugin_id":"p","external_id":"7","attachment":3},"is_mounted":true}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<ClaimRecord>(text).unwrap()).unwrap(), text);
    }
}
