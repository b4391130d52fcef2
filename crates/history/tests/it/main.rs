//! The integration tests of floe-history, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod brute_force;
mod violations;
