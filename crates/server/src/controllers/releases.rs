//! Carries out the running releases. `floe_control::releases` decides each step from the state alone.

use super::{Controller, NEVER, Next, Pass, Term, idle_unless};
use crate::core::{
    Server, ServerError,
    volume_operations::{backup_of, start_backup},
};
use floe_control::releases;
use floe_model::release::{RELEASES_SINCE, Release};
use floe_state::{State, Table, command::Refusal};
use std::time::Duration;

/// Polling while a release runs is cheaper than waking for every allocation of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Releases;

impl Controller for Releases {
    type Context = Term;
    const NAME: &str = "releases";
    const PERIOD: Duration = NEVER;
    const TOPICS: &[Table] = &[Table::Releases];
    const SINCE: u32 = RELEASES_SINCE;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let (state, mut errors) = (server.view(), Vec::new());
        let running: Vec<_> = state.releases().filter(|release| release.is_running()).collect();
        for release in &running {
            match advance(server, &state, release).await {
                Ok(()) | Err(ServerError::Refused(Refusal::ReleaseChanged(_))) => {}
                Err(error) => errors.push(format!("failed to advance release {} of app {:?}: {error}", release.number, release.app)),
            }
        }
        idle_unless(&errors)?;
        Ok(if running.is_empty() { Next::Idle } else { Next::Within(POLL_INTERVAL) })
    }
}

async fn advance(server: &Server, state: &State, release: &Release) -> Result<(), ServerError> {
    if let Some(change) = releases::advance(state, release, server.now()) {
        return server.propose(change.into()).await.map(drop);
    }
    let Some(volume) = releases::due_backup(state, release) else { return Ok(()) };
    let policy =
        state.known_volume(&volume.key()).and_then(|known| known.policy).filter(|policy| policy.job.namespace == release.namespace);
    match start_backup(server, backup_of(volume, policy.as_ref())).await? {
        Some(obstacle) => server.propose(releases::fail_backup(state, release, volume, &obstacle).into()).await.map(drop),
        None => Ok(()),
    }
}
