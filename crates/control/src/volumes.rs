//! The leader's decisions about volume backups, restores and moves.

pub mod facts;
pub mod operation;
#[cfg(test)]
mod operation_tests;
pub mod presets;
pub mod retention;
pub mod schedule;
pub mod scratch;
pub mod scratch_job;
