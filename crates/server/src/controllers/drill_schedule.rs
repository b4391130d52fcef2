//! Starts scheduled drills, one at a time on each node.

use super::{Controller, Next, Pass, Term};
use crate::core::volume_operations::occasion;
use crate::core::{
    Server,
    volume_operations::{drills, propose, repository},
};
use floe_control::{
    cron::Schedule,
    volumes::schedule::{due_drill, is_archive_drill_due},
};
use floe_model::{
    Timestamp,
    volume_operation::{DataOperation, OperationKind, VolumeRef},
};
use floe_restic::{BackupState, volume_backups};
use floe_state::{State, known_volumes::VolumePolicy, volume_operations::DataChange};
use std::time::Duration;

pub(crate) struct DrillSchedule;

impl Controller for DrillSchedule {
    type Context = Term;
    const NAME: &str = "drill-schedule";
    const PERIOD: Duration = Duration::from_secs(10);
    const DELAY: Duration = Self::PERIOD;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let state = server.view();
        for (volume, block) in state.due_policies() {
            if is_archive_due(&server.view(), &volume, &block, server.now()) {
                let started =
                    propose(server, DataChange::start(vec![drills::of_archive(&state, &volume, &block, &occasion(server))], false)).await;
                started.map_err(|error| format!("failed to start a drill of the archive of {volume}: {error}"))?;
                continue;
            }
            let Some(scheduled_for) = due(&server.view(), &volume, &block, server.now()) else { continue };
            // An operation that starts with an error records it.
            let failed = |error| vec![DataOperation { error, ..drills::drill_of(&volume, &block) }];
            let mut operations = plan(server, &state, &volume, &block).await.unwrap_or_else(failed);
            operations.iter_mut().for_each(|operation| operation.scheduled_for = scheduled_for);
            let started = propose(server, DataChange::start(operations, false)).await;
            started.map_err(|error| format!("failed to start a drill of {volume}: {error}"))?;
        }
        Ok(Next::Idle)
    }
}

fn due(state: &State, volume: &VolumeRef, block: &VolumePolicy, now: Timestamp) -> Option<Timestamp> {
    let status = state.volume_status(&volume.key())?;
    let schedule = Schedule::parse(&block.drills(Some(status))?).ok()?;
    let time = due_drill(&schedule, Timestamp(block.job.submit_time), status, now)?;
    is_free(state, volume).then_some(time)
}

/// An archive cannot be drilled before its first base backup.
fn is_archive_due(state: &State, volume: &VolumeRef, block: &VolumePolicy, now: Timestamp) -> bool {
    let has_begun = || {
        let groups = floe_control::databases::groups_of(state, &block.job, now).into_iter().filter(|group| group.task_group == block.group);
        groups.filter_map(|group| group.archive).any(|archive| !archive.from.is_never() && archive.error.is_empty())
    };
    let is_due = || state.volume_status(&volume.key()).is_some_and(|status| is_archive_drill_due(status));
    block.policy.archive && !block.job.stop && is_due() && state.has_archive(volume) && has_begun() && is_free(state, volume)
}

fn is_free(state: &State, volume: &VolumeRef) -> bool {
    let is_busy = state.running_data_operations().any(|other| other.kind == OperationKind::Drill && other.volume.node_id == volume.node_id);
    state.node(&volume.node_id).is_some_and(|node| node.takes_scratch_tasks()) && !is_busy && state.operation_on(&volume.key()).is_none()
}

async fn plan(server: &Server, state: &State, volume: &VolumeRef, block: &VolumePolicy) -> Result<Vec<DataOperation>, String> {
    let last = state.volume_status(&volume.key()).and_then(|status| status.last_backup.as_ref()).ok_or("the volume has no backup")?;
    let backups = volume_backups(&repository::listing(server, &repository::configured(server)?).await?.snapshots);
    let chosen = backups.iter().find(|backup| backup.state == BackupState::Complete && backup.id.starts_with(&last.snapshot_id));
    drills::plan(state, volume, block, chosen.ok_or("the last backup is missing from the repository")?, &backups)
}
