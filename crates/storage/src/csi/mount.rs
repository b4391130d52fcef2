//! Before a task starts: claims its group's volumes, has them mounted, and adds them to the task.

use super::{
    Csi, EventSink, Plugin,
    claims::ClaimRecord,
    controller::{capability, capacity},
    grpc::{CALL_TIMEOUT, call},
    proto, staging_name, target_name,
};
use floe_api::rpc::{ClaimRequest, CsiAnswer, CsiClaim, CsiError};
use floe_errors::Backoff;
use floe_model::{
    AllocId, Allocation, Task,
    csi::{CsiAttachment, CsiCapability, CsiKey, CsiUse, CsiVolume},
    disconnect::group_of,
    validate::mount_path,
    volume::{VolumeMount, VolumeRequest},
    volume_operation::{claimant, claiming_operation},
};
use floe_runtime::{DeviceNode, TaskSpec, Volume};
use floe_tasks::env::TaskEnv;
use std::{os::unix::fs::FileTypeExt, path::PathBuf, time::Duration};
use tokio::time::Instant;

/// How long one start of a task waits for a volume. Then the restart policy applies.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long a backup or restore waits for it. Its progress does not say why it waits, and its error does.
const OPERATION_MOUNT_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// An attempt that takes longer than this emits a task event.
const SLOW_THRESHOLD: Duration = Duration::from_secs(5);

impl Csi {
    /// Mounts all CSI volumes of the group, and adds those of `task` to its spec. It may be cancelled at any point.
    pub async fn mount_volumes(
        &self,
        alloc: &Allocation,
        (task, env): (&Task, &TaskEnv),
        spec: &mut TaskSpec,
        emit: EventSink<'_>,
    ) -> Result<(), String> {
        for (label, request) in group_of(alloc).into_iter().flat_map(|group| &group.volumes) {
            let Some(usage) = CsiUse::of(request, &alloc.namespace, &alloc.name) else { continue };
            let mount_request = MountRequest { csi: self, alloc: &alloc.id, label, request, usage };
            let source =
                mount_request.mount(emit).await.map_err(|reason| format!("CSI volume {:?}: {reason}", mount_request.usage.key.1))?;
            for mount in task.volume_mounts.iter().filter(|mount| mount.volume == *label) {
                mount_request
                    .add_to_spec(source.clone(), mount, env, spec)
                    .map_err(|reason| format!("volume_mount {label:?}: {reason}"))?;
            }
        }
        Ok(())
    }
}

impl Csi {
    /// Claims and mounts a volume for a backup or restore, beside any allocation on this node. The path is the same after a reboot.
    pub(crate) async fn mount_for(&self, operation: &str, key: CsiKey) -> Result<PathBuf, String> {
        let usage = CsiUse { key, capability: CsiCapability::default(), writes: true };
        let request = MountRequest { csi: self, alloc: &claimant(operation), label: "", request: &VolumeRequest::default(), usage };
        request.mount(&|_| Box::pin(async {})).await.map_err(|reason| format!("mount CSI volume {:?}: {reason}", request.usage.key.1))
    }
}

/// An allocation's request for one volume.
struct MountRequest<'a> {
    csi: &'a Csi,
    alloc: &'a AllocId,
    label: &'a str,
    request: &'a VolumeRequest,
    usage: CsiUse,
}

impl MountRequest<'_> {
    /// Retries until the volume is mounted, emitting an event for each new cause of delay. Returns the mount path.
    async fn mount(&self, emit: EventSink<'_>) -> Result<PathBuf, String> {
        let report = |reason: &str| emit(format!("Waiting for CSI volume {:?}: {reason}", self.usage.key.1));
        let timeout = if claiming_operation(self.alloc).is_some() { OPERATION_MOUNT_TIMEOUT } else { MOUNT_TIMEOUT };
        let (deadline, mut last_reported) = (Instant::now() + timeout, String::new());
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
        loop {
            let mut attempt = std::pin::pin!(self.attempt());
            let result = match tokio::time::timeout(SLOW_THRESHOLD, &mut attempt).await {
                Ok(result) => result,
                Err(_) => {
                    report("the mount has not finished yet").await;
                    attempt.await
                }
            };
            match result {
                Ok(path) => return Ok(path),
                Err(error) if Instant::now() >= deadline => return Err(error.message),
                Err(error) if error.message != last_reported => {
                    last_reported = error.message;
                    report(&last_reported).await;
                }
                Err(_) => {}
            }
            tokio::time::sleep(backoff.advance()).await;
        }
    }

    async fn attempt(&self) -> Result<PathBuf, CsiError> {
        let (csi, key) = (self.csi, &self.usage.key);
        let path = |claim: &CsiClaim| csi.mounts_dir(&claim.plugin_id).join(target_name(key, self.alloc));
        let mounted = || csi.records().into_iter().find(|r| r.is_mounted && r.claim.key == *key && r.claim.alloc == *self.alloc);
        // Reuse an existing mount, so that a task restart needs neither a server nor the plugin.
        if let Some(record) = mounted() {
            return Ok(path(&record.claim));
        }
        let (volume, attachment) = match self.csi.link.csi(ClaimRequest::Claim(self.alloc.clone(), self.label.to_owned())).await? {
            CsiAnswer::Granted(granted) => *granted,
            CsiAnswer::Waiting(reason) => return Err(CsiError::refused(reason)),
            CsiAnswer::Claims(_) => return Err(CsiError::refused("the server returned an invalid response")),
        };
        let claim = CsiClaim::of(&volume, &attachment, self.alloc);
        let _guard = csi.lock("node", key).await;
        // Wait until a stale mount from before the node was fenced (forcibly detached) is removed. Its device is gone.
        if csi
            .records()
            .iter()
            .any(|other| other.claim.key == *key && other.claim.attachment != claim.attachment && other.claim.alloc != claim.alloc)
        {
            return Err(CsiError::refused("a mount of an earlier attachment is being removed"));
        }
        if mounted().is_none() {
            let plugin = csi.healthy_plugin(&volume.plugin_id, |info| info.node.is_some())?;
            csi.save(&ClaimRecord { claim: claim.clone(), is_mounted: false })?;
            self.publish(&plugin, &volume, attachment).await?;
            csi.save(&ClaimRecord { claim: claim.clone(), is_mounted: true })?;
        }
        Ok(path(&claim))
    }

    async fn publish(&self, plugin: &Plugin, volume: &CsiVolume, attachment: CsiAttachment) -> Result<(), CsiError> {
        // The servers have chosen how an operation uses the volume.
        let (modes, options) = match claiming_operation(self.alloc) {
            Some(_) => (attachment.capability, attachment.mount_options.clone()),
            None => (self.usage.capability, volume.mount_options_for(self.request)),
        };
        let request = proto::NodePublish {
            volume_id: volume.external_id.clone(),
            publish_context: attachment.publish_context.clone(),
            staging_path: plugin.staging_path(&self.usage.key),
            target_path: plugin.path(&target_name(&self.usage.key, self.alloc)),
            capability: Some(capability(modes, options.as_ref())),
            readonly: !self.usage.writes || modes.access_mode.is_read_only(),
            secrets: volume.secrets.clone(),
            context: volume.context.clone(),
        };
        if !request.staging_path.is_empty() {
            let directory = self.csi.mounts_dir(&volume.plugin_id).join(staging_name(&self.usage.key));
            std::fs::create_dir_all(&directory).map_err(|error| CsiError::refused(format!("create {}: {error}", directory.display())))?;
            let proto::NodePublish { volume_id, publish_context, staging_path, capability, secrets, context, .. } = request.clone();
            let stage = proto::NodeStage { volume_id, publish_context, staging_path, capability, secrets, context };
            call::<proto::Empty>(&plugin.socket, "Node/NodeStageVolume", &stage, CALL_TIMEOUT).await?;
        }
        call::<proto::Empty>(&plugin.socket, "Node/NodePublishVolume", &request, CALL_TIMEOUT).await?;
        if volume.expand_on_node && self.usage.writes { expand(plugin, volume, &attachment, self.alloc).await } else { Ok(()) }
    }

    fn add_to_spec(&self, source: PathBuf, mount: &VolumeMount, env: &TaskEnv, spec: &mut TaskSpec) -> Result<(), String> {
        let (destination, read_only) = (env.substitute(&mount.destination), !self.usage.writes || mount.read_only == Some(true));
        if !self.request.is_block_device() {
            let destination = mount_path(&destination).map_err(|reason| format!("destination {destination:?} {reason}"))?;
            let follows_node = !matches!(mount.propagation_mode.as_str(), "" | "private");
            spec.volumes.push(Volume { source, destination, read_only, follows_node });
            return Ok(());
        }
        if !source.symlink_metadata().is_ok_and(|found| found.file_type().is_block_device()) {
            return Err("the plugin did not publish a block device".to_owned());
        }
        let (path, write) = (destination.into(), !read_only);
        spec.devices.nodes.push(DeviceNode {
            path,
            host_path: source,
            node_type: None,
            numbers: None,
            mode: None,
            uid: None,
            gid: None,
            read: true,
            write,
        });
        Ok(())
    }
}

/// Expands the file system of an allocation's mount, if the plugin supports it.
async fn expand(plugin: &Plugin, volume: &CsiVolume, attachment: &CsiAttachment, alloc: &AllocId) -> Result<(), CsiError> {
    if plugin.info.node.as_ref().is_some_and(|node| node.expands) {
        let request = proto::NodeExpand {
            volume_id: volume.external_id.clone(),
            volume_path: plugin.path(&target_name(&volume.key(), alloc)),
            capacity: capacity(volume),
            staging_path: plugin.staging_path(&volume.key()),
            capability: Some(capability(attachment.capability, attachment.mount_options.as_ref())),
            secrets: volume.secrets.clone(),
        };
        call::<proto::Empty>(&plugin.socket, "Node/NodeExpandVolume", &request, CALL_TIMEOUT).await?;
    }
    Ok(())
}

impl Csi {
    /// Expands the volume's file system, if a writer has it mounted on this node.
    pub(super) async fn expand_mounted(&self, volume: &CsiVolume) -> Result<(), CsiError> {
        let _guard = self.lock("node", &volume.key()).await;
        for ClaimRecord { claim, .. } in self.records().into_iter().filter(|record| record.is_mounted && record.claim.key == volume.key()) {
            if let Some(attachment) = volume.attachments.values().find(|candidate| candidate.claims.get(&claim.alloc) == Some(&true)) {
                return expand(&self.healthy_plugin(&volume.plugin_id, |info| info.node.is_some())?, volume, attachment, &claim.alloc)
                    .await;
            }
        }
        Ok(())
    }
}
