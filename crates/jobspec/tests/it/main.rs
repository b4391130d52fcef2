//! The integration tests of floe-jobspec, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod golden;
mod hello;
mod language;
mod policies;
mod short_form;
mod volumes;
