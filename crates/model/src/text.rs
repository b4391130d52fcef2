//! Deserializes strings without allocating an intermediate `String`: a snapshot has tens of millions of IDs and enum values.

use serde::de::{Error, Visitor};
use std::fmt;

/// A visitor that parses a borrowed string with the given function.
pub(crate) struct Text<T>(pub(crate) fn(&str) -> Result<T, String>);

impl<T> Visitor<'_> for Text<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}
