//! The default policy, which backs up each written volume that no `backup` block covers.

use crate::{State, known_volumes::VolumePolicy};
use floe_model::{
    Job, TaskGroup,
    backup_policy::BackupPolicy,
    data_volume::{DataVolume, Mobility, is_local},
    stage::STAGE_KEY,
    volume_operation::{VolumeKey, VolumeRef},
};
use std::collections::{BTreeMap, BTreeSet};

impl State {
    /// The volumes that have the default policy, or will once the cluster has [`floe_model::DATA_SAFETY_SINCE`].
    pub fn default_policies(&self) -> Vec<(VolumeRef, VolumePolicy)> {
        self.default_policies_beside(&self.stated_blocks())
    }

    /// Of several writers, the policy names one that keeps running, and then the oldest. A stopped job has no scheduled backups.
    pub(crate) fn default_policies_beside(&self, blocks: &[(VolumeRef, VolumePolicy)]) -> Vec<(VolumeRef, VolumePolicy)> {
        let mut decided: BTreeSet<VolumeKey> = blocks.iter().map(|(volume, _)| volume.key()).collect();
        let mut found = BTreeMap::<VolumeKey, (VolumeRef, VolumePolicy)>::new();
        let rank = |job: &Job| (job.job_type.is_batch(), job.create_index);
        let with_csi = self.jobs().filter(|job| !job.stop && job.task_groups.iter().any(TaskGroup::has_csi_volumes));
        for job in self.jobs_that_write_volumes().chain(with_csi).filter(|job| !job.is_console() && !self.is_in_stage(job)) {
            for (volume, group, alloc_name) in self.volumes_in_use(job) {
                let Some(own) = job.group(&group).filter(|own| self.holds_lasting_data(own, &alloc_name, &volume)) else { continue };
                if own.backup.as_ref().is_some_and(BackupPolicy::replaces_default) {
                    decided.insert(volume.key());
                } else if found.get(&volume.key()).is_none_or(|(_, first)| rank(job) < rank(&first.job)) {
                    let policy =
                        VolumePolicy { job: job.clone(), group, alloc_name, policy: BackupPolicy::default_policy(), is_default: true };
                    found.insert(volume.key(), (volume, policy));
                }
            }
        }
        found.into_iter().filter(|(key, _)| !decided.contains(key)).map(|(_, entry)| entry).collect()
    }

    fn is_in_stage(&self, job: &Job) -> bool {
        self.namespace(&job.namespace).is_some_and(|own| own.meta.contains_key(STAGE_KEY))
    }

    /// Whether the allocation writes data to the volume that would be lost with it. A socket has none, a network share is its server's to
    /// save and would be saved by each node, and `lost_after = "0s"` marks a cache.
    fn holds_lasting_data(&self, group: &TaskGroup, alloc_name: &str, volume: &VolumeRef) -> bool {
        let is_written = |data: &DataVolume| {
            let is_only_sticky = data.is_sticky && !DataVolume::written(group, alloc_name).iter().any(|(own, _)| volume.is_named_by(own));
            volume.is_named_by(data) && !is_only_sticky && (data.is_csi || data.mobility(group) != Mobility::Free)
        };
        let is_shared = || self.node(&volume.node_id).is_some_and(|node| is_local(node, &volume.name) == Some(false));
        !volume.name.contains("${")
            && DataVolume::with_csi(group, alloc_name).iter().any(is_written)
            && (volume.is_named() || volume.is_csi() || !is_shared())
    }
}
