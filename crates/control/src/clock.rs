//! Detects steps (jumps) of the leader's wall clock, and decides when the timers stored in the state must be adjusted.

use floe_model::{Nanos, Timestamp};
use floe_state::{Command, State, clock::TOLERANCE};

/// How long deadline enforcement pauses after a forward clock step, so that the timer adjustment can be committed first.
const ENFORCEMENT_PAUSE: Nanos = Nanos::from_secs(5);
/// How often the state is scanned for timers set by another leader's clock, or during a step too brief to be detected.
const SCAN_INTERVAL: Nanos = Nanos::from_secs(60);

/// Compares the wall clock with the monotonic clock. A new instance scans the state on its first tick.
#[derive(Debug, Default)]
pub struct ClockWatch {
    /// The wall-clock and monotonic times of the last tick.
    last: Option<(Timestamp, Nanos)>,
    next_scan: Nanos,
    paused_until: Nanos,
}

/// Why the stored timers must be adjusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockChange {
    /// This server's clock stepped by this much; negative for a step back.
    Stepped(Nanos),
    /// This server's clock is behind: the state has timers that start in the future.
    Behind,
}

impl ClockChange {
    /// Returns the command that adjusts the timers.
    pub fn command(self) -> Command {
        let forward = match self {
            ClockChange::Stepped(by) => by.max(Nanos::ZERO),
            ClockChange::Behind => Nanos::ZERO,
        };
        Command::AdjustTimers { forward }
    }
}

impl ClockWatch {
    /// Checks whether the timers need adjusting. `elapsed` is monotonic time, including periods in which the process was stalled.
    pub fn tick(&mut self, view: &State, now: Timestamp, elapsed: Nanos) -> Option<ClockChange> {
        let expected = self.last.replace((now, elapsed)).map_or(now, |(wall, then)| wall.plus(Nanos(elapsed.0.saturating_sub(then.0))));
        let step = now.since(expected);
        if step > TOLERANCE {
            self.paused_until = elapsed.saturating_add(ENFORCEMENT_PAUSE);
        }
        if step.0.saturating_abs() > TOLERANCE.0 {
            return Some(ClockChange::Stepped(step));
        }
        if elapsed < self.next_scan {
            return None;
        }
        self.next_scan = elapsed.saturating_add(SCAN_INTERVAL);
        view.has_future_timers(now).then_some(ClockChange::Behind)
    }

    /// Schedules a scan for the next tick. Call it after the state has been replaced.
    pub fn request_scan(&mut self) {
        self.next_scan = Nanos::ZERO;
    }

    /// Whether stored deadlines may be compared with the wall clock, as of the last tick.
    pub fn can_enforce_deadlines(&self) -> bool {
        self.last.is_none_or(|(_, elapsed)| elapsed >= self.paused_until)
    }
}
