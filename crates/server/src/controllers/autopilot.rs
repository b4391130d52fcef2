//! Monitors the other servers, promotes caught-up learners to voters, and removes dead servers.

use super::{Controller, Next, Pass};
use crate::core::Server;
use floe_consensus::{Consensus, executor};
use floe_control::autopilot::{Action, Autopilot, Observation, ServerStats};
use floe_errors::Backoff;
use floe_model::Nanos;
use std::time::Duration;
use tokio::time::Instant;

/// A longer gap between two polls means that this server stalled, so missing contact says nothing about its peers.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

pub(crate) struct Membership {
    autopilot: Autopilot<String>,
    last_pass: Instant,
}

impl Membership {
    pub(crate) fn new(server: &Server) -> Self {
        Self { autopilot: Autopilot::new(server.config().autopilot.clone()), last_pass: Instant::now() }
    }
}

impl Controller for Membership {
    type Context = Server;
    const NAME: &str = "autopilot";
    const PERIOD: Duration = Duration::from_secs(1);
    const BACKOFF: Backoff = Backoff::new(Self::PERIOD, Self::PERIOD);

    async fn pass(&mut self, server: &Server) -> Pass {
        if self.last_pass.elapsed() > STALL_THRESHOLD {
            *self = Self::new(server);
        }
        let (health, action) = self.autopilot.observe(&observe(server.consensus()));
        server.set_servers_health(Some(health));
        let result = match action {
            // A membership change has two steps, so it must outlive a cancelled pass.
            Some(action) => {
                let change = server.supervisor().tasks.track_future(execute(server.consensus().clone(), action));
                executor::spawn(change).await.map_err(|error| error.to_string())?
            }
            None => Ok(Next::Idle),
        };
        self.last_pass = Instant::now();
        result
    }

    async fn end(server: &Server) {
        server.set_servers_health(None);
    }
}

fn observe(consensus: &Consensus) -> Observation<String> {
    let status = consensus.status();
    let nanos = |d: Duration| Nanos(i64::try_from(d.as_nanos()).unwrap_or(i64::MAX));
    let peers = status.peers.iter().map(|peer| ServerStats {
        id: peer.server.id.to_string(),
        endpoint: (peer.server.address.name.clone(), peer.server.address.rpc.clone()),
        is_voter: peer.is_voter,
        // The leader's own last contact is always zero. For a leader without peers, openraft would report the time of its last write.
        last_contact: if peer.server.id == status.id { Some(Nanos::ZERO) } else { peer.last_contact.map(nanos) },
        matched: peer.matched.map(|at| at.index),
    });
    let servers = peers.collect();
    Observation { now: consensus.now(), leader: status.id.to_string(), last_index: status.last_log_index.unwrap_or(0), servers }
}

async fn execute(consensus: Consensus, action: Action<String>) -> Pass {
    let result = match action.clone() {
        Action::Promote(id) => consensus.promote(id.into()).await,
        Action::Remove(id) => consensus.remove(id.into()).await,
    };
    match (result, action) {
        (Ok(()), Action::Promote(id)) => tracing::info!(server = id, "promoted a server to voter"),
        (Ok(()), Action::Remove(id)) => tracing::info!(server = id, "a dead server was removed from the cluster"),
        (Err(error), _) => return Err(format!("autopilot failed to change the Raft membership: {error}")),
    }
    Ok(Next::Idle)
}
