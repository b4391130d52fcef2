//! Asks the nodes what would keep a job's backups from holding its data. Only a running task knows its image's tools and its server's
//! data directory.

use super::select;
use crate::{
    core::volume_operations::steps::run_once,
    http::{
        Ctx,
        reply::{Failure, Reply},
    },
};
use floe_api::{
    rpc::{StepCommand, VolumeStep},
    types::BackupProbe,
};
use floe_control::volumes::presets;
use floe_model::{Nanos, backup_policy::PROBES_ATTRIBUTE, volume_operation::VolumeRef};
use floe_state::{State, known_volumes::VolumePolicy};

const COMMAND_TIMEOUT: Nanos = Nanos::from_secs(20);
const STEP_TIMEOUT: Nanos = Nanos::from_secs(30);

pub(in crate::http) async fn backups(ctx: &Ctx) -> Result<Reply, Failure> {
    let (namespace, state) = (select::namespace(ctx)?, ctx.current_state().await?);
    let mut blocks = state.backup_blocks();
    blocks.retain(|(volume, block)| {
        !block.is_default
            && !state.is_secondary_copy(volume)
            && block.job.namespace == namespace
            && super::selects(ctx, "job", block.job.id.as_str())
    });
    let mut probe = BackupProbe::default();
    probe.warnings.extend(
        futures::future::join_all(blocks.iter().map(|(volume, block)| warning(ctx, &state, volume, block))).await.into_iter().flatten(),
    );
    Reply::plain(&probe)
}

/// `None` also if no task of the job's present version runs, or its node cannot probe.
async fn warning(ctx: &Ctx, state: &State, volume: &VolumeRef, block: &VolumePolicy) -> Option<String> {
    let VolumePolicy { job, group, alloc_name, policy, .. } = block;
    let node = state.node(&volume.node_id).filter(|node| node.attributes.contains_key(PROBES_ATTRIBUTE))?;
    let mut users = state.running_users(&volume.key());
    let alloc = users.find(|alloc| alloc.job_key() == job.key() && alloc.name == *alloc_name && alloc.up_since().is_some())?;
    let group = job.group(group)?;
    let is_dumped = policy.dumped(group, alloc_name).is_some_and(|data| volume.is_named_by(&data));
    let command = presets::probe(policy, group).filter(|_| is_dumped).map(|command| StepCommand {
        name: "probe".to_owned(),
        alloc: alloc.id.clone(),
        task: policy.task.clone(),
        command,
        timeout: COMMAND_TIMEOUT,
    });
    match run_once(&*ctx.agent, node, volume, VolumeStep::Probe(command.map(Box::new)), STEP_TIMEOUT.to_std()).await {
        Ok(Some(result)) => Some(result.warning).filter(|warning| !warning.is_empty()),
        Ok(None) => Some(format!("the backups of {volume} were not probed within {STEP_TIMEOUT}")),
        Err(error) => Some(format!("the backups of {volume} may fail: {error}")),
    }
}
