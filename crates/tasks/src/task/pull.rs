//! Reports of a slow image pull.

use super::{Phase, TaskMachine};
use crate::events;
use floe_model::{Timestamp, alloc::pull::PULLING_DETAIL};

impl TaskMachine {
    /// Records the progress. For the first attempt, returns the time from which deadlines count; later ones could stall forever.
    pub(crate) fn record_pull(&mut self, message: &str, now: Timestamp) -> Option<Timestamp> {
        if !matches!(self.phase, Phase::Waiting | Phase::Starting) {
            return None;
        }
        let mut event = events::driver(now, message);
        if self.state.restarts == 0 && !self.has_failed_prefetch {
            event.details.insert(PULLING_DETAIL.to_owned(), "true".to_owned());
            self.state.events.retain(|earlier| earlier.pulls_until().is_none());
        }
        let until = event.pulls_until();
        self.state.push_event(event);
        until
    }
}
