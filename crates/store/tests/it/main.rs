//! The integration tests of floe-store, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

mod corruption;
mod crash;
mod data_dir;
mod local;
mod log;
mod snapshot;
