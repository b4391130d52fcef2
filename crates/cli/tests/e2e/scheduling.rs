//! Scheduling edge cases: drains, deadlines, failed deployments and job dependencies.

mod batch;
mod dependencies;
mod updates;

use crate::{
    agent::Agent,
    command::Outcome,
    files::floe,
    job::{Job, seconds},
    keyring::kek,
    world::World,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// Starts an agent with a keyring, so that it can store variables.
fn agent_with_keyring(world: &World) -> Arc<Agent> {
    world.agent("n1").set(|c| c["keyring"] = json!({"file": {"path": kek(world, "a.kek")}})).start()
}

/// Runs `floe job run` and waits for its result.
fn run(world: &World, agent: &Agent, job: &Job) -> Outcome {
    let file = world.file("job.json", json!({"Job": job.json()}).to_string());
    floe(world, agent, &["job", "run", file.to_str().unwrap()])
}

/// Waits until exactly `count` allocations of the job are running with desired status `run`, and returns them.
fn running(agent: &Agent, job: &Job, count: usize) -> Vec<Value> {
    agent.api().wait(&format!("{count} running allocations"), &job.path("/allocations"), |allocs| {
        let is_running = |a: &&Value| a["ClientStatus"] == "running" && a["DesiredStatus"] == "run";
        let found: Vec<_> = allocs.as_array()?.iter().filter(is_running).cloned().collect();
        (found.len() == count).then_some(found)
    })
}

/// Makes the job's deployment fail at the first unhealthy allocation. The minimum healthy time keeps a task that exits immediately from
/// counting as healthy.
fn fail_fast(job: Job) -> Job {
    job.set(|j| (j["Update"]["ProgressDeadline"], j["Update"]["MinHealthyTime"]) = (json!(0), json!(seconds(2))))
}
