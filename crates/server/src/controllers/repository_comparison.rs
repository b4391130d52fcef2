//! Compares the recorded backups with the repository: after each backup, check or change of the `backup` block, and now and then.

use super::{Controller, DAY, Next, Pass, Term};
use crate::core::volume_operations::{
    catalog::{Catalog, unreadable},
    repository::listing,
};
use floe_model::Timestamp;
use floe_problems::RepositoryComparison;
use floe_restic::Repository;
use std::time::Duration;
use tokio::time::Instant;

/// The least time between comparisons, the longest, and the longest after a difference or an error.
const COMPARE_PAUSE: Duration = Duration::from_secs(5);
const COMPARE_INTERVAL: Duration = Duration::from_secs(3600);
const COMPARE_RETRY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Comparison {
    /// The repository, and the times of the backups and the check, at the last comparison.
    compared: Option<(Repository, Vec<Timestamp>, Option<Timestamp>)>,
    due: Option<Instant>,
}

impl Controller for Comparison {
    type Context = Term;
    const NAME: &str = "repository-comparison";
    const PERIOD: Duration = COMPARE_PAUSE;
    const DELAY: Duration = COMPARE_PAUSE;
    const DEADLINE: Duration = DAY;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let Some(repository) = server.backups().repository() else {
            (self.compared, *server.backups().comparison.lock()) = (None, Some(RepositoryComparison::default()));
            return Ok(Next::Idle);
        };
        let state = server.view();
        let records: Vec<_> = state.volume_statuses().filter_map(|status| Some(status.last_backup.as_ref()?.end_time)).collect();
        let inputs = Some((repository.clone(), records, state.repository_status().map(|status| status.check_time)));
        if inputs == self.compared && self.due.is_some_and(|due| Instant::now() < due) {
            return Ok(Next::Idle);
        }
        // A snapshot that a prune removes during the listing would count as unreadable.
        let _no_pruning = server.backups().shared().await;
        let mut interval = COMPARE_RETRY;
        match listing(server, &repository).await {
            Ok(listing) => {
                let missing = Catalog::new(server, &state, &listing).missing().iter().map(|(_, last)| last.snapshot_id.clone()).collect();
                let comparison = RepositoryComparison { missing, unreadable: unreadable(&listing) };
                if comparison == RepositoryComparison::default() {
                    interval = COMPARE_INTERVAL;
                }
                *server.backups().comparison.lock() = Some(comparison);
            }
            // The cluster's snapshots fail too, which is reported as a problem.
            Err(error) => tracing::warn!(error, "failed to compare the recorded backups with the repository; retrying"),
        }
        (self.compared, self.due) = (inputs, Some(Instant::now() + interval));
        Ok(Next::Idle)
    }

    async fn end(term: &Term) {
        *term.server.backups().comparison.lock() = None;
    }
}
