//! Starts scheduled backups.

use super::{Controller, Pass, Term, idle_unless};
use crate::core::{
    Server, ServerError,
    volume_operations::{backup_of, propose, start_backup},
};
use floe_control::{
    cron::Schedule,
    volumes::schedule::{awaits_run, due_backup, is_first_backup_due},
};
use floe_errors::Backoff;
use floe_model::{
    Timestamp,
    volume_operation::{DataOperation, VolumeRef},
};
use floe_state::{
    State,
    known_volumes::VolumePolicy,
    volume_operations::{DataChange, MAX_RUNNING_OPERATIONS},
};
use std::time::Duration;

pub(crate) struct BackupSchedule;

impl Controller for BackupSchedule {
    type Context = Term;
    const NAME: &str = "backup-schedule";
    const PERIOD: Duration = Duration::from_secs(2);
    const BACKOFF: Backoff = Backoff::new(Self::PERIOD, Self::PERIOD);
    const DELAY: Duration = Self::PERIOD;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let mut errors = Vec::new();
        for (volume, policy, scheduled_for) in due(&server.view(), server.backups().repository().is_some(), server.now()) {
            let started = start(server, &volume, &policy, scheduled_for).await;
            errors.extend(started.err().map(|error| format!("failed to start a scheduled backup of {volume}: {error}")));
        }
        idle_unless(&errors)
    }
}

/// The backups to start now, the longest overdue first. Half of the running operations are left for users.
fn due(state: &State, has_repository: bool, now: Timestamp) -> Vec<(VolumeRef, VolumePolicy, Timestamp)> {
    let select = |(volume, policy): (VolumeRef, VolumePolicy)| {
        let (key, schedule) = (volume.key(), Schedule::parse(&policy.policy.periodic().filter(|_| policy.is_scheduled())?).ok()?);
        let time = due_backup(&schedule, Timestamp(policy.job.submit_time), state.volume_status(&key).map(|status| &**status), now);
        let time =
            time.or_else(|| schedule.latest_until(now).filter(|_| has_repository && is_first_backup_due(state, &volume, &policy, now)))?;
        (state.operation_on(&key).is_none() && state.volume_hold(&key).is_none() && !awaits_run(state, &policy))
            .then_some((volume, policy, time))
    };
    let mut due: Vec<_> =
        state.due_policies().into_iter().filter(|(_, policy)| has_repository || !policy.is_default).filter_map(select).collect();
    due.sort_by_cached_key(|(volume, ..)| state.volume_status(&volume.key()).map(|status| status.last_attempt));
    due.truncate((MAX_RUNNING_OPERATIONS / 2).saturating_sub(state.running_data_operations().count()));
    due
}

/// Starts a backup, or records why it cannot start, which makes it a problem and delays the next attempt.
async fn start(server: &Server, volume: &VolumeRef, policy: &VolumePolicy, scheduled_for: Timestamp) -> Result<(), ServerError> {
    let Some(error) = start_backup(server, DataOperation { scheduled_for, ..backup_of(volume, Some(policy)) }).await? else {
        return Ok(());
    };
    tracing::warn!(%volume, error, "a scheduled backup cannot start");
    propose(server, DataChange::RecordFailure { volume: volume.clone(), scheduled_for, error }).await.map(drop)
}
