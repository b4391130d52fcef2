//! Drives multiregion rollouts. The leader polls the other regions' progress, and `floe_control::multiregion` decides what follows for this
//! region's deployments. No region changes anything in another.

use super::PeerRegion;
use crate::{
    Server,
    controller::{Controller, NEVER, Next, Pass},
    term::Term,
};
use floe_control::multiregion::{self, Rollout};
use floe_model::{JobKey, multiregion::Progress};
use floe_state::Table;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const PATH: &str = "/federation/rollout";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of rollouts in one request.
const MAX_QUERIES: usize = 256;

/// Asks for a region's progress in one rollout.
#[derive(Serialize, Deserialize)]
struct ProgressQuery {
    job: JobKey,
    rollout_id: String,
}

/// Answers another region's queries, in their order.
pub(crate) async fn serve(server: &Server, peer: &PeerRegion, body: &[u8]) -> Result<Vec<u8>, String> {
    let queries: Vec<ProgressQuery> = floe_model::msgpack::from_slice(body).map_err(|error| format!("read the rollout query: {error}"))?;
    if queries.len() > MAX_QUERIES {
        return Err(format!("a request may ask about at most {MAX_QUERIES} rollouts"));
    }
    // A lagging follower could report a deployment as complete after it has failed.
    let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
    let answers: Vec<Progress> =
        queries.iter().map(|q| multiregion::progress(&state, &q.job, &q.rollout_id, &peer.name, server.now())).collect();
    floe_model::msgpack::to_vec(&answers).map_err(|error| format!("write the rollout progress: {error}"))
}

#[derive(Default)]
pub(crate) struct Rollouts {
    /// The regions whose failure to respond has been logged.
    silent: BTreeSet<String>,
    is_idle: bool,
}

impl Controller for Rollouts {
    type Context = Term;
    const NAME: &str = "multiregion";
    const PERIOD: Duration = NEVER;
    const TOPICS: &[Table] = &[Table::Deployments];

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        // Deployments can change with every entry, so pause before reading them all.
        if !std::mem::take(&mut self.is_idle) {
            let rollouts = multiregion::active(&server.view());
            for batch in rollouts.chunks(MAX_QUERIES) {
                advance(server, batch, &mut self.silent).await;
            }
            self.is_idle = rollouts.is_empty();
        }
        // A rollout begins with a new deployment, so an idle server has nothing to poll.
        Ok(if self.is_idle { Next::Idle } else { Next::After(POLL_INTERVAL) })
    }
}

async fn advance(server: &Server, rollouts: &[Rollout], silent: &mut BTreeSet<String>) {
    let own = server.config().region.as_str();
    let peers: BTreeSet<&str> = rollouts.iter().flat_map(|rollout| rollout.job.regions()).filter(|region| *region != own).collect();
    let mut reports = BTreeMap::new();
    for (region, result) in peers.iter().zip(join_all(peers.iter().map(|region| poll(server, region, rollouts))).await) {
        match result {
            Ok(report) => {
                silent.remove(*region);
                reports.insert(*region, report);
            }
            Err(error) if silent.insert((*region).to_owned()) => tracing::warn!(region, error, "cannot read a region's rollout progress"),
            Err(_) => {}
        }
    }
    for rollout in rollouts {
        let key = rollout.job.key();
        let progress = |region: &str| reports.get(region).and_then(|report| report.get(&key)).copied().unwrap_or(Progress::Unreachable);
        let command = rollout.decide(&server.view(), server.now(), own, progress);
        let Some(command) = command else { continue };
        if let Err(error) = server.propose(command).await {
            tracing::warn!(deployment = %rollout.deployment.id, %error, "failed to advance a multiregion deployment; retrying");
        }
    }
}

/// Reads one region's progress in the rollouts that list it.
async fn poll(server: &Server, region: &str, rollouts: &[Rollout]) -> Result<BTreeMap<JobKey, Progress>, String> {
    let jobs = rollouts.iter().map(|rollout| &rollout.job).filter(|job| job.regions().any(|listed| listed == region));
    let queries: Vec<_> = jobs.filter_map(|job| Some(ProgressQuery { job: job.key(), rollout_id: job.rollout_id()?.to_owned() })).collect();
    let answers: Vec<Progress> = server.federation().call(region, PATH, &queries, REQUEST_TIMEOUT).await.map_err(|e| e.to_string())?;
    if answers.len() != queries.len() {
        return Err(format!("{} answers to {} queries", answers.len(), queries.len()));
    }
    Ok(queries.into_iter().map(|query| query.job).zip(answers).collect())
}
