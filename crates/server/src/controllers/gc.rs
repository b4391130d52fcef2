//! Collects garbage at intervals.

use super::{Controller, HOUR, NEVER, Next, Pass, blocking};
use crate::core::{Server, problems::hostnames::abandoned_certificates};
use floe_control::garbage;
use floe_errors::Backoff;
use floe_state::Command;
use std::time::Duration;

/// It proposes one command at a time, so that the loop's commands do not queue behind a long round.
#[derive(Default)]
pub(crate) struct GarbageCollector {
    /// A new leader first waits for one interval.
    has_waited: bool,
}

impl Controller for GarbageCollector {
    type Context = Server;
    const NAME: &str = "gc";
    const PERIOD: Duration = NEVER;
    /// Long, because each pass reads the whole state.
    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(300));
    const DEADLINE: Duration = HOUR;

    async fn pass(&mut self, server: &Server) -> Pass {
        let (view, now, thresholds) = (server.view(), server.now(), server.config().gc_thresholds);
        if std::mem::replace(&mut self.has_waited, true) {
            let mut commands = blocking(move || garbage::collect(&view, now, thresholds)).await;
            commands.extend(abandoned_certificates(server).await.into_iter().map(|change| Command::Variable(Box::new(change))));
            for command in commands {
                server.consensus().propose(command).await.map_err(|error| format!("failed to collect garbage: {error}"))?;
            }
        }
        Ok(Next::After(thresholds.interval().to_std()))
    }
}
