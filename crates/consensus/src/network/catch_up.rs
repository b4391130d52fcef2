//! The log index that a follower must apply after it was stopped or cut off.

use std::time::Duration;

#[derive(Default)]
pub(super) struct CatchUp {
    index: u64,
    /// How much longer messages from the leader raise the index. The first messages after a pause may have waited in a socket buffer, and
    /// carry an old commit index.
    window: Duration,
}

impl CatchUp {
    /// Records a message from a leader that has committed up to `committed`. `silence` is the time since the previous one.
    pub(super) fn record_contact(&mut self, committed: u64, silence: Option<Duration>, timeout: Duration) {
        self.window = match silence {
            Some(silence) if silence <= timeout => self.window.saturating_sub(silence),
            _ => timeout,
        };
        if !self.window.is_zero() {
            self.index = self.index.max(committed);
        }
    }

    pub(super) fn index(&self) -> u64 {
        self.index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_follows_the_leader_only_shortly_after_contact_is_restored() {
        let mut catch_up = CatchUp::default();
        // The commit index, milliseconds since the previous message, and the expected index.
        let start = [(10, None, 10), (20, Some(600), 20), (30, Some(600), 20), (40, Some(100), 20)];
        let pause_with_a_buffered_message = [(41, Some(9000), 41), (5000, Some(50), 5000), (5100, Some(1000), 5000)];
        for (committed, silence, expected) in start.into_iter().chain(pause_with_a_buffered_message) {
            catch_up.record_contact(committed, silence.map(Duration::from_millis), Duration::from_secs(1));
            assert_eq!(catch_up.index(), expected, "at commit index {committed}");
        }
    }
}
