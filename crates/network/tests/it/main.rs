//! The integration tests of floe-network, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod world;

mod dual_stack;
mod firewall;
mod lifecycle;
mod reachability;
mod services;
