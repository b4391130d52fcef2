//! Drives multiregion rollouts. The leader polls the other regions' progress, and `floe_control::multiregion` decides what follows for this
//! region's deployments. No region changes anything in another.

use super::{Controller, NEVER, Next, Pass, Term, idle_unless};
use crate::core::{
    Server,
    federation::multiregion::{MAX_QUERIES, poll},
};
use floe_control::multiregion::{self, Rollout};
use floe_errors::Backoff;
use floe_model::multiregion::Progress;
use floe_state::Table;
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    const BACKOFF: Backoff = Backoff::new(POLL_INTERVAL, POLL_INTERVAL);
    const TOPICS: &[Table] = &[Table::Deployments];

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        // Deployments can change with every entry, so pause before reading them all.
        if !std::mem::take(&mut self.is_idle) {
            let rollouts = multiregion::active(&server.view());
            let mut errors = Vec::new();
            for batch in rollouts.chunks(MAX_QUERIES) {
                advance(server, batch, &mut self.silent, &mut errors).await;
            }
            idle_unless(&errors)?;
            self.is_idle = rollouts.is_empty();
        }
        // A rollout begins with a new deployment, so an idle server has nothing to poll.
        Ok(if self.is_idle { Next::Idle } else { Next::After(POLL_INTERVAL) })
    }
}

async fn advance(server: &Server, rollouts: &[Rollout], silent: &mut BTreeSet<String>, errors: &mut Vec<String>) {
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
            errors.push(format!("failed to advance deployment {}: {error}", rollout.deployment.id));
        }
    }
}
