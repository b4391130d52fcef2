//! Crash points for tests, selected by name with `FLOE_CRASH_AT`. Only debug builds have them.

/// Kills the agent with SIGKILL if this crash point is selected.
#[cfg(debug_assertions)]
pub fn point(name: &str) {
    use nix::{
        sys::signal::{Signal, kill},
        unistd::Pid,
    };
    use std::sync::OnceLock;

    static SELECTED: OnceLock<Option<String>> = OnceLock::new();
    if SELECTED.get_or_init(|| std::env::var("FLOE_CRASH_AT").ok()).as_deref() == Some(name) {
        let _ = kill(Pid::this(), Signal::SIGKILL);
    }
}

/// Release builds have no crash points.
#[cfg(not(debug_assertions))]
pub const fn point(_name: &str) {}
