//! Applies a restore: chunks are staged, and a final command assembles them.

use super::{Change, writer::Writer};
use crate::{
    archive::{self, MAX_ARCHIVE_BYTES},
    command::{NodeStatusUpdate, Outcome, Refusal},
    restore::{self, MAX_CHUNK_BYTES, Restore, RestoreRefusal, StageRestore, Staging},
};
use floe_model::NodeStatus;
use std::sync::Arc;

impl Writer<'_> {
    /// Drops the chunks of an abandoned restore. Runs for every entry, so no cleanup command is needed.
    pub(super) fn drop_abandoned_staging(&mut self) {
        if self.state.staging.as_ref().is_some_and(|s| s.is_abandoned(self.now)) {
            self.state.staging = None;
        }
    }

    pub(super) fn stage_restore(&mut self, chunk: &StageRestore) -> Result<Outcome, Refusal> {
        let too_large = |bytes, limit: usize| Err(RestoreRefusal::TooLarge { bytes, limit: limit as u64 }.into());
        if chunk.total > MAX_ARCHIVE_BYTES as u64 {
            return too_large(chunk.total, MAX_ARCHIVE_BYTES);
        }
        let bytes = chunk.bytes.as_slice().len();
        if bytes > MAX_CHUNK_BYTES {
            return too_large(bytes as u64, MAX_CHUNK_BYTES);
        }
        let is_new_restore = self.state.staging.as_ref().is_none_or(|s| s.id != chunk.id);
        if chunk.at == 0 && is_new_restore {
            self.state.staging = Some(Arc::new(Staging::new(&chunk.id, chunk.total, self.now)));
        }
        let now = self.now;
        let staging = self.state.staging.as_mut().filter(|s| s.id == chunk.id).ok_or(RestoreRefusal::Superseded)?;
        Arc::make_mut(staging).put(chunk.at, &chunk.bytes, now)?;
        Ok(Outcome::Done)
    }

    pub(super) fn restore(&mut self, request: &Restore) -> Result<Outcome, Refusal> {
        if self.state.restored.id == request.id && self.state.restored.index > 0 {
            // A retry after a lost response.
            return Ok(Outcome::Restored(self.state.restored.clone()));
        }
        let staging = self.state.staging.take_if(|s| s.id == request.id).ok_or(RestoreRefusal::Superseded)?;
        restore::check_version(request.cluster_version, self.state)?;
        let backup = archive::decode(&staging.assemble()?).map_err(|e| RestoreRefusal::Unreadable(floe_errors::chain(&e)))?;
        restore::check(&backup.metadata, self.state, &request.cluster_id, request.force)?;
        let restored = self.state.with_content_of(backup.state, request)?;
        let before = std::mem::replace(self.state, restored);
        self.state.keep_trusting_nodes_after_upgrade(backup.metadata.cluster_version, self.now);
        self.state.record_origin(backup.metadata.cluster_version);
        self.index = self.state.index();
        self.effects.changes.push(Change::Everything);
        self.keep_volume_locations(&before);
        self.keep_marked_volumes(&before);
        self.resume_unheld(None);
        self.keep_replicas(&before);
        if self.supports_marks() {
            self.keep_revoked_nodes_down()?;
        }
        Ok(Outcome::Restored(self.state.restored.clone()))
    }

    /// A node that was revoked after the snapshot would be ready until it misses a heartbeat, beside the node that has taken its name.
    fn keep_revoked_nodes_down(&mut self) -> Result<Outcome, Refusal> {
        let revoked = self.state.nodes().filter(|node| node.status != NodeStatus::Down && self.state.is_agent_revoked(node.id.as_str()));
        let down = |id| NodeStatusUpdate { id, status: NodeStatus::Down, message: "Node's certificate revoked".to_owned() };
        let updates: Vec<_> = revoked.map(|node| down(node.id.clone())).collect();
        self.update_node_status(&updates)
    }
}
