//! Begins the generations of databases, asks their primaries to hand over, and lets rollouts go on when a member may be replaced.

use super::{Controller, HOUR, Next, Pass, idle_unless};
use crate::core::Server;
use floe_control::databases;
use floe_model::AllocId;
use floe_state::{Command, Table};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Checks, drains and the end of a session change no row that this watches.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The scheduler may hold an allocation back for another reason.
const EVALUATION_PAUSE: Duration = Duration::from_secs(3);

/// When each allocation last led to an evaluation.
#[derive(Default)]
pub(crate) struct Databases(BTreeMap<AllocId, Instant>);

impl Controller for Databases {
    type Context = Server;
    const NAME: &str = "databases";
    const PERIOD: Duration = HOUR;
    const TOPICS: &[Table] = &[Table::Databases, Table::Jobs];

    async fn pass(&mut self, server: &Server) -> Pass {
        let state = server.view();
        let has_roles = || state.jobs().any(|job| !job.stop && job.task_groups.iter().any(|group| group.has_roles()));
        if state.databases().next().is_none() && !has_roles() {
            return Ok(Next::Idle);
        }
        let mut commands = databases::steps(&state, server.now());
        self.0.retain(|_, since| since.elapsed() < EVALUATION_PAUSE);
        let mut due = BTreeMap::new();
        for (job, alloc) in databases::replaceable(&state) {
            if !self.0.contains_key(&alloc) && state.open_evals_of_job(&job).all(|eval| eval.status != floe_model::EvalStatus::Pending) {
                self.0.insert(alloc, Instant::now());
                due.insert(job.clone(), Command::EvaluateJob { key: job });
            }
        }
        commands.extend(due.into_values());
        let mut errors = Vec::new();
        for command in commands {
            errors.extend(server.propose(command).await.err().map(|error| format!("failed to change a database: {error}")));
        }
        idle_unless(&errors).map(|_| Next::After(POLL_INTERVAL))
    }
}
