//! Applies changes to CSI volumes, their claims and their attachments.

use super::writer::Writer;
use crate::{
    command::{Outcome, Refusal},
    csi::{CsiAction, CsiChange, CsiRefusal, MAX_CSI_VOLUMES, secrets_key},
    variables::VariableChange,
};
use floe_model::{
    AllocId, NodeId, Sealed, StringMap,
    csi::{AttachmentState, CsiAttachment, CsiVolume},
    ids::short,
    volume_operation::{VolumeKey, claiming_operation},
};

fn conflict(volume: &CsiVolume, reason: impl Into<String>) -> Refusal {
    CsiRefusal::Conflict(volume.id.clone(), reason.into()).into()
}

/// Begins to detach the volume from a node that has no claims left.
fn detach_if_unclaimed(volume: &mut CsiVolume, node: &NodeId) {
    let Some(attachment) = volume.attachments.get_mut(node).filter(|attachment| attachment.claims.is_empty()) else { return };
    if !attachment.by_controller {
        volume.attachments.remove(node);
    } else if attachment.state != AttachmentState::Detaching {
        (attachment.state, attachment.error) = (AttachmentState::Detaching, String::new());
    }
}

impl Writer<'_> {
    pub(super) fn csi(&mut self, change: &CsiChange) -> Result<Outcome, Refusal> {
        let key = (change.namespace.clone(), change.id.clone());
        let old = self.state.csi_volume(&key).cloned();
        let mut volume = match (&change.action, &old) {
            (CsiAction::Put { volume, .. }, _) => (**volume).clone(),
            (_, Some(old)) => (**old).clone(),
            (_, None) => return Err(CsiRefusal::NotFound(change.id.clone()).into()),
        };
        match &change.action {
            CsiAction::Put { secrets, .. } => self.prepare_csi_volume(&mut volume, old.as_deref(), secrets.as_ref())?,
            CsiAction::Close => {
                self.require_unused(&volume, false)?;
                volume.deleting = true;
            }
            CsiAction::Remove { force } => {
                self.require_unused(&volume, *force)?;
                self.variable(&VariableChange::Delete { key: secrets_key(&key), check_index: None })?;
                self.remove::<CsiVolume>(&key);
                self.drop_csi_records(&VolumeKey::of_csi(key));
                return Ok(Outcome::Done);
            }
            CsiAction::Claim { alloc, label } => self.claim_csi_volume(&mut volume, alloc, label)?,
            CsiAction::Release { node, alloc } => {
                volume.attachments.get_mut(node).and_then(|attachment| attachment.claims.remove(alloc));
                detach_if_unclaimed(&mut volume, node);
            }
            CsiAction::Revoke { node, force } => self.revoke_claims(&mut volume, node, *force)?,
            CsiAction::Report { node, create_index, state, context, error } => {
                match volume.attachments.get_mut(node).filter(|current| (current.create_index, current.state) == (*create_index, *state)) {
                    None => {}
                    Some(attachment) if !error.is_empty() => attachment.error.clone_from(error),
                    Some(_) if *state == AttachmentState::Detaching => drop(volume.attachments.remove(node)),
                    Some(attachment) => {
                        (attachment.state, attachment.error) = (AttachmentState::Attached, String::new());
                        attachment.publish_context.clone_from(context);
                    }
                }
            }
        }
        if old.as_deref() != Some(&volume) {
            volume.modify_time = self.now.0;
            self.put(volume);
        }
        Ok(Outcome::Done)
    }

    fn prepare_csi_volume(&mut self, volume: &mut CsiVolume, old: Option<&CsiVolume>, secrets: Option<&Sealed>) -> Result<(), Refusal> {
        self.state.require_namespace(&volume.namespace)?;
        if old.is_none() && self.state.csi_volumes.len() >= MAX_CSI_VOLUMES {
            return Err(conflict(volume, format!("would exceed the limit of {MAX_CSI_VOLUMES} volumes: delete some first")));
        }
        let changes_identity =
            |old: &CsiVolume| old.plugin_id != volume.plugin_id || (!old.external_id.is_empty() && old.external_id != volume.external_id);
        if old.is_some_and(changes_identity) {
            return Err(conflict(volume, "exists with another plugin_id or external_id: deregister it first"));
        }
        // Refuse a second row for the same provider volume, because the rows would track claims separately. Before a volume has an external
        // ID, compare names: providers return the existing volume for a known name.
        let is_duplicate = |other: &CsiVolume| match volume.external_id.as_str() {
            "" => other.name == volume.name,
            id => other.external_id == id,
        };
        if self.state.csi_volumes().any(|other| other.plugin_id == volume.plugin_id && is_duplicate(other) && other.key() != volume.key()) {
            return Err(conflict(volume, "has the name or external_id of another volume of its plugin: choose another"));
        }
        let key = secrets_key(&volume.key());
        self.variable(&match secrets {
            Some(items) => VariableChange::Put { key, items: items.clone(), check_index: None },
            None => VariableChange::Delete { key, check_index: None },
        })?;
        volume.attachments = old.map(|old| old.attachments.clone()).unwrap_or_default();
        volume.create_time = old.map_or(self.now.0, |old| old.create_time);
        Ok(())
    }

    fn require_unused(&self, volume: &CsiVolume, force: bool) -> Result<(), Refusal> {
        if let Some(user) = self.state.csi_user(&volume.key()).filter(|_| !volume.external_id.is_empty()) {
            return Err(conflict(volume, format!("is used by allocation {} ({}): stop it first", short(user.id.as_str()), user.name)));
        }
        if let Some(operation) = self.state.operation_on(&VolumeKey::of_csi(volume.key())) {
            return Err(conflict(
                volume,
                format!("is busy with {} {}: wait for it to end, or cancel it", operation.kind, short(&operation.id)),
            ));
        }
        match volume.attachments.keys().next().filter(|_| !force) {
            Some(node) => Err(conflict(volume, format!("is still attached to node {node}: wait, or run floe volume detach"))),
            None => Ok(()),
        }
    }

    fn claim_csi_volume(&self, volume: &mut CsiVolume, id: &AllocId, label: &str) -> Result<(), Refusal> {
        let (node, wanted) = self.state.csi_claimant(id, label).ok_or_else(|| Refusal::AllocNotFound(id.clone()))?;
        let Some((request, wanted)) = wanted.filter(|(_, wanted)| wanted.key == volume.key()) else {
            return Err(conflict(volume, "is not requested by the allocation"));
        };
        if volume.attachments.get(node).is_some_and(|attachment| attachment.claims.contains_key(id)) {
            return Ok(());
        }
        if let Some(hold) = self.state.volume_hold(&VolumeKey::of_csi(volume.key())).filter(|_| claiming_operation(id).is_none()) {
            return Err(conflict(volume, format!("is held by {} {}", hold.operation_kind, short(&hold.operation_id))));
        }
        if !volume.is_ready() {
            return Err(conflict(volume, "is being created or deleted"));
        }
        if let Some((_, reason)) = self.state.csi_claim_conflict(volume, &wanted, node) {
            return Err(conflict(volume, reason));
        }
        let plugin = self.state.node(node).and_then(|node| node.healthy_csi_plugin(&volume.plugin_id));
        let plugin = plugin.ok_or_else(|| conflict(volume, format!("needs a healthy node plugin {:?}", volume.plugin_id)))?;
        volume.controller_required |= self.state.csi_plugin_attaches(&volume.plugin_id);
        let new = CsiAttachment {
            state: if volume.controller_required { AttachmentState::Attaching } else { AttachmentState::Attached },
            claims: std::collections::BTreeMap::new(),
            capability: wanted.capability,
            mount_options: volume.mount_options_for(&request),
            external_node_id: plugin.id.clone(),
            by_controller: volume.controller_required,
            publish_context: StringMap::new(),
            error: String::new(),
            create_index: self.index,
        };
        volume.attachments.entry(node.clone()).or_insert(new).claims.insert(id.clone(), wanted.writes);
        Ok(())
    }

    fn revoke_claims(&mut self, volume: &mut CsiVolume, node: &NodeId, force: bool) -> Result<(), Refusal> {
        let Some(attachment) = volume.attachments.get_mut(node).filter(|held| force || self.state.can_fence(node, held)) else {
            return Ok(());
        };
        let claims = std::mem::take(&mut attachment.claims);
        let allocs: Vec<_> = claims.keys().filter_map(|id| self.state.alloc(id).cloned()).collect();
        if let Some(live) = allocs.iter().find(|alloc| alloc.holds_resources()) {
            return Err(conflict(volume, format!("is used by allocation {}: stop it first", short(live.id.as_str()))));
        }
        // Clear `adopt`, so that a lost allocation does not keep running without its volume when its node reconnects.
        for alloc in allocs.iter().filter(|alloc| alloc.desired_transition.adopt) {
            let mut alloc = (**alloc).clone();
            alloc.desired_transition.adopt = false;
            self.put_alloc(alloc);
        }
        detach_if_unclaimed(volume, node);
        Ok(())
    }
}
