//! The integration tests of floe-rpc, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

mod callers;
mod connections;
mod limits;
mod pipes;
