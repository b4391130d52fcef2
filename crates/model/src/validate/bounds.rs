//! Checks of single values, with their error messages.

use super::MAX_LIST;
use crate::{
    Nanos,
    report::{Report, quoted},
};

impl Report {
    /// Checks that a number is within `min..=max`. `unit` is appended to the numbers (`" MB"`), or empty.
    pub fn between(&mut self, field: &str, value: i64, min: i64, max: i64, unit: &str) {
        if value < min {
            self.error(format_args!("{field} must be at least {min}{unit} (it is {value})"));
        } else if value > max {
            self.error(format_args!("{field} must be at most {max}{unit} (it is {value})"));
        }
    }

    /// Checks that a duration is at least `min`.
    pub fn min_duration(&mut self, field: &str, value: Option<Nanos>, min: Nanos) {
        if let Some(value) = value.filter(|v| *v < min) {
            self.error(format_args!("{field} must be at least {min} (it is {value})"));
        }
    }

    /// Checks that a value is one of `known`. The empty string selects the default.
    pub fn one_of(&mut self, field: &str, value: &str, known: &[&str]) {
        if !value.is_empty() && !known.contains(&value) {
            let suggestion = crate::wire::nearest(value, known).map(|n| format!("did you mean {n:?}? ")).unwrap_or_default();
            self.error(format_args!("{field} {} is unknown; {suggestion}use one of: {}", quoted(value), known.join(", ")));
        }
    }

    /// Checks a list's length against [`MAX_LIST`]. Returns whether it is short enough to validate its items.
    pub fn check_len(&mut self, noun: &str, len: usize) -> bool {
        self.check_max_len(noun, len, MAX_LIST)
    }

    /// Checks a list's length against `max`. Returns whether it is short enough to validate its items.
    pub fn check_max_len(&mut self, noun: &str, len: usize, max: usize) -> bool {
        if len > max {
            self.error(format_args!("at most {max} {noun} are allowed (there are {len}); split them over several jobs or groups"));
        }
        len <= max
    }

    /// Checks that a string is not empty.
    pub fn required(&mut self, field: &str, value: &str, remedy: &str) {
        if value.is_empty() {
            self.error(format_args!("{field} is missing; {remedy}"));
        }
    }
}
