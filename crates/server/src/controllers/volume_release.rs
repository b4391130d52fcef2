//! Releases the volumes that still have their data after their node was replaced.

use super::{Controller, DAY, Pass, Term, idle_unless, volume_sizes::measure};
use crate::core::volume_operations::propose;
use floe_model::volume_operation::HoldReason;
use floe_state::volume_operations::DataChange;
use std::time::Duration;

/// How often it looks for volumes that wait for their data.
const RELEASE_TICK: Duration = Duration::from_secs(2);

/// A node that was reset keeps its disks, so its volumes need no restore. A disk may also be mounted later. Data that never had a
/// mark is taken to be there if the volume is not empty.
pub(crate) struct Release;

impl Controller for Release {
    type Context = Term;
    const NAME: &str = "volume-release";
    const PERIOD: Duration = RELEASE_TICK;
    const DELAY: Duration = RELEASE_TICK;
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let (state, mut errors) = (server.view(), Vec::new());
        let waiting = state.volume_holds().filter(|hold| hold.reason == HoldReason::AwaitsData);
        let idle: Vec<_> = waiting.filter(|hold| state.operation_on(&hold.volume.key()).is_none()).cloned().collect();
        for hold in idle {
            let is_intact = match state.volume_mark(&hold.volume.key()).filter(|row| row.awaited.is_some()) {
                Some(row) => !row.is_missing(),
                None => measure(&**env, &state, &hold.volume).await.is_some_and(|(_, files)| files > 0),
            };
            if is_intact
                && server.view().operation_on(&hold.volume.key()).is_none()
                && let Err(error) = propose(server, DataChange::Release(hold.volume.clone())).await
            {
                errors.push(format!("failed to release {}, which has its data: {error}", hold.volume));
            }
        }
        idle_unless(&errors)
    }
}
