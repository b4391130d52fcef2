//! Creates and deletes the volumes of releases. `floe_control::releases::data::errand` decides; each release has its own instance, so that
//! a slow node holds up no other app.

use super::{Controller, DAY, NEVER, Next, Pass, Term};
use crate::core::{Environment, Server, ServerError, failure::Failure, host_volumes, volume_operations::steps};
use floe_api::rpc::{StepStatus, VolumeStep};
use floe_control::releases::data::errand::{self, Errand};
use floe_model::{Namespace, volume_operation::VolumeRef};
use floe_state::{State, Table, command::Refusal, releases::ReleaseChange};
use std::time::Duration;
use tokio::time::Instant;

/// The pause while a volume is busy, and before a failed errand is repeated.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a failing errand is repeated. A node's agent may be restarting, or still look for the new leader.
const RETRY_TIME: Duration = Duration::from_secs(20);

/// The errands of an app's latest release.
pub(crate) struct Errands {
    key: (Namespace, String),
    /// The step whose errand is failing, and since when.
    failing: Option<(usize, Instant)>,
}

impl Controller for Errands {
    type Context = Term;
    const NAME: &str = "release-errands";
    const PERIOD: Duration = NEVER;
    const TOPICS: &[Table] = &[Table::Releases];
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        // A deposed leader must not delete a volume that its successor has made again.
        let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
        let release = state.latest_release(&self.key.0, &self.key.1);
        let Some((release, position)) = release.and_then(|release| Some((release, errand::due(release)?))) else { return Ok(Next::Done) };
        let result = match errand::next(&state, release, position, server.now()) {
            Errand::Wait => return Ok(Next::Within(PAUSE)),
            Errand::Propose(change) => return propose(server, change).await,
            Errand::Create(spec) => host_volumes::make(server, &**env, *spec).await.map(drop).map_err(Failure::into_message),
            Errand::Remove(id, force) => host_volumes::remove(server, &**env, &id, force).await.map(drop).map_err(Failure::into_message),
            Errand::Erase(volume) => erase(server, &**env, &state, &volume).await,
        };
        let since = self.failing.take().filter(|(failed, _)| *failed == position).map_or_else(Instant::now, |(_, since)| since);
        if result.is_err() && since.elapsed() < RETRY_TIME {
            self.failing = Some((position, since));
            return Ok(Next::Within(PAUSE));
        }
        // Another step may have changed the release meanwhile, which need not repeat the errand.
        let state = server.view();
        let is_unchanged = |now: &&std::sync::Arc<_>| errand::is_same_step(release, now, position);
        match state.latest_release(&self.key.0, &self.key.1).filter(is_unchanged) {
            Some(release) => propose(server, errand::finish(&state, release, position, result)).await,
            None => Ok(Next::Now),
        }
    }
}

impl Errands {
    pub(crate) fn apps(term: &Term) -> Vec<(Namespace, String)> {
        let state = term.server.view();
        state
            .releases()
            .filter(|release| errand::due(release).is_some())
            .map(|release| (release.namespace.clone(), release.app.clone()))
            .collect()
    }

    pub(crate) fn new(_: &Term, key: (Namespace, String)) -> Self {
        Self { key, failing: None }
    }
}

async fn propose(server: &Server, change: ReleaseChange) -> Pass {
    match server.propose(change.into()).await {
        Ok(_) | Err(ServerError::Refused(Refusal::ReleaseChanged(_))) => Ok(Next::Now),
        Err(error) => Err(format!("failed to record a step of a release: {error}")),
    }
}

async fn erase(server: &Server, env: &dyn Environment, state: &State, volume: &VolumeRef) -> Result<(), String> {
    let node = steps::capable_node(state, volume, false)?;
    // The node remembers the result of each ID, also a failure.
    let (high, low) = server.consensus().random();
    let id = uuid::Uuid::from_u64_pair(high, low).to_string();
    loop {
        match steps::poll(env, node, &id, volume, VolumeStep::Delete).await? {
            StepStatus::Running(_) => {}
            StepStatus::Done(_) => return Ok(()),
            StepStatus::Failed(error) => return Err(format!("node {}: {error}", node.name)),
        }
    }
}
