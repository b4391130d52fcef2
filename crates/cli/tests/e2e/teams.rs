//! Multi-tenant clusters: ingress node approval, public ports, token revocation and untrusted text.

mod nodes;
mod ports;
mod revocation;
mod text;

use crate::{job::Job, world::World};
use serde_json::json;

/// Writes a job to a file, and returns its path.
fn job_file(world: &World, job: &Job) -> String {
    world.file("job.json", json!({ "Job": job.json() }).to_string()).to_str().unwrap().to_owned()
}
