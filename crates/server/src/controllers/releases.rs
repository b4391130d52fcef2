//! Carries out the running releases. `floe_control::releases` decides each step from the state alone.

use super::{Controller, NEVER, Next, Pass, Term, idle_unless};
use crate::core::{
    Server, ServerError,
    volume_operations::{backup_of, start_backup},
};
use floe_control::releases;
use floe_model::release::Release;
use floe_state::{State, Table, command::Refusal, releases::ReleaseChange};
use std::{future::pending, time::Duration};
use tokio::time::Instant;

/// How often the deadlines of a running release are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before an entry causes a pass, as a multiple of the time that the last one took. In a busy cluster, most entries are of
/// other apps.
const PAUSE_FACTOR: u32 = 10;

#[derive(Default)]
pub(crate) struct Releases {
    /// While a release runs: the index that the last pass has seen, and the time from which a later entry causes the next.
    awaited: Option<(u64, Instant)>,
}

impl Controller for Releases {
    type Context = Term;
    const NAME: &str = "releases";
    const PERIOD: Duration = NEVER;
    const TOPICS: &[Table] = &[Table::Releases];

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let (state, mut errors) = (server.view(), Vec::new());
        let running: Vec<_> = state.releases().filter(|release| release.is_running()).collect();
        let started = Instant::now();
        let changes: Vec<_> = running.iter().map(|release| releases::advance(&state, release, server.now())).collect();
        self.awaited = (!running.is_empty()).then(|| (state.index(), Instant::now() + started.elapsed() * PAUSE_FACTOR));
        for (release, change) in running.iter().zip(changes) {
            match advance(server, &state, release, change).await {
                Ok(()) | Err(ServerError::Refused(Refusal::ReleaseChanged(_))) => {}
                Err(error) => errors.push(format!("failed to advance release {} of app {:?}: {error}", release.number, release.app)),
            }
        }
        // An entry must not cut the backoff short.
        idle_unless(&errors).inspect_err(|_| self.awaited = None)?;
        Ok(if running.is_empty() { Next::Idle } else { Next::Within(POLL_INTERVAL) })
    }

    async fn woken(&mut self, Term { server, .. }: &Term) {
        let Some((seen, earliest)) = self.awaited else { return pending().await };
        if server.consensus().watch().wait_for(|state| state.index() > seen).await.is_err() {
            return pending().await;
        }
        tokio::time::sleep_until(earliest).await;
    }
}

async fn advance(server: &Server, state: &State, release: &Release, change: Option<ReleaseChange>) -> Result<(), ServerError> {
    if let Some(change) = change {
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
