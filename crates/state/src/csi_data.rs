//! CSI volumes as the objects of backups and restores.
//!
//! Such a volume has one key, status and hold in the whole cluster. An operation works on the node that has the volume, or on one that
//! could, and claims it there like an allocation. So the volume stays mounted while the job is stopped, or cannot start.

use crate::versions;
use crate::{
    State,
    csi::uses,
    known_volumes::{KnownVolume, VolumeUser},
};
use floe_model::{
    AllocId, Allocation, Job, JobKey, Node, TaskGroup,
    backup_policy::PROBES_ATTRIBUTE,
    csi::{CsiCapability, CsiKey, CsiUse, CsiVolume},
    data_volume::DataVolume,
    host_volume::AttachmentMode,
    ids::alloc_name,
    volume::VolumeRequest,
    volume_operation::{DataOperation, VolumeKey, VolumeKind, VolumeRef, claiming_operation},
};
use std::{collections::BTreeMap, sync::Arc};

fn mounts(alloc: &Allocation, key: &CsiKey) -> bool {
    uses(alloc).iter().any(|used| used.key == *key)
}

impl State {
    /// The allocations that request a CSI volume, including those that have ended. The claims name those of a job's earlier versions.
    fn csi_allocs(&self) -> Vec<&Arc<Allocation>> {
        let jobs = self.jobs().filter(|job| job.task_groups.iter().any(TaskGroup::has_csi_volumes));
        let mut found: BTreeMap<&AllocId, _> = BTreeMap::new();
        for job in jobs {
            found.extend(self.allocs_of_job(&job.key()).map(|alloc| (&alloc.id, alloc)));
        }
        let claims = self.csi_volumes().flat_map(|volume| volume.attachments.values()).flat_map(|attachment| attachment.claims.keys());
        found.extend(claims.filter_map(|id| Some((id, self.alloc(id)?))));
        found.into_values().collect()
    }

    /// The allocations that mount a CSI volume, on any node.
    pub(crate) fn csi_users(&self, key: &CsiKey) -> Vec<&Arc<Allocation>> {
        self.csi_allocs().into_iter().filter(|alloc| mounts(alloc, key)).collect()
    }

    /// A reference to the volume on the node where an operation would work: that of a user, so that a task can take the commands, or one
    /// to which the volume is attached, or else any that could mount it.
    fn locate_csi_volume(&self, volume: &CsiVolume, users: &[&Arc<Allocation>]) -> VolumeRef {
        let can_mount = |node: &&Arc<Node>| {
            let has_plugin = node.healthy_csi_plugin(&volume.plugin_id).is_some_and(|plugin| volume.is_accessible_from(plugin));
            has_plugin && node.takes_scratch_tasks() && node.attributes.contains_key(PROBES_ATTRIBUTE)
        };
        let key = volume.key();
        let writes = |alloc: &Allocation| uses(alloc).iter().any(|used| used.key == key && used.writes);
        let live = users.iter().filter(|alloc| !alloc.is_terminal()).max_by_key(|alloc| writes(alloc));
        let attached = volume.attachments.keys().filter_map(|id| self.node(id)).find(|node| !node.status.is_unreachable());
        // The node of the last user has the job's images, and its other volumes.
        let last = || users.iter().max_by_key(|alloc| alloc.create_index).and_then(|alloc| self.node(&alloc.node_id)).filter(can_mount);
        let node = live.and_then(|alloc| self.node(&alloc.node_id)).or(attached).or_else(last).or_else(|| self.nodes().find(can_mount));
        VolumeRef {
            namespace: volume.namespace.clone(),
            kind: VolumeKind::Csi,
            name: volume.id.clone(),
            node_id: node.map(|node| node.id.clone()).unwrap_or_default(),
            node_name: node.map(|node| node.name.clone()).unwrap_or_default(),
            ..VolumeRef::default()
        }
    }

    /// The CSI volumes, without their policies and operations.
    pub(crate) fn known_csi_volumes(&self) -> BTreeMap<VolumeKey, KnownVolume> {
        if self.cluster_version() < versions::CSI_BACKUPS_SINCE || self.csi_volumes().next().is_none() {
            return BTreeMap::new();
        }
        let mut users = BTreeMap::<CsiKey, Vec<_>>::new();
        for alloc in self.csi_allocs() {
            uses(alloc).into_iter().for_each(|used| users.entry(used.key).or_default().push(alloc));
        }
        let know = |volume: &Arc<CsiVolume>| {
            let (key, users) = (VolumeKey::of_csi(volume.key()), users.remove(&volume.key()).unwrap_or_default());
            let user = |alloc: &&Arc<Allocation>| VolumeUser {
                job: alloc.job_key(),
                group: alloc.task_group.clone(),
                alloc_name: alloc.name.clone(),
                alloc_id: if alloc.holds_resources() { alloc.id.clone() } else { AllocId::default() },
                is_claimed: false,
                writes: uses(alloc).iter().any(|used| used.key == volume.key() && used.writes),
            };
            // The last allocation of a job that is down stands for it, so that a restore waits for the job to run.
            let is_current = |alloc: &&&Arc<Allocation>| {
                alloc.holds_resources() || (alloc.next_allocation.is_empty() && self.job(&alloc.job_key()).is_some_and(|job| !job.stop))
            };
            let known = KnownVolume {
                volume: self.locate_csi_volume(volume, &users),
                owners: [volume.namespace.clone()].into(),
                users: users.iter().filter(is_current).map(user).collect(),
                hold: self.volume_hold(&key).cloned(),
                status: self.volume_status(&key).cloned(),
                ..KnownVolume::default()
            };
            (key, known)
        };
        self.csi_volumes().filter(|volume| volume.is_ready()).map(know).collect()
    }

    /// Each CSI volume that the job writes, with a group and an allocation name. As with other volumes, it counts once the job has used it.
    pub(crate) fn csi_volumes_in_use(&self, job: &Job) -> Vec<(VolumeRef, String, String)> {
        let mut found = Vec::new();
        for group in job.task_groups.iter().filter(|group| group.has_csi_volumes()) {
            for name in (0..group.count().max(1)).map(|index| alloc_name(&job.id, &group.name, index)) {
                for data in DataVolume::with_csi(group, &name).into_iter().filter(|data| data.is_csi) {
                    let key = (job.namespace.clone(), data.name);
                    let Some(volume) = self.csi_volume(&key).filter(|volume| volume.is_ready()) else { continue };
                    let users: Vec<_> = self.allocs_of_job(&job.key()).filter(|alloc| mounts(alloc, &key)).collect();
                    if !users.is_empty() || self.volume_status(&VolumeKey::of_csi(key)).is_some() {
                        found.push((self.locate_csi_volume(volume, &users), group.name.clone(), name.clone()));
                    }
                }
            }
        }
        found
    }

    /// The running operation behind the ID of a claim, with the CSI volume that it works on.
    pub fn csi_operation(&self, claimant: &AllocId) -> Option<(&Arc<DataOperation>, &VolumeRef)> {
        let operation = self.data_operation(claiming_operation(claimant)?).filter(|operation| operation.is_running())?;
        Some((operation, operation.target.as_ref().unwrap_or(&operation.volume))).filter(|(_, volume)| volume.is_csi())
    }

    /// How an operation mounts its volume: as the job does, since the options name the file system, or else as the volume allows.
    ///
    /// The use does not count as a writer's, so that the job's tasks may run beside it on the node. A hold keeps them from a restore.
    pub fn csi_use_of(&self, operation: &DataOperation, volume: &VolumeRef) -> Option<(VolumeRequest, CsiUse)> {
        let row = self.csi_volume(&volume.key().csi()?)?;
        let job = self.job(&JobKey::new(volume.namespace.clone(), operation.job_id.clone()));
        let requests = job.into_iter().flat_map(|job| &job.task_groups).flat_map(|group| group.volumes.values());
        let is_for_volume = |request: &&VolumeRequest| {
            let stem = if request.per_alloc { volume.name.rsplit_once('[').map(|(stem, _)| stem) } else { Some(volume.name.as_str()) };
            stem == Some(&request.source) && !request.is_block_device()
        };
        let of_job =
            requests.filter(is_for_volume).find_map(|request| Some((request, CsiUse::of(request, &volume.namespace, "")?.capability)));
        let has_files = |capability: &CsiCapability| capability.attachment_mode != AttachmentMode::BlockDevice;
        let allowed = row.capabilities.iter().copied().filter(has_files).min_by_key(|capability| capability.access_mode.is_read_only());
        let attached = row.attachments.get(&volume.node_id).map(|attachment| attachment.capability);
        let capability = attached.or(of_job.map(|(_, capability)| capability)).or(allowed).filter(has_files)?;
        Some((of_job.map(|(request, _)| request.clone()).unwrap_or_default(), CsiUse { key: row.key(), capability, writes: false }))
    }

    /// Whether an allocation cannot start, because the operation keeps its volume attached to another node.
    pub fn awaits_csi_volume(&self, operation: &DataOperation) -> bool {
        let Some(volume) = operation.volume.key().csi().and_then(|key| self.csi_volume(&key)) else { return false };
        let is_blocked = |alloc: &&Arc<Allocation>| {
            let wanted = uses(alloc).into_iter().filter(|used| used.key == volume.key());
            wanted.filter_map(|used| self.csi_claim_conflict(volume, &used, &alloc.node_id)).any(|(node, _)| *node != alloc.node_id)
        };
        self.csi_users(&volume.key()).iter().filter(|alloc| !alloc.is_terminal()).any(is_blocked)
    }
}
