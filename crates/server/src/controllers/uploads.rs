//! Keeps each server's blobs in line with the state.

use super::{Controller, DAY, Next, Pass, Term};
use crate::core::uploads::maintenance::{INTERVAL, Sweeper};
use floe_errors::Backoff;
use floe_state::Table;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

impl Controller for Sweeper {
    type Context = Term;
    const NAME: &str = "uploads";
    const PERIOD: Duration = INTERVAL;
    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), RETRY_INTERVAL);
    const TOPICS: &[Table] = &[Table::Uploads];
    const DEADLINE: Duration = DAY;
    const IS_ON_EVERY_SERVER: bool = true;

    async fn pass(&mut self, term: &Term) -> Pass {
        let uploads = term.server.uploads().map_err(|error| error.to_string())?;
        uploads.maintain(self).await.map_err(|error| format!("failed to check the stored uploads: {error}"))?;
        Ok(if uploads.problem().is_some() { Next::Within(RETRY_INTERVAL) } else { Next::Idle })
    }

    async fn woken(&mut self, term: &Term) {
        match term.server.uploads() {
            Ok(uploads) => uploads.discarded.notified().await,
            Err(_) => std::future::pending().await,
        }
    }
}
