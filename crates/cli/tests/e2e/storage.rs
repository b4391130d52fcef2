//! Volume data survives updates, drains and reboots, and has the correct file ownership.

mod claims;
mod mounts;
mod slow;

use crate::{
    agent::Agent,
    world::{World, eventually},
};
use nix::sys::signal::{Signal, kill};
use std::path::Path;

/// Kills the agent and the given tasks, simulating a power failure.
pub(crate) fn power_off(agent: &Agent, tasks: &[(&str, &str)]) {
    agent.kill();
    for (alloc, task) in tasks {
        let pid = agent.task_pid(alloc, task);
        kill(agent.shim_pid(alloc, task), Signal::SIGKILL).unwrap();
        eventually("the task is gone", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()));
    }
}

/// Runs a floe command and returns its stdout and stderr, whatever the exit code.
fn combined_output(world: &World, arguments: &[&str]) -> String {
    let outcome = world.floe(arguments);
    outcome.stdout + &outcome.stderr
}

fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
