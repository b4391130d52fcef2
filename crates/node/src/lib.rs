//! Building blocks for every part of a client: its directories, its clock, subprocesses, and the RPC connection to the servers.
//!
//! This crate is independent of allocation runners.
#![forbid(unsafe_code)]

pub mod clock;
pub mod crash;
pub mod files;
pub mod link;
pub mod paths;
pub mod report;
mod spawn;
pub mod subprocess;
#[cfg(test)]
#[path = "../../runtime/tests/it/support/swap.rs"]
mod swap;
pub mod uploads;

use floe_model::Allocation;
pub use spawn::{Blocking, spawn, spawn_blocking};

/// The names of an allocation's tasks. Without a job, they are those of its task states.
pub fn task_names(alloc: &Allocation) -> Vec<String> {
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group));
    group.map_or_else(|| alloc.task_states.keys().cloned().collect(), |g| g.tasks.iter().map(|t| t.name.clone()).collect())
}

/// A random number from 0 to 1000. It only has to keep many tasks from starting in lockstep.
pub fn jitter() -> u16 {
    let (_, low) = uuid::Uuid::new_v4().as_u64_pair();
    u16::try_from(low % 1001).unwrap_or(0)
}
