//! Moves the allocations that read a named volume to the copy that is written. `floe_scheduler::volumes` finds them.

use super::{Controller, Next, Pass, Term, blocking};
use floe_scheduler::volumes::misplaced_reader;
use floe_state::Command;
use std::time::Duration;

pub(crate) struct Readers;

impl Controller for Readers {
    type Context = Term;
    const NAME: &str = "volume-readers";
    const PERIOD: Duration = Duration::from_secs(10);
    /// A new leader does not know yet which nodes are gone.
    const DELAY: Duration = Duration::from_secs(15);

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let (state, now) = (server.view(), server.now());
        // One at a time, because each prediction counts on the same free capacity.
        let Some(alloc) = blocking(move || misplaced_reader(&state, now).cloned()).await else { return Ok(Next::Idle) };
        let stopped = server.propose(Command::StopAlloc { id: alloc.id.clone(), no_shutdown_delay: false }).await;
        stopped.map_err(|error| format!("failed to move {} to the volume that it reads: {error}", alloc.name))?;
        tracing::info!(alloc = %alloc.id, name = alloc.name, node = alloc.node_name, "moving an allocation to the volume that it reads");
        Ok(Next::Idle)
    }
}
