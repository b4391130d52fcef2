//! Tests of the job model through its JSON form: defaults, validation, unsupported fields and diffs.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, missing_docs, reason = "a test may fail loudly")]

mod canonical;
mod change;
mod declared;
mod diff;
mod generate;
mod reference;
mod round_trip;
mod support;
mod validate;
