//! The leader's decisions about volume backups, restores and moves.

pub mod facts;
pub mod operation;
#[cfg(test)]
mod operation_tests;
pub mod retention;
pub mod schedule;
