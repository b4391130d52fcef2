//! The integration tests of floe-nixlang, in one binary so that they are compiled and linked once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod api;
mod errors;
mod golden;
mod inventories;
mod limits;
mod properties;
