//! Moves one instance of each site whose instances share a node. `floe_control::spread` chooses them.

use super::{Controller, Next, Pass, Term, blocking};
use floe_control::spread;
use floe_model::JobKey;
use floe_state::Command;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// The real placement can differ from the predicted one, and a site must not be restarted over and over.
const PAUSE: Duration = Duration::from_secs(600);

/// When an instance of each group was last moved.
#[derive(Default)]
pub(crate) struct Spreader(BTreeMap<(JobKey, String), Instant>);

impl Controller for Spreader {
    type Context = Term;
    const NAME: &str = "spread";
    const PERIOD: Duration = Duration::from_secs(10);
    /// A new leader does not know yet which nodes are gone.
    const DELAY: Duration = Duration::from_secs(15);

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        self.0.retain(|_, moved| moved.elapsed() < PAUSE);
        let (state, now) = (server.view(), server.now());
        let due = blocking(move || spread::due(&state, now).into_iter().cloned().collect::<Vec<_>>()).await;
        // One at a time, because each prediction counts on the same free capacity.
        let Some(alloc) = due.iter().find(|alloc| !self.0.contains_key(&(alloc.job_key(), alloc.task_group.clone()))) else {
            return Ok(Next::Idle);
        };
        let stopped = server.propose(Command::StopAlloc { id: alloc.id.clone(), no_shutdown_delay: false }).await;
        stopped.map_err(|error| format!("failed to move {} away from its site's other instances: {error}", alloc.name))?;
        tracing::info!(alloc = %alloc.id, name = alloc.name, node = alloc.node_name, "moving an instance, because all of its group share a node");
        self.0.insert((alloc.job_key(), alloc.task_group.clone()), Instant::now());
        Ok(Next::Idle)
    }
}
