//! The integration tests of floe-pki, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

mod bootstrap;
mod certificates;
mod handshakes;
mod tokens;
