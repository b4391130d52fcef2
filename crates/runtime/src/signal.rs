//! Signals by name, the way job files write them: `SIGTERM`, `TERM`, `sigterm`, `SIGRTMIN+3` or `15`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The real-time signals as glibc and Docker number them.
const RTMIN: i32 = 34;
pub(crate) const RTMAX: i32 = 64;

/// A signal that may be sent to a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signal(i32);

impl Signal {
    /// SIGINT, the default `kill_signal`.
    pub const INTERRUPT: Self = Self(libc::SIGINT);
    /// SIGKILL.
    pub const KILL: Self = Self(libc::SIGKILL);
    /// SIGSTOP, which a process cannot catch.
    pub(crate) const STOP: Self = Self(libc::SIGSTOP);
    /// SIGTERM.
    pub const TERMINATE: Self = Self(libc::SIGTERM);

    /// The kernel's signal number.
    pub fn number(self) -> i32 {
        self.0
    }
}

/// An unrecognized signal name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown signal {0:?}: use a name such as SIGTERM, SIGINT, SIGHUP or SIGUSR1")]
pub struct UnknownSignal(String);

impl FromStr for Signal {
    type Err = UnknownSignal;

    fn from_str(text: &str) -> Result<Self, UnknownSignal> {
        let unknown = || UnknownSignal(text.chars().take(32).collect());
        let upper = text.to_ascii_uppercase();
        let name = upper.strip_prefix("SIG").unwrap_or(&upper);
        let number = text.parse::<i32>().ok();
        let standard = number.map_or_else(|| format!("SIG{name}").parse(), nix::sys::signal::Signal::try_from);
        let real_time = number.or_else(|| real_time(name)).filter(|number| (RTMIN..=RTMAX).contains(number));
        standard.ok().map(|signal| signal as i32).or(real_time).map(Self).ok_or_else(unknown)
    }
}

/// The number of `RTMIN`, `RTMIN+n`, `RTMAX-n` or `RTMAX`, not checked against the range.
fn real_time(name: &str) -> Option<i32> {
    let offset = |prefix: &str| name.strip_prefix(prefix)?.parse::<u8>().ok().map(i32::from);
    match name {
        "RTMIN" => Some(RTMIN),
        "RTMAX" => Some(RTMAX),
        _ => offset("RTMIN+").map(|n| RTMIN + n).or_else(|| offset("RTMAX-").map(|n| RTMAX - n)),
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match nix::sys::signal::Signal::try_from(self.0) {
            Ok(standard) => f.write_str(standard.as_str()),
            Err(_) => write!(f, "SIGRTMIN+{}", self.0 - RTMIN),
        }
    }
}

impl Serialize for Signal {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Signal {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn names_with_and_without_prefix_and_numbers() {
        for text in ["SIGHUP", "HUP", "sighup", "hup", "1"] {
            assert_eq!(text.parse::<Signal>().unwrap().to_string(), "SIGHUP");
        }
        assert_eq!("TERM".parse::<Signal>().unwrap(), Signal::TERMINATE);
    }

    #[test]
    fn unknown_names_suggest_valid_ones() {
        for text in ["", "SIG", "SIGWHAT", "0", "99", "-9", "SIGSIGTERM", "33", "65", "SIGRTMIN+31", "SIGRTMAX-31", "SIGRTMIN-1", "RTMIN+"]
        {
            let message = text.parse::<Signal>().unwrap_err().to_string();
            assert!(message.starts_with("unknown signal") && message.contains("SIGTERM"), "{message}");
        }
        assert!("x".repeat(10_000).parse::<Signal>().unwrap_err().to_string().len() < 200);
    }

    #[test]
    fn real_time_signals_round_trip() {
        for (text, number) in [("SIGRTMIN", 34), ("SIGRTMIN+3", 37), ("rtmin+3", 37), ("37", 37), ("SIGRTMAX-1", 63), ("RTMAX", 64)] {
            let signal = text.parse::<Signal>().unwrap();
            assert_eq!((signal.number(), signal.to_string().parse()), (number, Ok(signal)), "{text}");
        }
    }

    #[test]
    fn serde_uses_the_name() {
        assert_eq!(serde_json::to_string(&Signal::KILL).unwrap(), "\"SIGKILL\"");
        assert_eq!(serde_json::from_str::<Signal>("\"USR1\"").unwrap().number(), libc::SIGUSR1);
    }
}
