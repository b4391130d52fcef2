//! Stores a dump that a user has uploaded, so that a restore can load it like any other.

use super::{repository_failure, select, start::begin, views};
use crate::{
    core::volume_operations::repository::{configured, prepare_for_backup},
    http::{
        Ctx,
        reply::{Failure, Reply},
    },
};
use floe_api::types::VolumeSelector;
use floe_model::{acl::Capability, volume_operation::VolumeKind};
use floe_restic::{BackupState, IMPORTED_DUMP, SavedVolume, VolumeLabels};
use floe_state::known_volumes::VolumePolicy;

pub(in crate::http) async fn dump(ctx: &Ctx) -> Result<Reply, Failure> {
    let (selector, namespace, state) = begin::<VolumeSelector>(ctx, |selector| selector).await?;
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    let known = select::volume(&state, &namespace, &selector, false)?;
    let volume = &known.volume;
    select::check_mount(ctx, volume, false)?;
    let dumps_it = |VolumePolicy { job, group, alloc_name, policy, .. }: &VolumePolicy| {
        job.namespace == namespace
            && job.group(group).and_then(|group| policy.dumped(group, alloc_name)).is_some_and(|data| volume.is_named_by(&data))
    };
    let block = known.policy.as_ref().filter(|block| dumps_it(block)).ok_or_else(|| {
        Failure::bad(format!("no job could load a dump into {volume}: deploy one whose backup block has database, or dump and load"))
    })?;
    let server = ctx.server()?;
    let repository = configured(server).map_err(Failure::bad)?;
    // Without a digest, the request is only checked, before the caller sends a large file.
    let Some(digest) = ctx.query.get("digest").filter(|digest| !digest.is_empty()) else {
        return Reply::plain(&floe_api::types::VolumeBackup::default());
    };
    let taken = async { server.uploads()?.take(&namespace, digest).await };
    let file = taken.await.map_err(|error| Failure::text(error.status(), error.to_string()))?;
    let labels = VolumeLabels {
        namespace: namespace.to_string(),
        is_named: volume.is_named(),
        is_dynamic: volume.kind == VolumeKind::Dynamic,
        is_csi: volume.is_csi(),
        name: volume.name.clone(),
        node_name: if volume.node_name.is_empty() { server.config().name.clone() } else { volume.node_name.clone() },
        node_id: volume.node_id.to_string(),
        job: block.job.id.to_string(),
        consistency: IMPORTED_DUMP.to_owned(),
        bytes: file.metadata().map_err(Failure::internal)?.len(),
        cluster: server.consensus().cluster().map(|id| id.to_string()).unwrap_or_default(),
        // The volume keeps its identity, so that its earlier backups still expire, and can be restored.
        data_id: state.data_id(&volume.key()).unwrap_or_default().to_owned(),
        dump: block.policy.dump_kind().unwrap_or_default().to_owned(),
        is_temporary: state.namespace(&namespace).is_some_and(|own| own.meta.contains_key(floe_model::stage::TEMPORARY_BACKUPS_KEY)),
        ..VolumeLabels::default()
    };
    let _access = server.backups().shared().await;
    prepare_for_backup(server).await.map_err(repository_failure)?;
    let stored = async {
        let summary = repository.save_dump(file.into(), &labels, &|_, _| {}).await?;
        repository.offer_dump(&summary.snapshot, &labels.node_name).await.map(|()| summary.snapshot)
    };
    let id = stored.await.map_err(|error| repository_failure(error.to_string()))?;
    Reply::plain(&views::backup(&SavedVolume { id, time: server.now(), state: BackupState::OnRequest, labels }))
}
