//! The autopilot task. On the leader, it monitors the other servers, promotes caught-up learners to voters, and removes dead servers.

use floe_consensus::{Consensus, executor};
use floe_control::autopilot::{Action, Autopilot, Config, Health, Observation, ServerStats};
use floe_model::Nanos;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A longer gap between two polls means that this server stalled, so missing contact says nothing about its peers.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);

/// Server health as last observed by the leader; `None` on other servers.
pub(crate) type LatestHealth = watch::Receiver<Option<Health<String>>>;

pub(crate) fn start(consensus: &Consensus, config: Config, stop: &CancellationToken, tasks: &TaskTracker) -> LatestHealth {
    let (health_tx, latest) = watch::channel(None);
    drop(executor::spawn(tasks.track_future(run(consensus.clone(), config, health_tx, stop.clone()))));
    latest
}

async fn run(consensus: Consensus, config: Config, health_tx: watch::Sender<Option<Health<String>>>, stop: CancellationToken) {
    let mut autopilot = Autopilot::new(config.clone());
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let wait_start = tokio::time::Instant::now();
        if stop.run_until_cancelled(tick.tick()).await.is_none() {
            return;
        }
        if wait_start.elapsed() > STALL_THRESHOLD {
            autopilot = Autopilot::new(config.clone());
        }
        let Some(observation) = observe(&consensus) else {
            // Not the leader: discard earlier observations, which go stale while another server leads.
            autopilot = Autopilot::new(config.clone());
            health_tx.send_replace(None);
            continue;
        };
        let (health, action) = autopilot.observe(&observation);
        health_tx.send_replace(Some(health));
        if let Some(action) = action {
            execute(&consensus, action).await;
        }
    }
}

/// Returns this server's view of the Raft members, or `None` if it is not the leader.
fn observe(consensus: &Consensus) -> Option<Observation<String>> {
    if !consensus.leadership().borrow().is_leader {
        return None;
    }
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
    Some(Observation { now: consensus.now(), leader: status.id.to_string(), last_index: status.last_log_index.unwrap_or(0), servers })
}

async fn execute(consensus: &Consensus, action: Action<String>) {
    let result = match action.clone() {
        Action::Promote(id) => consensus.promote(id.into()).await,
        Action::Remove(id) => consensus.remove(id.into()).await,
    };
    match (result, action) {
        (Ok(()), Action::Promote(id)) => tracing::info!(server = id, "promoted a server to voter"),
        (Ok(()), Action::Remove(id)) => tracing::info!(server = id, "a dead server was removed from the cluster"),
        (Err(error), action) => tracing::warn!(?action, %error, "autopilot failed to change the Raft membership; retrying"),
    }
}
