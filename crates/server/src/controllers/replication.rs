//! Pulls the shared objects from the authoritative region.

use super::{Controller, NEVER, Next, Pass, Term};
use crate::core::{
    Server,
    federation::replication::{POLL_WAIT, Request, TRANSFER_TIMEOUT, call, upstream},
};
use floe_errors::Backoff;
use floe_state::{
    Command, Outcome, Table,
    replication::{Batch, ReplicationChange},
};
use std::time::Duration;
use tokio::time::Instant;

/// How long a response may take, beyond any wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long replication must fail before that is a problem. Covers a leader election in the authoritative region.
const STALL_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Replication {
    /// The start of the first pass since the last success.
    trying_since: Option<Instant>,
}

impl Controller for Replication {
    type Context = Term;
    const NAME: &str = "replication";
    const PERIOD: Duration = NEVER;
    const BACKOFF: Backoff = Backoff::new(RETRY_PAUSE, RETRY_PAUSE);
    const TOPICS: &[Table] = &[Table::RegionLinks];
    const HAS_OWN_PROBLEM: bool = true;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let since = *self.trying_since.get_or_insert_with(Instant::now);
        match step(server).await {
            Ok(next) => {
                self.trying_since = None;
                if server.observed().replication_error.lock().take().is_some() {
                    tracing::info!("replication from the authoritative region has resumed");
                }
                Ok(next)
            }
            Err(_) if since.elapsed() < STALL_TIME => Ok(Next::After(RETRY_PAUSE)),
            Err(error) => Err(format!(
                "failed to replicate from the authoritative region: {}",
                server.observed().replication_error.lock().insert(error)
            )),
        }
    }

    async fn end(term: &Term) {
        *term.server.observed().replication_error.lock() = None;
    }
}

/// Makes one change to the replicas, or waits for a reason to.
async fn step(server: &Server) -> Pass {
    let state = server.view();
    if let Some(source) = state.replication_source().filter(|source| Some(source.region.as_str()) != upstream(server)) {
        tracing::warn!(region = ?source.region, "authoritative_region has changed; revoking the tokens and auth methods of the former one");
        return propose(server, ReplicationChange::Stop).await;
    }
    let Some(region) = upstream(server) else { return Ok(Next::Idle) };
    if state.region_link(region).is_none() {
        if state.replication_source().is_some() {
            propose(server, ReplicationChange::Stop).await?;
        }
        return Err(format!("this region has not joined region {region:?}"));
    }
    if state.has_unused_orphans() {
        propose(server, ReplicationChange::Collect).await?;
    }
    let known = state.replica_manifest();
    if !call::<bool>(server, region, &Request::Poll(known.digest()), POLL_WAIT + RESPONSE_TIMEOUT).await? {
        return Ok(Next::Now);
    }
    let batch: Batch = call(server, region, &Request::Diff(server.view().replica_manifest()), TRANSFER_TIMEOUT).await?;
    batch.check().map_err(|problem| format!("region {region:?} sent an invalid batch: {problem}"))?;
    if batch.steps.is_empty() {
        return Ok(Next::After(RETRY_PAUSE));
    }
    propose(server, ReplicationChange::Apply { region: region.to_owned(), batch }).await
}

async fn propose(server: &Server, change: ReplicationChange) -> Pass {
    let proposed = server.consensus().propose_as_leader(Command::Replication(Box::new(change))).await;
    match proposed.map_err(|error| error.to_string())?.outcome {
        Outcome::Refused(refusal) => Err(refusal.to_string()),
        _ => Ok(Next::Now),
    }
}
