//! The CA rotation task. On the leader, it advances a rotation to the next step as soon as every agent has completed the current one.

use floe_consensus::Consensus;
use floe_control::rotation::pending;
use floe_state::Command;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often to check for pending agents.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(consensus: Consensus, stop: CancellationToken) {
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(tick.tick()).await.is_some() {
        if consensus.leadership().borrow().is_leader {
            advance(&consensus).await;
        }
    }
}

async fn advance(consensus: &Consensus) {
    let state = consensus.view();
    let members = consensus.members();
    let Some(cas) = state.ca_state() else { return };
    if pending(&state, members.iter().map(|member| member.id.as_str())).is_none_or(|agents| !agents.is_empty()) {
        return;
    }
    match consensus.propose(Command::AdvanceRotation { round: cas.round }).await {
        Ok(_) => tracing::info!(step = ?cas.rotation.as_ref().map(|r| r.step), "completed a CA rotation step"),
        Err(error) => tracing::warn!(%error, "failed to advance CA rotation; retrying"),
    }
}
