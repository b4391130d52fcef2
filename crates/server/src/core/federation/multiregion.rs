//! The query for a region's progress in multiregion rollouts.

use super::PeerRegion;
use crate::core::Server;
use floe_control::multiregion::{self, Rollout};
use floe_model::{JobKey, multiregion::Progress};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

const PATH: &str = "/federation/rollout";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of rollouts in one request.
pub(crate) const MAX_QUERIES: usize = 256;

/// Asks for a region's progress in one rollout.
#[derive(Serialize, Deserialize)]
struct ProgressQuery {
    pub(crate) job: JobKey,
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

/// Reads one region's progress in the rollouts that list it.
pub(crate) async fn poll(server: &Server, region: &str, rollouts: &[Rollout]) -> Result<BTreeMap<JobKey, Progress>, String> {
    let jobs = rollouts.iter().map(|rollout| &rollout.job).filter(|job| job.regions().any(|listed| listed == region));
    let queries: Vec<_> = jobs.filter_map(|job| Some(ProgressQuery { job: job.key(), rollout_id: job.rollout_id()?.to_owned() })).collect();
    let answers: Vec<Progress> = server.federation().call(region, PATH, &queries, REQUEST_TIMEOUT).await.map_err(|e| e.to_string())?;
    if answers.len() != queries.len() {
        return Err(format!("{} answers to {} queries", answers.len(), queries.len()));
    }
    Ok(queries.into_iter().map(|query| query.job).zip(answers).collect())
}
