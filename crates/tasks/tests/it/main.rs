//! The integration tests of floe-tasks, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod checks;
mod lifecycle;
mod machine;
