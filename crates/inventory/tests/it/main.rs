//! The integration tests of floe-inventory, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

mod deployments;
mod edits;
mod machines;
mod plan_text;
mod plans;
mod rules;
