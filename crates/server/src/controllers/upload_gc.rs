//! Garbage-collects the rows of uploads.

use super::{Controller, Next, Pass, Term, blocking};
use crate::core::uploads::maintenance::INTERVAL;
use floe_state::{Command, uploads::UploadChange};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Collector {
    /// A new leader first waits for one interval.
    has_waited: bool,
}

impl Controller for Collector {
    type Context = Term;
    const NAME: &str = "upload-gc";
    const PERIOD: Duration = INTERVAL;

    async fn pass(&mut self, Term { server, .. }: &Term) -> Pass {
        let (state, now, retention) = (server.view(), server.now(), server.uploads().map_err(|error| error.to_string())?.retention);
        let is_due = std::mem::replace(&mut self.has_waited, true) && state.uploads().next().is_some();
        if is_due && blocking(move || !state.upload_collection(now, retention).is_empty()).await {
            let collected = server.consensus().propose(Command::Uploads(Box::new(UploadChange::Collect(retention)))).await;
            collected.map_err(|error| format!("failed to garbage-collect uploads: {error}"))?;
        }
        Ok(Next::After(retention.untagged.to_std().clamp(Duration::from_secs(1), INTERVAL)))
    }
}
