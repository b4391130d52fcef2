//! Applies changes to dynamic host volumes and their claims.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::{Outcome, Refusal},
    host_volumes::{ClaimKey, HostVolumeChange, HostVolumeRefusal, MAX_HOST_VOLUMES, MAX_NODE_VOLUMES, is_sticky},
};
use floe_model::{
    Allocation, Node, NodeId, VolumeId,
    host_volume::{HostVolume, HostVolumeState, VolumeClaim},
};
use std::sync::Arc;

impl Writer<'_> {
    pub(super) fn host_volume(&mut self, change: &HostVolumeChange) -> Result<Outcome, Refusal> {
        match change {
            HostVolumeChange::Begin(spec) => return self.begin_volume(spec),
            HostVolumeChange::Finish { id, host_path, capacity_bytes } => {
                let volume = HostVolume { host_path: host_path.clone(), capacity_bytes: *capacity_bytes, ..self.volume(id)? };
                self.put_host_volume(HostVolume { state: HostVolumeState::Ready, ..volume });
            }
            HostVolumeChange::Close { id } => {
                let volume = self.unused_volume(id)?;
                self.check_deletable(&volume)?;
                self.put_host_volume(HostVolume { state: HostVolumeState::Pending, ..volume });
            }
            HostVolumeChange::Delete { id } => {
                let volume = self.unused_volume(id)?;
                if volume.state != HostVolumeState::Pending {
                    return Err(HostVolumeRefusal::NotClosed(id.clone()).into());
                }
                self.remove::<HostVolume>(id);
                self.remove_claims(|claim| claim.volume_id == *id);
                self.drop_deleted_volume(&volume);
            }
            HostVolumeChange::DeleteClaim { id } => {
                let claim = self.state.volume_claims().find(|claim| claim.id == *id && !claim.released).cloned();
                let claim = claim.ok_or_else(|| HostVolumeRefusal::ClaimNotFound(id.clone()))?;
                self.give_up_data(&claim)?;
                self.release_claims(|claim| claim.id == *id);
            }
        }
        Ok(Outcome::Done)
    }

    fn volume(&self, id: &VolumeId) -> Result<HostVolume, HostVolumeRefusal> {
        self.state.host_volume(id).map(|volume| (**volume).clone()).ok_or_else(|| HostVolumeRefusal::NotFound(id.clone()))
    }

    fn unused_volume(&self, id: &VolumeId) -> Result<HostVolume, HostVolumeRefusal> {
        let volume = self.volume(id)?;
        match self.state.describe_users(&volume) {
            Some(users) => Err(HostVolumeRefusal::InUse { id: id.clone(), users }),
            None => Ok(volume),
        }
    }

    fn begin_volume(&mut self, spec: &HostVolume) -> Result<Outcome, Refusal> {
        let node = self.state.node(&spec.node_id).cloned().ok_or_else(|| Refusal::NodeNotFound(spec.node_id.clone()))?;
        if self.state.cluster_version() >= versions::TENANCY {
            self.state.require_namespace(&spec.namespace)?;
        }
        self.check_name(spec, &node)?;
        let mut volume = if spec.id.is_empty() {
            self.check_volume_limits(&node.id)?;
            HostVolume { id: self.ids.next_uuid().into(), ..HostVolume::default() }
        } else {
            self.volume(&spec.id)?
        };
        let is_new = volume.create_index == 0;
        let is_same_volume = (&volume.name, &volume.node_id, &volume.plugin_id) == (&spec.name, &spec.node_id, &spec.plugin_id);
        if !is_new && !is_same_volume {
            return Err(HostVolumeRefusal::Fixed(volume.id).into());
        }
        // Fields set by servers and nodes are kept, so a volume in use stays available during an update. For a registered volume (no
        // plugin), the request supplies the capacity and path.
        if spec.plugin_id.is_empty() {
            (volume.capacity_bytes, volume.host_path) = (spec.capacity_bytes, spec.host_path.clone());
        }
        volume = HostVolume {
            id: volume.id,
            node_pool: node.node_pool.clone(),
            capacity_bytes: volume.capacity_bytes,
            host_path: volume.host_path,
            state: volume.state,
            create_index: volume.create_index,
            create_time: volume.create_time,
            ..spec.clone()
        };
        let id = volume.id.clone();
        self.put_host_volume(volume);
        Ok(Outcome::HostVolume(id))
    }

    fn check_volume_limits(&self, node: &NodeId) -> Result<(), HostVolumeRefusal> {
        if self.state.host_volumes.len() >= MAX_HOST_VOLUMES {
            return Err(HostVolumeRefusal::TooMany);
        }
        let is_full = self.state.host_volumes().filter(|v| v.node_id == *node).count() >= MAX_NODE_VOLUMES;
        if is_full { Err(HostVolumeRefusal::TooManyOnNode(node.clone())) } else { Ok(()) }
    }

    /// Checks that the volume's name is unique on its node.
    fn check_name(&self, spec: &HostVolume, node: &Node) -> Result<(), HostVolumeRefusal> {
        let has_name = |v: &&Arc<HostVolume>| v.name == spec.name && v.node_id == node.id && v.id != spec.id;
        let taken = self.state.host_volumes().find(has_name).map(|v| v.id.clone());
        // Check only the node's static volumes (those without an ID). A reported volume whose ID is not in the table was deleted, and does
        // not reserve the name.
        let configured = || node.host_volumes.get(&spec.name).filter(|info| info.id.is_empty()).map(|_| VolumeId::default());
        match taken.or_else(configured) {
            Some(id) => Err(HostVolumeRefusal::NameTaken { node: node.id.clone(), name: spec.name.clone(), id }),
            None => Ok(()),
        }
    }

    /// Claims a new allocation's volumes, so that its replacements get the same ones.
    pub(super) fn claim_volumes(&mut self, alloc: &Allocation) {
        if self.supports_data_claims() {
            return self.claim_data(alloc);
        }
        let Some((job, node)) = alloc.job.as_deref().zip(self.state.node(&alloc.node_id).cloned()) else { return };
        let requests = job.group(&alloc.task_group).into_iter().flat_map(|group| group.volumes.values());
        for request in requests.filter(|request| is_sticky(job, request)) {
            let volume_name = request.source_of(alloc.index());
            let Some(offered) = node.host_volumes.get(&volume_name).filter(|info| !info.id.is_empty()) else { continue };
            let old = self.state.volume_claims.get(&ClaimKey::new(&alloc.job_key(), &alloc.name, &volume_name)).cloned();
            let (id, create_index) = old.map_or_else(|| (self.ids.next_uuid(), 0), |old| (old.id.clone(), old.create_index));
            self.put_claim(VolumeClaim {
                id,
                namespace: alloc.namespace.clone(),
                job_id: alloc.job_id.clone(),
                task_group: alloc.task_group.clone(),
                alloc_id: alloc.id.clone(),
                alloc_name: alloc.name.clone(),
                volume_id: offered.id.as_str().into(),
                volume_name,
                create_index,
                ..VolumeClaim::default()
            });
        }
    }

    pub(super) fn remove_claims(&mut self, predicate: impl Fn(&VolumeClaim) -> bool) {
        let keys: Vec<ClaimKey> = self.state.volume_claims().filter(|claim| predicate(claim)).map(|claim| ClaimKey::of(claim)).collect();
        keys.iter().for_each(|key| drop(self.remove::<VolumeClaim>(key)));
    }
}
