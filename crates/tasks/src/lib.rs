//! The client's state machines for an allocation and its tasks.
//!
//! [`AllocMachine`] takes an event ([`Input`]) and the time, and returns the actions to take ([`Action`]). The client's runner executes
//! them: it creates directories and networks, starts and signals tasks, saves and reports. The machine never blocks and reads no clock.
//!
//! | module | contents |
//! |---|---|
//! | [`alloc`] | the allocation: preparation, task order, shutdown, deployment health |
//! | [`checks`] | service checks: which are active, their results and the consequences |
//! | [`task`] | one task: start, run, restart, stop |
//! | [`restart`] | the restart policy |
//! | [`env`] | a task's environment variables and `${...}` interpolation |
//! | [`events`] | task event constructors |
//! | [`redaction`] | the removal of secret values from reported text |
#![forbid(unsafe_code)]

pub mod alloc;
pub mod checks;
pub mod env;
pub mod events;
pub mod redaction;
pub mod restart;
pub mod task;

pub use alloc::{Action, AllocMachine, Input};
pub use checks::{Check, CheckResult};
pub use task::{Exit, NodeShortage, OomKills, Recovered};
