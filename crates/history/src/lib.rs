//! A linearizability checker for tests. It decides whether the operations that clients observed could have taken effect one at a time, each
//! between its call and its response.
//!
//! ```text
//! clients -> History (called, then completed | discarded | unknown) -> check -> a linearization, or the operation that fits none
//! ```
//!
//! | module | contents |
//! |---|---|
//! | [`operation`] | [`History`]: calls and responses, in real-time order |
//! | [`model`] | [`Model`]: the sequential specification of an object |
//! | [`register`] | [`Register`]: a read, write and compare-and-swap register |
//! | [`check`] | the search for a linearization |
//!
//! The search is Wing and Gong's ("Testing and Verifying Concurrent Objects", 1993) with Lowe's memoization ("Testing for linearizability",
//! 2017). It is exponential in the worst case, so it gives up after a step limit.
//!
//! Invariants:
//! - An operation without a response may have taken effect at any time after its call, or not at all.
//! - A violation is only reported after an exhaustive search.
#![forbid(unsafe_code)]

pub mod check;
pub mod model;
pub mod operation;
pub mod register;

pub use check::{DEFAULT_STEPS, Verdict, Violation, check, check_each};
pub use model::Model;
pub use operation::{Call, Completion, History, Operation};
pub use register::{Register, RegisterInput, RegisterOutput};
