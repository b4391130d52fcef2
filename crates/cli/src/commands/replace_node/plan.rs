//! Finds what can be done for each volume of a dead node, before anything is changed.

use super::Loss;
use crate::{
    commands::volume::operation,
    output::{self, View, row, table},
};
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError,
    route::endpoint,
    types::{VolumeBackup, VolumeOverview, VolumePurgeRequest, VolumeRestoreRequest, VolumeSelector},
};
use floe_model::{Job, Node, data_volume::DataVolume, volume_operation::VolumeKind};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Plan<'a> {
    /// One restore for each set.
    pub(super) restores: Vec<(ApiClient, VolumeRestoreRequest)>,
    /// The copies on the target that are in the way of a restore, and may be deleted.
    pub(super) stale_copies: Vec<&'a VolumeOverview>,
    /// The named volumes in use that have no backup. Their jobs could start on empty ones.
    pub(super) without_backup: Vec<&'a VolumeOverview>,
    /// The other volumes in use that cannot be restored, with the reason.
    pub(super) unsaved: Vec<String>,
    /// Those of them that have a backup, which another target may take.
    pub(super) misfits: Vec<&'a VolumeOverview>,
    pub(super) table: View,
}

fn selector(found: &VolumeOverview) -> VolumeSelector {
    VolumeSelector { name: found.volume.name.clone(), kind: found.volume.kind.clone(), node: found.volume.node_id.to_string() }
}

impl<'a> Plan<'a> {
    pub(super) async fn of(client: &ApiClient, loss: &'a Loss, target: &Node, overwrites_copies: bool) -> anyhow::Result<Self> {
        let (mut plan, mut covered, mut rows) = (Self::default(), BTreeSet::new(), Vec::new());
        for lost in &loss.volumes {
            let VolumeOverview { namespace, volume, jobs, .. } = lost;
            let client = client.in_namespace(namespace.as_str());
            let failure = || format!("the node was not revoked: plan the restore of volume {:?}", volume.name);
            let users = jobs.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            if !lost.main_copy.is_empty() {
                rows.push(row![namespace, volume.name, users, plan.add_member(lost)]);
                continue;
            }
            if lost.archive.as_ref().is_none_or(|archive| archive.from.is_never())
                && !overwrites_copies
                && let Some(copy) = newer_copy_elsewhere(&client, loss, lost, target).await.with_context(failure)?
            {
                let reason = newer_copy_advice(copy, "goes on without it");
                plan.misfits.push(lost);
                plan.unsaved.push(format!("{namespace}/{}: {reason}", volume.name));
                rows.push(row![namespace, volume.name, users, format!("NOT RESTORED: {reason}")]);
                continue;
            }
            let request =
                VolumeRestoreRequest { volume: selector(lost), target_node: target.id.to_string(), dry_run: true, ..Default::default() };
            let backup = match client.call(endpoint::RestoreVolume, &[], &request).await {
                Ok(planned) => {
                    let planned = planned.value;
                    let (snapshot_id, newest) = (planned.snapshot_id.clone(), operation::reads_archive(&planned));
                    if snapshot_id.is_empty() || covered.insert(snapshot_id.clone()) {
                        plan.restores.push((client, VolumeRestoreRequest { snapshot_id, newest, dry_run: false, ..request }));
                    }
                    covered.extend(planned.together.into_iter().map(|other| other.snapshot_id));
                    match planned.is_from_archive {
                        true => operation::archives_end(planned.reaches, planned.backup_time),
                        false => output::age(planned.snapshot_time.0),
                    }
                }
                Err(ApiError::Refused { status: 400 | 404, message, .. }) => {
                    plan.add_refused(&client, loss, lost, target, overwrites_copies, message).await.with_context(failure)?
                }
                Err(error) => return Err(error).with_context(failure),
            };
            rows.push(row![namespace, volume.name, users, backup]);
        }
        plan.table = table(["Namespace", "Volume", "Jobs", "Backup"], rows, |row| row).or("The node has no volume to restore");
        Ok(plan)
    }

    /// Records a member of a replicated database, and returns its cell in the table. The other members have later commits than any
    /// backup, so nothing is restored; the node's revocation lets an empty member start.
    fn add_member(&mut self, lost: &VolumeOverview) -> &'static str {
        if lost.has_primary {
            return "copied from the primary, once a node without a member is ready";
        }
        self.unsaved.push(format!(
            "{}/{}: the database has no primary; floe failover force goes on from another member, and floe volume restore from a backup",
            lost.namespace, lost.volume.name
        ));
        "NOT RESTORED: the database has no primary"
    }

    /// Records a volume whose restore the servers refuse. Returns its cell in the table.
    async fn add_refused(
        &mut self,
        client: &ApiClient,
        loss: &'a Loss,
        lost: &'a VolumeOverview,
        target: &Node,
        overwrites_copies: bool,
        mut reason: String,
    ) -> Result<String, ApiError> {
        let VolumeOverview { namespace, volume, jobs, .. } = lost;
        let latest = latest_backup(client, lost).await?;
        let copy = copies(loss, lost).find(|copy| copy.volume.node_id == target.id);
        if let Some((copy, latest)) = copy.zip(latest.as_ref()) {
            if overwrites_copies || is_older(client, copy, lost, latest).await? {
                self.stale_copies.push(copy);
                return Ok(format!("{}, in place of the stale copy on node {}", output::age(latest.time.0), target.name));
            }
            reason = newer_copy_advice(copy, "deletes it");
        }
        let is_needed = loss.jobs.iter().any(|job| job.namespace == *namespace && jobs.contains(&job.id) && writes(job, &volume.name));
        let has_nothing = latest.is_none() && lost.last_backup_time.is_never() && copy.is_none() && lost.archive.is_none();
        if is_needed && has_nothing && volume.kind == VolumeKind::Named.as_str() {
            self.without_backup.push(lost);
        } else if is_needed {
            self.misfits.extend(latest.map(|_| lost));
            self.unsaved.push(format!("{namespace}/{}: {reason}", volume.name));
        }
        Ok(format!("NOT RESTORED: {reason}"))
    }

    pub(super) async fn delete_stale_copies(&self, client: &ApiClient) -> anyhow::Result<()> {
        for copy in &self.stale_copies {
            let (client, name) = (client.in_namespace(copy.namespace.as_str()), &copy.volume.name);
            // The servers cannot know that the copy is older than a backup, and keep it while the live data is unreachable.
            let deleted =
                client.call(endpoint::PurgeVolume, &[("force", "true".to_owned())], &VolumePurgeRequest { volume: selector(copy) }).await;
            deleted.with_context(|| format!("the node was not revoked: delete the stale copy of volume {name:?}"))?;
            output::line(format!("Deleted the stale copy of volume {name:?} on node {}.", copy.volume.node_name));
        }
        Ok(())
    }
}

/// The stale copies of a lost volume.
fn copies<'a>(loss: &'a Loss, lost: &'a VolumeOverview) -> impl Iterator<Item = &'a VolumeOverview> {
    let identity = |found: &'a VolumeOverview| (&found.namespace, &found.volume.name, &found.volume.kind);
    loss.stale_copies.iter().filter(move |copy| identity(copy) == identity(lost))
}

async fn latest_backup(client: &ApiClient, lost: &VolumeOverview) -> Result<Option<VolumeBackup>, ApiError> {
    let query = [("name", lost.volume.name.clone()), ("kind", lost.volume.kind.clone())];
    match client.call(endpoint::VolumeBackups, &query, &()).await {
        // The cluster has no repository.
        Err(ApiError::Refused { status: 400, .. }) => Ok(None),
        listed => Ok(listed?.value.into_iter().max_by_key(|backup| backup.time)),
    }
}

/// Whether the backup has all that the copy has. One that the dead node made is from after the data had left the copy.
async fn is_older(client: &ApiClient, copy: &VolumeOverview, lost: &VolumeOverview, backup: &VolumeBackup) -> Result<bool, ApiError> {
    Ok(backup.node_name == lost.volume.node_name && backup.id.starts_with(&lost.last_backup_id) && !has_diverged(client, copy).await?)
}

/// A copy on a third node that may have writes which no backup has, as when a node dies soon after a drain has moved the data to it.
async fn newer_copy_elsewhere<'a>(
    client: &ApiClient,
    loss: &'a Loss,
    lost: &'a VolumeOverview,
    target: &Node,
) -> Result<Option<&'a VolumeOverview>, ApiError> {
    let is_usable = |copy: &&VolumeOverview| copy.volume.node_id != target.id && loss.live_nodes.contains(&copy.volume.node_id);
    for copy in copies(loss, lost).filter(is_usable) {
        match latest_backup(client, lost).await? {
            Some(backup) if is_older(client, copy, lost, &backup).await? => {}
            _ => return Ok(Some(copy)),
        }
    }
    Ok(None)
}

fn newer_copy_advice(copy: &VolumeOverview, effect_of_flag: &str) -> String {
    let (namespace, node, name) = (&copy.namespace, &copy.volume.node_name, &copy.volume.name);
    format!(
        "its stale copy on node {node} may have writes that no backup has; to use it, run floe volume accept -namespace {namespace} -node \
         {node} {name}, and repeat this with -with {node}; -overwrite-copies {effect_of_flag}"
    )
}

/// Whether the copy was written after its data had gone elsewhere.
async fn has_diverged(client: &ApiClient, copy: &VolumeOverview) -> Result<bool, ApiError> {
    let open = client.call(endpoint::Problems, &[], &()).await?.value;
    Ok(open.iter().any(|problem| {
        problem.kind == "volume-diverged" && problem.object_name == copy.volume.name && problem.node_name == copy.volume.node_name
    }))
}

/// A job keeps its claim on a volume that it has left.
fn writes(job: &Job, volume: &str) -> bool {
    let instances = job.task_groups.iter().flat_map(|group| (0..group.count()).map(move |index| (group, format!("[{index}]"))));
    instances.flat_map(|(group, name)| DataVolume::of_group(group, &name)).any(|data| data.name == volume)
}
