//! Removes the consoles whose users have stopped renewing them, and the scratch jobs of operations that have ended.

use super::{Controller, Next, Pass, Term};
use floe_control::volumes::scratch::has_expired;
use floe_state::Command;
use std::time::Duration;

pub(crate) struct Consoles;

impl Controller for Consoles {
    type Context = Term;
    const NAME: &str = "consoles";
    const PERIOD: Duration = Duration::from_secs(5);
    /// No lease could be renewed while there was no leader.
    const DELAY: Duration = Duration::from_secs(15);

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let (state, now) = (server.view(), server.now());
        let expired: Vec<_> = state.jobs().filter(|job| job.is_console() && has_expired(&state, job, now)).map(|job| job.key()).collect();
        for key in expired {
            let removed = server.propose(Command::DeregisterJob { key: key.clone(), purge: true, no_shutdown_delay: true }).await;
            removed.map_err(|error| format!("failed to remove console {}: {error}", key.id))?;
        }
        Ok(Next::Idle)
    }
}
